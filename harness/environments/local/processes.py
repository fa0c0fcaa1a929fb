"""The process fault interface on this machine: one server per node, with all the processes that it starts.

Each server runs under a keeper process, as on SSH machines (`harness/environments/server.py`). It dies with the
harness, even if the harness is killed.

Limits: Linux.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments import server
from splitbrain.harness.interfaces.protocols import ProcessState


class LocalProcesses:
    """Implements `harness.interfaces.protocols.Processes`.

    Attributes:
        commands: Each node's command line.
        logs: Each node's log file.
        keepers: The parent process of each node's server.
    """

    def __init__(self, commands: Mapping[str, Sequence[str]], logs: Mapping[str, Path]) -> None:
        self.commands, self.logs = dict(commands), dict(logs)
        self.keepers: dict[str, subprocess.Popen[bytes]] = {}

    async def start(self, node: str) -> None:
        """Start the server unless it is running. It may not be serving yet when this returns.

        Raises:
            InfrastructureError: The command cannot be run.
        """
        if self._state(node) != "stopped":
            return
        if node in self.keepers:
            await asyncio.to_thread(self.keepers[node].wait)  # it ends a moment after the last process of its server
        keeper = self.keepers[node] = self._spawn(node)
        while self._state(node) == "stopped" and keeper.poll() is None:  # noqa: ASYNC110 - polls /proc
            await asyncio.sleep(server.PAUSE_S)
        if keeper.poll():
            reason = self.logs[node].read_text(errors="replace").strip().rpartition("\n")[2]
            raise InfrastructureError(f"{node}: its server cannot be started: {reason}.")

    async def kill(self, node: str) -> None:
        await self._send_signal(node, signal.SIGKILL)

    async def pause(self, node: str) -> None:
        await self._send_signal(node, signal.SIGSTOP)

    async def resume(self, node: str) -> None:
        await self._send_signal(node, signal.SIGCONT)

    async def state(self, node: str) -> ProcessState:
        return self._state(node)

    def end_all(self) -> None:
        """Kill every server and reap its keeper."""
        for keeper in self.keepers.values():
            if keeper.poll() is None:
                server.strike(keeper.pid, signal.SIGKILL)
            keeper.wait()

    def _state(self, node: str) -> ProcessState:
        keeper = self.keepers.get(node)
        return "stopped" if keeper is None or keeper.poll() is not None else server.state(keeper.pid)

    def _spawn(self, node: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-I", "-S", server.__file__, "attend", str(os.getpid()), *self.commands[node]]
        with self.logs[node].open("ab") as log:
            return subprocess.Popen(  # noqa: S603 - the system's own command line
                command,
                cwd=self.logs[node].parent,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    async def _send_signal(self, node: str, number: signal.Signals) -> None:
        if self._state(node) == "stopped":
            return
        try:
            await asyncio.to_thread(server.strike, self.keepers[node].pid, number)
        except TimeoutError as error:
            raise InfrastructureError(f"{node}: {error}.") from error
