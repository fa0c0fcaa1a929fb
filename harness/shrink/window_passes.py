"""Guesses small failing plans: a few consecutive faults, and the operations around them.

A bug that needs rare timing, such as two nodes that start an election in the same millisecond, occurs in a long run
because that run has many chances. Deleting any element changes all later draws, so the failure disappears whether or
not the element was needed. It is faster to run a short window of the plan with many seeds: each trial is cheap, and a
window that fails leaves little to delete.

A guess has up to `FAULTS_MAX` consecutive faults and one of three sets of operations: the witness, the operations on
its keys, or all operations. Only those close to a fault or to the witness are kept, and idle gaps are closed. Windows
that contain the witness come first.

Limitations: no guess combines faults that had other faults between them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from msgspec.structs import replace

from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.failure import FailingRun
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, PlannedOp

_Element = TypeVar("_Element", PlannedFault, PlannedOp)

FAULTS_MAX: Final = 4
BEFORE_UNITS: Final = 3.0
"""How long a window may extend before its first fault, in multiples of `edits.unit_s`."""
AFTER_UNITS: Final = 12.0
"""How long it may extend after its last fault is healed."""
NEAR_UNITS: Final = 2.0
"""An operation is near a fault or the witness if it begins up to this long before it, or twice as long after it."""
TRIGGER_COUNTS: Final = (1, 2, 3, 5, 8, 13)
"""The trigger counts to try. In a shorter run, the same event has a different and unknown count."""


@dataclass(frozen=True)
class _TimeWindow:
    """A span of the main phase, in seconds.

    Attributes:
        fault_indexes: The faults in it, as indexes into the exact plan.
        near: The spans around those faults and the witness. Operations outside them are dropped.
    """

    fault_indexes: tuple[int, ...]
    from_s: float
    to_s: float
    near: tuple[tuple[float, float], ...]


@dataclass(frozen=True)
class _FaultSpan:
    """When the fault with this index in the exact plan was in force, in seconds of the main phase."""

    index: int
    start_s: float
    stop_s: float


def generate_guesses(failure: FailingRun) -> Iterator[Plan]:
    """Yield smaller plans in an endless cycle that starts with the cheapest."""
    # A group has the plans for one number of faults and one selection of operations.
    groups = []
    max_faults = min(FAULTS_MAX, len(failure.exact.faults or ()))
    for fault_count in range(max_faults + 1):
        for select_ops in (_select_witness, _select_by_keys, _select_all):
            group = list(_generate_distinct_plans(failure, fault_count, select_ops))
            if group:
                groups.append(group)
    # Take one plan from each group in turn.
    turn = 0
    while groups:
        for group in groups:
            yield group[turn % len(group)]
        turn += 1


def _generate_distinct_plans(
    failure: FailingRun, fault_count: int, select_ops: Callable[[FailingRun, _TimeWindow], list[PlannedOp]]
) -> Iterator[Plan]:
    seen: set[bytes] = set()
    for window in _find_windows(failure, fault_count):
        for plan in _build_plans(failure, window, select_ops(failure, window)):
            encoded = plan.to_json()
            if encoded not in seen:
                seen.add(encoded)
                yield plan


def _find_windows(failure: FailingRun, fault_count: int) -> list[_TimeWindow]:
    """Return a window for every `fault_count` consecutive faults, those with most of the witness first."""
    plan = failure.exact
    unit_s = edits.unit_s(plan)
    witness_times_s = [op.at_s for op in failure.witness if op.phase == "main"]
    if fault_count == 0:
        return _find_witness_window(witness_times_s, unit_s)

    spans = _list_fault_spans(failure)
    windows = []
    for first in range(len(spans) - fault_count + 1):
        end = first + fault_count
        previous_stop_s = spans[first - 1].stop_s if first > 0 else 0.0
        next_start_s = spans[end].start_s if end < len(spans) else plan.time_limit_s
        windows.append(_build_window(spans[first:end], previous_stop_s, next_start_s, witness_times_s, unit_s))

    witness_middle_s = plan.time_limit_s
    if witness_times_s:
        witness_middle_s = sum(witness_times_s) / len(witness_times_s)

    def rank(window: _TimeWindow) -> tuple[int, float]:
        witness_ops_inside = sum(window.from_s <= at_s <= window.to_s for at_s in witness_times_s)
        return -witness_ops_inside, abs(window.to_s - witness_middle_s)

    return sorted(windows, key=rank)


def _find_witness_window(witness_times_s: Sequence[float], unit_s: float) -> list[_TimeWindow]:
    """Return the one window without faults; none if the witness has no operation in the main phase."""
    if not witness_times_s:
        return []
    from_s = max(0.0, min(witness_times_s) - BEFORE_UNITS * unit_s)
    to_s = max(witness_times_s) + unit_s
    return [_TimeWindow(fault_indexes=(), from_s=from_s, to_s=to_s, near=((from_s, to_s),))]


def _list_fault_spans(failure: FailingRun) -> list[_FaultSpan]:
    """List when each fault was in force, in order of their starts."""
    spans = []
    for index, fault in enumerate(failure.with_fixed_times().faults or ()):
        start_s = failure.fault_starts_s[index]
        spans.append(_FaultSpan(index=index, start_s=start_s, stop_s=start_s + (fault.duration_s or 0.0)))
    return sorted(spans, key=lambda span: span.start_s)


def _build_window(
    faults: Sequence[_FaultSpan],
    previous_stop_s: float,
    next_start_s: float,
    witness_times_s: Sequence[float],
    unit_s: float,
) -> _TimeWindow:
    """Pad consecutive faults on both sides, but not into their neighbours, unless part of the witness lies there."""
    earliest_s = faults[0].start_s - BEFORE_UNITS * unit_s
    latest_s = max(fault.stop_s for fault in faults) + AFTER_UNITS * unit_s
    nearby_witness_s = [at_s for at_s in witness_times_s if earliest_s <= at_s <= latest_s]
    from_s = min([max(previous_stop_s, earliest_s), *nearby_witness_s])
    to_s = max([min(next_start_s, latest_s), *nearby_witness_s])

    spans = [(fault.start_s, fault.stop_s) for fault in faults]
    spans += [(at_s, at_s) for at_s in nearby_witness_s]
    near = tuple((start_s - NEAR_UNITS * unit_s, stop_s + 2 * NEAR_UNITS * unit_s) for start_s, stop_s in spans)
    fault_indexes = tuple(fault.index for fault in faults)
    return _TimeWindow(fault_indexes=fault_indexes, from_s=max(0.0, from_s), to_s=to_s, near=near)


def _build_plans(failure: FailingRun, window: _TimeWindow, ops: Sequence[PlannedOp]) -> Iterator[Plan]:
    """Yield the window as a plan that starts at time 0: first with fixed times, then with the faults' triggers."""
    if not ops:
        return
    window_plan = _extract_window(failure, window, ops)
    all_pinned = failure.with_fixed_times().faults or ()
    pinned = {index: _move_into_window(all_pinned[index], window) for index in window.fault_indexes}
    with_fixed_times = edits.with_faults(window_plan, list(pinned.values()))
    yield edits.close_gaps(with_fixed_times, failure.started_ns) or with_fixed_times

    all_planned = failure.exact.faults or ()
    untriggered = []
    triggered = []
    for index in window.fault_indexes:
        fault = all_planned[index]
        if fault.after is None:
            untriggered.append(pinned[index])
        else:
            triggered.append((fault, fault.after))
    if not triggered:
        return
    for count in TRIGGER_COUNTS:
        faults = list(untriggered)
        for fault, trigger in triggered:
            earlier_trigger = replace(trigger, count=min(count, trigger.count))
            faults.append(replace(fault, after=earlier_trigger))
        yield edits.with_faults(window_plan, faults)


def _extract_window(failure: FailingRun, window: _TimeWindow, ops: Sequence[PlannedOp]) -> Plan:
    """Return a plan with these operations whose main phase is the window. The caller replaces its faults."""
    moved = [_move_into_window(op, window) if op.phase == "main" else op for op in ops]
    plan = edits.shorten_quiet(edits.with_operations(failure.exact, moved))
    plan = replace(plan, time_limit_s=round(window.to_s - window.from_s + edits.SLACK_S, 3))
    if window.from_s == 0:
        return plan
    return draws.with_gaps(plan, [(window.from_s, window.from_s)], failure.started_ns)


def _move_into_window(element: _Element, window: _TimeWindow) -> _Element:
    """Count the element's time from the start of the window."""
    return replace(element, at_s=round(max(0.0, element.at_s - window.from_s), 9))


def _contains(window: _TimeWindow, op: PlannedOp) -> bool:
    return op.phase == "final" or window.from_s <= op.at_s <= window.to_s


def _select_witness(failure: FailingRun, window: _TimeWindow) -> list[PlannedOp]:
    """Select the witness, if it has several operations and the window contains them all."""
    ops = list(failure.witness)
    if len(ops) > 1 and all(_contains(window, op) for op in ops):
        return ops
    return []


def _select_by_keys(failure: FailingRun, window: _TimeWindow) -> list[PlannedOp]:
    keys = {op.key for op in failure.witness if isinstance(op.key, str | int)}
    if not keys:
        return []
    return [op for op in _select_all(failure, window) if op.key in keys]


def _select_all(failure: FailingRun, window: _TimeWindow) -> list[PlannedOp]:
    return [op for op in edits.list_operations(failure.exact) if _contains(window, op) and _is_near(window, op)]


def _is_near(window: _TimeWindow, op: PlannedOp) -> bool:
    return op.phase == "final" or any(start_s <= op.at_s <= stop_s for start_s, stop_s in window.near)
