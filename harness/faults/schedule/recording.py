"""Turns a finished run into lists of the faults and operations that it started, with their start times.

In the simulation, these lists and the same seed reproduce the history.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import PlannedFault, PlannedOp


def exact_plan(plan: Plan, faults: Sequence[PlannedFault], events: Sequence[Op], final_index: int) -> Plan:
    """Return a copy of the plan that lists every fault and operation.

    Args:
        plan: The plan that was run.
        faults: The faults as they were drawn or listed.
        events: The whole history.
        final_index: Index of the first event of the final phase; `len(events)` if there was none.
    """
    return msgspec.structs.replace(
        plan, faults=_list_faults(faults, events), operations=_list_operations(plan, events, final_index)
    )


def _list_operations(plan: Plan, events: Sequence[Op], final_index: int) -> tuple[PlannedOp, ...]:
    final_ns = next((op.time or 0 for op in events[final_index:] if op.process != NEMESIS), 0)
    return tuple(
        PlannedOp(
            at_s=((op.time or 0) - (final_ns if index >= final_index else 0)) / 1e9,
            worker=op.process % plan.concurrency,
            f=op.f,
            key=op.key,
            value=op.value,
            node=op.node,
            phase="final" if index >= final_index else "main",
        )
        for index, op in enumerate(events)
        if op.type == "invoke" and isinstance(op.process, int)
    )


def _list_faults(faults: Sequence[PlannedFault], events: Sequence[Op]) -> tuple[PlannedFault, ...]:
    """Keep the list up to the last fault that the run tried or waited for. So the history's indexes fit the new list.

    A failed attempt takes time. A trigger that never fired, or the episode that was to come next, keeps the main phase
    going and has the cluster watched. Leaving out any of these would shift the timing.
    """
    hits: dict[int, str] = {}
    for op in events:
        if op.process == NEMESIS and op.f.startswith("start-") and isinstance(op.value, dict):
            index = op.value.get("planned")
            if isinstance(index, int):
                hits[index] = str(op.value.get("detail", ""))
    last_tried = max((index for index in hits if faults[index].episode), default=-1)
    next_episode = next((fault.episode for fault in faults[last_tried + 1 :] if fault.episode), None)
    count = 0
    for index, fault in enumerate(faults):
        if index in hits or fault.after is not None or fault.episode == next_episode:
            count = index + 1
    return tuple(msgspec.structs.replace(faults[index], hit=hits.get(index, "")) for index in range(count))
