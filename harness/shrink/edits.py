"""The steps of the shrinker. Each returns a smaller or simpler exact plan, or None if it doesn't apply.

Elements are deleted as units: a fault with its end, a client or key with all its operations, a node with the faults
aimed at it. The remaining elements keep their times, so they meet the system in the same state if possible.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import PlannedFault, PlannedOp
from splitbrain.harness.shrink.draws import with_gaps

replace = msgspec.structs.replace
UNIT_DEFAULT_S: Final = 0.3
SLACK_S: Final = 0.05
"""How long the main phase goes on after its last element began."""

PAUSE_UNITS: Final = 2.0
LEAST_GAP_S: Final = 0.002
"""A pause is not shortened by less than this. Otherwise rounding errors would be cut again and again."""
DENSE_UNITS: Final = 4.0

Element = PlannedFault | PlannedOp


def unit_s(plan: Plan) -> float:
    """Return the system's time unit: its election timeout, if it has one."""
    timeout_ms = plan.options.get("election_timeout_ms")
    return float(timeout_ms) / 1000 if isinstance(timeout_ms, int | float) and timeout_ms > 0 else UNIT_DEFAULT_S


def faults(plan: Plan) -> list[PlannedFault]:
    """The plan's faults as a list."""
    return list(plan.faults or ())


def operations(plan: Plan) -> list[PlannedOp]:
    """The plan's operations as a list: main phase first, each phase in order of time."""
    return sorted(plan.operations or (), key=lambda op: (op.phase == "final", op.at_s))


def with_faults(plan: Plan, kept: Sequence[PlannedFault]) -> Plan:
    """The plan with these faults only."""
    return replace(plan, faults=tuple(kept))


def with_operations(plan: Plan, kept: Sequence[PlannedOp]) -> Plan:
    """The plan with these operations only."""
    return replace(plan, operations=tuple(kept))


def without(plan: Plan, element: Element) -> Plan:
    """The plan without one element, which is found by identity."""
    if isinstance(element, PlannedFault):
        return with_faults(plan, [fault for fault in faults(plan) if fault is not element])
    return with_operations(plan, [op for op in operations(plan) if op is not element])


def clients(plan: Plan) -> list[int]:
    """List the workers that have operations."""
    return sorted({op.worker for op in operations(plan)})


def with_clients(plan: Plan, kept: Sequence[int]) -> Plan:
    """Keep only these workers' operations. Workers are not renumbered, because the number selects the home node."""
    return with_operations(plan, [op for op in operations(plan) if op.worker in kept])


def keys(plan: Plan) -> list[Any]:
    """List the keys in order of first use."""
    return list(dict.fromkeys(op.key for op in operations(plan) if isinstance(op.key, str | int)))


def with_keys(plan: Plan, kept: Sequence[Any]) -> Plan:
    """Keep only the operations on these keys, and those without a key."""
    return with_operations(plan, [op for op in operations(plan) if op.key in kept or not isinstance(op.key, str | int)])


def kinds(plan: Plan) -> list[str]:
    """The kinds of faults."""
    return sorted({fault.kind for fault in faults(plan)})


def with_kinds(plan: Plan, kept: Sequence[str]) -> Plan:
    """Only faults of these kinds."""
    return with_faults(plan, [fault for fault in faults(plan) if fault.kind in kept])


def with_nodes(plan: Plan, count: int) -> Plan:
    """Reduce the cluster to `count` nodes. Faults lose the removed targets, and are dropped if none remains."""
    smaller = replace(plan, nodes=count)
    names = set(smaller.node_names())
    kept = []
    for fault in faults(plan):
        named = set(plan.node_names()) & set(fault.target.split(","))
        left = [name for name in fault.target.split(",") if name in names]
        cuts = None if fault.cuts is None else tuple(cut for cut in fault.cuts if names.issuperset(cut))
        if (named and not left) or cuts == ():
            continue
        kept.append(replace(fault, target=",".join(left) if named else fault.target, cuts=cuts, hit=""))
    ops = [replace(op, node=None) if op.node not in names else op for op in operations(plan)]
    return with_operations(with_faults(smaller, kept), ops)


def cut_after(plan: Plan, time_s: float) -> Plan:
    """Drop everything that begins after `time_s`, except the final phase."""
    ops = [op for op in operations(plan) if op.phase == "final" or op.at_s <= time_s]
    kept = [fault for fault in faults(plan) if fault.episode or fault.at_s <= time_s]
    return with_operations(with_faults(plan, kept), ops)


def cut_before(plan: Plan, time_s: float, started_ns: int = 0) -> Plan | None:
    """Drop everything that begins before a time, and move the rest to the start.

    Args:
        plan: An exact plan.
        time_s: Where to cut, in seconds of the main phase.
        started_ns: The virtual time at which the main phase begins.

    Returns:
        None if a fault has a trigger, because its time is unknown.
    """
    if any(not fault.is_timed for fault in faults(plan)):
        return None
    removed_s = round(time_s - SLACK_S, 9)
    if removed_s <= 0:
        return plan
    ops = [op for op in operations(plan) if op.phase == "final" or op.at_s >= time_s]
    later = with_operations(with_faults(plan, [fault for fault in faults(plan) if fault.at_s >= time_s]), ops)
    moved = with_gaps(_map_times(later, lambda at_s: round(at_s - removed_s, 9)), [(removed_s, removed_s)], started_ns)
    return replace(moved, time_limit_s=max(SLACK_S, round(plan.time_limit_s - removed_s, 3)))


def end_at(plan: Plan, time_s: float) -> Plan:
    """End the main phase at `time_s`, or when the last timed fault is lifted if that is later."""
    lifted = [fault.at_s + (fault.duration_s or 0.0) for fault in faults(plan) if fault.is_timed]
    end = round(max([time_s, *lifted]) + SLACK_S, 3)
    return replace(plan, time_limit_s=min(plan.time_limit_s, end))


def times(plan: Plan) -> list[float]:
    """List the distinct start times of the main phase's operations, ascending."""
    return sorted({op.at_s for op in operations(plan) if op.phase == "main"})


def end_s(plan: Plan) -> float:
    """Return a time just after the main phase's last element begins, or the time limit if a fault has a trigger."""
    if any(not fault.is_timed for fault in faults(plan)):
        return plan.time_limit_s
    return max([*times(plan), *(fault.at_s for fault in faults(plan)), 0.0]) + SLACK_S


def with_little_quiet(plan: Plan) -> Plan:
    """Shorten the pause before the final phase to what an election needs."""
    return replace(plan, quiet_s=min(plan.quiet_s, 2 * unit_s(plan)))


def close_gaps(plan: Plan, started_ns: int = 0) -> Plan | None:
    """Shorten every idle span to `PAUSE_UNITS` time units.

    `started_ns` is the virtual time at which the main phase begins. With it, events after a gap keep their draws.
    """
    longest = PAUSE_UNITS * unit_s(plan)
    spans = [(op.at_s, op.at_s) for op in operations(plan) if op.phase == "main"]
    spans += [(fault.at_s, fault.at_s + (fault.duration_s or 0.0)) for fault in faults(plan) if fault.is_timed]
    # With longest = 0.6, the spans (0, 1) and (5, 5) give the gap (5, 3.4): what began at 5 now begins at 1.6.
    gaps = []
    busy_until = 0.0
    for began, ended in sorted(spans):
        if began - busy_until > longest + LEAST_GAP_S:
            gaps.append((began, began - busy_until - longest))
        busy_until = max(busy_until, ended)
    if not gaps:
        return None
    moved = _map_times(plan, lambda at_s: round(at_s - sum(excess for began, excess in gaps if began <= at_s), 9))
    moved = with_gaps(moved, gaps, started_ns)
    return replace(moved, time_limit_s=round(plan.time_limit_s - sum(excess for _, excess in gaps), 3))


# ── simpler ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def simpler(plan: Plan, started_ns: int = 0) -> Iterator[Plan]:
    """Yield plans with the same elements that are each simpler in one way, the biggest simplifications first."""
    time_steps = (
        partial(start_earlier, started_ns=started_ns),
        partial(close_gaps, started_ns=started_ns),
        denser,
        _round_times,
    )
    for step in (shorter, _drop_unused_settings, _renumber_keys_and_values, _renumber_workers, *time_steps):
        candidate = step(plan)
        if candidate is not None and candidate != plan:
            yield candidate
    for index, fault in enumerate(faults(plan)):
        for other in _simplify_fault(fault, plan):
            if _complexity(other, plan) < _complexity(fault, plan):
                yield with_faults(plan, [*faults(plan)[:index], other, *faults(plan)[index + 1 :]])


def shorter(plan: Plan) -> Plan | None:
    """End when the last element has begun."""
    end = round(end_s(plan), 3)
    return replace(plan, time_limit_s=end) if end < plan.time_limit_s else None


def _drop_unused_settings(plan: Plan) -> Plan | None:
    """Drop the pause before an empty final phase, and `combine` if there is only one kind of fault."""
    quiet_s = plan.quiet_s if any(op.phase == "final" for op in operations(plan)) else 0.0
    return replace(plan, quiet_s=quiet_s, combine=plan.combine and len(kinds(plan)) > 1)


def _renumber_workers(plan: Plan) -> Plan | None:
    """Number the workers from 0, and drop the idle ones."""
    numbers = {worker: number for number, worker in enumerate(clients(plan))}
    ops = [replace(op, worker=numbers[op.worker]) for op in operations(plan)]
    return replace(with_operations(plan, ops), concurrency=max(1, len(numbers)))


def _renumber_keys_and_values(plan: Plan) -> Plan | None:
    """Rename keys to k0, k1, ... and integers to 1, 2, ... in order of first use. Equal values stay equal."""
    names: dict[Any, str] = {key: f"k{number}" for number, key in enumerate(keys(plan))}
    if not all(isinstance(key, str) for key in names):
        names = {}
    numbers: dict[int, int] = {}

    def number(value: Any) -> Any:
        if isinstance(value, bool) or not isinstance(value, int):
            return [number(part) for part in value] if isinstance(value, list) else value
        return numbers.setdefault(value, len(numbers) + 1)

    ops = [
        replace(op, key=names.get(op.key, op.key) if isinstance(op.key, str) else op.key, value=number(op.value))
        for op in operations(plan)
    ]
    return with_operations(plan, ops)


def _map_times(plan: Plan, move: Callable[[float], float]) -> Plan:
    ops = [replace(op, at_s=move(op.at_s)) if op.phase == "main" else op for op in operations(plan)]
    moved = [replace(fault, at_s=move(fault.at_s)) if fault.is_timed else fault for fault in faults(plan)]
    return with_operations(with_faults(plan, moved), ops)


def start_earlier(plan: Plan, started_ns: int = 0) -> Plan | None:
    """Move everything earlier, so that the first element begins at time 0."""
    starts = times(plan) + [fault.at_s for fault in faults(plan) if fault.is_timed]
    first = min(starts, default=0.0)
    if first <= SLACK_S:
        return None
    return with_gaps(_map_times(plan, lambda at_s: round(at_s - first, 9)), [(first, first)], started_ns)


def denser(plan: Plan) -> Plan | None:
    """Halve all start times, but not the durations of faults. A shorter run is cheaper to try."""
    if end_s(plan) < DENSE_UNITS * unit_s(plan):
        return None
    moved = _map_times(plan, lambda at_s: round(at_s / 2, 9))
    return replace(moved, time_limit_s=round(min(plan.time_limit_s, end_s(moved)), 3))


def _round_times(plan: Plan) -> Plan | None:
    """Round start times to milliseconds."""
    return _map_times(plan, lambda at_s: round(at_s, 3))


def _targets(plan: Plan) -> tuple[str, ...]:
    """List the targets that involve no random choice, the simplest first."""
    return ("leader", *plan.node_names(), "followers", "all")


def _complexity(fault: PlannedFault, plan: Plan) -> tuple[float, ...]:
    """Rank a fault. Every simplification must lower the rank, so simplifying terminates."""
    plain = _targets(plan)
    shape = {"isolate": 0, "halves": 1}.get(fault.partition, 2)
    return (
        fault.cuts is not None,
        shape if fault.kind == "partition" else 0,
        plain.index(fault.target) if fault.target in plain else len(plain),
        fault.draw != 0 or fault.hit != "",
        fault.duration_s or 0.0,
    )


def _simplify_fault(fault: PlannedFault, plan: Plan) -> Iterator[PlannedFault]:
    """Yield variants of a fault with a simple target, without random choices, or with a shorter, rounder duration."""
    unit = unit_s(plan)
    for target in _targets(plan):
        if fault.kind == "partition":
            yield replace(fault, partition="isolate", target=target, cuts=None, draw=0, hit="")
        else:
            yield replace(fault, target=target, draw=0, hit="")
    yield replace(fault, draw=0, hit="")
    if fault.duration_s is not None:
        whole = max(1, round(fault.duration_s / unit)) * unit
        for length in (unit, whole, round(fault.duration_s, 2)):
            if round(length, 6) < fault.duration_s:
                yield replace(fault, duration_s=round(length, 6))
