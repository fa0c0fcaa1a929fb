"""Follows the servers of a run, and writes what it saw to `servers.json` (`splitbrain/history/servers.py`).

After the last fault, it also knows which servers are dead, so that no phase waits for them. A server is dead if it has
exited and is not started again, or if it exits at every restart although its peers are there.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

import msgspec

from splitbrain.archive.store import Run
from splitbrain.base import redaction
from splitbrain.base.errors import InfrastructureError, SetupError, StoreError
from splitbrain.harness.health.exits import find_excuse, may_stay_down
from splitbrain.harness.health.refusals import may_end_writes
from splitbrain.harness.runs.refused_writes import FurtherWrites, wait_for_a_write
from splitbrain.history.answers import MALFORMED
from splitbrain.history.audits import Audit
from splitbrain.history.circumstances import ClusterStatus
from splitbrain.history.faults import fault_windows
from splitbrain.history.final_answers import FinalAnswers, find_final_answers, find_lapsed
from splitbrain.history.op import FINAL_READS, NEMESIS, NOT_WELL, Op
from splitbrain.history.recorder import Recorder
from splitbrain.history.servers import (
    FILE,
    NOT_LISTENING,
    NOT_SERVING,
    RUNNING,
    Limit,
    Overrun,
    ServerExit,
    Servers,
    quote_log,
)
from splitbrain.interfaces.protocols import Cluster
from splitbrain.interfaces.system import System

QUERY_TIMEOUT_S: Final = 30.0
"""Deadline for one question to a node."""
POLL_S: Final = 0.3
RESTART_FACTOR: Final = 2.0
"""A restart may take this many times as long as the first start took."""
RESTART_PAUSE_S: Final = 3.0
"""How long a server may be down between a normal exit and its restart."""
REPEATED_EXITS: Final = 3
"""A server that exits this often during a recovery, and never comes back, exits at every restart."""
HOPELESS_EXITS: Final = 5
HOPELESS_S: Final = 20.0
"""A server is dead once it has exited `HOPELESS_EXITS` times and for this long, unless a set limit gives it longer."""
CLIENT_ERRORS: Final = ("exit:", "client:", "no-client:", "starting:", MALFORMED)
"""Errors of a client program. They say nothing about the server."""

AskNode = Callable[[str, Op], Awaitable[Op]]
"""Sends an operation through a new client of a node, outside the history, and returns its completion."""


class ServerWatch:
    """Collects the exits of servers, their states at the end of the run, and which nodes were seen to lead.

    Args:
        own_faults: The kinds of faults that the plan declares by its own commands.

    Attributes:
        dead: The nodes whose server will not come back. It is kept up to date while `finding_dead` is active.
    """

    def __init__(self, system: System, cluster: Cluster, own_faults: Collection[str] = ()) -> None:
        self._own_faults = own_faults
        self.dead: frozenset[str] = frozenset()
        self._system = system
        self._cluster = cluster
        self._created_s = asyncio.get_running_loop().time()
        self._history_began_s = 0.0
        self._recovery_began_s = 0.0
        self._excused_until_s: dict[str, float] = {}  # by node, when it was last ready, or a peer was still starting
        # These become the fields of `Servers`.
        self._overruns: list[Overrun] = []
        self._late: list[str] = []
        self._stalled = ""
        self._further_writes = FurtherWrites()
        self._leaders: list[str] = []
        self._states: dict[str, str] = {}
        self._last_lines: dict[str, str] = {}
        self._event_count: int | None = None

    def begin(self) -> None:
        """Note that the history begins now. Times count from here, and earlier exits belong to the set-up."""
        self._history_began_s = asyncio.get_running_loop().time()

    def begin_recovery(self) -> None:
        """Note that the last fault is over."""
        self._recovery_began_s = asyncio.get_running_loop().time()

    @asynccontextmanager
    async def finding_dead(self) -> AsyncIterator[None]:
        """Keep `dead` up to date during the block, in which no fault may be active."""

        async def poll() -> None:
            while True:
                # Only these can be dead, so a healthy cluster is asked nothing.
                await self._update_dead({server_exit.node for server_exit in self._cluster.list_exits() or ()})
                await asyncio.sleep(POLL_S)

        polling = asyncio.create_task(poll(), name="find dead servers")
        try:
            yield
        finally:
            polling.cancel()
            await asyncio.wait([polling])

    async def look_for_dead(self) -> None:
        """Ask every node now. An exit may not have been noticed yet."""
        await self._update_dead(self._cluster.nodes)

    async def wait_ready(self, options: Mapping[str, Any], timeout_s: float) -> None:
        """Like `System.wait_ready`, but also raise SetupError as soon as a server exits at every restart."""
        waiting = asyncio.create_task(self._system.find_clients().wait_ready(self._cluster, options, timeout_s))
        try:
            while not waiting.done():
                if restarting := sorted(filter(self._keeps_exiting, self.dead)):
                    raise SetupError(f"The server of {', '.join(restarting)} exits at every restart.")
                await asyncio.wait([waiting], timeout=POLL_S)
            waiting.result()
        finally:
            waiting.cancel()

    @property
    def lacks_majority(self) -> bool:
        """Whether so many servers are dead that the others need not serve."""
        return 2 * len(self.dead) >= len(self._cluster.nodes)

    def find_unexcused_exit(self, events: Sequence[Op]) -> ServerExit | None:
        """Return the first exit that is a violation, judging by the history so far."""
        exits = [end for end in self._list_exits() or () if end.code is not None and not end.is_normal]
        if not exits:
            return None
        faults = fault_windows(events)
        if any(not fault.certain_from for fault in faults):
            return None  # an injection is under way, and may be the excuse
        return next((server_exit for server_exit in exits if not find_excuse(server_exit, faults)), None)

    def note_overrun(self, limit: Limit, reason: str) -> None:
        """Note that the cluster was not ready within a limit. `reason` is a sentence."""
        recent_exits = [end for end in self._cluster.list_exits() or () if end.noticed_s >= self._recovery_began_s]
        if recent_exits:
            last = max(recent_exits, key=lambda server_exit: server_exit.noticed_s)
            reason += f" {last.node} last exited with code {last.code}: {last.last_lines.rstrip('.')}."
        self._overruns.append(Overrun(limit=limit, detail=redaction.redact(reason)))

    @property
    def restart_s(self) -> float:
        """How long a restart may take, judging by the first start; 0 if a limit says so instead."""
        if self._system.lifecycle.recovery.kind == "set":
            return 0.0
        return RESTART_FACTOR * (self._history_began_s - self._created_s)

    async def cluster_status(self) -> ClusterStatus:
        """Ask the system who leads, and note the answer."""
        cluster_status = await self._system.find_clients().cluster_status(self._cluster)
        previous_leader = self._leaders[-1] if self._leaders else None
        if cluster_status.leader is not None and cluster_status.leader != previous_leader:
            self._leaders.append(cluster_status.leader)
        return cluster_status

    async def record_final_states(self, recorder: Recorder, ask: AskNode | None, *, may_write: bool = False) -> None:
        """After the final reads, find out whether each server runs, is ready and serves.

        Args:
            ask: None if the final reads cannot be repeated.
            may_write: Whether `ask` may also be given writes, as in `refused_writes.py`.
        """
        lifecycle = self._system.lifecycle
        deadline_s = max(
            self._recovery_began_s + lifecycle.recovery.seconds,
            asyncio.get_running_loop().time() + max(lifecycle.grace_s, self.restart_s),
        )

        has_recovered = all(op.f != NOT_WELL for op in recorder.events)
        has_failed = self.find_unexcused_exit(recorder.events) is not None

        def is_in_vain() -> bool:
            """Whether dead servers explain why the others don't serve, or have decided the run already."""
            return self.lacks_majority or (has_failed and bool(self.dead))

        if self._sees_states:
            for node in self._cluster.nodes:
                with suppress(InfrastructureError, TimeoutError):  # the missing state is a gap in the evidence
                    state = await self._read_state(node)
                    if state == RUNNING and not has_recovered:
                        state = await self._wait_until_ready(node, deadline_s, is_in_vain)
                    self._states[node] = state

        if ask is not None:
            await self._wait_for_service(recorder.events, ask, deadline_s, is_in_vain)
        if any_final_read_succeeded(recorder.events):
            if RUNNING in self._states.values():
                await self._wait_until_all_parts_work(deadline_s, is_in_vain)
            if ask is not None and may_write and not has_failed and not self._overruns:
                await self._wait_for_writes(recorder.events, ask, deadline_s)
        if self._leaders:  # note who leads at the end
            with suppress(InfrastructureError, TimeoutError):
                async with asyncio.timeout(QUERY_TIMEOUT_S):
                    await self.cluster_status()
        self._event_count = len(recorder.events)

    def write(self, run: Run, audits: Sequence[Audit] = ()) -> None:
        """Write what was seen so far, however the run ended."""
        servers = Servers(
            exits=self._list_exits(),
            states=self._states,
            last_lines=self._last_lines,
            restarting=tuple(node for node in self._last_lines if self._keeps_exiting(node)),
            recovery=self._system.lifecycle.recovery,
            overruns=(*self._cluster.list_slow_stops(), *self._overruns),
            late=tuple(sorted(self._late)),
            stalled=self._stalled,
            wrote_again=self._further_writes.wrote_again,
            wrote_only_new_key=self._further_writes.only_new_key,
            are_nodes_assumed=self._system.are_nodes_assumed(),
            leaders=tuple(self._leaders),
            only_leader_answers=self._system.only_leader_answers,
            audits=tuple(audits),
            events=self._event_count,
        )
        with suppress(StoreError):  # the history may still show a violation
            run.write(FILE, msgspec.json.format(msgspec.json.encode(servers), indent=1) + b"\n")

    @property
    def _sees_states(self) -> bool:
        """Whether the environment can tell if a server runs."""
        return self._cluster.processes is not None and self._cluster.list_exits() is not None

    def _list_exits(self) -> tuple[ServerExit, ...] | None:
        """Return the exits since the history began, in order; None if the environment cannot see exits."""
        all_exits = self._cluster.list_exits()
        if all_exits is None:
            return None
        exits = [server_exit for server_exit in all_exits if server_exit.noticed_s >= self._history_began_s]
        exits.sort(key=lambda server_exit: server_exit.noticed_s)
        return tuple(self._with_history_times(server_exit) for server_exit in exits)

    def _list_exits_of(self, node: str) -> list[ServerExit]:
        return [server_exit for server_exit in self._cluster.list_exits() or () if server_exit.node == node]

    def _keeps_exiting(self, node: str) -> bool:
        recent_exits = [end for end in self._list_exits_of(node) if end.noticed_s >= self._recovery_began_s]
        return len(recent_exits) >= REPEATED_EXITS

    async def _update_dead(self, nodes: Collection[str]) -> None:
        if not self._sees_states:
            return
        for node in sorted(nodes):
            with suppress(InfrastructureError, TimeoutError):  # whoever needs an unreachable node reports it
                is_dead = await self._is_dead(node)
                self.dead = self.dead | {node} if is_dead else self.dead - {node}

    async def _is_dead(self, node: str) -> bool:
        if await self._ask_for_state(node) == "stopped":
            return True
        if not self._keeps_exiting(node):
            return False
        now_s = asyncio.get_running_loop().time()
        if await self._system.is_node_ready(self._cluster, node) or await self._is_any_node_starting():
            self._excused_until_s[node] = now_s
            return False
        limit = self._system.lifecycle.recovery
        if limit.kind == "set" and now_s < self._recovery_began_s + limit.seconds:
            return False
        since_s = self._excused_until_s.get(node, self._recovery_began_s)
        exit_count = sum(server_exit.noticed_s >= since_s for server_exit in self._list_exits_of(node))
        return exit_count >= HOPELESS_EXITS and now_s - since_s >= HOPELESS_S

    async def _is_any_node_starting(self) -> bool:
        """Whether a server runs without exiting, but is not ready yet. Its peers may exit until it is."""
        for node in self._cluster.nodes:
            may_be_starting = node not in self.dead and not self._keeps_exiting(node)
            if may_be_starting and not await self._system.is_node_ready(self._cluster, node):
                return True
        return False

    async def _read_state(self, node: str) -> str:
        """Return the state of a server. If it has just made a normal exit, wait for its restart."""
        loop = asyncio.get_running_loop()
        while (state := await self._ask_for_state(node)) != RUNNING:
            exits = self._list_exits_of(node)
            if not exits or not exits[-1].is_normal or loop.time() > exits[-1].noticed_s + RESTART_PAUSE_S:
                break
            await asyncio.sleep(POLL_S)
        return state

    async def _ask_for_state(self, node: str) -> str:
        assert self._cluster.processes is not None
        async with asyncio.timeout(QUERY_TIMEOUT_S):
            state = await self._cluster.processes.state(node)
            if state != RUNNING:
                await self._cluster.notice_exits(node)
        return state

    async def _wait_until_ready(self, node: str, deadline_s: float, is_in_vain: Callable[[], bool]) -> str:
        """Wait until a running server is ready, stops, or its time is up. Returns its state."""
        while not await self._system.is_node_ready(self._cluster, node):
            state = await self._read_state(node)
            if state != RUNNING:
                return state
            if node in self.dead or asyncio.get_running_loop().time() >= deadline_s:
                self._note_last_lines(node)
                return NOT_LISTENING
            if is_in_vain() and not self._keeps_exiting(node):
                return RUNNING  # it has not had its time, so it is not blamed
            await asyncio.sleep(POLL_S)
        return RUNNING

    async def _wait_for_service(
        self, events: Sequence[Op], ask: AskNode, deadline_s: float, is_in_vain: Callable[[], bool]
    ) -> None:
        """Repeat the failed final reads on nodes that should have served them, until they do or their time is up."""
        answers = find_final_answers(events)
        waiting = self._find_unexcused_nodes(events, answers)
        while waiting and not is_in_vain():
            requests = []
            for node in waiting:
                # Without its node, a read looks like those that the client has handled before.
                read = msgspec.structs.replace(answers.refusals[node][-1].read, node=None)
                requests.append(ask(node, read))
            completions = dict(zip(waiting, await asyncio.gather(*requests), strict=True))
            self._late += [node for node in waiting if completions[node].type == "ok"]
            if self._late and not answers.serving:
                return  # the cluster is back, and the other nodes may be followers
            waiting = [node for node in waiting if node not in self._late]
            if asyncio.get_running_loop().time() >= deadline_s:
                for node in waiting:
                    await self._record_refusal(node, completions[node].error or "")
                return
            await asyncio.sleep(POLL_S)

    async def _wait_until_all_parts_work(self, deadline_s: float, is_in_vain: Callable[[], bool]) -> None:
        """Wait for the parts that the final reads do not need, such as a controller. Note one that stays idle."""
        loop = asyncio.get_running_loop()
        warning_s = loop.time() + self._system.lifecycle.recovery.seconds
        while not is_in_vain() and (stalled := await self._system.find_stalled(self._cluster)):
            if loop.time() >= deadline_s:
                self._stalled = redaction.redact(stalled)
                return
            if loop.time() >= warning_s:
                left_s = deadline_s - loop.time()
                logging.getLogger("servers").warning("Waiting up to %.0f s more: %s.", left_s, stalled)
                warning_s = deadline_s  # warn only once
            await asyncio.sleep(POLL_S)

    async def _wait_for_writes(self, events: Sequence[Op], ask: AskNode, deadline_s: float) -> None:
        """Note an overrun if an intact cluster serves reads, but no longer accepts a write."""
        faults = fault_windows([op for op in events if op.process == NEMESIS])
        if any(may_end_writes(fault, self._own_faults) for fault in faults):
            return
        if self._sees_states and any(self._states.get(node) != RUNNING for node in self._cluster.nodes):
            return
        self._further_writes = await wait_for_a_write(events, self._cluster.called, ask, deadline_s)
        errors = [refusal.error or "" for refusal in self._further_writes.refusals]
        if not errors or any(error.startswith(CLIENT_ERRORS) for error in errors):
            return
        waited_s = asyncio.get_running_loop().time() - self._recovery_began_s
        detail = f"The cluster served reads, but still accepted no write {waited_s:.0f} s after all faults were over"
        self.note_overrun(self._system.lifecycle.recovery, f'{detail}: "{errors[0]}".')

    def _find_unexcused_nodes(self, events: Sequence[Op], answers: FinalAnswers) -> list[str]:
        """Return the nodes that served no final read, although nothing excuses that."""
        suspects = find_lapsed(events, answers) if answers.serving else list(answers.refusals)
        if not suspects:
            return []
        faults = fault_windows([op for op in events if op.process == NEMESIS])
        running = [node for node in self._cluster.nodes if self._states.get(node, RUNNING) == RUNNING]
        intact = [node for node in running if not may_stay_down(node, faults, self._list_exits() or ())]
        if answers.serving:
            return [node for node in suspects if node in intact]

        # No node serves. That is correct without a quorum, and some products wait for an operator after losing it.
        # So only the user's own server is blamed, and only if all nodes are intact and this read has worked before.
        last_refusal = answers.refusals[suspects[0]][-1]
        has_worked_before = any(op.type == "ok" and op.f == last_refusal.read.f for op in events)
        are_all_intact = len(intact) == len(self._cluster.nodes)
        if has_worked_before and are_all_intact and self._system.name == "own":
            return suspects
        return []

    async def _record_refusal(self, node: str, error: str) -> None:
        """Blame a server for a read that still fails, if it is known to run and the client works."""
        if node not in self._states or error.startswith(CLIENT_ERRORS):
            return
        with suppress(InfrastructureError, TimeoutError):
            state = await self._read_state(node)
            self._states[node] = NOT_SERVING if state == RUNNING else state
            self._note_last_lines(node)

    def _note_last_lines(self, node: str) -> None:
        self._last_lines[node] = redaction.redact(quote_log(self._cluster.log_tail(node)))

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


def any_final_read_succeeded(events: Sequence[Op]) -> bool:
    """Whether an operation has succeeded since the final reads began."""
    for op in reversed(events):
        if op.f == FINAL_READS:
            break
        if op.type == "ok":
            return True
    return False
