"""Process faults: `server.py` on each node signals all processes of its server.

A kill leaves the log and the data in place for the next start. All commands are idempotent.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, get_args

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.control import Control
from splitbrain.harness.environments.docker.node_image import PYTHON
from splitbrain.harness.interfaces.protocols import ProcessState

SERVER: Final = (*PYTHON, "/opt/splitbrain/node/server.py")


class ServerProcesses:
    """Implements `Processes` and `StopsProcesses` of `harness.interfaces.protocols`.

    Args:
        control: Runs commands on the nodes.
        commands: Each node's command line.
    """

    def __init__(self, control: Control, commands: Mapping[str, Sequence[str]]) -> None:
        self._control, self._commands = control, dict(commands)

    async def kill(self, node: str) -> None:
        await self._control.check(node, [*SERVER, "kill"], repeatable=True)

    async def start(self, node: str) -> None:
        await self._control.check(node, [*SERVER, "start", *self._commands[node]], repeatable=True)

    async def stop(self, node: str) -> None:
        await self._control.check(node, [*SERVER, "stop"], repeatable=True)

    async def pause(self, node: str) -> None:
        await self._control.check(node, [*SERVER, "pause"], repeatable=True)

    async def resume(self, node: str) -> None:
        await self._control.check(node, [*SERVER, "resume"], repeatable=True)

    async def state(self, node: str) -> ProcessState:
        answer = (await self._control.check(node, [*SERVER, "state"], repeatable=True)).strip()
        for state in get_args(ProcessState):
            if answer == state:
                return state  # type: ignore[no-any-return]  # get_args returns Any
        raise InfrastructureError(f"{node}: asked for its server's state, it said {answer!r}.")
