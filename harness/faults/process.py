"""Faults of server processes: killed, paused, stopped, without power, or restarted again and again.

Evidence is the state that the operating system reports.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.faults.disk import UNUSED, is_unused
from splitbrain.harness.faults.fault import (
    Evidence,
    Fault,
    FaultContext,
    FaultKind,
    Nodes,
    describe_nodes,
    on_each_node,
    repeat_until_lifted,
)
from splitbrain.harness.interfaces.protocols import Disks, Processes, ProcessState, StopsProcesses

UPTIME_S: Final = (0.2, 1.5)
"""Range of the time between two restarts of a crash loop or a rolling restart."""


class Silenced:
    """Servers that do not answer until the fault is lifted.

    Args:
        silence, resume: Functions that silence a node's server and undo that.
        state: The expected state of a silenced server.
    """

    def __init__(
        self,
        processes: Processes,
        silence: Callable[[str], Awaitable[Any]],
        resume: Callable[[str], Awaitable[None]],
        state: ProcessState,
    ) -> None:
        self._processes = processes
        self._silence = silence
        self._resume = resume
        self._state = state

    async def inject(self, nodes: Nodes) -> Evidence:
        results = await on_each_node(nodes, self._silence)
        evidence = await prove_state(self._processes, nodes, self._state)
        return await self._describe_results(evidence, nodes, results)

    async def lift(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._resume)
        return await prove_state(self._processes, nodes, "running")

    async def _describe_results(self, evidence: Evidence, nodes: Nodes, results: Sequence[Any]) -> Evidence:
        """Add what `silence` returned for each node to the evidence."""
        return evidence


class Stop(Silenced):
    """Asks servers to exit. One that does not is killed, and the evidence says so."""

    def __init__(self, context: FaultContext) -> None:
        processes = context.interface(StopsProcesses)
        super().__init__(processes, processes.stop, processes.start, "stopped")

    async def _describe_results(self, evidence: Evidence, nodes: Nodes, results: Sequence[bool]) -> Evidence:
        if not any(results) or not evidence.proven:
            return evidence
        endings = ["did not exit when asked, and was killed" if was_killed else "stopped" for was_killed in results]
        text = describe_nodes(nodes, endings)
        return Evidence(text, proven=True, detail=text)


class PowerFailure(Silenced):
    """Kills servers, and drops what they have not synced."""

    def __init__(self, context: FaultContext) -> None:
        processes = context.interface(Processes)
        self._disks = context.interface(Disks)
        super().__init__(processes, self._disks.power_off, processes.start, "stopped")

    async def _describe_results(self, evidence: Evidence, nodes: Nodes, results: Sequence[int]) -> Evidence:
        if not any(results) and await is_unused(self._disks, nodes):
            return Evidence(f"{evidence.text}; {UNUSED}, so this was only a kill", proven=False)
        return Evidence(f"{evidence.text}; bytes lost: {', '.join(map(str, results))}", evidence.proven)


class Restart:
    """Kills servers and restarts them at once. Memory is lost; written files survive."""

    def __init__(self, context: FaultContext) -> None:
        self._processes = context.interface(Processes)

    async def inject(self, nodes: Nodes) -> Evidence:
        results = await on_each_node(nodes, self._restart)
        return Evidence(describe_nodes(nodes, results), proven=set(results) == {"stopped, then running"})

    async def lift(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._processes.start)
        return await prove_state(self._processes, nodes, "running")

    async def _restart(self, node: str) -> str:
        await self._processes.kill(node)
        killed = await self._processes.state(node)
        await self._processes.start(node)
        return f"{killed}, then {await self._processes.state(node)}"


class RepeatedRestart:
    """Restart servers until the fault is lifted: all of them each time, or one after another.

    The first restart happens during the injection, which proves it. The others are counted, and reported at the end.
    """

    def __init__(self, context: FaultContext) -> None:
        self._together, self._random = context.kind == "crash-loop", context.random
        self._once = Restart(context)
        self._task: asyncio.Task[None] | None = None
        self._ended = False
        self._counts: dict[str, int] = {}

    async def inject(self, nodes: Nodes) -> Evidence:
        self._counts = dict.fromkeys(nodes, 0)
        self._ended = False
        evidence = await self._restart(nodes if self._together else nodes[:1])
        self._task = repeat_until_lifted(self._repeat(nodes))
        return evidence

    async def lift(self, nodes: Nodes) -> Evidence:
        self._ended = True
        task = self._task
        self._task = None
        if task is not None:
            await task
        evidence = await self._once.lift(nodes)
        counts = describe_nodes(nodes, self._counts.values())
        return Evidence(f"{evidence.text}; restarts: {counts}", evidence.proven)

    async def _restart(self, nodes: Nodes) -> Evidence:
        evidence = await self._once.inject(nodes)
        for node in nodes:
            self._counts[node] += 1
        return evidence

    async def _repeat(self, nodes: Nodes) -> None:
        async for turn in self._turns():
            try:
                await self._restart(nodes if self._together else [nodes[turn % len(nodes)]])
            except InfrastructureError:  # lifting finds out what is wrong, and reports it
                return

    async def _turns(self) -> AsyncIterator[int]:
        """Yield 1, 2, 3, ... at random intervals, and stop soon after the fault is lifted."""
        turn = 0
        while True:
            turn += 1
            left_s = self._random.uniform(*UPTIME_S)
            while left_s > 0 and not self._ended:
                await asyncio.sleep(min(left_s, 0.05))
                left_s -= 0.05
            if self._ended:
                return
            yield turn


async def prove_state(processes: Processes, nodes: Nodes, wanted: ProcessState) -> Evidence:
    """Check that servers are in the expected state.

    Args:
        processes: The fault interface to ask.
        nodes: The nodes to check.
        wanted: The state that counts as evidence.
    """
    actual = await on_each_node(nodes, processes.state)
    return Evidence(describe_nodes(nodes, actual), proven=set(actual) == {wanted})


def _kill(context: FaultContext) -> Silenced:
    processes = context.interface(Processes)
    return Silenced(processes, processes.kill, processes.start, "stopped")


def _pause(context: FaultContext) -> Silenced:
    processes = context.interface(Processes)
    return Silenced(processes, processes.pause, processes.resume, "paused")


def _process_fault(summary: str, make: Callable[[FaultContext], Fault], *capabilities: str) -> FaultKind:
    return FaultKind(summary, {"processes", *capabilities}, make, holds=True, hits_programs=True)


KILL: Final = _process_fault("kill servers, then start them", _kill)
PAUSE: Final = _process_fault("pause servers (SIGSTOP), then let them continue", _pause)
STOP: Final = _process_fault("ask servers to end (SIGTERM), then start them", Stop, "stops")
RESTART: Final = _process_fault("kill servers and start them at once", Restart)
ROLLING_RESTART: Final = _process_fault("restart servers one after another", RepeatedRestart)
CRASH_LOOP: Final = _process_fault("restart servers again and again", RepeatedRestart)
POWER: Final = FaultKind(
    "cut the power: data that was never fsynced is lost", {"processes", "disks"}, PowerFailure, holds=True
)
