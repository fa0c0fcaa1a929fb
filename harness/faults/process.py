"""Faults of server processes: killed, paused, stopped, without power, or restarted repeatedly.

Evidence is the state that the operating system reports.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.disk import UNUSED, is_unused
from splitbrain.harness.faults.fault import (
    Evidence,
    FaultContext,
    FaultKind,
    Nodes,
    describe_nodes,
    on_each_node,
    repeat_until_healed,
)
from splitbrain.interfaces.protocols import (
    Disks,
    PowerLoss,
    Processes,
    ProcessState,
    StopsProcesses,
    TearsWrites,
)
from splitbrain.observations.faults import FILE_DAMAGE
from splitbrain.verdicts.fault_facts import STARTS_AGAIN, Verbs

UPTIME_S: Final = (0.2, 1.5)
"""Range of the time between two restarts of a crash loop or a rolling restart."""
POLL_S: Final = 0.05


class Silenced:
    """Servers that do not respond until the fault is healed.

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
        evidence = await verify_state(self._processes, nodes, self._state)
        return await self._describe_results(evidence, nodes, results)

    async def heal(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._resume)
        return await verify_state(self._processes, nodes, "running")

    async def _describe_results(self, evidence: Evidence, nodes: Nodes, results: Sequence[Any]) -> Evidence:
        """Add what `silence` returned for each node to the evidence."""
        return evidence


class Stop(Silenced):
    """Stops servers gracefully. One that does not exit is killed, and the evidence says so."""

    def __init__(self, context: FaultContext) -> None:
        processes = context.interface(StopsProcesses)
        super().__init__(processes, silence=processes.stop, resume=processes.start, state="stopped")
        self._is_stopping = False

    async def inject(self, nodes: Nodes) -> Evidence:
        self._is_stopping = True
        evidence = await super().inject(nodes)
        self._is_stopping = False
        return evidence

    async def heal(self, nodes: Nodes) -> Evidence:
        if self._is_stopping:  # a crash point cancelled the wait, and a server that is still exiting cannot be started
            await on_each_node(nodes, self._silence)
        return await super().heal(nodes)

    async def _describe_results(self, evidence: Evidence, nodes: Nodes, results: Sequence[bool]) -> Evidence:
        """`results` says for each server whether it had to be killed."""
        if not any(results) or not evidence.proven:
            return evidence
        endings = ["did not exit when asked, and was killed" if was_killed else "stopped" for was_killed in results]
        text = describe_nodes(nodes, endings)
        return Evidence(text, proven=True, detail=text)


class PowerFailure(Silenced):
    """Kills servers, and drops all or a part of what they have not synced."""

    def __init__(self, context: FaultContext) -> None:
        processes = context.interface(Processes)
        self._disks = context.interface(Disks)
        self._random = context.random
        self._is_at_crash_point = context.planned.after is not None and context.planned.after.is_file_syscall
        self._seed = 0
        super().__init__(processes, silence=self._power_off, resume=processes.start, state="stopped")

    async def inject(self, nodes: Nodes) -> Evidence:
        if isinstance(self._disks, TearsWrites):
            self._seed = self._random.getrandbits(31)  # the same for all, or some would keep the names that others lose
            if not self._is_at_crash_point:  # a server that syncs each write has one to tear only for microseconds
                await on_each_node(nodes, self._disks.hold_at_sync)
        return await super().inject(nodes)

    async def _power_off(self, node: str) -> PowerLoss:
        if isinstance(self._disks, TearsWrites):
            return await self._disks.power_off_tearing(node, self._seed)
        return PowerLoss(await self._disks.power_off(node))

    async def _describe_results(self, evidence: Evidence, nodes: Nodes, results: Sequence[PowerLoss]) -> Evidence:
        has_effect = any(loss.lost_bytes or loss.damage for loss in results)
        if not has_effect and await is_unused(self._disks, nodes):
            return Evidence(f"{evidence.text}; {UNUSED}, so this was only a kill", proven=False)
        bytes_lost = ", ".join(str(loss.lost_bytes) for loss in results)
        damage = [f"on {node}, {phrase}" for node, loss in zip(nodes, results, strict=True) for phrase in loss.damage]
        limitations = sorted({loss.limitation for loss in results if loss.limitation})
        text = "; ".join([evidence.text, f"bytes lost: {bytes_lost}", *damage, *limitations])
        by_node = {node: list(loss.damage) for node, loss in zip(nodes, results, strict=True) if loss.damage}
        figures = {FILE_DAMAGE: by_node} if by_node else {}
        return Evidence(text, proven=evidence.proven, figures=figures)


class Restart:
    """Kills servers and restarts them immediately. Memory is lost; written files survive."""

    def __init__(self, context: FaultContext) -> None:
        self._processes = context.interface(Processes)

    async def inject(self, nodes: Nodes) -> Evidence:
        results = await on_each_node(nodes, self._restart)
        return Evidence(describe_nodes(nodes, results), proven=set(results) == {"stopped, then running"})

    async def heal(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._processes.start)
        return await verify_state(self._processes, nodes, "running")

    async def _restart(self, node: str) -> str:
        await self._processes.kill(node)
        state_after_kill = await self._processes.state(node)
        await self._processes.start(node)
        state_after_start = await self._processes.state(node)
        return f"{state_after_kill}, then {state_after_start}"


class RepeatedRestart:
    """Restarts servers until the fault is healed: all of them each time, or one after another.

    The first restart happens during the injection, which verifies it. The others are counted, and reported at the end.
    """

    def __init__(self, context: FaultContext, *, all_at_once: bool) -> None:
        self._restarts_all_at_once = all_at_once
        self._random = context.random
        self._single_restart = Restart(context)
        self._task: asyncio.Task[None] | None = None
        self._ended = False
        self._restart_counts: dict[str, int] = {}

    async def inject(self, nodes: Nodes) -> Evidence:
        self._restart_counts = dict.fromkeys(nodes, 0)
        self._ended = False
        evidence = await self._restart(nodes, turn=0)
        self._task = repeat_until_healed(self._repeat(nodes))
        return evidence

    async def heal(self, nodes: Nodes) -> Evidence:
        self._ended = True
        task = self._task
        self._task = None
        if task is not None:
            await task
        evidence = await self._single_restart.heal(nodes)
        counts = describe_nodes(nodes, self._restart_counts.values())
        return Evidence(f"{evidence.text}; restarts: {counts}", proven=evidence.proven)

    async def _restart(self, nodes: Nodes, turn: int) -> Evidence:
        """Restart all nodes, or the one whose turn it is."""
        if not self._restarts_all_at_once:
            nodes = [nodes[turn % len(nodes)]]
        evidence = await self._single_restart.inject(nodes)
        for node in nodes:
            self._restart_counts[node] += 1
        return evidence

    async def _repeat(self, nodes: Nodes) -> None:
        for turn in itertools.count(1):
            await self._sleep_unless_ended(self._random.uniform(*UPTIME_S))
            if self._ended:
                return
            try:
                await self._restart(nodes, turn)
            except InfrastructureError:  # healing finds out what is wrong, and reports it
                return

    async def _sleep_unless_ended(self, left_s: float) -> None:
        while left_s > 0 and not self._ended:
            await asyncio.sleep(min(left_s, POLL_S))
            left_s -= POLL_S


async def verify_state(processes: Processes, nodes: Nodes, wanted: ProcessState) -> Evidence:
    """Return each server's state as evidence. It verifies the step if all of them are in the `wanted` state."""
    states = await on_each_node(nodes, processes.state)
    return Evidence(describe_nodes(nodes, states), proven=set(states) == {wanted})


def _kill(context: FaultContext) -> Silenced:
    processes = context.interface(Processes)
    return Silenced(processes, silence=processes.kill, resume=processes.start, state="stopped")


def _pause(context: FaultContext) -> Silenced:
    processes = context.interface(Processes)
    return Silenced(processes, silence=processes.pause, resume=processes.resume, state="paused")


_process_fault = partial(FaultKind, records_changes=True, needs={"processes"}, holds=True, targets_programs=True)

KILL: Final = _process_fault(
    "kill servers (SIGKILL), and restart them later",
    make=_kill,
    is_instant=True,
    effect="kills",
    noun="kill",
    real_event="A server crashes, or is killed with SIGKILL. Its machine and the page cache survive.",
    differs="All its processes die, while a real crash may leave some behind.",
)
PAUSE: Final = _process_fault(
    "pause servers (SIGSTOP), and resume them later",
    make=_pause,
    effect="pauses",
    noun="pause",
    real_event="A server stalls, in a long garbage collection or while it swaps.",
    differs=(
        "All its threads are suspended. On local and ssh it gets SIGCONT afterwards, which can interrupt a system call."
    ),
)
STOP: Final = _process_fault(
    "stop servers gracefully (SIGTERM), and restart them later",
    needs={"processes", "stops"},
    make=Stop,
    is_phase=True,
    effect="kills",
    noun="graceful stop",
    verbs=Verbs(start=("is stopped", "are stopped"), end=STARTS_AGAIN),
    real_event="An operator or a service manager stops a server, and kills it if that takes too long.",
    differs=(
        "Only the server gets the signal at first, while systemd sends it to all processes at once. The"
        " simulation has no signals, and kills."
    ),
)
RESTART: Final = _process_fault(
    "kill servers and restart them immediately",
    make=Restart,
    effect="restarts",
    noun="restart",
    real_event="A server crashes, and its supervisor starts it again.",
    differs="There is no delay before the start.",
)
ROLLING_RESTART: Final = _process_fault(
    "restart servers one at a time",
    make=partial(RepeatedRestart, all_at_once=False),
    effect="restarts",
    noun="rolling restart",
    real_event="A deployment replaces one server after another.",
    differs="Servers are killed, not stopped, and the next one does not wait until the last is ready.",
)
CRASH_LOOP: Final = _process_fault(
    "restart servers repeatedly",
    make=partial(RepeatedRestart, all_at_once=True),
    effect="restarts",
    noun="crash loop",
    real_event="A server crashes soon after each start.",
    differs="The pauses do not grow, as those of most supervisors do.",
)
POWER: Final = FaultKind(
    "simulate a power loss, which discards unsynced data",
    needs={"processes", "disks"},
    records_changes=True,
    make=PowerFailure,
    holds=True,
    is_instant=True,
    effect="kills",
    loses_unsynced=True,
    milder="kill",
    noun="power loss",
    verbs=Verbs(start=("loses power", "lose power"), end=STARTS_AGAIN),
    real_event=(
        "A machine loses power and boots again. It has a new boot id. Of the writes and names that were not synced,"
        " it has lost any part."
    ),
    differs=(
        "Only the data directory loses anything; /tmp stays, and on local also /dev/shm. The uptime and"
        " monotonic clocks keep running. On real nodes the kernel still closes the server's connections, so peers"
        " notice at once. There the failure waits up to 0.3 s for a sync to interrupt, a sector is never garbled,"
        " and a directory loses only its latest changes, of at most 5 s. ext4 alone would lose fewer names."
    ),
)
