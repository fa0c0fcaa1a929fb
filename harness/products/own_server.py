"""A server in any language: `splitbrain run --server "node server.js --port {port}" --client "node client.js"`.

In the commands `{node}`, `{host}`, `{port}`, `{peers}` and `{data}` are filled in. `--server` runs on the node. The
ready and the leader command run on this machine, which reaches every node.
"""

from __future__ import annotations

import asyncio
import copy
import logging
import math
import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Self

from splitbrain.harness.base import commands
from splitbrain.harness.base.errors import PlanError, SetupError
from splitbrain.harness.history.circumstances import Situation
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.interfaces.product_protocol import HasAliases, Members, Node, Patience, Start
from splitbrain.harness.interfaces.protocols import Cluster, Option
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan import Plan
from splitbrain.harness.products.client_programs import format_address

Addresses = Mapping[str, tuple[str, int]]
SSH_FOLDER: Final = "/opt/splitbrain"
"""Where the ssh environment puts the server's files."""
DEFAULT_PORT: Final = 7000
CONNECT_S, LEADER_COMMAND_S, READY_COMMAND_S = 2.0, 3.0, 10.0
POLL_S: Final = 0.2
SILENT_S: Final = 10.0
"""How long to wait for the servers before saying what is missing."""
IN_FOLDER: Final = 'cd "$1" && eval "$2"'
PLACEHOLDER: Final = re.compile(r"(?<!\$)\{(node|host|port|peers|data)\}")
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
    return PLACEHOLDER.sub(lambda match: shlex.quote(values[match[1]]), command)


def find_named_node(output: str, names: Mapping[str, Sequence[str]]) -> str | None:
    """Return the node that a command's output names; None if it names none or several.

    >>> names = {"n1": ["n1", "10.0.0.1"], "n2": ["n2", "10.0.0.12"]}
    >>> find_named_node('{"leader": "http://10.0.0.12:2380"}', names)
    'n2'
    """
    uses = Counter(name for aliases in names.values() for name in set(aliases))  # nodes may share a host
    named = {
        node
        for node, aliases in names.items()
        for name in aliases
        if uses[name] == 1 and re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w-])", output)
    }
    return named.pop() if len(named) == 1 else None


class OwnServer(System):
    """A product that shell commands describe. Also implements `Launchable` and `Installable` of `interfaces.protocols`.

    Attributes:
        settings: The options of the plan.
    """

    name, summary, on = "own", "your own server: any program (--server), or a cluster that runs already", "local"
    ports, patience = {"client": DEFAULT_PORT}, Patience(start_s=60, elect_s=5, recover_s=15)
    data = "/var/lib/splitbrain"
    options = (
        Option("server", "", "command that starts a node: fills in {node} {host} {port} {peers} {data}"),
        Option("server_files", "", "files and folders that the server needs, copied to each node (docker, ssh)"),
        Option("server_port", 0, "port of each server (0: 7000, or on compose the lowest exposed port)", most=65535),
        Option("ready_command", "", "succeeds once a node is ready; empty: when its port is open"),
        Option("leader_command", "", "prints the name or the address of the leader"),
    )
    settings: Mapping[str, Any] = {option.name: option.default for option in options}

    def with_plan(self, plan: Plan) -> Self:
        """Return a copy that runs the plan's commands.

        Raises:
            PlanError: A command, an image or a file that the plan needs is missing.
        """
        settings = {**self.settings, **plan.options}
        if not settings.get("client"):
            raise PlanError("Say how clients talk to your server: --client CMD (docs/test-your-system.md).")
        if not settings["server"] and not environment_traits(plan.on).attaches:
            raise PlanError("Say how a node starts: --server CMD; or name a product, as in `splitbrain run etcd`.")
        if settings["server"] and environment_traits(plan.on).attaches:
            raise PlanError(f"--on {plan.on} uses servers that already run: leave out --server.")
        needs_image = any(option.name == "image" for option in environment_traits(plan.on).options)
        if needs_image and not settings.get("image"):
            raise PlanError("Say which image your server runs in: --image IMAGE, such as python:3.12.")
        if plan.nemesis and re.search("leader|follower", plan.target) and not settings["leader_command"]:
            raise PlanError(f"--target {plan.target} needs --leader-command CMD, which prints the leader's name.")
        system = copy.copy(self)
        system.settings, system.ports = settings, {"client": int(settings["server_port"]) or DEFAULT_PORT}
        system.files()
        return system

    # ── starting servers ─────────────────────────────────────────────────────────────────────────────────────────────

    def launch(self, node: str, addresses: Addresses, options: Mapping[str, Any], data: Path) -> Sequence[str]:
        """On this machine, the server runs in the current folder."""
        return _in_folder(str(Path.cwd()), fill_in(options["server"], node, addresses, str(data)))

    def command(self, node: str, addresses: Addresses, options: Mapping[str, Any]) -> Sequence[str]:
        """Over SSH, the server runs in the folder of its files."""
        return _in_folder(SSH_FOLDER, fill_in(options["server"], node, addresses, self.data))

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        """In a container, the server runs in the folder of its files, or else in the image's working directory."""
        addresses = {member.name: (member.host, self.port) for member in cluster.nodes}
        files = self.files()
        command = fill_in(options["server"], node.name, addresses, node.data)
        return Start(_in_folder(node.files if files else ".", command), files)

    def files(self) -> Mapping[str, Path]:
        """Return the files of `--server-files` by their path on a node.

        `src/server.py` keeps its path, so that one command works everywhere. `../bin/server` becomes `server`.
        """
        files: dict[str, Path] = {}
        for name in filter(None, self.settings["server_files"].split(",")):
            path, root = Path(name), Path()
            if not path.exists():
                raise PlanError(f"--server-files: there is no {name!r}.")
            if path.is_absolute() or ".." in path.parts:
                path = path.resolve() if path.name == ".." else path
                root = path.parent
            for file in sorted(path.rglob("*")) if path.is_dir() else [path]:
                if file.is_file():
                    files[file.relative_to(root).as_posix()] = file
        return files

    # ── asking servers ───────────────────────────────────────────────────────────────────────────────────────────────

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Return once every node is ready and the leader command, if there is one, names a leader.

        Raises:
            SetupError: A server exited or is not ready after `timeout_s`, or a command cannot be run.
        """
        loop = asyncio.get_running_loop()
        deadline_s, warn_at_s = loop.time() + timeout_s, loop.time() + SILENT_S
        while missing := await self._find_missing(cluster):
            await self.check_servers(cluster)
            if loop.time() >= deadline_s:
                raise SetupError(f"The servers were not ready after {timeout_s:g} s: {missing}.")
            if loop.time() >= warn_at_s:
                logging.getLogger("servers").warning("Not ready yet, waiting up to %g s: %s.", timeout_s, missing)
                warn_at_s = math.inf
            await asyncio.sleep(POLL_S)

    async def situation(self, cluster: Cluster) -> Situation:
        """Return the leader that most nodes name."""
        if not self.settings["leader_command"]:
            return Situation(None, is_known=False)
        return Situation((await self._ask_for_leader(cluster))[0])

    async def _ask_for_leader(self, cluster: Cluster) -> tuple[str | None, str]:
        """Run the leader command for each node, or once if it has no placeholders. Returns leader and first output."""
        addresses = _addresses(cluster)
        lines = dict.fromkeys(fill_in(self.settings["leader_command"], node, addresses) for node in addresses)
        answers = await asyncio.gather(*(_run("--leader-command", line, LEADER_COMMAND_S) for line in lines))
        aliases = cluster.aliases if isinstance(cluster, HasAliases) else {}
        taken = {alias for names in aliases.values() for alias in names}  # the user's "n1" may be our "n2"
        names = {
            node: [*{node} - taken, host, format_address(host, port), *aliases.get(node, ())]
            for node, (host, port) in addresses.items()
        }
        votes = Counter(filter(None, (find_named_node(output, names) for succeeded, output in answers if succeeded)))
        return votes.most_common(1)[0][0] if votes else None, answers[0][1]

    async def _find_missing(self, cluster: Cluster) -> str:
        """Say why the cluster is not ready; "" if it is."""
        addresses, command = _addresses(cluster), self.settings["ready_command"]
        reasons = await asyncio.gather(*(_why_not_ready(command, node, addresses) for node in addresses))
        missing = "; ".join(f"{node}: {reason}" for node, reason in zip(addresses, reasons, strict=True) if reason)
        if missing or not self.settings["leader_command"]:
            return missing
        leader, output = await self._ask_for_leader(cluster)
        return "" if leader else f"--leader-command must print the name or address of one node, but gave {output!r}"


def _in_folder(folder: str, command: str) -> list[str]:
    return ["sh", "-c", IN_FOLDER, "sh", folder, command]


async def _why_not_ready(command: str, node: str, addresses: Addresses) -> str:
    """Say why a node is not ready; "" if it is."""
    if command:
        is_ready, output = await _run("--ready-command", fill_in(command, node, addresses), READY_COMMAND_S)
        return "" if is_ready else f"--ready-command failed: {output}"
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(*addresses[node])
    except OSError:
        return f"nothing listens at {format_address(*addresses[node])}"
    writer.close()
    return ""


async def _run(flag: str, command: str, timeout_s: float) -> tuple[bool, str]:
    """Run a shell command. Returns whether it succeeded, and its last line of output or else how it failed."""
    words = ["timeout", "-s", "KILL", str(timeout_s), "sh", "-c", command]  # kills the command's children, too
    result = await asyncio.to_thread(commands.run, words, timeout_s=timeout_s + commands.TIMEOUT_S)
    status = result.returncode
    output = (result.stderr or result.stdout) if status else result.stdout
    line = output.decode(errors="replace").strip().rpartition("\n")[2]
    if status in CANNOT_RUN:
        raise SetupError(f"{flag} cannot be run on this machine: {line}.")
    if status < 0:
        return False, f"no answer within {timeout_s:g} s"
    return status == 0, line or f"no output, exit status {status}"


def _addresses(cluster: Cluster) -> dict[str, tuple[str, int]]:
    return {node: cluster.address(node) for node in cluster.nodes}


SYSTEM = OwnServer()
