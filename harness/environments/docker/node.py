"""One node: a helper container that lives as long as the run, and the product's container, new at every start.

The product's container shares the helper's network and processes and mounts its volume, so the node's address, its
packet filter and its data survive whatever happens to the server. Kill, pause and limits use the engine, so they reach
every process of the product, whatever its user or session.
"""

from __future__ import annotations

import asyncio
import tarfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import docker.errors
from docker import DockerClient

from splitbrain.harness.base.calls import call
from splitbrain.harness.base.errors import InfrastructureError, RemoteError, SetupError
from splitbrain.harness.environments.docker.containers import NodeContainer, Server, make_server, read_file
from splitbrain.harness.environments.docker.control import Control
from splitbrain.harness.environments.docker.engine import FAILURES, plain
from splitbrain.harness.environments.docker.host import Host
from splitbrain.harness.environments.docker.kept_log import KeptLog
from splitbrain.harness.environments.docker.node_image import DATA_FOLDER
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.docker.volume import DATA, Volume
from splitbrain.harness.interfaces.product_protocol import Members, Start
from splitbrain.harness.interfaces.protocols import ProcessState
from splitbrain.harness.interfaces.system import System

FILES: Final = "/splitbrain"
"""Where a product's container has the files of `Start.files`."""
BEFORE_S: Final = 300
STOP_S: Final = 5
PAUSE_TRIES: Final = 20
ENTER_S: Final = 0.005
LINES: Final = 4
"""Last lines of a log that go into a message."""
FIND_PROCESSES: Final = """
for group in $(grep -ls "$1" /proc/[0-9]*/cgroup); do
    folder=${group%/cgroup}
    read -r line 2>/dev/null <"$folder/stat" || continue
    case ${line##*) } in Z* | X*) ;; *) echo "${folder#/proc/}" ;; esac
done
"""
"""Prints the pids of the live processes whose control group contains the given container id."""


@dataclass(frozen=True)
class RunContext:
    """What all nodes of a run have in common.

    Attributes:
        client, threads: The engine, and the threads that call it.
        run_id: Part of the name of every resource.
        control: Runs commands on the nodes.
        product, image, options: The product under test.
    """

    client: DockerClient
    threads: Threads
    run_id: str
    control: Control
    product: System
    image: str
    options: Mapping[str, Any]


class DockerNode:
    """Implements `harness.products.Node`, and starts, ends and pauses the server.

    Attributes:
        members: The cluster that the node belongs to; set before the first start.
        folder: Where the data is in the node's own container.
        owner: The server's numeric "uid:gid".
        limits: The engine's arguments for the server's resource limits. They survive restarts.
    """

    def __init__(self, context: RunContext, made: NodeContainer, volume: Volume | None) -> None:
        self.name, self.host, self.ports = made.node, made.address, context.product.ports
        self.data, self.files, self.has_data = context.product.data, FILES, False
        self.members = Members(())
        self.limits: dict[str, int] = {}
        self._context, self._made = context, made
        self._client, self._control, self._on_thread = context.client, context.control, context.threads.run
        self._server: str | None = None
        self._user, self.owner = "", "0:0"
        self.folder = DATA_FOLDER if volume is None else f"{DATA_FOLDER}/{DATA}"
        self._volume = f"splitbrain-{context.run_id}-{made.node}" if volume is None else str(volume.folder / DATA)
        self._log = KeptLog()
        self._lock = asyncio.Lock()
        self._entering = asyncio.Lock()
        """Held while an exec starts: the engine cannot resume a container that was paused at that moment."""

    # ── what a product may do ────────────────────────────────────────────────────────────────────────────────────────

    async def run(self, *command: str, timeout_s: float = 10.0) -> str:
        """Run a program of the product's image: in the server's container if that runs, else in one of its own."""
        if self._server is not None and await self.state() == "running":
            return await self._execute(command, timeout_s)
        return await self._on_thread(self._run_once, Start(command, user=self._user), command, timeout_s)

    async def restart(self, *, wipe: bool = False) -> None:
        """Kill the server and start it again; with `wipe`, on an empty volume."""
        await self.kill()
        if wipe:
            await self._wipe()
        await self.start()

    # ── the server ───────────────────────────────────────────────────────────────────────────────────────────────────

    async def start(self) -> None:
        """Ask the product how the node starts now, and start it; does nothing while the server runs.

        Raises:
            SetupError: A command that must run before the server failed; with its last lines.
        """
        async with self._lock:
            if await self.state() != "stopped":
                return
            self.has_data = bool(await self._control.check(self.name, ["ls", "-A", self.folder], repeatable=True))
            start: Start = await call(self._context.product.start, self, self.members, self._context.options)
            self._user = start.user
            await self._on_thread(self._remove_server)
            if start.user:
                self.owner = await self._on_thread(self._find_user, start.user)
                await self._control.check(self.name, ["chown", self.owner, self.folder], repeatable=True)
            try:
                for command in start.before:
                    await self._on_thread(self._run_once, start, command, BEFORE_S)
            except InfrastructureError as error:
                if not self.has_data:
                    await self._wipe()
                raise SetupError(str(error)) from error
            await self._on_thread(self._launch, start)

    async def kill(self) -> None:
        """Kill every process of the product."""
        await self._call_engine("kill", lambda api, server: api.kill(server))

    async def stop(self) -> None:
        """Ask the server to exit, and kill it after STOP_S."""
        await self._call_engine("stop", lambda api, server: api.stop(server, timeout=STOP_S))

    async def pause(self) -> None:
        """Freeze every process of the product.

        The kernel fails to freeze a control group while one of its processes waits for the disk, so this retries.
        """
        for tries_left in reversed(range(PAUSE_TRIES)):
            if await self.state() != "running":
                return
            try:
                async with self._entering:
                    await self._call_engine("pause", lambda api, server: api.pause(server))
            except InfrastructureError as error:
                if "freeze" not in str(error) or not tries_left:
                    raise

    async def resume(self) -> None:
        if await self.state() == "paused":
            await self._call_engine("resume", lambda api, server: api.unpause(server))

    async def limit(self, **limits: int) -> None:
        """Set resource limits for the current server and all later ones."""
        self.limits |= limits
        if await self.state() != "stopped":
            await self._call_engine("limit", lambda api, server: api.update_container(server, **limits))

    async def cpu_quota(self) -> int:
        """Ask the engine for the server's quota in microseconds per period; 0 or less if it has none or is stopped."""
        if await self.state() == "stopped":
            return 0
        details = await self._on_thread(self._client.api.inspect_container, str(self._server))
        return int(details["HostConfig"]["CpuQuota"])

    async def usage(self) -> Mapping[str, Any]:
        """The engine's statistics for the server's container; {} if it is stopped."""
        if await self.state() == "stopped":
            return {}
        server = str(self._server)
        return await self._on_thread(lambda: self._client.api.stats(server, stream=False, one_shot=True))

    async def state(self) -> ProcessState:
        """Combine the engine's pause state with the node's process table."""
        if self._server is None:
            return "stopped"
        details = await self._on_thread(self._client.api.inspect_container, self._server)
        if details["State"]["Paused"]:
            return "paused"
        return "running" if await self.processes() else "stopped"

    async def processes(self) -> list[int]:
        """The pids of the server's processes, as seen in the node's container."""
        if self._server is None:
            return []
        command = ["sh", "-c", FIND_PROCESSES, "processes", self._server]
        return sorted(map(int, (await self._control.check(self.name, command, repeatable=True)).split()))

    @property
    def host_of_node(self) -> Host:
        """The helper container, as seen from the engine's machine."""
        return Host(self.name, self._made.container, self._made.pid)

    async def server_host(self) -> Host | None:
        """The server's container, as seen from the engine's machine; None if it is stopped."""
        if self._server is None or await self.state() == "stopped":
            return None
        state = (await self._on_thread(self._client.api.inspect_container, self._server))["State"]
        return Host(self.name, self._server, int(state["Pid"]))

    async def exited(self) -> str | None:
        """Why the server does not run, with its last log lines; None while it runs."""
        if self._server is None:
            return f"{self.name}: its server was never started."
        return await self._on_thread(self._describe_exit, self._server)

    def log_tail(self) -> str:
        """The last line of the current server's log. Blocks."""
        server = self._server
        return str(self._client.api.logs(server, tail=1).decode(errors="replace")) if server else ""

    def write_log(self, folder: Any) -> None:
        """Write the log of every server that ran on this node to `folder`/server.log. Blocks."""
        self._keep_log()
        self._log.write_to(folder / "server.log")

    def close(self) -> None:
        """Delete the temporary log file."""
        self._log.close()

    # ── on a thread ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _launch(self, start: Start) -> None:
        self._server = self._create_container(start, start.command, is_lasting=True)
        self._client.api.start(self._server)

    def _create_container(self, start: Start, command: Sequence[str], *, is_lasting: bool = False) -> str:
        """Make a container for the server, or for one command."""
        server = Server(
            self._made,
            self._context.image,
            {self.data: self._volume},
            command,
            start.environment,
            start.user,
            start.shared_memory_mib,
            self.limits,
            is_lasting,
        )
        try:
            return make_server(self._client, self._context.run_id, server, start.files, FILES)
        except FAILURES as error:
            raise InfrastructureError(f"{self.name}: cannot create the server's container: {plain(error)}.") from error

    def _run_once(self, start: Start, command: Sequence[str], timeout_s: float) -> str:
        """Run one command to completion in a container of its own."""
        api, container = self._client.api, self._create_container(start, command)
        try:
            api.start(container)
            status = int(api.wait(container, timeout=int(timeout_s))["StatusCode"])
            output = api.logs(container, tail=1000).decode(errors="replace")
        except FAILURES as error:
            raise InfrastructureError(
                f"{self.name}: `{' '.join(command)}` could not be run: {plain(error)}."
            ) from error
        finally:
            api.remove_container(container, force=True, v=True)
        if status != 0:
            raise RemoteError(self.name, " ".join(command), status, output)
        return output

    async def _execute(self, command: Sequence[str], timeout_s: float) -> str:
        api = self._client.api

        def execute(exec_id: str) -> tuple[int, str]:
            output = api.exec_start(exec_id).decode(errors="replace")
            return int(api.exec_inspect(exec_id)["ExitCode"] or 0), output

        try:
            async with asyncio.timeout(timeout_s):
                async with self._entering:
                    create = partial(api.exec_create, self._server, list(command), user=self._user)
                    exec_id = (await self._on_thread(create))["Id"]
                    running = asyncio.ensure_future(self._on_thread(execute, exec_id))
                    while not running.done() and not (await self._on_thread(api.exec_inspect, exec_id))["Pid"]:  # noqa: ASYNC110 (polls the engine)
                        await asyncio.sleep(ENTER_S)
                status, output = await running
        except TimeoutError as error:
            raise RemoteError(self.name, " ".join(command), None) from error
        except FAILURES as error:
            raise InfrastructureError(
                f"{self.name}: `{' '.join(command)}` could not be run: {plain(error)}."
            ) from error
        if status != 0:
            raise RemoteError(self.name, " ".join(command), status, output)
        return output

    def _remove_server(self) -> None:
        """Save the log of the exited server, and remove its container."""
        if self._server is not None:
            self._keep_log()
            self._client.api.remove_container(self._server, force=True, v=True)
            self._server = None

    def _keep_log(self) -> None:
        if self._server is not None:
            for piece in self._client.api.logs(self._server, stream=True, follow=False):
                self._log.append(piece)

    def _find_user(self, user: str) -> str:
        """Resolve a user to "uid:gid" with the image's /etc/passwd."""
        name, _, group = user.partition(":")
        if name.isdecimal():
            return f"{name}:{group or name}"
        container = self._create_container(Start(["none"]), ["none"])
        try:
            lines = read_file(self._client, container, "/etc/passwd").decode(errors="replace").splitlines()
        except (docker.errors.NotFound, tarfile.TarError):
            lines = []
        finally:
            self._client.api.remove_container(container, force=True, v=True)
        for fields in (line.split(":") for line in lines):
            if fields[0] == name:
                return f"{fields[2]}:{fields[3]}"
        raise SetupError(f"{self.name}: the image {self._context.image} has no user {name!r}.")

    def _describe_exit(self, server: str) -> str | None:
        state = self._client.api.inspect_container(server)["State"]
        if state["Running"]:
            return None
        log = self._client.api.logs(server, tail=LINES).decode(errors="replace").splitlines()
        last = " / ".join(line.strip() for line in log if line.strip()) or "its log is empty"
        why = ", out of memory" if state.get("OOMKilled") else ""
        return f"{self.name}: the server exited with code {state['ExitCode']}{why}: {last}"

    # ── helpers ──────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _call_engine(self, what: str, ask: Callable[[Any, str], Any]) -> None:
        """Apply an engine call to the server's container. It is not an error if the container has exited."""
        if self._server is None:
            return
        try:
            await self._on_thread(ask, self._client.api, self._server)
        except docker.errors.APIError as error:
            if error.status_code not in (304, 409):
                raise InfrastructureError(f"{self.name}: the engine could not {what} it: {plain(error)}.") from error

    async def _wipe(self) -> None:
        await self._control.check(self.name, ["find", self.folder, "-mindepth", "1", "-delete"], repeatable=True)
