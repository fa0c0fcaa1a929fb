"""Packs the operations of a history for the page, and counts all of them in equal slices of the run.

    blobs = Blobs()
    facts = pack_operations(blobs, history, marked=[31807])

The latency, rate and overview charts use these counts, so they stay exact when operations are sampled. Above ROWS_MAX,
the page keeps the operations in and around anomalies, the unsuccessful ones, and an even sample of the rest.

Times are whole microseconds (or 10 of them, in a long history) since the first event. A history without times is laid
out by the index of its events.

Limits: values are truncated to keep their texts below TEXTS_BYTES_MAX. The more values, the shorter each one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history import History, Operations
from splitbrain.harness.history.operations import OK, Interner
from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.rows import has_times
from splitbrain.reports.text import format_json, format_number, sanitize

ROWS_MAX: Final = 1_000_000
TEXTS_BYTES_MAX: Final = 1_800_000
COARSE_ROWS: Final = 300_000
"""Above this many operations, times are stored in units of 10 µs if operations are far enough apart."""
AROUND_NS: Final = 2_000_000_000
SLICES: Final = 2048
BINS: Final = 64
"""The histogram has SLICES time slices and BINS logarithmic latency bins."""
RUNNING: Final = 3
"""The status code, after OK, FAIL and INFO, of an operation that never completed."""
_LIMITS: Final = (400, 120, 40, 16)


def pack_operations(blobs: Blobs, history: History, marked: Iterable[int]) -> dict[str, Any]:
    """Pack the client operations.

    Args:
        blobs: Receives the packed columns.
        history: The history that was judged.
        marked: Indices of invocations that must not be left out.

    Returns:
        What the page has to know to unpack and to describe them.
    """
    operations = history.operations
    rows = select_rows(operations, marked, ROWS_MAX)
    timed = has_times(operations)
    start, took = measure_times(operations, timed)
    if len(rows) and timed and (np.diff(start[rows]) < 0).any():  # the browser searches by time
        rows = rows[np.argsort(start[rows], kind="stable")]
    last = int((start + np.maximum(took, 0)).max(initial=0))
    first = int(start.min(initial=0)) if not timed else 0
    unit = 10 if len(rows) > COARSE_ROWS and last > 100 * len(operations) else 1
    for name, by_difference, column in _columns(operations, start // unit, np.where(took < 0, 0, took // unit + 1)):
        blobs.add(name, column[rows], by_difference=by_difference)
    limit = _pack_texts(blobs, operations, rows)
    facts = {
        "unit": unit,
        "first": first,
        "last": last,
        **_pack_histograms(blobs, operations, start, took, first, last),
    }
    kept = _describe_sampling(operations, rows)
    return {"rows": len(rows), "total": len(operations), "timed": timed, "kept": kept, "value_limit": limit, **facts}


def select_rows(operations: Operations, marked: Iterable[int], limit: int) -> NDArray[np.int64]:
    """Select up to `limit` rows of `operations`: `marked` invocations, their neighbours, failures, then successes."""
    if len(operations) <= limit:
        return np.arange(len(operations))
    is_marked = np.isin(operations.invoke, np.fromiter(marked, dtype=np.int64))
    around = np.zeros(len(operations), dtype=bool)
    for moment in operations.invoke_ns[is_marked].tolist()[:100]:
        around |= np.abs(operations.invoke_ns - moment) <= AROUND_NS
    keep = np.zeros(len(operations), dtype=bool)
    for wanted in (is_marked, around, operations.status != OK, operations.status == OK):
        candidates = np.flatnonzero(wanted & ~keep)
        room = limit - int(keep.sum())
        # If a class doesn't fit, take every nth row of it, with n rounded up: every 4th of 10 rows for 3 free slots.
        keep[
            candidates
            if len(candidates) <= room
            else candidates[:: -(-len(candidates) // room)]
            if room
            else candidates[:0]
        ] = True
    return np.flatnonzero(keep)


def _describe_sampling(operations: Operations, rows: NDArray[np.int64]) -> str:
    """Which operations the page holds, in words; "" when all."""
    if len(rows) == len(operations):
        return ""
    unsuccessful = int(np.count_nonzero(operations.status != OK))
    has_all = int(np.count_nonzero(operations.status[rows] != OK)) == unsuccessful
    what = "all that did not succeed" if has_all else "many of those that did not succeed"
    share = f"{format_number(len(rows))} of {format_number(len(operations))}"
    return f"The page holds {share}: {what}, and a sample of the others."


def measure_times(operations: Operations, timed: bool) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Start and length of each operation in microseconds, or in events; -1 for a length that is not known."""
    start = operations.invoke_ns // 1000 if timed else operations.invoke
    stop = operations.response_ns // 1000 if timed else operations.completion
    known = (operations.completion >= 0) & (stop >= 0)
    return start, np.where(known, np.maximum(stop - start, 0), -1)


def _columns(
    operations: Operations, start: NDArray[np.int64], took: NDArray[np.int64]
) -> Iterable[tuple[str, bool, NDArray[Any]]]:
    """Yield (name, whether to delta-encode it, values). The columns for the first paint come first."""
    same_session = operations.session == operations.process
    same_value = operations.result == operations.argument
    yield "start", True, start
    yield "took", False, took
    yield "status", False, np.where(operations.completion >= 0, operations.status, RUNNING)
    yield "process", False, operations.process
    yield "index", True, operations.invoke
    yield "session", False, np.where(same_session, 0, operations.session + 1)  # 0: that of the process
    yield "node", False, operations.node
    yield "f", False, operations.f
    yield "key", False, operations.key
    yield "argument", False, operations.argument
    yield "result", False, np.where(same_value, 0, operations.result + 1)  # 0: the argument
    yield "generation", True, operations.generation
    yield "log_index", True, operations.log_index


def _pack_texts(blobs: Blobs, operations: Operations, rows: NDArray[np.int64]) -> int:
    """Pack the string tables of the columns; returns the length at which values were truncated."""
    errors, texts = encode_errors(operations, rows)
    blobs.add("error", errors)
    blobs.add_texts("errors", texts)
    blobs.add_texts("fs", [sanitize(str(f), 60) for f in operations.fs])
    for name, words in (("keys", operations.keys), ("names", operations.names)):
        blobs.add_texts(name, [sanitize(word if isinstance(word, str) else format_json(word), 120) for word in words])
    values = format_values(operations.values)
    limit = 0
    for limit in _LIMITS:
        # Texts deflate to less than a quarter.
        if sum(min(len(value), limit) for value in values) <= 4 * TEXTS_BYTES_MAX:
            break
    blobs.add_texts("values", [value if len(value) <= limit else sanitize(value, limit) for value in values])
    return limit


def format_values(values: Sequence[Any]) -> list[str]:
    """Encode each value as escaped JSON. One bulk call is ten times as fast, and suffices for printable ASCII."""
    try:
        text = msgspec.json.Encoder(order="deterministic").encode_lines(list(values)).decode()
    except (TypeError, ValueError, msgspec.MsgspecError):
        text = "\x7f"
    return text.split("\n")[:-1] if text.isascii() and "\x7f" not in text else [format_json(value) for value in values]


def encode_errors(operations: Operations, rows: NDArray[np.int64]) -> tuple[NDArray[np.int64], list[str]]:
    """A code per row into a list of error texts; 0 is none."""
    if operations.error is not None:
        codes = operations.error[rows].astype(np.int64)
        values = operations.errors
    else:
        interner = Interner()
        errors = (operations.events[at].error if at >= 0 else None for at in operations.completion[rows].tolist())
        codes = np.fromiter((interner.code(error) for error in errors), dtype=np.int64, count=len(rows))
        values = interner.values
    return codes, ["", *(sanitize(str(error), 300) for error in values[1:])]


def _pack_histograms(
    blobs: Blobs,
    operations: Operations,
    start: NDArray[np.int64],
    took: NDArray[np.int64],
    first: int,
    last: int,
) -> dict[str, Any]:
    """Pack two histograms: `rate` by (outcome, end slice), and `latency` by (outcome, start slice, latency bin).

    `buildHistograms` in assets/data.js does the same for the operations that a filter keeps.
    """
    known = took >= 0
    status = operations.status[known].astype(np.int64)
    start = start[known]
    took = took[known]
    scale = SLICES / max(1, last - first)
    begun, ended = (
        np.minimum(((moment - first) * scale).astype(np.int64), SLICES - 1) for moment in (start, start + took)
    )
    logarithms = np.log10(np.maximum(took, 1))
    low = float(logarithms.min(initial=6))
    high = float(logarithms.max(initial=0))
    low, high = (low, high) if high - low >= 1 else (low - 0.5, low + 0.5)
    bins = np.clip(((logarithms - low) / (high - low) * BINS).astype(np.int64), 0, BINS - 1)
    blobs.add("rate", np.bincount(status * SLICES + ended, minlength=3 * SLICES))
    blobs.add("latency", np.bincount((status * SLICES + begun) * BINS + bins, minlength=3 * SLICES * BINS))
    return {"slices": SLICES, "bins": BINS, "low": low, "high": high}
