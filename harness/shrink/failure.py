"""Describes a failing run for the shrinker: what ran, which operations are the witness, and when each fault began.

    failure = locate_anomaly(finished.exact, finished.history.events, finished.anomalies()[0])
    failure.witness, failure.last_s

A witness is a few operations out of thousands, and the cause usually lies close to them in time. The shrinker bases its
first guesses on that.

Limits: if an anomaly names no operations, such as a slow recovery, only the faults can guide the shrinker.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from splitbrain.harness.history.faults import FaultWindow, fault_windows
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.verdict import Anomaly
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import PlannedFault, PlannedOp


@dataclass(frozen=True)
class FailingRun:
    """One failing run.

    Attributes:
        exact: The plan with the faults and operations that the run carried out.
        witness: The operations that the anomaly names.
        fault_starts_s: When each fault took effect, in seconds of the main phase.
        hit: The nodes that each fault hit.
        started_ns: The virtual time at which the main phase began.
        memory: The run's random draws as text, if they were recorded.
    """

    exact: Plan
    witness: tuple[PlannedOp, ...] = ()
    fault_starts_s: tuple[float, ...] = ()
    hit: tuple[tuple[str, ...], ...] = ()
    started_ns: int = 0
    memory: str = ""

    @property
    def last_s(self) -> float | None:
        """When the witness's last operation began. None if the witness is empty or reaches into the final phase."""
        if not self.witness or any(op.phase == "final" for op in self.witness):
            return None
        return max(op.at_s for op in self.witness)

    def with_fixed_times(self) -> Plan:
        """Return the plan with each triggered fault pinned to the time and the nodes that it had in this run."""
        faults = tuple(
            msgspec.structs.replace(fault, after=None, at_s=at_s, target=",".join(nodes) or fault.target)
            if fault.after is not None
            else fault
            for fault, at_s, nodes in zip(self.exact.faults or (), self.fault_starts_s, self.hit, strict=True)
        )
        return msgspec.structs.replace(self.exact, faults=faults)


def locate_anomaly(exact: Plan, events: Sequence[Op], anomaly: Anomaly) -> FailingRun:
    """Locate an anomaly's operations and the run's faults in the exact plan.

    Args:
        exact: The run's exact plan. Its nth operation is the nth client invocation in `events`.
        events: The run's history.
        anomaly: An anomaly of that history.
    """
    invocations = [op.index for op in events if op.type == "invoke" and isinstance(op.process, int)]
    positions = {index: position for position, index in enumerate(invocations)}
    operations = exact.operations or ()
    windows = {window.id: window for window in fault_windows(events)}
    begun = zip(_find_started_faults(events), exact.faults or (), strict=True)
    matched = [windows.get(f"{fault.kind}-{position + 1}") for position, fault in begun]
    return FailingRun(
        exact,
        tuple(operations[positions[index]] for index in anomaly.ops if index in positions),
        tuple(_start_s(window, fault) for window, fault in zip(matched, exact.faults or (), strict=True)),
        tuple(window.nodes if window is not None else () for window in matched),
    )


def _find_started_faults(events: Sequence[Op]) -> list[int]:
    """Return the indexes, in the original plan, of the faults that started. The exact plan lists only those."""
    starts = (op for op in events if op.process == NEMESIS and op.f.startswith("start-") and isinstance(op.value, dict))
    return sorted({op.value["planned"] for op in starts if isinstance(op.value.get("planned"), int)})


def _start_s(window: FaultWindow | None, fault: PlannedFault) -> float:
    return fault.at_s if window is None else window.start_ns / 1e9
