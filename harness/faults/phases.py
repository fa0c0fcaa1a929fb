"""Tracks the phases that the harness causes on each node. Crash points and file system call counts depend on them.

    start       its server was restarted, and has not served a client yet
    catch-up    it is back from a fault that let it lag (`PlannedFault.writes`)
    stop, …     it is under a fault whose type `is_phase`, such as a stop or a defragmentation; named like that type
    join        it was added to the cluster without data; no crash point can wait for this
    serving     none of these

The nemesis announces when a phase begins, before it causes it. So no file system call of the phase is missed.

Limitations: no server reports when it has started or caught up, so these phases end after a few seconds. What a
server does on its own schedule, such as a snapshot, counts as serving.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.harness.faults.fault import Evidence, Nodes, on_each_node
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.faults import CUT_SHORT
from splitbrain.plan.script import CATCH_UP, SERVING, START, PlannedFault

RETURN_S: Final = 4.0
"""How long a node counts as starting, catching up or joining, at most."""
START_S_MAX: Final = 15.0
"""The same for the start of a node that serves clients, and so shows when it is over."""
JOIN: Final = "join"
REQUEST_S: Final = 0.1
"""An injection runs at least this long. A server may reach a frequent call before it was even asked to do the work."""


@dataclass
class _PhaseSpan:
    """A node's phase, and when it ends on the event loop's clock."""

    phase: str
    end_s: float = math.inf


class NodePhases:
    """Follows the phase of each node of one run.

    Attributes:
        listeners: Each is awaited with a node that has entered a phase, before the nemesis causes that phase.
        crashed_in: The phases in which a server has been crashed.
        direct_injections: By its index, the node of each fault that a simulated trigger injected ahead of the nemesis.
    """

    def __init__(self, faults: Sequence[PlannedFault] = ()) -> None:
        self.listeners: list[Callable[[str], Awaitable[None]]] = []
        self.crashed_in: set[str] = set()
        self.direct_injections: dict[int, str] = {}
        self._awaited = {fault.after.phase for fault in faults if fault.after is not None}
        self._responding: set[str] = set()
        self._spans: dict[str, _PhaseSpan] = {}
        self._held: asyncio.Future[str] | None = None  # set while `perform` may be interrupted

    def find(self, node: str) -> str:
        """Return the phase that a node is in now."""
        span = self._spans.get(node)
        if span is None or asyncio.get_running_loop().time() >= span.end_s:
            return SERVING
        return span.phase

    async def enter(self, nodes: Nodes, phase: str) -> None:
        """Put nodes into a phase, which lasts until `leave`. Returns when the listeners are ready for it."""
        for node in nodes:
            self._spans[node] = _PhaseSpan(phase)
        for listener in self.listeners:
            await on_each_node(nodes, listener)

    def leave(self, nodes: Iterable[str], phase: str) -> None:
        """End a phase on those of the nodes that are still in it."""
        for node in nodes:
            if self.find(node) == phase:
                self._spans.pop(node, None)

    def note_rejoin(self, nodes: Iterable[str]) -> None:
        """Begin to count the time of those nodes that have just been made to start, to catch up or to join."""
        for node in nodes:
            phase = self.find(node)
            if phase in (START, CATCH_UP, JOIN) and self._spans[node].end_s == math.inf:
                limit_s = START_S_MAX if phase == START and node in self._responding else RETURN_S
                self._spans[node].end_s = asyncio.get_running_loop().time() + limit_s

    def on_event(self, op: Op) -> None:
        """End the start of a node when it serves a client."""
        if op.type == "ok" and op.process != NEMESIS and op.node is not None:
            self._responding.add(op.node)
            self.leave([op.node], START)

    async def perform(
        self, nodes: Nodes, phase: str, inject: Callable[[Nodes], Coroutine[Any, Any, Evidence]]
    ) -> Evidence:
        """Await the injection of a fault that is a phase. Cancel it if a server is held at one of its crash points.

        The nemesis does one thing at a time, so it could not crash that server otherwise.
        """
        if phase not in self._awaited:
            await self.enter(nodes, phase)
            return await inject(nodes)
        held = self._held = asyncio.get_running_loop().create_future()
        await self.enter(nodes, phase)
        injecting = asyncio.create_task(inject(nodes))
        try:
            await asyncio.wait([injecting], timeout=REQUEST_S)
            await asyncio.wait([held, injecting], return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._held = None
            injecting.cancel()
        await asyncio.wait([injecting])
        if injecting.cancelled():
            return Evidence(f"{held.result()} has reached a crash point of it", proven=True, figures={CUT_SHORT: True})
        return injecting.result()

    def note_held(self, node: str) -> None:
        """Tell `perform` that a server is held at a crash point of its phase."""
        if self._held is not None and not self._held.done():
            self._held.set_result(node)
