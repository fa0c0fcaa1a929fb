"""Crash points: faults that strike just before or after a server renames, syncs, truncates or deletes a file.

On real processes, a tracer holds the calling thread at the call (`Files`). The trigger is then announced, and the
nemesis injects the fault as it would any other. If it is busy, the server is released and the next such call counts.
After a crash, the cluster gets a moment to serve before the next.
In the simulation, `schedule/watch.py` fires these triggers.

Limits: on real processes, each node counts its own calls towards `Trigger.count`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import on_each_node
from splitbrain.harness.faults.schedule.script import TRIGGERED, WITHDRAWN
from splitbrain.harness.history.functions import is_write
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.interfaces.protocols import Cluster, Files, ObservesNodes
from splitbrain.harness.plan.script import FILE_CALLS, FileOperation, PlannedFault, Trigger, mask_numbers, split_target

HOLD_S: Final = 0.5
"""How long a server is held for a nemesis that is busy, and how long the crash point then stays disarmed."""
GATHER_S: Final = 0.3
"""Before all nodes crash, the first waits this long for the others to reach the same call. Otherwise they would repair
what it loses."""
REST_S: Final = 0.7
"""After a crash, the next one waits until the cluster has acknowledged writes for this long."""
REST_S_MAX: Final = 5.0
"""A cluster that stays silent for so long gets the next crash all the same."""
POLL_S: Final = 0.005


@dataclass
class CrashPoint:
    """The progress of one planned fault.

    Attributes:
        hits_all: Whether the fault hits all nodes.
        held: The nodes that wait at its call.
        armed_ns: From when on calls count, since the history began; None once the fault has happened.
        firing: Held while a node waits for the fault.
        is_taken: Whether the nemesis has begun to inject the fault.
        settled: Set when it has finished or refused that, or has turned to another fault, which may kill the server.
    """

    trigger: Trigger
    armed_ns: int | None
    hits_all: bool
    held: set[str] = field(default_factory=set)
    firing: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_taken: bool = False
    settled: asyncio.Event = field(default_factory=asyncio.Event)


class CrashPoints:
    """Fires the triggers that wait for a file call of a real server.

    Args:
        faults: All faults of the run.
        announce: Passes an event to the generator.
        now_ns: The time since the history began.
        leader: The last known leader.
    """

    def __init__(
        self,
        faults: Sequence[PlannedFault],
        files: Files,
        announce: Callable[[Op], None],
        now_ns: Callable[[], int],
        leader: Callable[[], str | None],
    ) -> None:
        self._files = files
        self._announce = announce
        self._now_ns = now_ns
        self._leader = leader
        self._points: dict[int, CrashPoint] = {}
        for index, fault in enumerate(faults):
            if fault.after is not None and fault.after.is_file_call:
                hits_all = split_target(fault.target)[0] == "all"
                self._points[index] = CrashPoint(fault.after, armed_ns=round(fault.at_s * 1e9), hits_all=hits_all)
        self._injecting: CrashPoint | None = None
        self._resting_until_ns = 0
        self._nodes: Sequence[str] = ()

    @asynccontextmanager
    async def armed(self, nodes: Sequence[str]) -> AsyncIterator[None]:
        """Fire the triggers while inside. Afterwards no server is held."""
        self._nodes = nodes
        is_over = asyncio.Event()
        tasks = [asyncio.create_task(self._follow(node, is_over)) for node in nodes if self._points]
        try:
            yield
        except BaseException:
            for task in tasks:
                task.cancel()
            raise
        # A `watch` call in flight could arm a node again, so let the tasks finish.
        is_over.set()
        await asyncio.gather(*tasks)

    def on_event(self, op: Op) -> None:
        """Follow what the nemesis does, and whether the cluster serves."""
        if op.type == "ok" and is_write(op):
            self._resting_until_ns = min(self._resting_until_ns, self._now_ns() + round(REST_S * 1e9))
        if op.process != NEMESIS or not op.f.startswith("start-"):
            return
        if op.type == "invoke":
            self._injecting = self._points.get(op.value["planned"])
            for point in self._points.values():
                if point is self._injecting:
                    point.is_taken = True
                    point.settled.clear()
                else:
                    point.settled.set()
        elif self._injecting is not None:
            if op.type != "fail":
                self._injecting.armed_ns = None
                self._resting_until_ns = self._now_ns() + round(REST_S_MAX * 1e9)
            self._injecting.settled.set()

    async def _follow(self, node: str, is_over: asyncio.Event) -> None:
        armed: Mapping[int, Trigger] = {}
        while armed or not is_over.is_set():
            wanted = {} if is_over.is_set() else self._select(node)
            held: Sequence[int] = ()
            if wanted or armed:
                with suppress(InfrastructureError):  # whoever needs an unreachable node reports it
                    held = await self._files.watch(node, wanted)
            armed = wanted
            for index in held:
                self._points[index].held.add(node)
            for index in held:
                await self._fire(index, node)
                self._points[index].held.discard(node)
            await asyncio.sleep(POLL_S)

    def _select(self, node: str) -> dict[int, Trigger]:
        """The crash points that a node has to stop at now."""
        selected = {}
        for index, point in self._points.items():
            if self._is_armed(point) and point.trigger.matches_node(node, self._leader()):
                selected[index] = point.trigger
        return selected

    def _is_armed(self, point: CrashPoint) -> bool:
        return point.armed_ns is not None and max(point.armed_ns, self._resting_until_ns) <= self._now_ns()

    async def _fire(self, index: int, node: str) -> None:
        """Offer a held server to the nemesis. Another node that has reached the same point stays held meanwhile."""
        point = self._points[index]
        async with point.firing:
            await self._gather(point)
            if not self._is_armed(point):
                return
            point.is_taken = False
            point.settled.clear()
            self._announce_event(TRIGGERED, {"planned": index, "node": node})
            if point.trigger.delay_s:
                point.armed_ns = None
                return
            with suppress(TimeoutError):
                await asyncio.wait_for(point.settled.wait(), HOLD_S)
            if point.is_taken:
                await point.settled.wait()
            if point.armed_ns is not None:
                self._announce_event(WITHDRAWN, {"planned": index})
                point.armed_ns = self._now_ns() + round(HOLD_S * 1e9)

    async def _gather(self, point: CrashPoint) -> None:
        if not point.hits_all or point.trigger.node or point.trigger.delay_s:
            return
        end_ns = self._now_ns() + round(GATHER_S * 1e9)
        while self._is_armed(point) and len(point.held) < len(self._nodes) and self._now_ns() < end_ns:  # noqa: ASYNC110 - polls the nodes
            await asyncio.sleep(POLL_S)

    def _announce_event(self, what: str, value: Mapping[str, object]) -> None:
        self._announce(Op(process=NEMESIS, type="info", f=what, time=self._now_ns(), value=value))


@asynccontextmanager
async def counting_file_calls(cluster: Cluster, operations: list[FileOperation]) -> AsyncIterator[None]:
    """Count the file calls of all servers while inside, and then add them to `operations`, rarest first."""
    counts = Counter[tuple[str, str]]()

    def count_simulated(_node: str, event: str, path: str) -> None:
        if event in FILE_CALLS:
            counts[event, mask_numbers(path)] += 1

    if cluster.files is not None:
        await on_each_node(cluster.nodes, cluster.files.count)  # forget the calls of the set-up
    elif isinstance(cluster, ObservesNodes):
        cluster.listen(count_simulated)
    yield
    if cluster.files is not None:
        for of_node in await on_each_node(cluster.nodes, cluster.files.count):
            counts.update({(operation.event, operation.file): operation.count for operation in of_node})
    for (event, file), count in sorted(counts.items(), key=lambda item: (item[1], item[0])):
        operations.append(FileOperation(event=event, file=file, count=count))
