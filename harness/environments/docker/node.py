"""One node: a helper container that lives as long as the run, and a container for each program, new at every start.

The programs' containers share the helper's network and processes and mount its volume, so the node's address, its
packet filter and its data survive whatever happens to them. Kill, pause and limits use the engine, so they reach every
process of a program, whatever its user or session. The product's image needs no shell.

The user's own image (`AdaptsToImage`) may write anywhere, so its container is restarted instead, until an upgrade.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import tarfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, Final

import docker.errors
from docker import DockerClient

from splitbrain.base.blocking_calls import call_detached
from splitbrain.base.errors import InfrastructureError, RemoteError, SetupError
from splitbrain.harness.environments import server
from splitbrain.harness.environments.docker import boot
from splitbrain.harness.environments.docker.bounded_log import BoundedLog
from splitbrain.harness.environments.docker.containers import (
    NodeContainer,
    ProductContainerSpec,
    create_product_container,
    read_file,
    read_from_image,
)
from splitbrain.harness.environments.docker.engine import ALREADY_IN_STATE, ENGINE_ERRORS, format_error
from splitbrain.harness.environments.docker.loopback import Endpoint
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.linux.control import Control
from splitbrain.harness.environments.linux.host import ContainerOnHost
from splitbrain.harness.environments.linux.node_image import DATA_DIRECTORY, FILE_CALLS, PYTHON, TRACED, TRACER_STATE
from splitbrain.harness.environments.linux.volume import DATA, Volume
from splitbrain.harness.environments.supervised import Action, Files, ProgramExit, SupervisedNode, make_boot_id
from splitbrain.interfaces.product_protocol import AdaptsToImage, Image, Start
from splitbrain.interfaces.protocols import ProcessState
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.exit_reasons import SEARCHED_LINES
from splitbrain.plan.script import NUMBERS

FILES: Final = "/splitbrain"
"""The directory in a product's container with the files of `Start.files`."""
SERVER_SCRIPT: Final = Path(server.__file__)
TRIAL_S: Final = 60
PAUSE_TRIES: Final = 20
SET_AT_EXEC: Final = frozenset({"HOME", "HOSTNAME", "PWD"})
WITH_TIMEOUT: Final = '"$0" timeout -s KILL "$@"; status=$?; [ $status != 137 ] || kill -KILL -$$; exit $status'
"""Takes BusyBox, seconds and a command. It also kills the command's children, which would keep its output open."""
EXEC_POLL_S: Final = 0.005
FIND_PROCESSES: Final = """
for group in $(grep -ls "$1" /proc/[0-9]*/cgroup); do
    directory=${group%/cgroup}
    read -r line 2>/dev/null <"$directory/stat" || continue
    case ${line##*) } in Z* | X*) ;; *) echo "${directory#/proc/}" ;; esac
done
"""
"""Prints the pids of the live processes whose control group contains the given container id."""


@dataclass(frozen=True)
class RunContext:
    """The state that all nodes of a run share.

    Attributes:
        data: The mount point of the node's volume in the programs' containers.
        is_traced: Whether to trace the file operations of the programs.
    """

    client: DockerClient
    threads: Threads
    run_id: str
    control: Control
    product: Deployment
    image: Image
    options: Mapping[str, Any]
    data: str
    is_traced: bool = False


@dataclass
class ProgramContainer:
    """The container of one program, and the state that persists across restarts.

    Attributes:
        log: The output of the containers that were removed.
        id: The latest container; None while there is none.
        notes: Lines of the harness that follow the output of the latest container.
        limits: The engine's arguments for resource limits.
        created_from: The image and the settings of the latest container.
        saved_until: The engine's Unix time up to which `log` has that container's output; None if it has none.
    """

    log: BoundedLog
    id: str | None = None
    notes: bytes = b""
    limits: dict[str, int] = field(default_factory=dict)
    created_from: tuple[Image, Start] | None = None
    saved_until: float | None = None


class DockerNode(SupervisedNode):
    """A node whose programs run in containers.

    Attributes:
        containers: By the name of their program.
        directory: Where the data is in the helper container.
        owner: The numeric "uid:gid" of the data directory.
    """

    watch_s = 1.0

    def __init__(self, context: RunContext, helper: NodeContainer, volume: Volume | None, endpoint: Endpoint) -> None:
        product = context.product
        super().__init__(
            product,
            context.options,
            name=helper.node,
            host=endpoint.host,
            ports=endpoint.ports,
            data=context.data,
            files=FILES,
        )
        self.containers = {program: ProgramContainer(BoundedLog()) for program in product.programs}
        self.owner = "0:0"
        if volume is None:
            self.directory = DATA_DIRECTORY
            self._volume = f"splitbrain-{context.run_id}-{helper.node}"
        else:
            self.directory = f"{DATA_DIRECTORY}/{DATA}"
            self._volume = str(volume.directory / DATA)
            self.host_directories = (volume.parent_directory,)
        self._is_custom = isinstance(product, AdaptsToImage)
        if self._is_custom and volume is not None:
            self.boot_id = make_boot_id()  # only a container that was created with one can get another
        self._context = context
        self._helper = helper
        self._client = context.client
        self._control = context.control
        self._on_thread = context.threads.run
        self._files: Files = {}
        self._exec_lock = asyncio.Lock()
        """Held while an exec starts: the engine cannot resume a container that was paused at that moment."""

    # ── for faults and logs ──────────────────────────────────────────────────────────────────────────────────────────

    def use_image(self, image: Image) -> None:
        """Create this node's future containers from another image."""
        self._context = replace(self._context, image=image)
        if isinstance(self.system, AdaptsToImage):
            self.system = self.system.with_image(image)

    async def run_in_container(self, command: Sequence[str], timeout_s: float) -> CompletedProcess[bytes]:
        """Implements `HasContainer`."""
        # The engine cannot end an exec, so it limits itself.
        limited = [boot.BUSYBOX, "sh", "-c", WITH_TIMEOUT, boot.BUSYBOX, str(int(timeout_s) + 1), *command]

        async def execute() -> CompletedProcess[bytes]:
            try:
                program = self.system.programs[0]
                variables = await self._find_missing_variables(program, command)
                return await self._execute(program, self._first_start, limited, timeout_s, variables)
            except RemoteError:
                return CompletedProcess(command, -signal.SIGKILL, b"", b"")
            except InfrastructureError as error:
                return CompletedProcess(command, 1, b"", str(error.__cause__).encode())

        # A task, because a cancellation must not release `_exec_lock` early.
        executing = asyncio.create_task(execute())
        exit_count = len(self.exits)
        while not executing.done():
            if len(self.exits) > exit_count:  # the engine may never end the exec of a container that has exited
                return CompletedProcess(command, 1, b"", b"the server has exited")
            await asyncio.wait([executing], timeout=self.watch_s)
        return executing.result()

    async def _find_missing_variables(self, program: str, command: Sequence[str]) -> dict[str, str]:
        """Return those of our environment variables that a command names, and that its container does not set."""
        names = set(re.findall(r"\$\{?(\w+)", " ".join(command))) & (os.environ.keys() - SET_AT_EXEC)
        if names and (details := await self._inspect(program)):
            names -= {text.partition("=")[0] for text in details["Config"]["Env"]}
        return {name: os.environ[name] for name in names}

    async def limit(self, program: str, **limits: int) -> None:
        """Set resource limits for a program's current container and all later ones."""
        self.containers[program].limits |= limits
        if await self._read_state(program) != "stopped":
            await self._call_engine(program, "limit", lambda api, container: api.update_container(container, **limits))

    async def read_cpu_limit(self, program: str) -> dict[str, int]:
        """Query the engine for a program's `cpu_quota` and `cpu_period`, in microseconds; {} if it is stopped."""
        if await self._read_state(program) == "stopped":
            return {}
        details = await self._inspect(program)
        settings = details["HostConfig"]
        return {"cpu_quota": int(settings["CpuQuota"]), "cpu_period": int(settings["CpuPeriod"])}

    async def read_usage(self, program: str) -> Mapping[str, Any]:
        """The engine's statistics for a program's container; {} if it is stopped."""
        if await self._read_state(program) == "stopped":
            return {}
        container = str(self.containers[program].id)
        return await self._on_thread(lambda: self._client.api.stats(container, stream=False, one_shot=True))

    async def list_processes(self, program: str = "") -> list[int]:
        """The pids of the programs' processes, as seen in the helper container."""
        pids: list[int] = []
        for selected in self.select(program):
            container = self.containers[selected.name].id
            if container is not None:
                command = ["sh", "-c", FIND_PROCESSES, "processes", container]
                output = await self._control.check(self.name, command, repeatable=True)
                pids += map(int, output.split())
        return sorted(pids)

    async def try_command(self, image: str, command: Sequence[str], environment: Mapping[str, str]) -> str | None:
        """The output of a command in a new container of an image, with these variables; None if it fails."""
        start = Start(command, environment=environment)
        try:
            return await self._on_thread(self._run_once, self.system.programs[0], start, command, TRIAL_S, image)
        except InfrastructureError:
            return None

    @property
    def helper_on_host(self) -> ContainerOnHost:
        """The helper container, as seen from the engine's machine."""
        return ContainerOnHost(node=self.name, container=self._helper.container, pid=self._helper.pid)

    async def find_programs_on_host(self) -> list[ContainerOnHost]:
        """The containers of the programs that are not stopped, as seen from the engine's machine."""
        containers = []
        for program in self.containers:
            if await self._read_state(program) != "stopped":
                details = await self._inspect(program)
                pid = int(details["State"]["Pid"])
                containers.append(ContainerOnHost(node=self.name, container=details["Id"], pid=pid))
        return containers

    def log_tail(self) -> str:
        """The last line that the first program has logged. Blocks."""
        container = self.containers[self.system.programs[0]]
        return "" if container.id is None else self._read_log(container, lines=1)

    def write_logs(self, directory: Path) -> None:
        """Write all that each program has logged on this node to `directory/<program>.log`. Blocks."""
        for program, container in self.containers.items():
            self._save_log(container)
            container.log.write_to(directory / f"{program}.log")

    def close(self) -> None:
        """Delete the temporary log files."""
        for container in self.containers.values():
            container.log.close()

    # ── for SupervisedNode ───────────────────────────────────────────────────────────────────────────────────────────

    async def _find_data(self) -> bool:
        return bool(await self._control.check(self.name, ["ls", "-A", self.directory], repeatable=True))

    async def _wipe(self) -> None:
        for container in self.containers.values():
            container.created_from = None  # the user's image may have data outside the volume
        await self._control.check(self.name, ["find", self.directory, "-mindepth", "1", "-delete"], repeatable=True)
        await self._control.check(self.name, ["sync", self.directory], repeatable=True)  # or a power loss undoes it

    async def _prepare(self, files: Files, starts: Sequence[Start]) -> None:
        self._files = files
        is_new = not self.first_launch_ns or self.name in self.members.wiped
        if self._is_custom and not self.has_data and is_new:
            await self._initialize_data(starts[0])
        if starts[0].user:
            self.owner = await self._on_thread(self._find_user, starts[0].user)
            await self._control.check(self.name, ["chown", self.owner, self.directory], repeatable=True)
        if self._is_custom and self.host_directories and not self.first_launch_ns:
            await self._control.check(self.name, ["sync", "-f", self.directory])  # or a power loss undoes this

    async def _initialize_data(self, start: Start) -> None:
        """Give an empty data directory the files and the owner of the image's volume, as `docker run` does."""
        context = self._context
        if self.data in context.image.volumes:
            tar = await self._on_thread(read_from_image, self._client, context.run_id, context.image.name, self.data)
            await self._control.check(self.name, ["tar", "-x", "--numeric-owner", "-C", self.directory], stdin=tar)
        elif not start.user:  # the entrypoint may switch to any user
            await self._control.check(self.name, ["chmod", "777", self.directory], repeatable=True)

    async def _run_to_completion(self, program: str, start: Start, command: Sequence[str], timeout_s: float) -> str:
        """Use the program's container if that runs, which is faster than a new one."""
        if await self._read_state(program) == "running":
            result = await self._execute(program, start, command, timeout_s)
            output = (result.stdout + result.stderr).decode(errors="replace")
            if result.returncode != 0:
                raise RemoteError(self.name, " ".join(command), result.returncode, output)
            return output
        return await self._on_thread(self._run_once, program, start, command, timeout_s)

    async def _launch(self, program: str, start: Start) -> None:
        await self._on_thread(self._start_program, program, start)
        if not self._context.is_traced:
            return
        if pids := await self.list_processes(program):
            attach = [*FILE_CALLS, "attach", TRACER_STATE, self.data, NUMBERS, *map(str, pids)]
            await self._control.check(self.name, attach)

    async def _signal(self, program: str, action: Action) -> None:
        if action == "kill":
            await self._call_engine(program, action, lambda api, container: api.kill(container))
        elif action == "stop":
            await self._send_stop_signal(program)
        elif action == "pause":
            await self._freeze(program)
        elif action == "resume" and await self._read_state(program) == "paused":
            await self._call_engine(program, action, lambda api, container: api.unpause(container))

    async def _read_state(self, program: str) -> ProcessState:
        """Combine the engine's pause state with the node's process table."""
        details = await self._inspect(program)
        if not details:
            return "stopped"
        if details["State"]["Paused"]:
            return "paused"
        pids = await self.list_processes(program)
        return "running" if pids else "stopped"

    async def _find_exit(self, program: str) -> ProgramExit | None:
        details = await self._inspect(program)
        if not details or details["State"]["Running"]:
            return None
        try:
            log = await self._on_thread(self._read_log, self.containers[program], SEARCHED_LINES)
        except ENGINE_ERRORS as error:
            log = f"its log cannot be read: {format_error(error)}"
        state = details["State"]
        return ProgramExit(code=int(state["ExitCode"]), log=log, out_of_memory=bool(state.get("OOMKilled")))

    async def _write_to_log(self, program: str, line: str) -> None:
        self.containers[program].notes += f"{line}\n".encode()

    # ── on a thread ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _start_program(self, program: str, start: Start) -> None:
        container = self.containers[program]
        try:
            if self._is_custom and container.created_from == (self._context.image, start):
                self._prepare_restart(container)
            else:
                self._replace_container(program, start)
            self._start_container(str(container.id))
        except ENGINE_ERRORS as error:
            title = self.programs[program].title
            raise SetupError(f"{self.name}: {title} cannot be started: {format_error(error)}.") from error

    def _prepare_restart(self, container: ProgramContainer) -> None:
        api: Any = self._client.api
        api.wait(container.id, timeout=TRIAL_S)  # the engine ignores a start until it has noticed the exit
        self._save_log(container)
        if last_line := api.logs(container.id, tail=1, timestamps=True).split():
            container.saved_until = datetime.fromisoformat(last_line[0].decode()).timestamp() + 0.001
        if container.limits:
            api.update_container(container.id, **container.limits)

    def _replace_container(self, program: str, start: Start) -> None:
        container = self.containers[program]
        if container.id is not None:
            self._save_log(container)
            old = container.id
            container.id = None
            self._client.api.remove_container(old, force=True, v=True)
        container.id = self._create_container(program, start, start.command, is_long_running=True)
        container.created_from = (self._context.image, start)
        container.saved_until = None

    def _create_container(
        self, program: str, start: Start, command: Sequence[str], *, is_long_running: bool = False, image: str = ""
    ) -> str:
        """Create a container with a program's settings, and return its id.

        Args:
            is_long_running: Whether it runs the program itself, and not a one-off command.
            image: Replaces the node's image.
        """
        if self.boot_id:
            command = boot.wait_for_boot(command)
        if is_long_running and self._context.is_traced:
            command = [TRACED, *command]
        spec = ProductContainerSpec(
            node=self._helper,
            image=image or self._context.image.name,
            mounts={self.data: self._volume},
            command=command,
            start=start,
            limits=self.containers[program].limits,
            program=program if is_long_running else "",
            volumes=[path for path in self._context.image.volumes if self._is_custom and path != self.data],
        )
        try:
            return create_product_container(self._client, self._context.run_id, spec, self._files, FILES)
        except ENGINE_ERRORS as error:
            raise InfrastructureError(
                f"{self.name}: cannot create the server's container: {format_error(error)}."
            ) from error

    def _start_container(self, container: str) -> None:
        self._client.api.start(container)
        if self.boot_id:
            pid = int(self._client.api.inspect_container(container)["State"]["Pid"])
            boot.set_boot_id(ContainerOnHost(node=self.name, container=container, pid=pid), self.boot_id)

    def _run_once(self, program: str, start: Start, command: Sequence[str], timeout_s: float, image: str = "") -> str:
        """Run one command to completion in a separate container."""
        api = self._client.api
        container = self._create_container(program, start, command, image=image)
        try:
            self._start_container(container)
            status = int(api.wait(container, timeout=int(timeout_s))["StatusCode"])
            output = str(api.logs(container).decode(errors="replace"))
        except ENGINE_ERRORS as error:
            raise self._make_cannot_run_error(command, error) from error
        finally:
            api.remove_container(container, force=True, v=True)
        if status != 0:
            raise RemoteError(self.name, " ".join(command), status, output)
        return output

    def _read_log(self, container: ProgramContainer, lines: int) -> str:
        output = self._client.api.logs(str(container.id), tail=lines, since=container.saved_until)
        return str(output.decode(errors="replace"))

    def _save_log(self, container: ProgramContainer) -> None:
        """Append the output of the current container, and then the harness's notes, to the program's log."""
        if container.id is not None:
            for piece in self._client.api.logs(container.id, stream=True, follow=False, since=container.saved_until):
                container.log.append(piece)
        container.log.append(container.notes)
        container.notes = b""

    def _find_user(self, user: str) -> str:
        """Resolve a user to "uid:gid" with the image's /etc/passwd."""
        name, _, group = user.partition(":")
        if name.isdecimal():
            return f"{name}:{group if group.isdecimal() else name}"
        # This container is never started: it only gives access to the image's files.
        container = self._create_container(self.system.programs[0], Start(["none"]), ["none"])
        try:
            lines = read_file(self._client, container, "/etc/passwd").decode(errors="replace").splitlines()
        except (docker.errors.NotFound, tarfile.TarError):
            lines = []
        finally:
            self._client.api.remove_container(container, force=True, v=True)
        for line in lines:
            fields = line.split(":")  # postgres:x:999:999::/var/lib/postgresql:/bin/bash
            if fields[0] == name:
                uid, gid = fields[2:4]
                return f"{uid}:{gid}"
        raise SetupError(f"{self.name}: the image {self._context.image.name} has no user {name!r}.")

    # ── helpers ──────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _inspect(self, program: str) -> dict[str, Any]:
        """The engine's description of a program's container; {} if there is none."""
        container = self.containers[program].id
        if container is None:
            return {}
        try:
            return await self._on_thread(self._client.api.inspect_container, container)
        except ENGINE_ERRORS as error:
            if container != self.containers[program].id:  # a restart has just replaced it
                return await self._inspect(program)
            if isinstance(error, docker.errors.NotFound):
                for server_exit in self.exits:
                    if server_exit.program == program and server_exit.back_s is None:
                        server_exit.code = None  # not a crash: someone has removed the container
            raise InfrastructureError(
                f"{self.name}: the engine could not inspect it: {format_error(error)}."
            ) from error

    async def _send_stop_signal(self, program: str) -> None:
        """Send a program its stop signal. The engine's own stop would signal only its shell."""
        if await self._read_state(program) == "stopped":
            return
        await self._signal(program, "resume")
        container = str(self.containers[program].id)
        command = [*PYTHON, "-", "ask", container, self.programs[program].start.stop_signal]
        await self._control.check(self.name, command, stdin=SERVER_SCRIPT.read_bytes())

    async def _freeze(self, program: str) -> None:
        """Pause a container. Retries, because the kernel cannot freeze it while a process waits for the disk."""
        for tries_left in reversed(range(PAUSE_TRIES)):
            if await self._read_state(program) != "running":
                return
            try:
                async with self._exec_lock:
                    await self._call_engine(program, "pause", lambda api, container: api.pause(container))
            except InfrastructureError as error:
                if "freeze" not in str(error) or not tries_left:
                    raise

    async def _execute(
        self,
        program: str,
        start: Start,
        command: Sequence[str],
        timeout_s: float,
        variables: dict[str, str] | None = None,
    ) -> CompletedProcess[bytes]:
        """Run one command in a program's container. Raises RemoteError after the timeout."""
        api = self._client.api
        create = partial(
            api.exec_create, self.containers[program].id, list(command), user=start.user, environment=variables
        )

        def execute(exec_id: str) -> CompletedProcess[bytes]:
            stdout, stderr = api.exec_start(exec_id, demux=True)
            status = int(api.exec_inspect(exec_id)["ExitCode"] or 0)
            return CompletedProcess(command, status, stdout or b"", stderr or b"")

        async def has_started(exec_id: str) -> bool:
            details = await self._on_thread(api.exec_inspect, exec_id)
            return bool(details["Pid"])

        try:
            async with asyncio.timeout(timeout_s):
                async with self._exec_lock:
                    created = await self._on_thread(create)
                    exec_id = created["Id"]
                    # The teardown must not wait for this call. It may never end if the program is killed meanwhile.
                    running = call_detached(execute, exec_id)
                    while not running.done() and not await has_started(exec_id):  # noqa: ASYNC110 (polls the engine)
                        await asyncio.sleep(EXEC_POLL_S)
                return await running
        except TimeoutError as error:
            raise RemoteError(self.name, " ".join(command), None) from error
        except ENGINE_ERRORS as error:
            raise self._make_cannot_run_error(command, error) from error

    def _make_cannot_run_error(self, command: Sequence[str], error: Exception) -> InfrastructureError:
        return InfrastructureError(f"{self.name}: `{' '.join(command)}` could not be run: {format_error(error)}.")

    async def _call_engine(self, program: str, what: str, request: Callable[[Any, str], Any]) -> None:
        """Apply an engine call to a program's container. It is not an error if the container has exited."""
        container = self.containers[program].id
        if container is None:
            return
        try:
            await self._on_thread(request, self._client.api, container)
        except docker.errors.APIError as error:
            if error.status_code not in ALREADY_IN_STATE:
                raise InfrastructureError(
                    f"{self.name}: the engine could not {what} it: {format_error(error)}."
                ) from error
