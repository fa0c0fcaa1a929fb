"""Follows the servers of a run, and writes what it saw to `servers.json` (`harness/history/servers.py`)."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import passwords
from splitbrain.harness.base.errors import InfrastructureError, StoreError
from splitbrain.harness.history.circumstances import Situation
from splitbrain.harness.history.op import NOT_WELL
from splitbrain.harness.history.recorder import Recorder
from splitbrain.harness.history.servers import FILE, NOT_LISTENING, RUNNING, ServerExit, Servers, quote_log
from splitbrain.harness.interfaces.product_protocol import is_listening
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.interfaces.system import System

LOOK_S: Final = 30.0
"""Deadline for one question to a node."""
POLL_S: Final = 0.3


class ServerWatch:
    """Collects the exits of servers, their states at the end, and who was seen to lead."""

    def __init__(self, system: System, cluster: Cluster) -> None:
        self._system = system
        self._cluster = cluster
        self._origin_s = 0.0
        self._leaders: list[str] = []
        self._states: dict[str, str] = {}
        self._last_lines: dict[str, str] = {}
        self._events: int | None = None

    def begin(self) -> None:
        """Note that the history begins now. Times count from here, and earlier exits belong to the set-up."""
        self._origin_s = asyncio.get_running_loop().time()

    async def situation(self) -> Situation:
        """Ask the system who leads, and note the answer."""
        situation = await self._system.situation(self._cluster)
        if situation.leader is not None and [situation.leader] != self._leaders[-1:]:
            self._leaders.append(situation.leader)
        return situation

    async def record_final_states(self, recorder: Recorder) -> None:
        """After the final reads, find out what has become of each server."""
        is_well = all(op.f != NOT_WELL for op in recorder.events)
        # The wait for recovery ends early if any server has exited. So the others get the system's whole patience here.
        deadline_s = asyncio.get_running_loop().time() + self._system.patience.recover_s
        is_watched = self._cluster.processes is not None and self._cluster.list_exits() is not None
        for node in self._cluster.nodes if is_watched else ():
            with suppress(InfrastructureError, TimeoutError):  # the missing state is a gap in the evidence
                state = await self._read_state(node)
                if state == RUNNING and not is_well:
                    state = await self._wait_for_port(node, deadline_s)
                self._states[node] = state
        if self._leaders:
            with suppress(InfrastructureError, TimeoutError):
                async with asyncio.timeout(LOOK_S):
                    await self.situation()
        self._events = len(recorder.events)

    def write(self, run: Run) -> None:
        """Write what was seen so far, however the run ended."""
        exits = self._cluster.list_exits()
        if exits is not None:
            during_the_run = [each for each in exits if each.noticed_s >= self._origin_s]
            during_the_run.sort(key=lambda each: each.noticed_s)
            exits = [self._with_history_times(each) for each in during_the_run]
        servers = Servers(
            exits=None if exits is None else tuple(exits),
            states=self._states,
            last_lines=self._last_lines,
            leaders=tuple(self._leaders),
            only_leader_answers=self._system.only_leader_answers,
            events=self._events,
        )
        with suppress(StoreError):  # the history may still show a violation
            run.write(FILE, msgspec.json.format(msgspec.json.encode(servers), indent=1) + b"\n")

    async def _read_state(self, node: str) -> str:
        assert self._cluster.processes is not None
        async with asyncio.timeout(LOOK_S):
            state = await self._cluster.processes.state(node)
            if state != RUNNING:
                await self._cluster.notice_exits(node)
        return state

    async def _wait_for_port(self, node: str, deadline_s: float) -> str:
        """The state of a running server, once it accepts connections or its time is up."""
        while not await is_listening(*self._cluster.address(node)):
            state = await self._read_state(node)
            if state != RUNNING:
                return state
            if asyncio.get_running_loop().time() >= deadline_s:
                self._last_lines[node] = passwords.hide(quote_log(self._cluster.log_tail(node)))
                return NOT_LISTENING
            await asyncio.sleep(POLL_S)
        return RUNNING

    def _with_history_times(self, server_exit: ServerExit) -> ServerExit:
        return msgspec.structs.replace(
            server_exit,
            last_lines=passwords.hide(server_exit.last_lines),
            started_s=round(server_exit.started_s - self._origin_s, 9),
            noticed_s=round(server_exit.noticed_s - self._origin_s, 9),
            back_s=None if server_exit.back_s is None else round(server_exit.back_s - self._origin_s, 9),
        )
