"""The steps of the shrinker. Each returns a smaller or simpler exact plan, or None if it doesn't apply.

Elements are deleted as units: a fault with its end, a client or key with all its operations, a node with the faults
that target it. The remaining elements keep their times, so they find the system in the same state if possible.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.shrink.draws import with_gaps
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, PlannedOp

UNIT_DEFAULT_S: Final = 0.3
"""The time unit of a system without an election timeout. Constants that end in `_UNITS` are multiples of `unit_s`."""
SLACK_S: Final = 0.05
"""How long the main phase continues after its last element began."""
PAUSE_UNITS: Final = 2.0
"""Idle spans are shortened to this length, which is enough for an election."""
GAP_MIN_S: Final = 0.002
"""A pause is not shortened by less than this. Otherwise rounding errors would be trimmed forever."""
DENSE_UNITS: Final = 4.0
"""A main phase shorter than this is not compressed any further."""

Element = PlannedFault | PlannedOp


def unit_s(plan: Plan) -> float:
    """Return the system's time unit: its election timeout, if it has one."""
    timeout_ms = plan.options.get("election_timeout_ms")
    if isinstance(timeout_ms, int | float) and timeout_ms > 0:
        return timeout_ms / 1000
    return UNIT_DEFAULT_S


def list_faults(plan: Plan) -> list[PlannedFault]:
    """List the faults in the plan's order."""
    return list(plan.faults or ())


def list_operations(plan: Plan) -> list[PlannedOp]:
    """List the operations: the main phase first, and each phase in order of time."""
    return sorted(plan.operations or (), key=lambda op: (op.phase == "final", op.at_s))


def with_faults(plan: Plan, kept: Sequence[PlannedFault]) -> Plan:
    """Replace the plan's faults."""
    return replace(plan, faults=tuple(kept))


def with_operations(plan: Plan, kept: Sequence[PlannedOp]) -> Plan:
    """Replace the plan's operations."""
    return replace(plan, operations=tuple(kept))


def without_element(plan: Plan, element: Element) -> Plan:
    """Remove one element. It is found by identity, because a plan may contain equal ones."""
    if isinstance(element, PlannedFault):
        return with_faults(plan, [fault for fault in list_faults(plan) if fault is not element])
    return with_operations(plan, [op for op in list_operations(plan) if op is not element])


def list_clients(plan: Plan) -> list[int]:
    """List the workers that have operations."""
    return sorted({op.worker for op in list_operations(plan)})


def with_clients(plan: Plan, kept: Sequence[int]) -> Plan:
    """Keep only these workers' operations. Workers are not renumbered, because the number selects the home node."""
    return with_operations(plan, [op for op in list_operations(plan) if op.worker in kept])


def list_keys(plan: Plan) -> list[Any]:
    """List the keys in order of first use."""
    return list(dict.fromkeys(op.key for op in list_operations(plan) if isinstance(op.key, str | int)))


def with_keys(plan: Plan, kept: Sequence[Any]) -> Plan:
    """Keep only the operations on these keys, and those without a key."""
    return with_operations(
        plan, [op for op in list_operations(plan) if op.key in kept or not isinstance(op.key, str | int)]
    )


def list_kinds(plan: Plan) -> list[str]:
    """List the plan's fault types."""
    return sorted({fault.kind for fault in list_faults(plan)})


def with_kinds(plan: Plan, kept: Sequence[str]) -> Plan:
    """Keep only the faults of these types."""
    return with_faults(plan, [fault for fault in list_faults(plan) if fault.kind in kept])


def with_nodes(plan: Plan, count: int) -> Plan:
    """Reduce the cluster to `count` nodes. Faults lose the removed targets, and are dropped if none remains."""
    smaller = replace(plan, nodes=count)
    remaining_nodes = set(smaller.node_names())
    faults = []
    for fault in list_faults(plan):
        targets = fault.target.split(",")
        if any(target in plan.node_names() for target in targets):  # it names nodes, not roles
            targets = [target for target in targets if target in remaining_nodes]
        links = fault.links
        if links is not None:
            links = tuple(link for link in links if remaining_nodes.issuperset(link))
        if targets and links != ():
            faults.append(replace(fault, target=",".join(targets), links=links, hit=""))
    ops = [op if op.node in remaining_nodes else replace(op, node=None) for op in list_operations(plan)]
    return _with_elements(smaller, faults, ops)


def _with_elements(plan: Plan, faults: Sequence[PlannedFault], ops: Sequence[PlannedOp]) -> Plan:
    return replace(plan, faults=tuple(faults), operations=tuple(ops))


def drop_after(plan: Plan, time_s: float) -> Plan:
    """Drop everything that begins after `time_s`, except the final phase."""
    ops = [op for op in list_operations(plan) if op.phase == "final" or op.at_s <= time_s]
    # The `at_s` of a fault in a scenario is relative, so it does not determine when the fault begins.
    faults = [fault for fault in list_faults(plan) if fault.scenario or fault.at_s <= time_s]
    return _with_elements(plan, faults, ops)


def drop_before(plan: Plan, time_s: float, started_ns: int = 0) -> Plan | None:
    """Drop everything that begins before a time, and move the rest to the start.

    Args:
        time_s: Where to cut, in seconds of the main phase.
        started_ns: The virtual time at which the main phase begins.

    Returns:
        None if a fault has a trigger, because its time is unknown.
    """
    if any(not fault.is_timed for fault in list_faults(plan)):
        return None
    removed_s = round(time_s - SLACK_S, 9)
    if removed_s <= 0:
        return plan
    ops = [op for op in list_operations(plan) if op.phase == "final" or op.at_s >= time_s]
    faults = [fault for fault in list_faults(plan) if fault.at_s >= time_s]
    moved = _move_earlier(_with_elements(plan, faults, ops), removed_s, started_ns)
    return replace(moved, time_limit_s=max(SLACK_S, round(plan.time_limit_s - removed_s, 3)))


def end_at(plan: Plan, time_s: float) -> Plan:
    """End the main phase at `time_s`, or when the last timed fault is healed if that is later."""
    healed_s = [fault.at_s + (fault.duration_s or 0.0) for fault in list_faults(plan) if fault.is_timed]
    limit_s = round(max([time_s, *healed_s]) + SLACK_S, 3)
    return replace(plan, time_limit_s=min(plan.time_limit_s, limit_s))


def list_start_times(plan: Plan) -> list[float]:
    """List the distinct start times of the main phase's operations, ascending."""
    return sorted({op.at_s for op in list_operations(plan) if op.phase == "main"})


def end_s(plan: Plan) -> float:
    """Return a time just after the main phase's last element begins, or the time limit if a fault has a trigger."""
    if any(not fault.is_timed for fault in list_faults(plan)):
        return plan.time_limit_s
    starts_s = list_start_times(plan) + [fault.at_s for fault in list_faults(plan)]
    return max([0.0, *starts_s]) + SLACK_S


def shorten_quiet(plan: Plan) -> Plan:
    """Shorten the pause before the final phase to what an election needs."""
    return replace(plan, quiet_s=min(plan.quiet_s, 2 * unit_s(plan)))


def close_gaps(plan: Plan, started_ns: int = 0) -> Plan | None:
    """Shorten every idle span to `PAUSE_UNITS` time units.

    `started_ns` is the virtual time at which the main phase begins. With it, events after a gap keep their draws.
    """
    longest_pause_s = PAUSE_UNITS * unit_s(plan)
    busy_spans = [(op.at_s, op.at_s) for op in list_operations(plan) if op.phase == "main"]
    for fault in list_faults(plan):
        if fault.is_timed:
            busy_spans.append((fault.at_s, fault.at_s + (fault.duration_s or 0.0)))

    # A gap is (where it ends, how much to remove). With a longest pause of 0.6 s, the spans (0, 1) and (5, 5) give the
    # gap (5, 3.4): what began at 5 now begins at 1.6.
    gaps = []
    busy_until_s = 0.0
    for start_s, stop_s in sorted(busy_spans):
        pause_s = start_s - busy_until_s
        if pause_s > longest_pause_s + GAP_MIN_S:
            gaps.append((start_s, pause_s - longest_pause_s))
        busy_until_s = max(busy_until_s, stop_s)
    if not gaps:
        return None

    def move(at_s: float) -> float:
        removed_s = sum(excess_s for gap_end_s, excess_s in gaps if gap_end_s <= at_s)
        return round(at_s - removed_s, 9)

    moved = with_gaps(_map_times(plan, move), gaps, started_ns)
    total_removed_s = sum(excess_s for _, excess_s in gaps)
    return replace(moved, time_limit_s=round(plan.time_limit_s - total_removed_s, 3))


# ── simplifications ──────────────────────────────────────────────────────────────────────────────────────────────────


def generate_simpler(plan: Plan, started_ns: int = 0) -> Iterator[Plan]:
    """Yield plans with the same elements that are each simpler in one way, the biggest simplifications first."""
    steps: tuple[Callable[[Plan], Plan | None], ...] = (
        drop_idle_end,
        _drop_unused_settings,
        _renumber_keys_and_values,
        _renumber_workers,
        partial(start_earlier, started_ns=started_ns),
        partial(close_gaps, started_ns=started_ns),
        halve_start_times,
        _round_times,
    )
    for step in steps:
        candidate = step(plan)
        if candidate is not None and candidate != plan:
            yield candidate

    faults = list_faults(plan)
    for index, fault in enumerate(faults):
        for variant in _simplify_fault(fault, plan):
            if _rank_complexity(variant, plan) < _rank_complexity(fault, plan):
                yield with_faults(plan, [*faults[:index], variant, *faults[index + 1 :]])


def drop_idle_end(plan: Plan) -> Plan | None:
    """End the main phase just after its last element has begun."""
    limit_s = round(end_s(plan), 3)
    if limit_s >= plan.time_limit_s:
        return None
    return replace(plan, time_limit_s=limit_s)


def _drop_unused_settings(plan: Plan) -> Plan | None:
    """Drop the pause before an empty final phase, and `combine` if there is only one fault type."""
    has_final_phase = any(op.phase == "final" for op in list_operations(plan))
    quiet_s = plan.quiet_s if has_final_phase else 0.0
    return replace(plan, quiet_s=quiet_s, combine=plan.combine and len(list_kinds(plan)) > 1)


def _renumber_workers(plan: Plan) -> Plan | None:
    """Number the workers from 0, and drop the idle ones."""
    numbers = {worker: number for number, worker in enumerate(list_clients(plan))}
    ops = [replace(op, worker=numbers[op.worker]) for op in list_operations(plan)]
    return replace(with_operations(plan, ops), concurrency=max(1, len(numbers)))


def _renumber_keys_and_values(plan: Plan) -> Plan | None:
    """Rename keys to k0, k1, ... and integers to 1, 2, ... in order of first use. Equal values stay equal."""
    keys = list_keys(plan)
    new_keys = {}
    if all(isinstance(key, str) for key in keys):  # integer keys stay as they are
        new_keys = {key: f"k{number}" for number, key in enumerate(keys)}
    new_values: dict[int, int] = {}

    def renumber(value: Any) -> Any:
        if isinstance(value, list):
            return [renumber(part) for part in value]
        if isinstance(value, int) and not isinstance(value, bool):
            return new_values.setdefault(value, len(new_values) + 1)
        return value

    ops = []
    for op in list_operations(plan):
        key = new_keys.get(op.key, op.key) if isinstance(op.key, str) else op.key
        ops.append(replace(op, key=key, value=renumber(op.value)))
    return with_operations(plan, ops)


def _map_times(plan: Plan, move: Callable[[float], float]) -> Plan:
    ops = [replace(op, at_s=move(op.at_s)) if op.phase == "main" else op for op in list_operations(plan)]
    faults = [replace(fault, at_s=move(fault.at_s)) if fault.is_timed else fault for fault in list_faults(plan)]
    return _with_elements(plan, faults, ops)


def _move_earlier(plan: Plan, removed_s: float, started_ns: int) -> Plan:
    """Cut `removed_s` seconds off the start of the main phase. All events keep their recorded draws."""
    moved = _map_times(plan, lambda at_s: round(at_s - removed_s, 9))
    return with_gaps(moved, [(removed_s, removed_s)], started_ns)


def start_earlier(plan: Plan, started_ns: int = 0) -> Plan | None:
    """Move everything earlier, so that the first element begins at time 0."""
    starts_s = list_start_times(plan) + [fault.at_s for fault in list_faults(plan) if fault.is_timed]
    first_s = min(starts_s, default=0.0)
    if first_s <= SLACK_S:
        return None
    return _move_earlier(plan, first_s, started_ns)


def halve_start_times(plan: Plan) -> Plan | None:
    """Halve all start times, but not the durations of faults. A shorter run is cheaper to try."""
    if end_s(plan) < DENSE_UNITS * unit_s(plan):
        return None
    moved = _map_times(plan, lambda at_s: round(at_s / 2, 9))
    return replace(moved, time_limit_s=round(min(plan.time_limit_s, end_s(moved)), 3))


def _round_times(plan: Plan) -> Plan | None:
    """Round start times to milliseconds."""
    return _map_times(plan, lambda at_s: round(at_s, 3))


def _list_simple_targets(plan: Plan) -> tuple[str, ...]:
    """List the targets that involve no random choice, the simplest first."""
    return ("leader", *plan.node_names(), "followers", "all")


def _rank_complexity(fault: PlannedFault, plan: Plan) -> tuple[float, ...]:
    """Rank a fault. Every simplification must lower the rank, so simplifying terminates."""
    shape_rank = 0
    if find_fault(fault.kind).is_partition:
        shape_rank = {"isolate": 0, "halves": 1}.get(fault.partition, 2)
    simple_targets = _list_simple_targets(plan)
    target_rank = len(simple_targets)
    if fault.target in simple_targets:
        target_rank = simple_targets.index(fault.target)
    return (
        fault.links is not None,
        shape_rank,
        target_rank,
        fault.draw != 0 or fault.hit != "",
        fault.duration_s or 0.0,
    )


def _simplify_fault(fault: PlannedFault, plan: Plan) -> Iterator[PlannedFault]:
    """Yield variants of a fault with a simple target, without random choices, or with a shorter, rounder duration."""
    unit = unit_s(plan)
    for target in _list_simple_targets(plan):
        if find_fault(fault.kind).is_partition:
            yield replace(fault, partition="isolate", target=target, links=None, draw=0, hit="")
        else:
            yield replace(fault, target=target, draw=0, hit="")
    yield replace(fault, draw=0, hit="")
    if fault.duration_s is not None:
        whole_units_s = max(1, round(fault.duration_s / unit)) * unit
        for duration_s in (unit, whole_units_s, round(fault.duration_s, 2)):
            if round(duration_s, 6) < fault.duration_s:
                yield replace(fault, duration_s=round(duration_s, 6))
