"""Finds the writes that went wrong after the last one that a cluster accepted.

    write → ok   kill   write → fail   start   read → ok, write → fail, read → ok, write → fail

A run on real nodes then tries further writes (`harness/runs/refused_writes.py`). Where it has not, `evidence.py` judges
by how long these were tried outside the faults.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Container, Sequence
from typing import Final

from splitbrain.history.faults import FaultWindow
from splitbrain.history.functions import READS, may_write
from splitbrain.history.op import MISMATCH, Op

REFUSALS_MIN: Final = 10
"""How many writes in a row must have gone wrong at the end of the history."""


def is_write(op: Op) -> bool:
    """Whether an event belongs to a write. A dequeue is none: it also succeeds if the queue takes nothing in."""
    return may_write(op) and op.f not in READS


def may_end_writes(fault: FaultWindow, own_faults: Container[str]) -> bool:
    """Whether it is right to serve only reads after this fault, because it does damage.

    One of the plan's `own_faults` declares damage only so that servers may exit. Its `lift` is to undo all of it.
    """
    facts = fault.facts
    return facts.voids_promises or (facts.damage != "none" and fault.kind not in own_faults)


def list_last_refused(events: Sequence[Op]) -> list[Op]:
    """List the invocations of the writes that went wrong after the last accepted one; [] if none was ever accepted."""
    completions: dict[int | str, Op] = {}
    refused: list[Op] = []
    for event in reversed(events):
        if event.type == "ok" and is_write(event):
            return refused[::-1]
        if event.type != "invoke":
            completions[event.process] = event
            continue
        completion = completions.pop(event.process, None)
        if completion is not None and is_write(event) and not is_mismatch(completion):
            refused.append(event)
    return []


def measure_undisturbed_s(invocations: Sequence[Op], faults: Sequence[FaultWindow]) -> float:
    """Sum up the time from the first to the last of these invocations in each pause between faults."""
    starts = sorted(fault.start_index for fault in faults)
    times_by_pause = defaultdict(list)
    for op in invocations:
        if not any(fault.overlaps(op.index, op.index) for fault in faults):
            times_by_pause[bisect_right(starts, op.index)].append(op.time or 0)
    return sum(max(times_ns) - min(times_ns) for times_ns in times_by_pause.values()) / 1e9


def is_mismatch(completion: Op) -> bool:
    """A compare-and-set that finds another value is not refused, but neither does it show that writes work."""
    return completion.type == "fail" and (completion.error or "").startswith(MISMATCH)
