"""Monitors the servers of a run, and records its observations in the history (`splitbrain/observations/servers.py`).

After the last fault, it also knows which servers are dead, so that no phase waits for them. A server is dead if it has
exited and is not started again, or if it exits at every restart although its peers are running.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import Final

import msgspec

from splitbrain.base import redaction
from splitbrain.base.errors import InfrastructureError, SetupError
from splitbrain.formats.recorder import Recorder
from splitbrain.harness.health.node_exemptions import find_exit_exemption, leaves_no_majority
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.deadlines import QUERY_S, READY_GRACE_S, deadline
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Cluster
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.observations.faults import fault_windows
from splitbrain.observations.servers import (
    RUNNING,
    Overrun,
    ServerExit,
    Servers,
    to_event,
)
from splitbrain.verdicts.fault_facts import find_facts

POLL_S: Final = 0.3
RESTART_FACTOR: Final = 2.0
"""A restart may take this many times as long as the first start took."""
RESTART_PAUSE_S: Final = 3.0
"""How long a server may be down between a normal exit and its restart."""
REPEATED_EXITS: Final = 3
"""A server that exits this often during a recovery, and never comes back, exits at every restart."""
CRASH_LOOP_EXITS: Final = 5
CRASH_LOOP_S: Final = 20.0
"""A server is dead once it has exited `CRASH_LOOP_EXITS` times and for this long, unless a set limit is longer."""


class ServerWatch:
    """Collects the exits of servers, their slow starts and stops, and the observed leaders.

    Attributes:
        dead: The nodes whose server will not come back. It is kept up to date while `recovering` is active.
    """

    def __init__(self, test: Test, cluster: Cluster) -> None:
        self.dead: frozenset[str] = frozenset()
        self._test = test
        self._system = test.system
        self._cluster = cluster
        self._created_s = asyncio.get_running_loop().time()
        self._history_began_s = 0.0
        self._recovery_began_s = 0.0
        self._exempt_until_s: dict[str, float] = {}  # by node, when it was last ready, or a peer was still starting
        self._served_s: dict[str, float] = {}  # by node, when it last served a probe
        self._slow_starts: list[Overrun] = []
        self._leaders: list[str] = []
        self._terms: dict[str, int] = {}  # by node, the last term in which it was seen as the leader
        self._latest_term = 0
        self._is_complete = False

    def begin(self) -> None:
        """Note that the history begins now. Times count from here, and earlier exits belong to the set-up."""
        self._history_began_s = asyncio.get_running_loop().time()

    @asynccontextmanager
    async def recovering(self) -> AsyncIterator[None]:
        """Keep `dead` up to date during the block, which lasts from the last fault to the end of the run."""
        self._recovery_began_s = asyncio.get_running_loop().time()

        async def poll() -> None:
            while True:
                # Only these can be dead, so a healthy cluster is not queried.
                await self._update_dead({server_exit.node for server_exit in self._cluster.list_exits() or ()})
                await asyncio.sleep(POLL_S)

        polling = asyncio.create_task(poll(), name="find dead servers")
        try:
            yield
        finally:
            polling.cancel()
            await asyncio.wait([polling])
        if self._leaders:  # note which node is the leader at the end
            with suppress(InfrastructureError, TimeoutError):
                async with asyncio.timeout(QUERY_S):
                    await self.cluster_status()
        self._is_complete = True

    async def refresh_dead(self) -> None:
        """Query every node now. An exit may not have been noticed yet."""
        await self._update_dead(self._cluster.all_nodes)

    async def wait_ready(self, timeout_s: float) -> None:
        """Like `System.wait_ready`, but also raise SetupError as soon as a server exits at every restart."""
        waiting = asyncio.create_task(self._test.wait_ready(self._cluster, timeout_s))
        try:
            async with asyncio.timeout(timeout_s + READY_GRACE_S):
                while not waiting.done():
                    if restarting := sorted(filter(self.keeps_exiting, self.dead)):
                        raise SetupError(f"The server of {', '.join(restarting)} exits at every restart.")
                    await asyncio.wait([waiting], timeout=POLL_S)
            waiting.result()
        finally:
            waiting.cancel()

    async def list_stopped(self) -> list[str]:
        """Describe each server that does not run, as in "n2 stopped".

        Raises:
            InfrastructureError: Some nodes do not respond, which is an infrastructure failure.
        """
        cluster = self._cluster
        if cluster.processes is None:
            return []
        async with deadline("recover", QUERY_S):
            states = await asyncio.gather(*map(cluster.processes.state, cluster.all_nodes), return_exceptions=True)
        if errors := [str(state) for state in states if isinstance(state, BaseException)]:
            raise InfrastructureError(" ".join(errors))
        return [f"{node} {state}" for node, state in zip(cluster.all_nodes, states, strict=True) if state != RUNNING]

    @property
    def lacks_majority(self) -> bool:
        """Whether so many servers are dead that the others need not serve."""
        return leaves_no_majority(self.dead, self._test.plan)

    def find_unexpected_exit(self, events: Sequence[Op]) -> ServerExit | None:
        """Return the first exit that is a violation, based on the history so far."""
        exits = [end for end in self.list_exits() or () if end.code is not None and not end.is_normal]
        if not exits:
            return None
        faults = fault_windows(events)
        if any(not fault.certain_from for fault in faults):
            return None  # an injection is in progress, and may explain the exit
        return next((server_exit for server_exit in exits if not find_exit_exemption(server_exit, faults)), None)

    def note_slow_start(self, reason: str) -> None:
        """Note that the new cluster was not ready within its limit. `reason` is a sentence."""
        if exits := self.list_exits():
            last = exits[-1]
            reason += f" {last.node} last exited with code {last.code}: {last.last_lines.rstrip('.')}."
        self._slow_starts.append(Overrun(limit=self._system.lifecycle.start, detail=redaction.redact(reason)))

    @property
    def recovery_s(self) -> float:
        """How long the cluster gets to recover before the final reads."""
        return max(self._system.lifecycle.recovery.seconds, self.restart_s)

    @property
    def restart_s(self) -> float:
        """How long a restart may take, based on the first start; 0 if a limit is declared."""
        if self._system.lifecycle.recovery.kind == "set":
            return 0.0
        return RESTART_FACTOR * (self._history_began_s - self._created_s)

    async def cluster_status(self) -> ClusterStatus:
        """Query the system for its leader, and record the response.

        An isolated leader may still claim its old term. It is not the leader again if its successor misses a query.
        """
        status = await self._test.cluster_status(self._cluster)
        leader = status.leader
        if leader is None:
            return status
        if self._terms.get(leader) == status.term and status.term < self._latest_term:
            return replace(status, leader=None, claimants=status.claimants | {leader})
        self._terms[leader] = status.term
        self._latest_term = status.term
        if self._leaders[-1:] != [leader]:
            self._leaders.append(leader)
        return status

    def on_event(self, event: Op) -> None:
        """Forget the terms of the nodes that a fault has crashed. They may count terms from the beginning again."""
        if event.starts and event.type == "ok" and find_facts(event.starts).crashes:
            for node in event.value.get("nodes", ()):
                self._terms.pop(node, None)

    def record(self, recorder: Recorder) -> None:
        """Add what was seen to the history, as its last events. Call it however the run ended."""
        exits = self.list_exits()
        for server_exit in exits or ():
            recorder.record(to_event(server_exit))
        for overrun in (*self._list_slow_stops(), *self._slow_starts):
            recorder.record(to_event(overrun))
        end = Servers(
            exits=None if exits is None else (),
            recovery=self._system.lifecycle.recovery,
            are_nodes_assumed=self._test.clients.are_nodes_assumed(),
            leaders=tuple(self._leaders),
            only_leader_answers=self._system.only_leader_answers or self._test.clients.only_leader_answers,
            elects=self._system.lifecycle.elects,
            events=len(recorder.events) + 1 if self._is_complete else None,
        )
        recorder.record(to_event(end))

    @property
    def sees_states(self) -> bool:
        """Whether the environment can tell if a server runs."""
        return self._cluster.processes is not None and self._cluster.list_exits() is not None

    def list_exits(self) -> tuple[ServerExit, ...] | None:
        """Return the exits since the history began, in order; None if the environment cannot see exits."""
        all_exits = self._cluster.list_exits()
        if all_exits is None:
            return None
        exits = [server_exit for server_exit in all_exits if server_exit.noticed_s >= self._history_began_s]
        exits.sort(key=lambda server_exit: server_exit.noticed_s)
        return tuple(self._with_history_times(server_exit) for server_exit in exits)

    def _list_slow_stops(self) -> list[Overrun]:
        stops = self._cluster.list_slow_stops()
        return [msgspec.structs.replace(stop, at_s=round(stop.at_s - self._history_began_s, 9)) for stop in stops]

    def _list_exits_of(self, node: str) -> list[ServerExit]:
        return [server_exit for server_exit in self._cluster.list_exits() or () if server_exit.node == node]

    def keeps_exiting(self, node: str) -> bool:
        """Whether a server has exited repeatedly since the last fault."""
        recent_exits = [end for end in self._list_exits_of(node) if end.noticed_s >= self._recovery_began_s]
        return len(recent_exits) >= REPEATED_EXITS

    def note_served(self, node: str) -> None:
        """Note that a node has just served a request."""
        self._served_s[node] = asyncio.get_running_loop().time()

    def is_in_crash_loop(self, node: str) -> bool:
        """Whether a server still keeps exiting, and serves nothing between its exits."""
        if not self.keeps_exiting(node):
            return False
        recently_s = asyncio.get_running_loop().time() - CRASH_LOOP_S
        exited_s = self._list_exits_of(node)[-1].noticed_s
        return node in self.dead or self._served_s.get(node, -math.inf) < recently_s <= exited_s

    async def _update_dead(self, nodes: Collection[str]) -> None:
        if not self.sees_states:
            return
        for node in sorted(nodes):
            with suppress(InfrastructureError, TimeoutError):  # whoever needs an unreachable node reports it
                is_dead = await self._is_dead(node)
                self.dead = self.dead | {node} if is_dead else self.dead - {node}

    async def _is_dead(self, node: str) -> bool:
        if await self._query_state(node) == "stopped":
            return True
        if not self.keeps_exiting(node):
            return False
        now_s = asyncio.get_running_loop().time()
        if await self._system.is_node_ready(self._cluster, node) or await self._is_any_node_starting():
            self._exempt_until_s[node] = now_s
            return False
        limit = self._system.lifecycle.recovery
        if limit.kind == "set" and now_s < self._recovery_began_s + limit.seconds:
            return False
        since_s = self._exempt_until_s.get(node, self._recovery_began_s)
        exit_count = sum(server_exit.noticed_s >= since_s for server_exit in self._list_exits_of(node))
        return exit_count >= CRASH_LOOP_EXITS and now_s - since_s >= CRASH_LOOP_S

    async def _is_any_node_starting(self) -> bool:
        """Whether a server runs without exiting, but is not ready yet. Its peers may exit until it is."""
        for node in self._cluster.all_nodes:
            may_be_starting = node not in self.dead and not self.keeps_exiting(node)
            if may_be_starting and not await self._system.is_node_ready(self._cluster, node):
                return True
        return False

    async def read_state(self, node: str) -> str:
        """Return the state of a server. If it has just made a normal exit, wait for its restart."""
        loop = asyncio.get_running_loop()
        while (state := await self._query_state(node)) != RUNNING:
            exits = self._list_exits_of(node)
            if not exits or not exits[-1].is_normal or loop.time() > exits[-1].noticed_s + RESTART_PAUSE_S:
                break
            await asyncio.sleep(POLL_S)
        return state

    async def _query_state(self, node: str) -> str:
        assert self._cluster.processes is not None
        async with asyncio.timeout(QUERY_S):
            state = await self._cluster.processes.state(node)
            if state != RUNNING:
                await self._cluster.notice_exits(node)
        return state

    def _with_history_times(self, server_exit: ServerExit) -> ServerExit:
        def to_history_time(loop_time_s: float) -> float:
            return round(loop_time_s - self._history_began_s, 9)

        back_s = None if server_exit.back_s is None else to_history_time(server_exit.back_s)
        return msgspec.structs.replace(
            server_exit,
            last_lines=redaction.redact(server_exit.last_lines),
            reason=redaction.redact(server_exit.reason),
            started_s=to_history_time(server_exit.started_s),
            noticed_s=to_history_time(server_exit.noticed_s),
            back_s=back_s,
        )
