"""Packs the operations of a history for the HTML report, and counts all of them in equal slices of the run.

    blobs = Blobs()
    facts = pack_operations(blobs, history, marked=[31807])

The latency, rate and overview charts use these counts, so they stay exact when operations are sampled. Above ROWS_MAX,
the HTML report keeps the operations in and around anomalies, the unsuccessful ones, and an even sample of the rest.

Times are whole microseconds (or 10 of them, in a long history) since the first event. A history without times is laid
out by the index of its events.

Limitations: values are truncated to keep their texts below TEXTS_BYTES_MAX. The more values, the shorter each one.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.base.words import format_number
from splitbrain.history import History, Operations
from splitbrain.history.operations import OK, Interner
from splitbrain.observations.access import find_empty_polls, find_reads
from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.rows import has_times
from splitbrain.reports.text import NAME_LIMIT, format_json, sanitize

ROWS_MAX: Final = 1_000_000
TEXTS_BYTES_MAX: Final = 1_800_000
COARSE_ROWS: Final = 300_000
"""Above this many operations, times are stored in units of 10 µs if operations are far enough apart."""
AROUND_NS: Final = 2_000_000_000
AROUND_MARKED_MAX: Final = 100
"""A sample keeps the operations within AROUND_NS of the first AROUND_MARKED_MAX marked ones."""
SLICES: Final = 2048
BINS: Final = 64
"""The histogram has SLICES time slices and BINS logarithmic latency bins."""
RUNNING: Final = 3
"""The status code, after OK, FAIL and INFO, of an operation that never completed."""
OUTCOME_COUNT: Final = 3
READ, WRITE, EMPTY_POLL = range(3)
"""The codes of the column "access"."""
_VALUE_LIMITS: Final = (400, 120, 40, 16)
"""The lengths at which values may be truncated. The first one that keeps them below TEXTS_BYTES_MAX is used."""
_DEFLATE_RATIO: Final = 4
"""Texts deflate to less than a quarter."""

Numbers = NDArray[np.int64]


def pack_operations(blobs: Blobs, history: History, marked: Iterable[int]) -> dict[str, Any]:
    """Add the client operations to `blobs`, and return what the HTML report must know to unpack and to describe them.

    Args:
        marked: The indices of invocations that must not be left out.
    """
    operations = history.operations
    timed = has_times(operations)
    start, duration = measure_times(operations, timed)
    rows = select_rows(operations, marked, ROWS_MAX)
    if timed and (np.diff(start[rows]) < 0).any():  # the browser searches by time
        rows = rows[np.argsort(start[rows], kind="stable")]

    first = 0 if timed else int(start.min(initial=0))
    last = int((start + np.maximum(duration, 0)).max(initial=0))
    if timed:  # include the wait for recovery
        last = max(last, history.last_ns // 1000)
    is_sparse = last > 100 * len(operations)  # more than 100 µs apart, on average
    unit = 10 if len(rows) > COARSE_ROWS and is_sparse else 1
    encoded_duration = np.where(duration < 0, 0, duration // unit + 1)  # 0: unknown
    _pack_columns(blobs, operations, rows, start // unit, encoded_duration)
    value_limit = _pack_texts(blobs, operations, rows)
    access = np.select([find_empty_polls(operations), find_reads(operations)], [EMPTY_POLL, READ], WRITE)
    blobs.add("access", access[rows])
    histogram_facts = _pack_histograms(blobs, operations, access, start, duration, first, last)
    return {
        "rows": len(rows),
        "total": len(operations),
        "timed": timed,
        "kept": _describe_sampling(operations, rows),
        "value_limit": value_limit,
        "unit": unit,
        "first": first,
        "last": last,
        **histogram_facts,
    }


def select_rows(operations: Operations, marked: Iterable[int], limit: int) -> Numbers:
    """Select up to `limit` rows: first the `marked` invocations, then their neighbours, failures, and successes."""
    if len(operations) <= limit:
        return np.arange(len(operations))
    is_marked = np.isin(operations.invoke, np.fromiter(marked, dtype=np.int64))
    is_neighbour = np.zeros(len(operations), dtype=bool)
    for time_ns in operations.invoke_ns[is_marked][:AROUND_MARKED_MAX].tolist():
        is_neighbour |= np.abs(operations.invoke_ns - time_ns) <= AROUND_NS

    is_kept = np.zeros(len(operations), dtype=bool)
    for is_wanted in (is_marked, is_neighbour, operations.status != OK, operations.status == OK):
        room = limit - int(is_kept.sum())
        if room == 0:
            break
        candidates = np.flatnonzero(is_wanted & ~is_kept)
        # If they don't all fit, take every nth: every 4th of 10 rows for 3 free places.
        stride = max(1, math.ceil(len(candidates) / room))
        is_kept[candidates[::stride]] = True
    return np.flatnonzero(is_kept)


def _describe_sampling(operations: Operations, rows: Numbers) -> str:
    """Describe which operations the HTML report holds; "" if it holds all."""
    if len(rows) == len(operations):
        return ""
    is_unsuccessful = operations.status != OK
    has_all = is_unsuccessful[rows].sum() == is_unsuccessful.sum()
    what = "all that did not succeed" if has_all else "many of those that did not succeed"
    share = f"{format_number(len(rows))} of {format_number(len(operations))}"
    return f"This report holds {share}: {what}, and a sample of the others."


def measure_times(operations: Operations, timed: bool) -> tuple[Numbers, Numbers]:
    """Return the start and the duration of each operation, in microseconds if `timed`, else in events.

    Both arrays have one element per row. An unknown duration is -1.
    """
    if timed:
        start = operations.invoke_ns // 1000
        stop = operations.response_ns // 1000
    else:
        start = operations.invoke
        stop = operations.completion
    is_known = (operations.completion >= 0) & (stop >= 0)
    return start, np.where(is_known, np.maximum(stop - start, 0), -1)


def _pack_columns(blobs: Blobs, operations: Operations, rows: Numbers, start: Numbers, duration: Numbers) -> None:
    """Pack these rows of every numeric column. `start` and `duration` have all rows."""
    status = np.where(operations.completion >= 0, operations.status, RUNNING)
    # These two mostly repeat another column. Then they are 0, which deflates well; otherwise their code plus 1.
    session = np.where(operations.session == operations.process, 0, operations.session + 1)
    result = np.where(operations.result == operations.argument, 0, operations.result + 1)
    blobs.add("start", start[rows], by_difference=True)
    blobs.add("took", duration[rows])
    blobs.add("status", status[rows])
    blobs.add("process", operations.process[rows])
    blobs.add("index", operations.invoke[rows], by_difference=True)
    blobs.add("session", session[rows])
    blobs.add("node", operations.node[rows])
    blobs.add("f", operations.f[rows])
    blobs.add("key", operations.key[rows])
    blobs.add("argument", operations.argument[rows])
    blobs.add("result", result[rows])
    blobs.add("generation", operations.generation[rows], by_difference=True)
    blobs.add("log_index", operations.log_index[rows], by_difference=True)


def _pack_texts(blobs: Blobs, operations: Operations, rows: Numbers) -> int:
    """Pack the texts that the codes in the columns stand for. Return the length at which values were truncated."""
    error_codes, error_texts = encode_errors(operations, rows)
    blobs.add("error", error_codes)
    blobs.add_texts("errors", error_texts)
    blobs.add_texts("fs", [sanitize(str(f), NAME_LIMIT) for f in operations.fs])
    blobs.add_texts("keys", [_format_word(key) for key in operations.keys])
    blobs.add_texts("names", [_format_word(name) for name in operations.names])
    values = format_values(operations.values)
    limit = _choose_value_limit(values)
    blobs.add_texts("values", [value if len(value) <= limit else sanitize(value, limit) for value in values])
    return limit


def _format_word(word: Any) -> str:
    text = word if isinstance(word, str) else format_json(word)
    return sanitize(text, limit=120)


def _choose_value_limit(values: Sequence[str]) -> int:
    for limit in _VALUE_LIMITS:
        if sum(min(len(value), limit) for value in values) <= _DEFLATE_RATIO * TEXTS_BYTES_MAX:
            return limit
    return _VALUE_LIMITS[-1]


def format_values(values: Sequence[Any]) -> list[str]:
    """Encode each value as escaped JSON."""
    # One bulk call is ten times as fast. It escapes control characters, but neither DEL nor anything beyond ASCII.
    with suppress(TypeError, ValueError, msgspec.MsgspecError):
        text = msgspec.json.Encoder(order="deterministic").encode_lines(list(values)).decode()
        if text.isascii() and "\x7f" not in text:
            return text.split("\n")[:-1]
    return [format_json(value) for value in values]


def encode_errors(operations: Operations, rows: Numbers) -> tuple[Numbers, list[str]]:
    """Return a code for each of these rows, and the error text for each code. Code 0 means no error."""
    if operations.error is not None:
        codes = operations.error[rows].astype(np.int64)
        errors = operations.errors
    else:  # only the events have the errors
        interner = Interner()
        completions = operations.completion[rows].tolist()
        row_errors = (operations.events[index].error if index >= 0 else None for index in completions)
        codes = np.fromiter(map(interner.code, row_errors), dtype=np.int64, count=len(rows))
        errors = interner.values
    return codes, ["", *(sanitize(str(error)) for error in errors[1:])]


def _pack_histograms(
    blobs: Blobs, operations: Operations, access: Numbers, start: Numbers, duration: Numbers, first: int, last: int
) -> dict[str, Any]:
    """Pack two histograms of all completed operations, flattened, and return their dimensions.

    `rate` has the shape (2, OUTCOME_COUNT, SLICES), and counts reads and writes by their end, without empty polls.
    `latency` has the shape (OUTCOME_COUNT, SLICES, BINS), and counts operations by their start and by log10 of their
    duration. The script does the same for the operations that a filter keeps (`assets/data.js`).
    """
    is_known = duration >= 0
    status = operations.status[is_known].astype(np.int64)
    access = access[is_known]
    start = start[is_known]
    duration = duration[is_known]

    def find_slices(times: Numbers) -> Numbers:
        slices = ((times - first) * (SLICES / max(1, last - first))).astype(np.int64)
        return np.minimum(slices, SLICES - 1)

    logarithms = np.log10(np.maximum(duration, 1))
    low = float(logarithms.min(initial=6))
    high = float(logarithms.max(initial=0))
    if high - low < 1:  # the bins span at least one order of magnitude
        high = low + 0.5
        low -= 0.5
    bins = ((logarithms - low) / (high - low) * BINS).astype(np.int64)
    bins = np.clip(bins, 0, BINS - 1)

    rate_cells = (access * OUTCOME_COUNT + status) * SLICES + find_slices(start + duration)
    latency_cells = (status * SLICES + find_slices(start)) * BINS + bins
    blobs.add("rate", np.bincount(rate_cells[access != EMPTY_POLL], minlength=2 * OUTCOME_COUNT * SLICES))
    blobs.add("latency", np.bincount(latency_cells, minlength=OUTCOME_COUNT * SLICES * BINS))
    return {"slices": SLICES, "bins": BINS, "low": low, "high": high}
