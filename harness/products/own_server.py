"""A server in any language: `splitbrain run --server "node server.js --port {port}" --client "node client.js"`.

In the commands `{node}`, `{host}`, `{port}`, `{peers}` and `{data}` are filled in. `--server` runs on the node. The
init, the ready and the leader command run on this machine, which reaches every node. `choices.py` explains
`{choose:20,5000}`.
"""

from __future__ import annotations

import asyncio
import copy
import re
import shlex
import signal
import subprocess
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, NamedTuple, Self

from splitbrain.harness.base import commands
from splitbrain.harness.base.errors import InfrastructureError, PlanError, SetupError
from splitbrain.harness.history.circumstances import ClusterStatus
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.interfaces.lifecycle import NORMAL_EXITS
from splitbrain.harness.interfaces.product_protocol import Members, Node, Start, is_listening
from splitbrain.harness.interfaces.protocols import Cluster, Option
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.flags import format_flag
from splitbrain.harness.products.choices import insert_values
from splitbrain.harness.products.client_programs import format_address
from splitbrain.harness.products.placeholders import PLACEHOLDER, refuse_typos

Addresses = Mapping[str, tuple[str, int]]
DEFAULT_PORT: Final = 7000
LEADER_COMMAND_S: Final = 3.0
READY_COMMAND_S: Final = 10.0
INIT_COMMAND_S: Final = 30.0
INIT_LINES: Final = 5
"""How many lines of a failed init command are quoted."""
COMMAND_OPTIONS: Final = ("server", "upgrade_server", "init_command", "ready_command", "leader_command")
CANNOT_RUN: Final = (126, 127)
"""Exit statuses of a shell that cannot find or execute a program."""


def fill_in(command: str, node: str, addresses: Addresses, data: str = "") -> str:
    """Replace the placeholders in a command by values that are quoted for the shell.

    Args:
        command: The user's shell command. Other braces and shell variables such as `${port}` stay as they are.
        node: The node that the command is for.
        addresses: Host and port of every node.
        data: The node's data folder.

    >>> fill_in("serve {port} {peers}", "n1", {"n1": ("10.0.0.1", 80), "n2": ("10.0.0.2", 80)})
    'serve 80 n1=10.0.0.1:80,n2=10.0.0.2:80'
    """
    host, port = addresses[node]
    peers = ",".join(f"{name}={format_address(*address)}" for name, address in addresses.items())
    values = {"node": node, "host": host, "port": str(port), "peers": peers, "data": data}
    return PLACEHOLDER.sub(lambda match: shlex.quote(values[match[1]]), insert_values(command))


def find_named_node(output: str, names: Mapping[str, Sequence[str]]) -> str | None:
    """Return the node that a command's output names; None if it names none or several.

    >>> names = {"n1": ["n1", "10.0.0.1"], "n2": ["n2", "10.0.0.12"]}
    >>> find_named_node('{"leader": "http://10.0.0.12:2380"}', names)
    'n2'
    """
    uses = Counter(name for aliases in names.values() for name in set(aliases))  # nodes may share a host
    named_nodes = set()
    for node, aliases in names.items():
        for name in aliases:
            as_whole_word = rf"(?<![\w.-]){re.escape(name)}(?![\w-])"
            if uses[name] == 1 and re.search(as_whole_word, output):
                named_nodes.add(node)
    return named_nodes.pop() if len(named_nodes) == 1 else None


class OwnServer(System):
    """A system that shell commands describe.

    Attributes:
        settings: The options of the plan.
    """

    name = "own"
    summary = "your own server: any program (--server), or a cluster that runs already"
    defaults = MappingProxyType({"on": "local"})
    ports: Mapping[str, int] = MappingProxyType({"client": DEFAULT_PORT})
    data = "/var/lib/splitbrain"
    options = (
        Option("server", "", "command that starts a node: fills in {node} {host} {port} {peers} {data}"),
        Option("upgrade_server", "", "command of the next version, which replaces node after node during the run"),
        Option("server_files", "", "files and folders that the server needs, copied to each node (docker, ssh)"),
        Option("server_port", 0, "port of each server (0: 7000, or on compose the lowest exposed port)", most=65535),
        Option("init_command", "", "forms the cluster: runs once, when every port is open; placeholders as for n1"),
        Option("ready_command", "", "succeeds once a node is ready; empty: when its port is open"),
        Option("leader_command", "", "prints the name or the address of the leader; empty: it is inferred"),
        Option("only_leader_answers", False, "whether clients are served by the leader alone"),
        NORMAL_EXITS,
    )
    settings: Mapping[str, Any] = {option.name: option.default for option in options}
    _current_folder = ""  # set if the servers run on this machine

    def with_plan(self, plan: Plan) -> Self:
        """Return a copy that runs the plan's commands.

        Raises:
            PlanError: A command, an image or a file that the plan needs is missing, or a placeholder is mistyped.
        """
        settings = {**self.settings, **plan.options}
        if not settings.get("client"):
            raise PlanError("Say how clients talk to your server: --client CMD (docs/how-to/test-your-system.md).")
        environment = environment_traits(plan.on)
        if not settings["server"] and not environment.attaches:
            raise PlanError("Say how a node starts: --server CMD; or name a product, as in `splitbrain run etcd`.")
        if settings["server"] and environment.attaches:
            raise PlanError(f"--on {plan.on} uses servers that already run: leave out --server.")
        needs_image = any(option.name == "image" for option in environment.options)
        if needs_image and not settings.get("image"):
            raise PlanError("Say which image your server runs in: --image IMAGE, such as python:3.12.")
        for name in COMMAND_OPTIONS:
            refuse_typos(format_flag(name), settings[name])

        system = copy.copy(self)
        system.settings = settings
        system.ports = {"client": int(settings["server_port"]) or DEFAULT_PORT}
        system.only_leader_answers = bool(settings["only_leader_answers"])
        # Outside a container, a server that is not given our folder may have one of its own.
        system.may_hold_old_data = not needs_image and "{data}" not in insert_values(settings["server"])
        if not needs_image and not environment.is_remote:
            system._current_folder = str(Path.cwd())
        system.files()  # raises now if one is missing
        return system

    # ── starting servers ─────────────────────────────────────────────────────────────────────────────────────────────

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        """On this machine, the server runs in the current folder. Elsewhere it runs among its files, if it has any."""
        command = ["sh", "-c", fill_in(options["server"], node.name, _collect_addresses(cluster), node.data)]
        if self._current_folder:
            return Start(command, working_directory=self._current_folder)
        files = self.files()
        if not files:
            return Start(command)
        return Start(command, files=files, working_directory=node.files)

    def files(self) -> Mapping[str, Path]:
        """Return the files of `--server-files` by their path on a node.

        `src/server.py` keeps its path, so that one command works everywhere. `../bin/server` becomes `server`.
        """
        files: dict[str, Path] = {}
        for name in filter(None, self.settings["server_files"].split(",")):
            path = Path(name)
            root = Path()
            if not path.exists():
                raise PlanError(f"--server-files: there is no {name!r}.")
            if path.is_absolute() or ".." in path.parts:
                if path.name == "..":
                    path = path.resolve()
                root = path.parent
            contents = sorted(path.rglob("*")) if path.is_dir() else [path]
            for file in contents:
                if file.is_file():
                    files[file.relative_to(root).as_posix()] = file
        return files

    # ── asking servers ───────────────────────────────────────────────────────────────────────────────────────────────

    def describe_delay(self, timeout_s: float) -> str:
        return f"The servers were not ready after {timeout_s:g} s"

    async def needs_forming(self, cluster: Cluster) -> bool:
        return bool(self.settings["init_command"])

    async def form(self, cluster: Members, options: Mapping[str, Any]) -> None:
        """Run the init command once, with the placeholders of the first node."""
        first = cluster.nodes[0]
        command = fill_in(self.settings["init_command"], first.name, _collect_addresses(cluster), first.data)
        succeeded, output = await _run("--init-command", command, INIT_COMMAND_S, lines=INIT_LINES)
        if not succeeded:
            raise SetupError(f"--init-command failed: {output}")

    async def cluster_status(self, cluster: Cluster) -> ClusterStatus:
        """Return the leader that most nodes name."""
        if not self.settings["leader_command"]:
            return ClusterStatus(None, is_known=False)
        leader, _ = await self._ask_for_leader(cluster)
        return ClusterStatus(leader)

    async def _ask_for_leader(self, cluster: Cluster) -> tuple[str | None, str]:
        """Run the leader command for each node, or once if it has no placeholders. Returns the leader and an output."""
        addresses = _collect_addresses(self.members_of(cluster))
        distinct_commands = dict.fromkeys(
            fill_in(self.settings["leader_command"], node, addresses) for node in addresses
        )
        names = _list_names(addresses, cluster.aliases)
        tasks = [
            asyncio.create_task(_run("--leader-command", command, LEADER_COMMAND_S)) for command in distinct_commands
        ]
        votes: Counter[str] = Counter()
        try:
            for answer in asyncio.as_completed(tasks):
                succeeded, output = await answer
                node = find_named_node(output, names) if succeeded else None
                if not node:
                    continue
                votes[node] += 1
                if 2 * votes[node] > len(tasks):
                    return node, output  # don't wait for the rest: a paused node would take seconds to answer
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        leader = max(votes, key=votes.__getitem__, default=None)
        return leader, tasks[0].result().output

    async def find_version(self, cluster: Cluster, node: str) -> str | None:
        """Commands report no version, so this says only whether the node is ready."""
        return "" if await self.is_node_ready(cluster, node) else None

    async def is_node_ready(self, cluster: Cluster, node: str) -> bool:
        addresses = _collect_addresses(self.members_of(cluster))
        return not await _why_not_ready(self.settings["ready_command"], node, addresses)

    async def find_missing(self, cluster: Cluster) -> str:
        """The cluster is ready once every node is, and the leader command, if there is one, names a leader."""
        addresses = _collect_addresses(self.members_of(cluster))
        command = self.settings["ready_command"]
        reasons = await asyncio.gather(*(_why_not_ready(command, node, addresses) for node in addresses))
        missing = "; ".join(f"{node}: {reason}" for node, reason in zip(addresses, reasons, strict=True) if reason)
        if missing or not self.settings["leader_command"]:
            return missing
        leader, output = await self._ask_for_leader(cluster)
        if leader:
            return ""
        return f"--leader-command must print the name or address of one node, but gave {output!r}"


def _list_names(addresses: Addresses, aliases: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """List, for each node, the names by which a command's output may refer to it."""
    all_aliases = {alias for node_aliases in aliases.values() for alias in node_aliases}
    names = {}
    for node, (host, port) in addresses.items():
        names[node] = [host, format_address(host, port), *aliases.get(node, ())]
        if node not in all_aliases:  # the user's "n1" may be our "n2"
            names[node].append(node)
    return names


async def _why_not_ready(command: str, node: str, addresses: Addresses) -> str:
    """Say why a node is not ready; "" if it is."""
    if command:
        is_ready, output = await _run("--ready-command", fill_in(command, node, addresses), READY_COMMAND_S)
        return "" if is_ready else f"--ready-command failed: {output}"
    if await is_listening(*addresses[node]):
        return ""
    return f"nothing listens at {format_address(*addresses[node])}"


class _ShellResult(NamedTuple):
    succeeded: bool
    output: str


async def _run(option: str, command: str, timeout_s: float, lines: int = 1) -> _ShellResult:
    """Run a shell command. The result's output is its last `lines`, or else says how it failed."""
    result = await _run_in_group(["sh", "-c", command], timeout_s)
    status = result.returncode
    output = result.stdout
    if status != 0:
        output = output.rstrip() + b"\n" + result.stderr
    last_lines = output.decode(errors="replace").strip().splitlines()[-lines:]
    quote = " / ".join(last_lines)
    if status in CANNOT_RUN:
        raise SetupError(f"{option} cannot be run on this machine: {quote}.")
    if status < 0:  # it was killed
        problem = f"no answer within {timeout_s:g} s"
        if quote:
            problem += f": {quote}"
        return _ShellResult(succeeded=False, output=problem)
    return _ShellResult(succeeded=status == 0, output=quote or f"no output, exit status {status}")


async def _run_in_group(words: Sequence[str], timeout_s: float) -> subprocess.CompletedProcess[bytes]:
    """Run a program in a process group that is killed after the timeout, on cancellation, or if this process dies."""
    try:
        process = subprocess.Popen(  # noqa: ASYNC220, S603 - starting takes no time; the command is the user's own
            words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, process_group=0
        )
    except OSError as error:
        raise InfrastructureError(f"the program {words[0]} cannot be started: {error.strerror}.") from error
    watchdog = commands.start_watchdog('kill -s KILL -- "-$1"', str(process.pid))
    reading = asyncio.get_running_loop().run_in_executor(None, _read_and_close, process, timeout_s)
    try:
        # Without the shield, a cancellation that comes before the thread has begun would leave the pipes open.
        stdout, stderr = await asyncio.shield(reading)
    except BaseException as error:
        watchdog.communicate()  # at the end of its input, it kills the group
        process.kill()
        process.wait()
        if isinstance(error, subprocess.TimeoutExpired):
            return subprocess.CompletedProcess(
                words, returncode=-signal.SIGKILL, stdout=error.stdout or b"", stderr=error.stderr or b""
            )
        raise
    commands.cancel_watchdog(watchdog)
    return subprocess.CompletedProcess(words, returncode=process.returncode, stdout=stdout, stderr=stderr)


def _read_and_close(process: subprocess.Popen[bytes], timeout_s: float) -> tuple[bytes, bytes]:
    """Return the standard output and error of a process. Its pipes are closed, also after a timeout."""
    try:
        return process.communicate(timeout=timeout_s)
    finally:
        for pipe in (process.stdout, process.stderr):
            if pipe is not None:
                pipe.close()


def _collect_addresses(cluster: Members) -> dict[str, tuple[str, int]]:
    return {node.name: (node.host, node.ports["client"]) for node in cluster.nodes}


SYSTEM = OwnServer()
