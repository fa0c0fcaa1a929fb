"""Turns a finished run into lists of the faults and operations that it started, with their start times.

In the simulation, these lists and the same seed reproduce the history.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, PlannedOp


def build_exact_plan(plan: Plan, faults: Sequence[PlannedFault], events: Sequence[Op], final_index: int) -> Plan:
    """Return a copy of the plan that lists every fault and operation.

    Args:
        faults: The faults as they were sampled or listed.
        events: The whole history.
        final_index: Index of the first event of the final phase; `len(events)` if there was none.
    """
    return msgspec.structs.replace(
        plan, faults=_list_faults(faults, events), operations=_list_operations(plan, events, final_index)
    )


def _list_operations(plan: Plan, events: Sequence[Op], final_index: int) -> tuple[PlannedOp, ...]:
    """List the clients' invocations. The time of a final read counts from the first event of the final reads."""
    final_start_ns = 0
    for op in events[final_index:]:
        if op.process != NEMESIS:
            final_start_ns = op.time or 0
            break

    operations = []
    for index, op in enumerate(events):
        if op.type != "invoke" or not isinstance(op.process, int):
            continue
        is_final = index >= final_index
        phase_start_ns = final_start_ns if is_final else 0
        time_ns = op.time or 0
        operation = PlannedOp(
            at_s=(time_ns - phase_start_ns) / 1e9,
            worker=op.process % plan.concurrency,
            f=op.f,
            key=op.key,
            value=op.value,
            node=op.node,
            phase="final" if is_final else "main",
        )
        operations.append(operation)
    return tuple(operations)


def _list_faults(faults: Sequence[PlannedFault], events: Sequence[Op]) -> tuple[PlannedFault, ...]:
    """Truncate the list after the last fault that the run tried or waited for, and note what each fault affected.

    No earlier fault is removed, so the indexes in the history fit the new list. Faults that never happened can still
    affect the timing: a failed attempt takes time, and a trigger that never fired, or the scenario that was to come
    next, keeps the main phase going and has the cluster watched.
    """
    hits: dict[int, str] = {}  # by the index of each fault that was tried
    for op in events:
        if op.starts and isinstance(op.value, dict):
            index = op.value.get("planned")
            if isinstance(index, int):
                hits[index] = str(op.value.get("detail", ""))

    last_tried_in_scenario = max((index for index in hits if faults[index].scenario), default=-1)
    later_scenarios = [fault.scenario for fault in faults[last_tried_in_scenario + 1 :] if fault.scenario]
    next_scenario = later_scenarios[0] if later_scenarios else None
    kept_count = 0
    for index, fault in enumerate(faults):
        if index in hits or fault.after is not None or fault.scenario == next_scenario:
            kept_count = index + 1

    kept = []
    for index, fault in enumerate(faults[:kept_count]):
        kept.append(msgspec.structs.replace(fault, hit=hits.get(index, "")))
    return tuple(kept)
