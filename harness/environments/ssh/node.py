"""A node on another machine, where `server.py` starts and signals the programs.

A kill leaves the logs and the data in place for the next start.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final, cast, get_args

from splitbrain.base.errors import InfrastructureError, RemoteError, SetupError
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.installed import (
    build_command,
    describe_missing,
    expand_search_path,
    list_executables,
)
from splitbrain.harness.environments.linux.control import Control, Remote
from splitbrain.harness.environments.linux.node_image import DATA_DIRECTORY, LOG_DIRECTORY, PYTHON
from splitbrain.harness.environments.supervised import Action, Files, ProgramExit, SupervisedNode
from splitbrain.interfaces.product_protocol import Start
from splitbrain.interfaces.protocols import ProcessState
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.log_notes import DROPPED

SERVER: Final = (*PYTHON, "/opt/splitbrain/node/server.py")
FILES: Final = "/opt/splitbrain/files"
UNPACK: Final = ("tar", "-x", "-f", "-", "--no-same-owner", "-C")
COPY_S: Final = 60.0
LOG_BYTES_MAX: Final = 4_000_000
GRACE_S: Final = 2.0
"""How much later than the harness a machine gives up on a command."""


class SshNode(SupervisedNode):
    """A node whose programs are processes of a machine that the harness logs in to.

    Args:
        control: Runs short commands, and repeats them after a lost connection.
        remote: The node's connection, for commands that take longer.
    """

    watch_s = 2.0

    def __init__(
        self, system: Deployment, options: Mapping[str, Any], name: str, control: Control, remote: Remote
    ) -> None:
        host = control.addresses[name]
        super().__init__(system, options, name=name, host=host, ports=system.ports, data=DATA_DIRECTORY, files=FILES)
        self._control = control
        self._remote = remote
        self._written: Files = {}
        self._installed: set[str] = set()

    async def require_installed(self, executables: Sequence[str]) -> None:
        """Raise SetupError if one of the executables is not installed on the machine."""
        if self._installed.issuperset(executables):
            return
        request = {"executables": list(executables), "search_path": expand_search_path(self.system)}
        if missing := await self._run_verb("missing", stdin=json.dumps(request).encode()):
            raise SetupError(describe_missing(self.system, missing, f"{self.name} ({self.host})"))
        self._installed.update(executables)

    async def read_log(self, program: str) -> str:
        """Return the last LOG_BYTES_MAX of a program's log, starting with a notice if it reaches that size."""
        command = ["tail", "-c", str(LOG_BYTES_MAX), f"{LOG_DIRECTORY}/{program}.log"]
        log = await self._remote.check(command, timeout_s=COPY_S)
        return log if len(log.encode()) < LOG_BYTES_MAX else DROPPED.decode() + log

    async def _find_data(self) -> bool:
        return bool(await self._control.check(self.name, ["ls", "-A", self.data], repeatable=True))

    async def _wipe(self) -> None:
        await self._control.check(self.name, ["find", self.data, "-mindepth", "1", "-delete"], repeatable=True)

    async def _prepare(self, files: Files, starts: Sequence[Start]) -> None:
        await self.require_installed(list_executables(starts))
        changed = {name: content for name, content in files.items() if self._written.get(name) != content}
        if changed:
            packed = await asyncio.to_thread(pack_files, changed)
            # With a stricter umask, a program that runs as another user could not enter the directories that tar
            # creates.
            unpack = ["sh", "-c", 'umask 022 && exec "$@"', "unpack", *UNPACK, FILES]
            await self._remote.check(unpack, timeout_s=COPY_S, stdin=packed)
            self._written = files
        if starts[0].user:
            await self._run_verb("own", self.data, starts[0].user)
            await self._run_verb("own", self.files, starts[0].user)

    async def _run_to_completion(self, program: str, start: Start, command: Sequence[str], timeout_s: float) -> str:
        description = build_command(self.system, self, start, command).to_json()
        run = [*SERVER, "run", str(timeout_s + GRACE_S)]
        try:
            result = await self._remote.run(run, timeout_s=timeout_s, stdin=description)
        except RemoteError as error:
            raise RemoteError(self.name, " ".join(command), None, error.output) from error
        if result.status != 0:
            raise RemoteError(self.name, " ".join(command), result.status, result.output + result.errors)
        return result.output

    async def _launch(self, program: str, start: Start) -> None:
        description = build_command(self.system, self, start, start.command).to_json()
        await self._run_verb("start", program, stdin=description)

    async def _signal(self, program: str, action: Action) -> None:
        await self._run_verb(action, program)

    async def _read_state(self, program: str) -> ProcessState:
        output = (await self._run_verb("state", program)).strip()
        if output not in get_args(ProcessState):
            raise InfrastructureError(f"{self.name}: its server's state is unrecognized: {output!r}.")
        return cast("ProcessState", output)

    async def _find_exit(self, program: str) -> ProgramExit | None:
        output = await self._run_verb("exit", program)
        code, _, log = output.partition("\n")
        if not code.removeprefix("-").isdecimal():  # the response is empty while the program runs
            return None
        return ProgramExit(code=int(code), log=log)

    async def _write_to_log(self, program: str, line: str) -> None:
        await self._run_verb("note", program, line)

    async def _run_verb(self, *argv: str, stdin: bytes = b"") -> str:
        """Run `server.py` on the machine, and return its output."""
        return await self._control.check(self.name, [*SERVER, *argv], stdin=stdin, repeatable=True)
