"""Checks a history file that does not fit into `--memory`.

The file is read in blocks and divided by key, and `by_key` checks the parts. A checker that needs the whole history
returns "unknown", and reports how much memory that would take.

Limitations: what is measured over all operations together is omitted: latencies, outages, and the time to recover from
each fault. The certificates of valid parts are dropped once they are verified.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import numpy as np

from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
from splitbrain.checkers.core.symptoms import with_symptoms
from splitbrain.checkers.core.verdict_facts import build_unknown_verdict, with_checker_info
from splitbrain.formats.blocks import BlockReader, NeedsWholeFileError
from splitbrain.formats.reader import find_history_file, find_run_directory, translate_faults
from splitbrain.harness.analysis.by_key import (
    SEQUENTIAL_POOL,
    Keyed,
    PartResult,
    can_divide,
    check_parts,
    merge_verdicts,
    was_checked,
)
from splitbrain.harness.analysis.checker_selection import choose_unwrapped_checkers
from splitbrain.harness.analysis.loading import read_within
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.results import build_history_result, build_unchecked_result
from splitbrain.harness.health.activity import Activity, count_errors, find_most_common, write_reason
from splitbrain.harness.health.corrupt_values import check_integrity
from splitbrain.harness.health.statistics import Statistics, build_count_verdict
from splitbrain.history import History
from splitbrain.history.events import EventSubset, shift_times
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.parts import PART_MEMORY_PER_BYTE, Parts, estimate_mebibytes
from splitbrain.history.reasons import Reason
from splitbrain.observations.fault_effects import assess_faults
from splitbrain.observations.faults import FaultWindow
from splitbrain.verdicts.result import Counts, Result
from splitbrain.verdicts.verdict import Verdict

if TYPE_CHECKING:
    from splitbrain.harness.analysis.run_facts import Failure

PART_BYTES: Final = 4 << 20
"""The usual size of a part. Larger ones save no time."""
PARTS_IN_MEMORY: Final = 4
"""Parts are sized so that this many fit into `--memory`. So one that is larger than usual still fits."""
WITNESS_PARTS_MAX: Final = 10
"""The report gets the operations of the violating keys from at most this many parts."""
_RUN_EVIDENCE: Final = CheckerInfo("the evidence of the run", role="measure")
"""Stands for all that is checked of a run besides its checkers: its faults, its servers and its logs."""


class _Tally(NamedTuple):
    """Totals collected while the file is split.

    Attributes:
        events: The number of the clients' events, by function and type.
        has_corruption: Whether an operation failed on a corrupt value.
    """

    events: Counter[tuple[str, str]]
    last_ns: int
    has_corruption: bool


def check_long_file(
    options: CheckOptions,
    budget: Budget,
    checkers: Sequence[Checker] = (),
    *,
    is_run: bool = False,
    failure: Failure | None = None,
) -> tuple[History | None, Result]:
    """Check the history at `options.path`, one group of keys at a time.

    Args:
        checkers: Those of a run's plan; by default, those that the options choose.
        is_run: Whether it is one of our runs. That is valid only with evidence from its whole history.

    Returns:
        The operations on the violating keys for the report, or None if there are none; and the result.

    Raises:
        UsageError, HistoryError: The options or the history are wrong.
        BudgetError: Time ran out while reading the history.
        StoreError: There is no room for the temporary file.
    """
    path = find_history_file(options.path)
    try:
        if not is_run and find_run_directory(options.path) is not None:
            raise NeedsWholeFileError(
                "it lies in the run directory of another tool; --convert-to writes it to one file"
            )
        if options.names:
            raise NeedsWholeFileError("its fields must be translated; --convert-to does that")
        reader = read_within(budget, path, BlockReader, path, options.header_fields(), options.history_bytes_max)
        checkers = checkers or choose_unwrapped_checkers(_build_sample(reader), options)
        if not any(can_divide(checker, reader.header) for checker in checkers):
            names = ", ".join(checker.info.name for checker in checkers)
            raise NeedsWholeFileError(f"none of its checkers ({names}) checks keys independently")
        with Parts(reader.header, _count_parts(options.history_bytes, options.memory)) as parts:
            tally = read_within(budget, path, _divide, reader, parts, budget)
            parts.fault_events, parts.header = translate_faults(parts.fault_events, parts.header)
            return _check_parts(reader, parts, tally, checkers, options, budget, is_run=is_run, failure=failure)
    except NeedsWholeFileError as error:
        reason = f"It {_describe_need(options)} It cannot be divided by key, because {error}."
        return None, build_unchecked_result(options.path.name, reason)


def _describe_need(options: CheckOptions) -> str:
    needed = estimate_mebibytes(options.history_bytes)
    return f"needs the whole history in memory, which takes about {needed:,} MiB: give --memory {needed}."


def _build_sample(reader: BlockReader) -> History:
    """Build a history that has the header and the functions of the file, which is enough to choose checkers."""
    functions = sorted({event.f for event in reader.examples})
    return History(reader.header, [Op(index=index, process=index, f=f) for index, f in enumerate(functions)])


def _count_parts(history_bytes: int, mebibytes: int) -> int:
    fitting_bytes = mebibytes * 2**20 / PART_MEMORY_PER_BYTE
    return math.ceil(history_bytes / min(PART_BYTES, fitting_bytes / PARTS_IN_MEMORY))


def _divide(reader: BlockReader, parts: Parts, budget: Budget) -> _Tally:
    counts = Counter[tuple[str, str]]()
    last_ns = 0
    fault_bytes = 0
    has_corruption = False
    origin_ns = 0 if reader.header.plan else None  # as in `History.with_relative_times`
    for events in reader.read_events():
        if origin_ns is None:
            origin_ns = min((op.time for op in events if op.time is not None and op.time >= 0), default=None)
        if origin_ns:
            events = shift_times(events, origin_ns)
        fault_count = len(parts.fault_events)
        parts.add(events)
        fault_bytes += len(msgspec.json.encode(parts.fault_events[fault_count:]))
        if fault_bytes > reader.bytes_max:  # they stay in memory, since every part has them all
            raise NeedsWholeFileError("its fault events alone do not fit into --memory")
        has_corruption |= any(op.error and op.reason is Reason.CORRUPT for op in events)
        counts.update([(op.f, op.type) for op in events if op.process != NEMESIS])
        if events:
            last_ns = events[-1].time or 0
        budget.report(f"{parts.event_count:,} events are divided by key")
    return _Tally(events=counts, last_ns=last_ns, has_corruption=has_corruption)


def _check_parts(
    reader: BlockReader,
    parts: Parts,
    tally: _Tally,
    checkers: Sequence[Checker],
    options: CheckOptions,
    budget: Budget,
    *,
    is_run: bool,
    failure: Failure | None,
) -> tuple[History | None, Result]:
    # "quick" exists to keep short checks short. This check is long anyway, and its certificates are not kept.
    verify = "none" if options.verify == "none" else "all"
    needs_whole_history = f"it {_describe_need(options)}"
    verdicts = []
    excerpt = None
    part_results: list[PartResult] = []
    for checker in checkers:
        if isinstance(checker, Keyed) and can_divide(checker, parts.header):
            results = check_parts(
                parts, checker, budget, options.pool or SEQUENTIAL_POOL, verify, keeps_certificates=False
            )
            verdict = merge_verdicts(checker, [result.verdict for result in results.values()])
            if verdict.anomalies:
                excerpt = _load_violating_keys(parts, verdict, results)
                verdict = with_symptoms(excerpt, verdict, checker, budget)
            verdicts.append(verdict)
            part_results += results.values()
        else:
            verdicts.append(build_unknown_verdict(checker.info, needs_whole_history))
    if tally.has_corruption and excerpt is None:  # the report has room for the operations of one violation
        for number in parts.list_numbers():
            excerpt = parts.read(number).load()
            if corruption := check_integrity(excerpt):
                verdicts.append(corruption)
                break
    if is_run:
        verdicts.append(build_unknown_verdict(_RUN_EVIDENCE, needs_whole_history))
    verdicts.append(with_checker_info(build_count_verdict(tally.events), Statistics.info))

    was_all_checked = all(was_checked(result.verdict) for result in part_results)
    why_untested = _explain_untested(parts, {f for f, _ in tally.events}) if was_all_checked else ""
    only_faults = History(parts.header, parts.fault_events, reader.truncated, notes=reader.other_fields.notes)
    faults = _merge_faults(assess_faults(only_faults), part_results)
    result = build_history_result(
        only_faults, verdicts, faults, title=options.path.name, why_untested=why_untested, failure=failure
    )
    return excerpt, msgspec.structs.replace(result, counts=_count_outcomes(tally), duration_ns=tally.last_ns)


def _count_outcomes(tally: _Tally) -> Counts:
    by_type = Counter[str]()
    for (_, event_type), count in tally.events.items():
        by_type[event_type] += count
    completed = by_type["ok"] + by_type["fail"] + by_type["info"]
    return Counts(
        operations=by_type["invoke"],
        ok=by_type["ok"],
        fail=by_type["fail"],
        info=by_type["info"],
        running=by_type["invoke"] - completed,
    )


def _explain_untested(parts: Parts, functions: set[str]) -> str:
    """Explain why the history proves nothing, or return "". Usually the first part shows a read and a write."""
    activity = Activity.before(parts.header)
    errors = Counter[str]()
    for number in parts.list_numbers():
        history = parts.read(number).load()
        activity.add(history.operations, functions)
        if activity.successes and not activity.awaits_success(functions):
            return ""
        errors += count_errors(history)
    gaps = list(activity.find_gaps())
    return write_reason(gaps, find_most_common(errors)) if gaps else ""


def _merge_faults(faults: Sequence[FaultWindow], results: Sequence[PartResult]) -> list[FaultWindow]:
    """Replace each fault that an operation in one of the parts refutes."""
    merged = list(faults)
    for result in results:
        for position, fault in enumerate(result.faults):
            if fault.refutation:
                merged[position] = fault
    return merged


def _load_violating_keys(parts: Parts, verdict: Verdict, results: Mapping[int, PartResult]) -> History:
    """Load the faults and all operations on the keys of the first anomalies, as many as a usual part may hold."""
    number_by_witness = {}
    for number, result in results.items():
        for anomaly in result.verdict.anomalies:
            number_by_witness[anomaly.ops] = number
    numbers = list(dict.fromkeys(number_by_witness[anomaly.ops] for anomaly in verdict.anomalies))
    witnesses = [index for anomaly in verdict.anomalies for index in anomaly.ops]

    events = {op.index: op for op in parts.fault_events}
    loaded_bytes = 0.0
    for number in numbers[:WITNESS_PARTS_MAX]:
        part = parts.read(number).load()
        operations = part.operations
        broken_keys = operations.key[np.isin(operations.invoke, witnesses)]
        is_broken = np.isin(operations.key, broken_keys)  # bool, shape (operations,)
        for index in (*operations.invoke[is_broken].tolist(), *operations.completion[is_broken].tolist()):
            if index >= 0:
                events[index] = part.events[index]
        loaded_bytes += parts.count_bytes(number) * float(is_broken.mean())
        if loaded_bytes >= PART_BYTES:
            break
    return History(parts.header, EventSubset(events, parts.event_count))
