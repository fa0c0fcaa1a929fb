"""Counts events of nodes and clients, and fires the triggers of faults.

If the cluster implements `ObservesNodes`, log lines, disk calls and sends are reported as they happen. A kill, power
loss or exact partition can then strike before the disk call or send takes effect. In other environments the leader is
polled, which is enough for the event "elected". Client events are available everywhere. File calls of
real servers are left to `faults/crash_points.py`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import chain
from typing import Final

from splitbrain.harness.base.errors import PlanError, nearest
from splitbrain.harness.faults.schedule.script import TRIGGERED
from splitbrain.harness.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.harness.interfaces.protocols import Cluster, ObservesNodes
from splitbrain.harness.plan.script import (
    ACKNOWLEDGED,
    DISK_EVENTS,
    EFFECTS,
    FILE_CALLS,
    PlannedFault,
    Trigger,
    mask_numbers,
)

ELECTED: Final = "elected"
POLL_S: Final = 0.05
STRIKING: Final = ("kill", "power")
PARTITION: Final = "partition"


class TriggerWatch:
    """Counts events for the triggers of a list of faults.

    Attributes:
        leader: The last known leader.
        struck: (index in the list, node) of each fault that was injected directly, ahead of the nemesis.
    """

    def __init__(
        self,
        faults: Sequence[PlannedFault],
        events: Mapping[str, str],
        announce: Callable[[Op], None],
        now_ns: Callable[[], int],
        leader: str | None = None,
    ) -> None:
        self.leader = leader
        self._triggers = [(index, fault, fault.after) for index, fault in enumerate(faults) if fault.after is not None]
        self._patterns = {event: re.compile(pattern) for event, pattern in events.items()}
        self._announce = announce
        self._now_ns = now_ns
        self._counts = [0] * len(self._triggers)
        self._observed: ObservesNodes | None = None
        self._nodes: frozenset[str] = frozenset()
        self._is_over = False
        self.struck: list[tuple[int, str]] = []

    def begin(self, cluster: Cluster) -> None:
        """Subscribe to node events, if the cluster reports them."""
        if self._triggers and isinstance(cluster, ObservesNodes):
            self._observed, self._nodes = cluster, frozenset(cluster.nodes)
            cluster.listen(self.node_event)

    def end(self) -> None:
        """Stop firing triggers, because the main phase is over."""
        self._is_over = True

    def wants_polling(self) -> bool:
        """Whether a trigger depends on elections that no log announces."""
        triggers = [trigger for _, _, trigger in self._triggers]
        return self._observed is None and any(each.event == ELECTED or each.node == "leader" for each in triggers)

    def client_event(self, op: Op) -> None:
        """Count a history event if it is a successful client operation, or names a leader that no log announces."""
        if op.process == NEMESIS and op.f == LEADER_SEEN and op.value["known_by"] != "log":
            if self.leader is None:
                self.leader = op.value["node"]  # it has led since before the main phase
            self.polled(op.value["node"])
        if self._triggers and op.type == "ok" and op.process != NEMESIS:
            self._count_event(ACKNOWLEDGED, op.node or "")

    def node_event(self, node: str, event: str, text: str) -> None:
        """Count an event of a node.

        Args:
            node: Where it happened.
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

    def polled(self, leader: str | None) -> None:
        """Record the polled leader. A change counts as an election."""
        if leader is not None and leader != self.leader:
            self.leader = leader
            self._count_event(ELECTED, leader)

    def _count_event(self, event: str, node: str, path: str = "") -> None:
        if self._is_over:
            return
        for number, (index, fault, trigger) in enumerate(self._triggers):
            awaited = trigger.event if trigger.when == "before" else f"{trigger.event} done"
            if event != awaited or not trigger.matches_node(node, self.leader):
                continue
            if trigger.file and not fnmatchcase(mask_numbers(path), trigger.glob):
                continue
            if self._now_ns() < fault.at_s * 1e9:
                continue
            self._counts[number] += 1
            if self._counts[number] == trigger.count:
                if self._try_strike(fault, trigger, node):
                    self.struck.append((index, node))
                value = {"planned": index, "node": node}
                self._announce(Op(process=NEMESIS, type="info", f=TRIGGERED, time=self._now_ns(), value=value))

    def _try_strike(self, fault: PlannedFault, trigger: Trigger, node: str) -> bool:
        """Inject the fault now if its trigger is a disk call or a send. The nemesis proves it afterwards."""
        if self._observed is None or trigger.event not in EFFECTS or trigger.delay_s:
            return False
        if fault.kind in STRIKING:
            self._observed.strike(node, power=fault.kind == "power")
            return True
        if fault.kind == PARTITION and fault.cuts is not None and self._nodes.issuperset(chain(*fault.cuts)):
            self._observed.sever(fault.cuts)
            return True
        return False


def check_triggers(faults: Sequence[PlannedFault], events: Mapping[str, str], observed: bool) -> None:
    """Raise PlanError for a trigger that could never fire.

    Args:
        faults: The plan's faults.
        events: The system's log patterns, by event name.
        observed: Whether the environment reports node events as they happen.
    """
    known = {ACKNOWLEDGED, ELECTED, *FILE_CALLS, *(events if observed else ()), *(EFFECTS if observed else ())}
    for index, fault in enumerate(faults):
        if fault.after is None:
            continue
        if fault.after.event not in known:
            suggestion = nearest(fault.after.event, known)
            raise PlanError(
                f"Fault {index + 1} waits for the event {fault.after.event!r}, which is not reported here.{suggestion}"
            )
        if fault.after.event not in DISK_EVENTS and (fault.after.file or fault.after.when != "before"):
            raise PlanError(f"Fault {index + 1}: only a disk event has `file` and `when`, not {fault.after.event!r}.")
