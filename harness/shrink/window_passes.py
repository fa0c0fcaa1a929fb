"""Guesses small failing plans: a few consecutive faults, and the operations around them.

A bug that needs rare timing, such as two nodes that start an election in the same millisecond, shows in a long run
because that run has many chances. Deleting any element changes all later draws, so the failure disappears whether or
not the element was needed. It is faster to run a short window of the plan with many seeds: each trial is cheap, and a
window that fails leaves little to delete.

A guess has up to `FAULTS_MAX` consecutive faults and one of three sets of operations: the witness, the operations on
its keys, or all operations. Only those close to a fault or to the witness are kept, and idle gaps are closed. Windows
that contain the witness come first.

Limits: no guess combines faults that had other faults between them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import PlannedFault, PlannedOp
from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.failure import FailingRun

replace = msgspec.structs.replace
FAULTS_MAX: Final = 4
BEFORE_UNITS: Final = 3.0
AFTER_UNITS: Final = 12.0
NEAR_UNITS: Final = 2.0
COUNTS: Final = (1, 2, 3, 5, 8, 13)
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


def guesses(failure: FailingRun) -> Iterator[Plan]:
    """Yield smaller plans in an endless cycle that starts with the cheapest."""
    plans = []
    for count in range(min(FAULTS_MAX, len(failure.exact.faults or ())) + 1):
        for select_ops in (_select_witness, _select_by_keys, _select_all):
            plans.append(list(_distinct_plans(failure, count, select_ops)))
    rows = [row for row in plans if row]
    # A row has the plans for one number of faults and one selection of operations. Take one from each row in turn.
    turn = 0
    while rows:
        for row in rows:
            yield row[turn % len(row)]
        turn += 1


def _distinct_plans(
    failure: FailingRun, count: int, select_ops: Callable[[FailingRun, _TimeWindow], list[PlannedOp]]
) -> Iterator[Plan]:
    seen: set[bytes] = set()
    for window in _find_windows(failure, count):
        for plan in _build_plans(failure, window, select_ops(failure, window)):
            key = plan.to_json()
            if key not in seen:
                seen.add(key)
                yield plan


def _find_windows(failure: FailingRun, count: int) -> list[_TimeWindow]:
    """Return a window for every `count` consecutive faults, those with most of the witness first."""
    plan = failure.exact
    unit = edits.unit_s(failure.exact)
    faults = failure.with_fixed_times().faults or ()
    starts_s = failure.fault_starts_s
    order = sorted(range(len(faults)), key=lambda index: starts_s[index])
    moments = [op.at_s for op in failure.witness if op.phase == "main"]
    if count == 0:
        if not moments:
            return []
        from_s = max(0.0, min(moments) - BEFORE_UNITS * unit)
        to_s = max(moments) + unit
        return [_TimeWindow((), from_s, to_s, ((from_s, to_s),))]
    windows = []
    for first in range(len(order) - count + 1):
        fault_indexes = tuple(order[first : first + count])
        began_s = starts_s[fault_indexes[0]]
        before_s = _lifted_s(faults[order[first - 1]], starts_s[order[first - 1]]) if first else 0.0
        lifted_s = max(_lifted_s(faults[index], starts_s[index]) for index in fault_indexes)
        next_s = starts_s[order[first + count]] if first + count < len(order) else plan.time_limit_s
        near = [at_s for at_s in moments if began_s - BEFORE_UNITS * unit <= at_s <= lifted_s + AFTER_UNITS * unit]
        # Pad the window, but not into the previous or the next fault, unless part of the witness lies there.
        from_s = max(0.0, min([max(before_s, began_s - BEFORE_UNITS * unit), *near]))
        to_s = max([min(next_s, lifted_s + AFTER_UNITS * unit), *near])
        spans = [(starts_s[index], _lifted_s(faults[index], starts_s[index])) for index in fault_indexes]
        spans += [(at_s, at_s) for at_s in near]
        padded = tuple((from_s - NEAR_UNITS * unit, to_s + 2 * NEAR_UNITS * unit) for from_s, to_s in spans)
        windows.append(_TimeWindow(fault_indexes, from_s, to_s, padded))
    middle = sum(moments) / len(moments) if moments else plan.time_limit_s
    return sorted(windows, key=lambda window: (-_count_inside(window, moments), abs(window.to_s - middle)))


def _lifted_s(fault: PlannedFault, start_s: float) -> float:
    return start_s + (fault.duration_s or 0.0)


def _count_inside(window: _TimeWindow, moments: Sequence[float]) -> int:
    return sum(window.from_s <= at_s <= window.to_s for at_s in moments)


def _build_plans(failure: FailingRun, window: _TimeWindow, ops: Sequence[PlannedOp]) -> Iterator[Plan]:
    """Yield the window as a plan that starts at time 0: first with fixed times, then with the faults' triggers."""
    if not ops:
        return
    plan = failure.exact
    start_s = window.from_s
    timed = failure.with_fixed_times().faults or ()
    kept = [
        replace(timed[index], at_s=round(max(0.0, timed[index].at_s - start_s), 9)) for index in window.fault_indexes
    ]
    moved = [replace(op, at_s=round(max(0.0, op.at_s - start_s), 9)) if op.phase == "main" else op for op in ops]
    smaller = edits.with_little_quiet(edits.with_operations(plan, moved))
    smaller = replace(smaller, time_limit_s=round(window.to_s - start_s + edits.SLACK_S, 3))
    smaller = draws.with_gaps(smaller, [(start_s, start_s)] if start_s else [], failure.started_ns)
    whole = edits.with_faults(smaller, kept)
    yield edits.close_gaps(whole, failure.started_ns) or whole
    planned = plan.faults or ()
    others = [fault for fault, index in zip(kept, window.fault_indexes, strict=True) if planned[index].after is None]
    triggered = [
        (planned[index], after) for index in window.fault_indexes if (after := planned[index].after) is not None
    ]
    for count in COUNTS if triggered else ():
        recounted = [replace(fault, after=replace(after, count=min(count, after.count))) for fault, after in triggered]
        yield edits.with_faults(smaller, [*others, *recounted])


def _contains(window: _TimeWindow, op: PlannedOp) -> bool:
    return op.phase == "final" or window.from_s <= op.at_s <= window.to_s


def _select_witness(failure: FailingRun, window: _TimeWindow) -> list[PlannedOp]:
    """Select the witness, if it has several operations and the window contains them all."""
    ops = list(failure.witness)
    return ops if len(ops) > 1 and all(_contains(window, op) for op in ops) else []


def _select_by_keys(failure: FailingRun, window: _TimeWindow) -> list[PlannedOp]:
    keys = {op.key for op in failure.witness if isinstance(op.key, str | int)}
    return [op for op in _select_all(failure, window) if op.key in keys] if keys else []


def _select_all(failure: FailingRun, window: _TimeWindow) -> list[PlannedOp]:
    ops = (op for op in edits.operations(failure.exact) if _contains(window, op))
    return [op for op in ops if op.phase == "final" or any(start <= op.at_s <= end for start, end in window.near)]
