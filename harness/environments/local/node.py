"""A node on this machine: a directory, and a process tree for each program.

    <directory>/data/   <directory>/files/   <directory>/<program>.log

Each program runs under a supervisor process, as on SSH machines (`harness/environments/server.py`). All supervisors of
a node share a pid namespace (`machine.py`), which ends with the harness, even if the harness is killed.
For crash points, the supervisor runs under a tracer (`file_calls.py`).

Limitations: Linux.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from splitbrain.base import commands
from splitbrain.base.errors import InfrastructureError, RemoteError, SetupError
from splitbrain.harness.environments import server
from splitbrain.harness.environments.archive import write_files
from splitbrain.harness.environments.installed import (
    build_command,
    describe_missing,
    expand_search_path,
    list_executables,
)
from splitbrain.harness.environments.linux.fork_server import PYTHON, ForkedProcess, ForkServer
from splitbrain.harness.environments.linux.node_image import file_calls
from splitbrain.harness.environments.linux.volume import DATA, Volume
from splitbrain.harness.environments.local.machine import Machine, can_create_pid_namespace
from splitbrain.harness.environments.supervised import Action, Files, ProgramExit, SupervisedNode
from splitbrain.interfaces.product_protocol import Start
from splitbrain.interfaces.protocols import ProcessState
from splitbrain.interfaces.system import Deployment
from splitbrain.plan.script import NUMBERS

Supervisor = ForkedProcess | subprocess.Popen[bytes]
LAUNCH_POLL_S = 0.015
"""Each poll lists all processes, and so takes CPU time from the supervisor that it waits for."""


def require_installed(system: Deployment, executables: Sequence[str]) -> None:
    """Raise SetupError if one of the executables is not installed."""
    if missing := server.find_missing(executables, expand_search_path(system)):
        raise SetupError(describe_missing(system, missing, "this machine"))


class LocalNode(SupervisedNode):
    """A node whose programs are processes of this machine.

    Args:
        directory: Where the node keeps everything; it is created.
        prefix: The arguments that run a command in the node's network namespace; empty if it has none.
        volume: The dedicated disk that holds the data directory; None if it has none.
        is_traced: Whether to trace the file operations of the programs.

    Attributes:
        logs: Each program's log file.
        supervisors: The parent process of each program that was started.
        machine: Its pid namespace, from its first command on; None where there can be none.
        paused: The programs that the harness has paused.
        pausing: Held while processes are stopped or continued.
    """

    def __init__(
        self,
        system: Deployment,
        options: Mapping[str, Any],
        *,
        name: str,
        host: str,
        ports: Mapping[str, int],
        directory: Path,
        prefix: Sequence[str],
        volume: Volume | None = None,
        is_traced: bool = False,
    ) -> None:
        if volume is None:
            data = directory / "data"
        else:
            data = volume.directory / DATA
        files = directory / "files"
        super().__init__(system, options, name=name, host=host, ports=ports, data=str(data), files=str(files))
        self.host_directories = [directory.parent.parent]
        self._disk_directories: list[Path] = []
        if volume is not None:
            self._disk_directories = [volume.directory.parent, volume.directory]
            self.host_directories.append(volume.parent_directory)
        self.logs = {program: directory / f"{program}.log" for program in system.programs}
        self.supervisors: dict[str, Supervisor] = {}
        self.machine: Machine | None = None
        self.paused: set[str] = set()
        self.pausing = asyncio.Lock()
        self.directory = directory
        self._is_traced = is_traced
        self._tracer_state = str(directory / "file_calls.json")
        self._data = data
        self._prefix = prefix
        self._written: Files = {}
        self._known_pids: dict[str, Collection[int]] = {}  # by program, as of the last look
        files.mkdir(parents=True)
        data.mkdir(exist_ok=True)
        for log in self.logs.values():
            log.touch(mode=0o600)
        if server.has_other_users():  # any server may give up root
            self._grant_directory_access()

    def kill_all(self) -> None:
        """Kill every process of the node, and reap the supervisors."""
        if self.machine is not None:
            self.machine.end()
            return
        for program, supervisor in self.supervisors.items():
            _end(supervisor)
            if supervisor.wait() < 0:  # the supervisor itself was killed
                self._kill_orphans(program)

    def _kill_orphans(self, program: str) -> None:
        """Kill the remaining processes of a program whose supervisor was killed."""
        if self.machine is None:
            server.kill_orphans(self.logs[program])
            return
        with suppress(TimeoutError):  # one that waits for a hung disk dies later
            server.signal_all(self.machine.init.pid, signal.SIGKILL)

    def list_processes(self, program: str = "") -> list[int]:
        """The ids under which /proc shows the memory and files of a program's processes; of all programs for ""."""
        pids: list[int] = []
        for name, supervisor in list(self.supervisors.items()):
            if program in ("", name) and supervisor.returncode is None:
                pids += map(server.find_living_thread, server.find_descendants(supervisor.pid))
        return pids

    def find_host_failure(self) -> str:
        """Also report a tracer that has exited, since every traced call of its server then fails."""
        traced = self.machine.traced_servers.values() if self.machine else ()
        if any(fork_server.process.poll() is not None for fork_server in traced):
            return f"{self.name}: strace exited unexpectedly, so its server cannot use files."
        return super().find_host_failure()

    def call_tracer(self, verb: str, request: bytes) -> str:
        """Execute a verb of `file_calls.py`, without waiting."""
        try:
            return file_calls.handle_request(verb, self._tracer_state, request)
        except (OSError, ValueError) as error:
            raise InfrastructureError(f"{self.name}: its file operations cannot be traced: {error}.") from error

    async def _find_data(self) -> bool:
        return any(self._data.iterdir())

    async def _wipe(self) -> None:
        for path in self._data.iterdir():
            if path.is_dir() and not path.is_symlink():
                await asyncio.to_thread(shutil.rmtree, path)
            else:
                path.unlink()
        await asyncio.to_thread(commands.check, ["sync", self.data])  # or a power loss undoes it

    async def _prepare(self, files: Files, starts: Sequence[Start]) -> None:
        require_installed(self.system, list_executables(starts))
        self._start_machine()
        await asyncio.sleep(0)  # lets the fork servers of all nodes start concurrently
        changed = {name: content for name, content in files.items() if self._written.get(name) != content}
        try:
            if changed:
                await asyncio.to_thread(write_files, changed, self.directory / "files")
            if any(start.user for start in starts) and server.has_other_users():
                self._grant_directory_access()
                server.chown_directory(self.data, starts[0].user)
                server.chown_directory(self.files, starts[0].user)
        except OSError as error:
            raise InfrastructureError(f"{self.name}: its files cannot be written: {error}.") from error
        self._written = files

    async def _run_to_completion(self, program: str, start: Start, command: Sequence[str], timeout_s: float) -> str:
        loop = asyncio.get_running_loop()
        with tempfile.TemporaryFile() as file:
            supervisor = self._spawn(start, command, file)
            try:
                deadline_s = loop.time() + timeout_s
                while supervisor.poll() is None and loop.time() < deadline_s:  # noqa: ASYNC110 - polls a process
                    await asyncio.sleep(server.POLL_S)
                status = supervisor.returncode
            finally:
                _end(supervisor)
            file.seek(0)
            output = file.read().decode(errors="replace")
        if status != 0:
            raise RemoteError(self.name, " ".join(command), status, output)
        return output

    async def _launch(self, program: str, start: Start) -> None:
        if self._is_traced:
            self.call_tracer("restart", b"")
        with self.logs[program].open("ab") as log:
            supervisor = self._spawn(start, start.command, log, program)
        self.paused.discard(program)
        try:
            await asyncio.sleep(LAUNCH_POLL_S)
            while not server.find_descendants(supervisor.pid) and supervisor.poll() is None:  # noqa: ASYNC110 - polls /proc
                await asyncio.sleep(LAUNCH_POLL_S)
        finally:
            self.supervisors[program] = supervisor  # only now, because a supervisor without children counts as ended
        await self._read_state(program)

    async def _signal(self, program: str, action: Action) -> None:
        if action == "kill":
            self._kill_known(program)
            await asyncio.sleep(0)  # lets the other nodes of this fault die at the same moment
        if await self._read_state(program) == "stopped":
            return
        if action in ("kill", "stop"):
            await self._act(program, action)
            return
        async with self.pausing:
            self.paused.discard(program)
            if action == "pause":
                self.paused.add(program)
            await self._act(program, action)

    def _kill_known(self, program: str) -> None:
        """Kill the processes that were last seen. A search takes milliseconds, in which a server finishes its work."""
        supervisor = self.supervisors.get(program)
        if supervisor is not None and supervisor.poll() is None:
            pids = [pid for pid in self._known_pids.get(program, ()) if server.is_descendant(pid, supervisor.pid)]
            server.send_signal(pids, signal.SIGKILL)

    async def _act(self, program: str, action: Action) -> None:
        try:
            await asyncio.to_thread(server.apply_action, self.supervisors[program].pid, action)
        except TimeoutError as error:
            raise InfrastructureError(f"{self.name}: {error}.") from error

    async def _read_state(self, program: str) -> ProcessState:
        supervisor = self.supervisors.get(program)
        # A search can miss a process that was just forked. Only the supervisor's end shows that none is left.
        while True:
            if supervisor is None or supervisor.poll() is not None:
                return "stopped"
            descendants = server.find_descendants(supervisor.pid)
            if descendants:
                break
            await asyncio.sleep(LAUNCH_POLL_S)
        self._known_pids[program] = descendants
        state = server.summarize_state(descendants)
        is_traced = self._is_traced or "t" in descendants.values()
        if state == "paused" and is_traced and program not in self.paused:
            return "running"  # a traced process looks stopped during a call
        return state

    async def _find_exit(self, program: str) -> ProgramExit | None:
        code = self.supervisors[program].poll()
        if code is None:
            return None
        if code < 0:  # the supervisor itself was killed, so nothing supervises its program any more
            await asyncio.to_thread(self._kill_orphans, program)
        return ProgramExit(code=code, log=server.read_tail(self.logs[program]))

    async def _write_to_log(self, program: str, line: str) -> None:
        try:
            with self.logs[program].open("a") as log:
                log.write(f"{line}\n")
        except OSError:
            return  # a full disk must not keep a program from being restarted

    def _start_machine(self) -> None:
        if self.machine is None and can_create_pid_namespace():
            self.machine = Machine(self._prefix)
            for program in self.programs if self._is_traced else ():
                self.machine.traced_servers[program] = ForkServer(self._build_tracer_command())

    def _build_tracer_command(self) -> list[str]:
        """Return the arguments that run a command under a tracer, which ends it when the harness ends."""
        arguments = [self._tracer_state, self.data, NUMBERS, str(os.getpid())]
        return [*self._prefix, *PYTHON, file_calls.__file__, "run", *arguments]

    def _spawn(self, start: Start, argv: Sequence[str], output: IO[bytes], program: str = "") -> Supervisor:
        """Start the supervisor of a program or a command. It dies with the calling thread, the event loop's."""
        self._start_machine()
        is_traced = self._is_traced and bool(program)
        is_our_child = self.machine is None and not is_traced
        supervisor = [server.__file__, "attend", str(os.getpid() if is_our_child else 0)]
        with tempfile.TemporaryFile() as description:
            description.write(build_command(self.system, self, start, argv).to_json())
            description.seek(0)
            if self.machine is not None:
                return self.machine.spawn(supervisor, description, output, program)
            command = [*(self._build_tracer_command() if is_traced else self._prefix), *PYTHON, *supervisor]
            return subprocess.Popen(  # noqa: S603 - our own program
                command, stdin=description, stdout=output, stderr=subprocess.STDOUT, start_new_session=True
            )

    def _grant_directory_access(self) -> None:
        """Let a program that runs as another user reach its directories. The run's directory cannot be listed."""
        for directory in (self.directory.parent, self.directory, *self._disk_directories):
            directory.chmod(0o711)
        self._data.chmod(0o700)
        (self.directory / "files").chmod(0o700)  # they may hold the run's password


def _end(supervisor: Supervisor) -> None:
    """Kill a supervisor's processes, and reap it. One that has only just started may not have a child yet."""
    while supervisor.poll() is None:
        server.signal_all(supervisor.pid, signal.SIGKILL)
        try:
            supervisor.wait(server.POLL_S)
        except subprocess.TimeoutExpired:
            continue
