"""Describes a failing run for the shrinker: what ran, which operations are the witness, and when each fault began.

    failure = locate_anomaly(finished.exact, finished.history.events, finished.anomalies()[0])
    failure.witness, failure.last_s

A witness is a few operations out of thousands, and the cause usually lies close to them in time. The shrinker bases its
first guesses on that.

Limitations: if an anomaly names no operations, such as a slow recovery, only the faults can guide the shrinker.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from splitbrain.harness.faults.targets import SPARED
from splitbrain.history.faults import FaultWindow, fault_windows
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault, PlannedOp
from splitbrain.verdicts.verdict import Anomaly


@dataclass(frozen=True)
class FailingRun:
    """One failing run.

    Attributes:
        exact: The plan with the faults and operations that the run carried out.
        witness: The operations that the anomaly names.
        fault_starts_s: When each fault took effect, in seconds of the main phase.
        targets: The nodes that each fault affected.
        started_ns: The virtual time at which the main phase began.
        memory: The run's random draws as text, if they were recorded.
        fault_lengths_s: How long each fault was in force.
    """

    exact: Plan
    witness: tuple[PlannedOp, ...] = ()
    fault_starts_s: tuple[float, ...] = ()
    targets: tuple[tuple[str, ...], ...] = ()
    started_ns: int = 0
    memory: str = ""
    fault_lengths_s: tuple[float | None, ...] = ()

    @property
    def last_s(self) -> float | None:
        """When the witness's last operation began. None if the witness is empty or reaches into the final phase."""
        if not self.witness or any(op.phase == "final" for op in self.witness):
            return None
        return max(op.at_s for op in self.witness)

    def with_fixed_times(self) -> Plan:
        """Return the plan with each fault that waits for something pinned to the time that it had in this run.

        A triggered fault is pinned to its nodes, too. One that never began is moved to the end of the main phase.
        """
        faults = []
        for index, fault in enumerate(self.exact.faults or ()):
            if fault.is_timed:
                faults.append(fault)
                continue
            pinned = replace(
                fault, after=None, scenario="", cue="started", until="", wait_s=0.0, at_s=self.fault_starts_s[index]
            )
            if fault.until:
                pinned = replace(pinned, duration_s=self.fault_lengths_s[index])
            if fault.after is not None or fault.target in (SAME_NODE, SPARED):
                pinned = replace(pinned, target=",".join(self.targets[index]) or "leader")
            faults.append(pinned)
        may_overlap = self.exact.combine or any(fault.scenario for fault in self.exact.faults or ())
        return replace(self.exact, faults=tuple(faults), combine=may_overlap)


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
    windows_by_id = {window.id: window for window in fault_windows(events)}
    witness = tuple(operations[positions[index]] for index in anomaly.ops if index in positions)

    starts_s = []
    lengths_s = []
    targets = []
    for number, fault in enumerate(exact.faults or (), 1):
        window = windows_by_id.get(f"{fault.kind}-{number}")  # None if the fault never began
        starts_s.append(_find_start_s(window, fault, exact.time_limit_s))
        lengths_s.append(_find_length_s(window, fault, events))
        targets.append(() if window is None else window.nodes)
    return FailingRun(
        exact=exact,
        witness=witness,
        fault_starts_s=tuple(starts_s),
        targets=tuple(targets),
        fault_lengths_s=tuple(lengths_s),
    )


def _find_start_s(window: FaultWindow | None, fault: PlannedFault, time_limit_s: float) -> float:
    if window is not None:
        return window.start_ns / 1e9
    return fault.at_s if fault.is_timed else time_limit_s


def _find_length_s(window: FaultWindow | None, fault: PlannedFault, events: Sequence[Op]) -> float | None:
    """Return the `duration_s` that would keep a fault in force for as long as it was, without its `until`."""
    if window is None or not fault.until or window.certain_until is None:
        return fault.duration_s
    from_ns = events[window.certain_from].time or 0
    until_ns = events[window.certain_until].time or 0
    return (until_ns - from_ns) / 1e9
