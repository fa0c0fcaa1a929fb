"""Counts events of nodes and clients, and fires the triggers of faults.

If the cluster implements `ObservesNodes`, log lines, disk calls and sends are reported as they happen. A kill, power
loss or exact partition can then be injected before the disk call or send takes effect. In other environments the leader
is polled, which is enough for the event "elected". Client events are available everywhere. `faults/crash_points.py`
handles the file system calls of real servers.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.harness.faults.catalogue import find_fault, usable_faults
from splitbrain.harness.faults.phases import NodePhases
from splitbrain.harness.faults.schedule.script import TRIGGERED
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.interfaces.protocols import Cluster, ObservesNodes
from splitbrain.plan.script import (
    ACKNOWLEDGED,
    CREATE,
    DISK_EVENTS,
    EFFECTS,
    FILE_SYSCALLS,
    NEXT_SYNC,
    PHASES,
    PlannedFault,
    Trigger,
    mask_numbers,
)

ELECTED: Final = "elected"
POLL_S: Final = 0.05


@dataclass
class _TriggerCount:
    """A fault that waits for a trigger, its index in the list of faults, and how many matching events there were."""

    index: int
    fault: PlannedFault
    trigger: Trigger
    count: int = 0


class TriggerWatch:
    """Counts events for the triggers of a list of faults.

    Args:
        events: The system's log patterns, by event name.
        announce: Passes an event to the generator.
        now_ns: The time since the history began.
        phases: The phases of the nodes.

    Attributes:
        leader: The last known leader.
    """

    def __init__(
        self,
        faults: Sequence[PlannedFault],
        events: Mapping[str, str],
        announce: Callable[[Op], None],
        now_ns: Callable[[], int],
        leader: str | None = None,
        phases: NodePhases | None = None,
    ) -> None:
        self._phases = phases or NodePhases()
        self.leader = leader
        self._triggers: list[_TriggerCount] = []
        for index, fault in enumerate(faults):
            if fault.after is not None:
                self._triggers.append(_TriggerCount(index=index, fault=fault, trigger=fault.after))
        self._awaits_new_names = any(waiting.trigger.only_new for waiting in self._triggers)
        self._known_calls: set[tuple[str, str, str]] = set()
        self._patterns = {event: re.compile(pattern) for event, pattern in events.items()}
        self._announce = announce
        self._now_ns = now_ns
        self._observed: ObservesNodes | None = None
        self._nodes: frozenset[str] = frozenset()
        self._partitions: set[int] = set()  # the indexes of the active partitions
        self._is_over = False

    def begin(self, cluster: Cluster) -> None:
        """Subscribe to node events, if the cluster reports them."""
        if self._triggers and isinstance(cluster, ObservesNodes):
            self._observed = cluster
            self._nodes = frozenset(cluster.nodes)
            cluster.listen(self.on_node_event)

    def end(self) -> None:
        """Stop firing triggers, because the main phase is over."""
        self._is_over = True

    def wants_polling(self) -> bool:
        """Whether a trigger depends on elections that no log announces."""
        if self._observed is not None:
            return False
        triggers = [waiting.trigger for waiting in self._triggers]
        return any(trigger.event == ELECTED or trigger.node == "leader" for trigger in triggers)

    def on_history_event(self, op: Op) -> None:
        """Count successful client operations and leaders that no log announces, and track the active partitions."""
        if op.process == NEMESIS and op.f == LEADER_SEEN and op.value["known_by"] != "log":
            if self.leader is None:
                self.leader = op.value["node"]  # it has been the leader since before the main phase
            self.note_leader(op.value["node"])
        if self._triggers and op.type == "ok" and op.process != NEMESIS:
            self._count_event(ACKNOWLEDGED, op.node or "")
        if op.process == NEMESIS and isinstance(op.value, dict) and "planned" in op.value:
            if op.starts and op.type == "invoke" and find_fault(op.starts).is_partition:
                self._partitions.add(op.value["planned"])
            elif (op.starts and op.type == "fail") or (op.stops and op.type == "ok"):
                self._partitions.discard(op.value["planned"])

    def on_node_event(self, node: str, event: str, text: str) -> None:
        """Count an event of a node.

        Args:
            event: "log", or an effect such as "sync", "sync done" or "send".
            text: The log line, or the path or peer of the effect.
        """
        if event != "log":
            self._count_event(event, node, text)
            return
        for name, pattern in self._patterns.items():
            if pattern.search(text):
                if name == ELECTED:
                    self.leader = node
                self._count_event(name, node)

    def note_leader(self, leader: str | None) -> None:
        """Record a leader that was polled or inferred. A change counts as an election."""
        if leader is not None and leader != self.leader:
            self.leader = leader
            self._count_event(ELECTED, leader)

    def _count_event(self, event: str, node: str, path: str = "") -> None:
        if self._is_over:
            return
        is_new = self._awaits_new_names and self._note_call(event, node, path)
        for waiting in self._triggers:
            trigger = waiting.trigger
            if trigger.only_new and not is_new:
                continue
            awaited = trigger.event if trigger.when == "before" else f"{trigger.event} done"
            if event != awaited or not trigger.matches_node(node, self.leader):
                continue
            if not trigger.matches_phase(self._phases.find(node)):
                continue
            if (trigger.file or trigger.besides) and not trigger.matches_file(path):
                continue
            if self._now_ns() < waiting.fault.at_s * 1e9:
                continue
            waiting.count += 1
            if waiting.count == trigger.count:
                self._fire(waiting, node)

    def _note_call(self, event: str, node: str, path: str) -> bool:
        """Return whether it is the node's first such call on a file of this name."""
        call = (event, node, mask_numbers(path))
        is_new = call not in self._known_calls
        self._known_calls.add(call)
        return is_new

    def _fire(self, waiting: _TriggerCount, node: str) -> None:
        if self._try_inject_now(waiting.fault, waiting.trigger, node):
            self._phases.direct_injections[waiting.index] = node
            if find_fault(waiting.fault.kind).is_partition:
                self._partitions.add(waiting.index)
        value = {"planned": waiting.index, "node": node}
        self._announce(Op(process=NEMESIS, type="info", f=TRIGGERED, time=self._now_ns(), value=value))

    def _try_inject_now(self, fault: PlannedFault, trigger: Trigger, node: str) -> bool:
        """Inject the fault now if its trigger is a disk call or a send. The nemesis verifies it afterwards."""
        if self._observed is None or trigger.event not in EFFECTS or trigger.delay_s:
            return False
        kind = find_fault(fault.kind)
        if kind.is_plain_crash:
            self._observed.crash_now(node, power=kind.loses_unsynced)
            return True
        # During another partition, the nemesis may never get to record this one.
        if kind.is_partition and fault.links is not None and not self._partitions:
            ends = chain.from_iterable(fault.links)
            if self._nodes.issuperset(ends):  # only the nemesis can resolve a role, such as "leader"
                self._observed.block_links_now(fault.links)
                return True
        return False


def check_triggers(faults: Sequence[PlannedFault], events: Mapping[str, str], observed: bool) -> None:
    """Raise PlanError for a trigger that could never fire.

    Args:
        events: The system's log patterns, by event name.
        observed: Whether the environment reports node events as they happen.
    """
    known = {ACKNOWLEDGED, ELECTED, *FILE_SYSCALLS}
    if observed:
        known.update(events, EFFECTS)
        known.remove(CREATE)
    for index, fault in enumerate(faults):
        if fault.after is None:
            continue
        if fault.after.event not in known:
            suggestion = suggest_name(fault.after.event, known)
            raise PlanError(
                f"Fault {index + 1} waits for the event {fault.after.event!r}, which is not reported here.{suggestion}"
            )
        is_disk_event = fault.after.event in DISK_EVENTS or fault.after.is_file_syscall
        if not is_disk_event and (fault.after.file or fault.after.when != "before"):
            raise PlanError(f"Fault {index + 1}: only a disk event has `file` and `when`, not {fault.after.event!r}.")
        if fault.after.when == NEXT_SYNC and (observed or fault.after.delay_s):
            raise PlanError(f'Fault {index + 1}: when = "{NEXT_SYNC}" needs real nodes, and takes no `delay_s`.')
        if fault.after.phase and fault.after.phase not in PHASES:
            _check_phase_of_fault(fault.after.phase, index)


def _check_phase_of_fault(phase: str, index: int) -> None:
    """Raise PlanError unless a fault type is this phase. `index` is that of the fault which waits for it."""
    phases = [name for name, kind in usable_faults().items() if kind.is_phase]
    if phase not in phases:
        suggestion = suggest_name(phase, [*PHASES, *phases])
        raise PlanError(f"Fault {index + 1}: there is no phase {phase!r}.{suggestion}")
