"""Crash points: faults just before or after a server creates, renames, syncs, truncates or deletes a file.

On real processes, a tracer holds the calling thread at the call (`Files`). The trigger is then announced, and the
nemesis injects the fault as it would any other. If the nemesis is busy, the server is released, and its next such call
counts. After a crash, the cluster gets time to serve clients before the next one, unless that waits for a phase
(`phases.py`): a second crash while a server starts must not wait until it serves.

In the simulation, `schedule/triggers.py` fires these triggers.

Limitations: on real processes, each node counts its own calls towards `Trigger.count`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Final, Literal

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.fault import on_each_node
from splitbrain.harness.faults.phases import NodePhases
from splitbrain.harness.faults.schedule.script import TRIGGERED, WITHDRAWN
from splitbrain.history.functions import may_write
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.protocols import Cluster, Files, ObservesNodes
from splitbrain.plan.script import (
    FILE_SYSCALLS,
    SERVING,
    START,
    FileOperation,
    PlannedFault,
    Trigger,
    mask_numbers,
    split_target,
)
from splitbrain.verdicts.fault_facts import find_facts

HOLD_S: Final = 0.5
"""How long a server is held for a nemesis that is busy, and how long the crash point then stays disarmed."""
HOLD_IN_PHASE_S: Final = 2.0
"""The same hold in a phase that the nemesis may still be causing. A start takes that long in a container."""
GATHER_S: Final = 0.3
"""Before all nodes crash, the first waits this long for the others to reach the same call. Otherwise they would repair
the data that it loses."""
GATHER_AT_START_S: Final = 1.0
"""The same while all nodes start. They make the same calls then, but no message keeps them in step."""
REST_S: Final = 0.25
"""After a crash, the next one waits until the cluster has acknowledged writes for this long."""
REST_S_MAX: Final = 5.0
"""If the cluster acknowledges no write for this long, the next crash comes anyway."""
IN_A_ROW_MAX: Final = 4
"""After this many crashes without an acknowledged write, phase crash points are disarmed until a write succeeds."""
DISARM_RETRIES: Final = 5
POLL_S: Final = 0.015
PHASE_POLL_S: Final = 0.05


@dataclass
class CrashPoint:
    """The progress of one planned fault.

    Attributes:
        armed_ns: The time in the history from which calls count; None once the fault has happened.
        targets_all: Whether the fault affects all nodes.
        held: The nodes that are held at its call.
        firing: Locked while a node waits for the fault.
        is_taken: Whether the nemesis has begun to inject the fault.
        settled: Set when the nemesis has injected or rejected it, or has begun another fault, which may kill the
            server.
    """

    trigger: Trigger
    armed_ns: int | None
    targets_all: bool
    held: set[str] = field(default_factory=set)
    firing: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_taken: bool = False
    settled: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def needs_cause(self) -> bool:
        """Whether it waits for a phase that another fault has to cause."""
        return self.trigger.phase not in ("", SERVING)


class CrashPoints:
    """Fires the triggers that wait for a file system call of a real server.

    Args:
        announce: Passes an event to the generator.
        now_ns: Returns the time since the history began.
        leader: Returns the last known leader.
        phases: The phases of the nodes.
        pause_s: The least time between two crashes, however soon the cluster serves.
    """

    def __init__(
        self,
        faults: Sequence[PlannedFault],
        files: Files,
        announce: Callable[[Op], None],
        now_ns: Callable[[], int],
        leader: Callable[[], str | None],
        phases: NodePhases,
        pause_s: float = 0.0,
    ) -> None:
        self._pause_s = pause_s
        self._phases = phases
        self._files = files
        self._announce = announce
        self._now_ns = now_ns
        self._leader = leader
        self._points: dict[int, CrashPoint] = {}
        for index, fault in enumerate(faults):
            if fault.after is not None and fault.after.is_file_syscall:
                target, _ = split_target(fault.target)
                armed_ns = round(fault.at_s * 1e9)
                self._points[index] = CrashPoint(trigger=fault.after, armed_ns=armed_ns, targets_all=target == "all")
        self._injecting: CrashPoint | None = None
        self._resting_until_ns = 0
        self._pausing_until_ns = 0
        self._reserved_until_ns = 0  # for a delayed crash, which another one would delay further
        self._rest_s = REST_S
        self._crashes_in_a_row = 0
        self._faults = faults
        self._healing: int | None = None  # the index of the fault that the nemesis has last begun to heal
        self._crashed: dict[int | None, Sequence[str]] = {}  # by the index of each crash, its nodes
        self._busy_since_ns: int | None = None  # of the nemesis
        self._audit: Literal["none", "due", "running"] = "none"  # of the last crash
        self._nodes: Sequence[str] = ()
        self._armed_on: dict[str, Mapping[int, Trigger]] = {}  # by node, the points that its tracer has got

    @asynccontextmanager
    async def armed(self, nodes: Sequence[str]) -> AsyncIterator[None]:
        """Fire the triggers while the block runs. Afterwards no server is held."""
        self._nodes = nodes
        is_over = asyncio.Event()
        tasks = []
        if self._points:
            tasks = [asyncio.create_task(self._follow(node, is_over)) for node in nodes]
        self._phases.listeners.append(self._wait_until_armed)
        try:
            yield
        except BaseException:
            for task in tasks:
                task.cancel()
            raise
        finally:
            self._phases.listeners.remove(self._wait_until_armed)
        # A `watch` call in flight could arm a node again, so let the tasks finish.
        is_over.set()
        await asyncio.gather(*tasks)

    def on_event(self, op: Op) -> None:
        """Follow what the nemesis does, and whether the cluster acknowledges writes."""
        if op.type == "ok" and may_write(op):
            self._crashes_in_a_row = 0
            self._resting_until_ns = min(self._resting_until_ns, self._ns_from_now(self._rest_s))
        if op.process != NEMESIS:
            return
        if op.starts or op.stops:
            self._busy_since_ns = self._now_ns() if op.type == "invoke" else None
        if op.stops:
            self._note_healing(op)
        if not op.starts:
            return
        if op.type == "ok" and op.value and find_facts(op.starts).crashes:
            self._crashed[op.value["planned"]] = op.value.get("nodes", ())
        if op.type == "invoke":
            self._note_injection_begun(op.value["planned"])
        elif self._injecting is not None:
            if op.type != "fail":
                self._injecting.armed_ns = None
                self._resting_until_ns = self._ns_from_now(REST_S_MAX)
                self._pausing_until_ns = self._ns_from_now(self._pause_s)
                self._rest_s = REST_S
                self._crashes_in_a_row += 1
                self._audit = "due"
            self._injecting.settled.set()

    def _note_healing(self, op: Op) -> None:
        """Start a pause when a crashed server has been started, however long that took."""
        if op.type == "invoke":
            self._healing = op.value.get("planned")
            self._release(self._crashed.pop(self._healing, ()))
        elif self._healing is not None and find_fault(self._faults[self._healing].kind).facts.crashes:
            # The next scenario comes soon after the first write. So its own crashes leave no time for more.
            self._rest_s = REST_S if self._healing in self._points else 0.0
            self._resting_until_ns = self._ns_from_now(REST_S_MAX)

    def _release(self, crashed: Sequence[str]) -> None:
        """Stop offering servers that have crashed. Their restart waits until their crash points are armed again."""
        for point in self._points.values():
            if point.held and point.held.issubset(crashed):
                point.settled.set()

    def note_audit(self, is_running: bool) -> None:
        """Let the first audit after a crash end before the next crash, whose repair could hide what this one did."""
        if is_running and self._audit == "due":
            self._audit = "running"
        elif not is_running and self._audit == "running":
            self._audit = "none"

    def _note_injection_begun(self, index: int) -> None:
        self._injecting = self._points.get(index)
        for point in self._points.values():
            if point is self._injecting:
                point.is_taken = True
                point.settled.clear()
            else:
                point.settled.set()

    def _ns_from_now(self, seconds: float) -> int:
        return self._now_ns() + round(seconds * 1e9)

    async def _follow(self, node: str, is_over: asyncio.Event) -> None:
        """Keep telling a node's tracer where to stop, and fire when it does. In the end, disarm the tracer."""
        armed: Mapping[int, Trigger] = {}
        was_armed = False
        while not is_over.is_set():
            wanted = self._select_armed(node)
            was_armed = was_armed or bool(wanted)
            held: Sequence[int] = ()
            if wanted or armed:
                with suppress(InfrastructureError):  # whoever needs an unreachable node reports it
                    held = await self._files.watch(node, wanted)
            armed = wanted
            self._armed_on[node] = wanted
            for index in held:
                self._points[index].held.add(node)
            for index in held:
                await self._fire(index, node)
                self._points[index].held.discard(node)
            await asyncio.sleep(POLL_S)
        if was_armed:
            await self._disarm(node)

    async def _disarm(self, node: str) -> None:
        """Raises InfrastructureError if it cannot. An armed tracer would hold its server, causing a false positive."""
        for _ in range(DISARM_RETRIES):
            with suppress(InfrastructureError):
                await self._files.watch(node, {})
                return
            await asyncio.sleep(HOLD_S)
        await self._files.watch(node, {})

    async def _wait_until_armed(self, node: str) -> None:
        """Wait until a node's tracer has the crash points of the phase that the node has just entered."""
        end_ns = self._ns_from_now(HOLD_IN_PHASE_S)
        while self._now_ns() < end_ns:
            of_phase = {index for index in self._select_armed(node) if self._points[index].needs_cause}
            if of_phase.issubset(self._armed_on.get(node, ())):
                return
            await asyncio.sleep(POLL_S)

    def _select_armed(self, node: str) -> dict[int, Trigger]:
        """Return the crash points at which a node has to stop now, by the index of their fault.

        Those of its phase come first, because a call that matches several stops at the first.
        """
        phase = self._phases.find(node)
        selected = {}
        for index, point in sorted(self._points.items(), key=lambda entry: not entry[1].needs_cause):
            trigger = point.trigger
            if self._is_armed(point) and trigger.matches_node(node, self._leader()) and trigger.matches_phase(phase):
                selected[index] = trigger
        return selected

    def _is_armed(self, point: CrashPoint) -> bool:
        if point.armed_ns is None or self._now_ns() < self._reserved_until_ns:
            return False
        if point.needs_cause:
            return self._now_ns() >= point.armed_ns and self._crashes_in_a_row < IN_A_ROW_MAX
        if self._audit == "running" or (self._is_nemesis_slow() and point is not self._injecting):
            return False
        return self._now_ns() >= max(point.armed_ns, self._resting_until_ns, self._pausing_until_ns)

    def _is_nemesis_slow(self) -> bool:
        """Whether it has been busy for longer than a hold. It may be waiting for the very server that would be held."""
        return self._busy_since_ns is not None and self._now_ns() - self._busy_since_ns >= HOLD_S * 1e9

    async def _fire(self, index: int, node: str) -> None:
        """Offer a held server to the nemesis. Another node that has reached the same point stays held meanwhile."""
        point = self._points[index]
        async with point.firing:
            await self._wait_for_other_nodes(point)
            if not self._is_armed(point):
                return
            point.is_taken = False
            point.settled.clear()
            self._announce_event(TRIGGERED, {"planned": index, "node": node})
            if point.trigger.delay_s:  # the fault comes later, so the server need not be held
                point.armed_ns = None
                self._reserved_until_ns = self._ns_from_now(HOLD_S)
                return
            if point.needs_cause:
                self._phases.note_held(node)
            with suppress(TimeoutError):
                await asyncio.wait_for(point.settled.wait(), HOLD_IN_PHASE_S if point.needs_cause else HOLD_S)
            if point.is_taken:  # an injection that has begun gets as long as it needs
                await point.settled.wait()
            if point.armed_ns is not None:  # the fault has not happened: try again later
                self._announce_event(WITHDRAWN, {"planned": index})
                point.armed_ns = self._ns_from_now(HOLD_S)

    async def _wait_for_other_nodes(self, point: CrashPoint) -> None:
        """If the fault affects all nodes at once, give the others some time to reach the same call."""
        if not point.targets_all or point.trigger.node or point.trigger.delay_s:
            return
        if point.needs_cause and any(self._phases.find(node) != START for node in self._nodes):
            return  # the others are not doing the same work
        end_ns = self._ns_from_now(GATHER_AT_START_S if point.needs_cause else GATHER_S)
        while self._is_armed(point) and self._now_ns() < end_ns:
            if len(point.held) >= len(self._nodes):
                return
            await asyncio.sleep(POLL_S)

    def _announce_event(self, f: str, value: Mapping[str, object]) -> None:
        self._announce(Op(process=NEMESIS, type="info", f=f, time=self._now_ns(), value=value))


FileCallCounts = Counter[tuple[str, str, str]]
"""By (event, file, phase)."""


@asynccontextmanager
async def counting_file_calls(
    cluster: Cluster, phases: NodePhases, operations: list[FileOperation]
) -> AsyncIterator[None]:
    """Count the file system calls of all servers during the block. Then append them to `operations`, rarest first."""
    counts: FileCallCounts = Counter()

    def count_simulated(node: str, event: str, path: str) -> None:
        if event in FILE_SYSCALLS:
            counts[event, mask_numbers(path), phases.find(node)] += 1

    if cluster.files is None:
        if isinstance(cluster, ObservesNodes):
            cluster.listen(count_simulated)
        yield
    else:
        async with _counting_by_phase(cluster.files, cluster.nodes, phases, counts):
            yield
    rarest_first = sorted((count, call) for call, count in counts.items())
    for count, (event, file, phase) in rarest_first:
        operations.append(FileOperation(event=event, file=file, count=count, phase=phase))


@asynccontextmanager
async def _counting_by_phase(
    files: Files, nodes: Sequence[str], phases: NodePhases, counts: FileCallCounts
) -> AsyncIterator[None]:
    """Add the calls of real servers to `counts`. A tracer knows no phases, so it is queried whenever one changes."""
    counted_phases = dict.fromkeys(nodes, SERVING)

    async def collect(node: str) -> None:
        phase = counted_phases[node]
        counted_phases[node] = phases.find(node)
        for operation in await files.count(node):
            counts[operation.event, operation.file, phase] += operation.count

    async def collect_if_changed(node: str) -> None:
        if phases.find(node) != counted_phases[node]:
            with suppress(InfrastructureError):  # whoever needs an unreachable node reports it
                await collect(node)

    async def follow() -> None:
        while True:
            await asyncio.sleep(PHASE_POLL_S)
            await on_each_node(nodes, collect_if_changed)

    await on_each_node(nodes, files.count)  # forget the calls of the set-up
    phases.listeners.append(collect_if_changed)
    following = asyncio.create_task(follow())
    try:
        yield
    finally:
        following.cancel()
        phases.listeners.remove(collect_if_changed)
    await on_each_node(nodes, collect)
