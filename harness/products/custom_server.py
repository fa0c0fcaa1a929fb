"""A server in any language: `splitbrain run --server "node server.js --port {port}" --client "node client.js"`.

`placeholders.py` lists what is filled in, such as `{host}` and `{port}`. `--server` runs on the node; without it, a
node runs the command of `--image`. The init, the ready and the leader command run in that image's container, or on
this machine (`--commands-on`). `choices.py` explains `{choose:20,5000}`.
"""

from __future__ import annotations

import asyncio
import copy
import re
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import cycle
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, NamedTuple, Self

from splitbrain.base import commands
from splitbrain.base.errors import InfrastructureError, PlanError, SetupError
from splitbrain.base.shell import CANNOT_RUN_STATUSES
from splitbrain.harness.clients.choices import SERVER_COMMANDS, insert_values
from splitbrain.harness.clients.programs import format_address
from splitbrain.harness.clients.urls import find_url_clients
from splitbrain.harness.products import custom_image
from splitbrain.harness.products.placeholders import (
    check_group_lists,
    fill_placeholders,
    has_first_node_variant,
    list_port_names,
    names_address,
    names_own_port,
    reject_typos,
    reject_unknown_ports,
    without_roles,
)
from splitbrain.interfaces.conditions import Condition, when_set
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.lifecycle import NORMAL_EXITS
from splitbrain.interfaces.product_protocol import Address, HasContainer, Image, Members, Node, Start, is_listening
from splitbrain.interfaces.protocols import Cluster, Option
from splitbrain.interfaces.system import POLL_S, System
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.plan.flags import format_flag
from splitbrain.plan.groups import APPLICATION, REPLICAS, SERVER_FIELDS, Group, number_nodes
from splitbrain.plan.paths import ROOT_MARK
from splitbrain.plan.plan import START_OPTIONS

HOST_AND_NUMBER: Final = re.compile(r"\{host\}(?::| +(?:-[pP] *|--port[ =])?)(\d{2,5})\b")
"""A port that a command gives as a number, as in `{host}:8008` or `-h {host} -p 26379`."""
DEFAULT_PORT: Final = 7000
PORT_MAX: Final = 65535
LEADER_COMMAND_TIMEOUT_S: Final = 3.0
STRAGGLER_WAIT_S: Final = 0.5
"""Once most nodes have responded to the leader command, the others get this long. A paused node would take seconds."""
RIVAL_WAIT_S: Final = 0.1
"""Once most nodes name one leader, the others get this long. One of them may claim to be the leader too."""
NO_LEADER: Final = "none"
"""The leader command of a system without a leader."""
ROLE: Final = re.compile(r"""\W*(?:(?:role|mode|state|(?:is.?)?leader)\W*[:=]\W*)?([a-z]+)\W*""", re.IGNORECASE)
"""Matches an output such as `yes`, `role:master` or `{"isLeader": true}`."""
LEADER_WORDS: Final = ("yes", "true", "t", "leader", "master", "primary")
FOLLOWER_WORDS: Final = ("no", "false", "f", "follower", "candidate", "replica", "slave", "secondary", "standby")
READY_COMMAND_TIMEOUT_S: Final = 10.0
INIT_COMMAND_TIMEOUT_S: Final = 30.0
"""A longer `--start-limit` extends these two."""
FIRST_NODE_WAIT_S: Final = 10.0
"""How long the other nodes wait for a first node that starts differently, if that does not listen."""
FOLLOWER_WAIT_S: Final = 5.0
"""With `--only-leader-answers`, a run begins without followers that open no port this long after the leader."""
INIT_LINES: Final = 5
"""How many lines of a failed init command are quoted."""
NOT_FOUND: Final = re.compile(r"^\S*sh: .*: (?:command )?not found$", re.MULTILINE)
"""A shell's message about a missing program. In a pipeline, the exit status does not show that."""
STARTS_SERVERS: Final = Condition("--server or --image", lambda run: not environment_traits(run.plan.on).attaches)
LOOPBACK_URL: Final = re.compile(r"[\w+]+://([^/@]*@)?(localhost|127\.0\.0\.1)(:\d+)?(/|$)")
BLANK_OUTPUTS: Final = ("", '""', "null")
"""What a correct leader command may give while there is no leader."""
ONLY_LEADER_ANSWERS: Final = Option("only_leader_answers", False, "whether only the leader serves clients")


def fill_in(command: str, node: Node, members: Members) -> str:
    """Replace the choices and placeholders in a command. The values of placeholders are quoted for the shell."""
    return fill_placeholders(insert_values(command), node, members.nodes)


@contextmanager
def naming_group(name: str) -> Iterator[None]:
    """Make the errors of the block name a group, and its fields instead of the flags that the replicas have."""
    try:
        yield
    except (PlanError, InfrastructureError) as error:
        if name != REPLICAS:
            fields = {format_flag(field): field for field in SERVER_FIELDS}
            text = re.sub(r"--[a-z-]+", lambda flag: fields.get(flag[0], flag[0]), str(error))
            error.args = (f"groups.{name}: {text}",)
        raise


def parse_leader_output(output: str, node: str, names: Mapping[str, Sequence[str]]) -> str | None:
    """Return the leader that a leader command reports; "" for "this node is not the leader"; else None.

    >>> [parse_leader_output(output, "n2", {}) for output in ("role:master", "no", "no leader")]
    ['n2', '', None]
    """
    role = ROLE.fullmatch(output)
    word = role[1].lower() if role else ""
    named_node = find_named_node(output, names)
    if named_node is None and word in LEADER_WORDS:
        return node
    if named_node is None and word in FOLLOWER_WORDS:
        return ""
    return named_node


def find_named_node(output: str, names: Mapping[str, Sequence[str]]) -> str | None:
    """Return the node that a command's output names; None if it names none or several.

    >>> names = {"n1": ["n1", "10.0.0.1"], "n2": ["n2", "10.0.0.12"]}
    >>> find_named_node('{"leader": "http://10.0.0.12:2380"}', names)
    'n2'
    """
    named_nodes = find_named_nodes(output, names)
    return named_nodes.pop() if len(named_nodes) == 1 else None


def find_named_nodes(output: str, names: Mapping[str, Sequence[str]]) -> set[str]:
    """Return all nodes that a command's output names."""
    uses = Counter(name for aliases in names.values() for name in set(aliases))  # nodes may share a host
    named_nodes = set()
    for node, aliases in names.items():
        for name in aliases:
            as_whole_word = rf"(?<![\w.-]){re.escape(name)}(?![\w-])"
            if uses[name] == 1 and re.search(as_whole_word, output):
                named_nodes.add(node)
    return named_nodes


class CustomServer(System):
    """A system that shell commands describe.

    Attributes:
        groups: The system that starts each group of the plan; empty if the servers are already running.
    """

    name = "custom"
    summary = "a custom system: your --image, your --server program, or an existing cluster"
    defaults = MappingProxyType({"on": "local"})
    ports: Mapping[str, int] = MappingProxyType({"client": DEFAULT_PORT})
    data = "/var/lib/splitbrain"
    _fault_commands: Sequence[str] = ()
    options = (
        Option("server", "", "command that starts a node: fills in {node} {host} {port} {peers} {data}"),
        Option(
            "server_args",
            "",
            "arguments for the image: flags extend its CMD, anything else replaces it",
            is_implicit=True,
        ),
        Option(
            "server_env",
            "",
            "variables of each server, with placeholders: 'ID={number} PEERS={addresses}'",
            is_implicit=True,
            applies=STARTS_SERVERS,
        ),
        Option("upgrade_server", "", "command of the next version, for a rolling upgrade during the run"),
        Option(
            "server_files",
            "",
            "files and directories that the server needs, copied to each node (docker, ssh)",
            separator=",",
            applies=STARTS_SERVERS,
        ),
        Option(
            "server_port",
            0,
            "port of each server (0: the port that its container exposes, or else 7000)",
            maximum=PORT_MAX,
        ),
        Option("init_command", "", "forms the cluster: runs once, when every port is open; placeholders as for n1"),
        Option("ready_command", "", "succeeds once a node is ready; empty: when its port is open"),
        Option("leader_command", "", "prints the leader's name or address, or yes or no for its node; none: no leader"),
        Option(
            "commands_on",
            "container",
            "with --image: where the init, ready and leader commands run",
            choices=("container", "host"),
            is_implicit=True,
            applies=when_set("image"),
        ),
        ONLY_LEADER_ANSWERS,
        NORMAL_EXITS,
    )
    settings: Mapping[str, Any] = {option.name: option.default for option in options}
    groups: Mapping[str, CustomServer] = MappingProxyType({})
    _current_directory = ""  # set if the servers run on this machine
    _image = Image("", "")
    _first_listened_s = 0.0
    _only_leader_listens = False
    _is_leader_output_unusable = False

    def with_plan(self, plan: Plan, *, needs_client: bool = True) -> Self:
        """Return a copy that runs the plan's commands.

        Raises:
            PlanError: A command, an image or a file that the plan needs is missing, or a placeholder is mistyped.
        """
        settings = {**self.settings, **plan.options}
        if needs_client and not settings.get("client"):
            if image := settings.get("image"):
                raise PlanError(
                    f"Specify how clients reach your server, as in `--image {image} --client"
                    f" 'redis://{{host}}:{{port}}'`. `splitbrain init --image {image}` writes a plan."
                )
            raise PlanError(
                "Specify how clients reach your server: --client URL or CMD (docs/how-to/test-your-system.md). For a"
                " web service, `splitbrain init` writes a plan (docs/how-to/test-a-service.md)."
            )
        environment = environment_traits(plan.on)
        needs_image = any(option.name == "image" for option in environment.options)
        if not settings["server"] and not environment.attaches and not needs_image:
            raise PlanError(
                "Specify how to start a node: --server CMD, or --image IMAGE on docker;"
                " or name a product, as in `splitbrain run etcd`."
            )
        if settings["server"] and environment.attaches:
            raise PlanError(f"--on {plan.on} uses servers that are already running: remove --server.")
        if settings["server_args"] and (settings["server"] or not needs_image):
            raise PlanError("--server-args is for the command of an --image. With --server, write the arguments there.")
        if needs_image and not settings.get("image"):
            raise PlanError("Specify the image that your server runs in: --image IMAGE, such as python:3.12.")
        if needs_image and LOOPBACK_URL.match(str(settings.get("client"))):
            raise PlanError("--client names this machine, but the servers run in containers. Use {host} in its URL.")

        system = self._with_settings(settings)
        if not environment.attaches:
            system.groups = {name: system._build_group(name, group) for name, group in plan.list_groups().items()}
        system._check_placeholders(plan)
        system._fault_commands = [without_roles(command) for command in plan.list_fault_commands(on="host")]
        settings["commands_on"] = settings["commands_on"] if needs_image else "host"
        local_commands = [*system._list_host_commands("leader", "init", "ready"), *system._fault_commands]
        system.extra_ports = [int(port) for port in HOST_AND_NUMBER.findall(" ".join(local_commands))]
        system.has_shards = bool(settings["leader_command"])  # the responses determine whether it does
        system.only_leader_answers = bool(settings["only_leader_answers"])
        # Outside a container, a server that is not given our directory may use its own.
        system.may_hold_old_data = not needs_image and "{data}" not in _join_start(settings)
        if not needs_image and not environment.is_remote:
            roots = [name.partition(ROOT_MARK)[0] for name in settings["server_files"].split(",") if ROOT_MARK in name]
            system._current_directory = str(Path(roots[0]).absolute() if roots else Path.cwd())
        system.files()  # raises now if one is missing
        return system

    def _with_settings(self, settings: Mapping[str, Any]) -> Self:
        """Return a copy with these settings, and the ports that they name. Raises PlanError for a typo in them."""
        system = copy.copy(self)
        system.settings = settings
        system.ports = _assign_ports(int(settings["server_port"]) or DEFAULT_PORT, settings)
        for name in SERVER_COMMANDS:
            reject_typos(format_flag(name), settings[name])
            reject_unknown_ports(format_flag(name), insert_values(settings[name]), system.ports)
        return system

    def _build_group(self, name: str, group: Group) -> CustomServer:
        """Return the system that starts a group. Of the plan's options, it shares the files and the time limits."""
        settings = {**CustomServer.settings, "server_files": self.settings["server_files"], **group.list_options()}
        if group.role == APPLICATION and (clients := find_url_clients(self.settings)):
            [(_, port), *_] = clients.url.hosts
            settings["client"] = self.settings["client"]
            settings["server_port"] = group.server_port or (int(port) if port.isdecimal() else 0)
        limits = {option: self.settings.get(option) for option in ("start_limit", "stop_limit")}
        system = CustomServer().with_lifecycle(limits | {"normal_exits": "any" if group.is_restarted else ""})
        with naming_group(name):
            if group.server and group.server_args:
                raise PlanError("server_args is for the command of the image. With server, write the arguments there.")
            if not 0 <= group.server_port <= PORT_MAX:
                raise PlanError(f"server_port must be from 1 to {PORT_MAX}.")
            return system._with_settings(settings)

    def _check_placeholders(self, plan: Plan) -> None:
        """Fill in the commands of all nodes with sample addresses. Raises PlanError if one is malformed."""
        systems = {REPLICAS: self, **self.groups}
        samples: dict[str, Sequence[Node]] = {}
        for group, names in {REPLICAS: plan.node_names(), **number_nodes(plan.list_groups(), plan.nodes)}.items():
            members = Members((), groups=samples)
            ports = systems.get(group, self).ports
            members.nodes = tuple(Address(name, name, ports, self.data, members=members) for name in names)
            samples[group] = members.nodes
        for group, system in systems.items():
            for node in samples[group]:
                with naming_group(group):
                    for name in SERVER_COMMANDS:
                        check_group_lists(insert_values(system.settings[name]), node)
                    _fill_in_start(system.settings, node, node.members)
        for command in map(without_roles, plan.list_fault_commands()):
            if self.ports.keys() >= set(list_port_names(command)):  # else `check_fault_commands` rejects it
                check_group_lists(command, samples[REPLICAS][0])

    def with_image(self, image: Image) -> Self:
        """Take defaults from the image. Unless the server gets `{data}`, the image's only volume is its disk."""
        system = copy.copy(self)
        system._image = image
        start = _join_start(self.settings)
        if not self.settings["server_port"] and not self._image.name:  # an upgrade keeps the ports
            clients = find_url_clients(self.settings)
            protocol_port = clients.ports["client"] if clients else 0
            port = custom_image.choose_port(image, protocol_port, is_passed=names_own_port(start))
            system.ports = _assign_ports(port or DEFAULT_PORT, self.settings)
        if len(image.volumes) == 1 and "{data}" not in start:
            system.data = image.volumes[0]
        return system

    # ── starting servers ─────────────────────────────────────────────────────────────────────────────────────────────

    async def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        """Describe how a node starts. `--server` runs beside its files, or locally in the current directory."""
        options = {**self.settings, **options}
        if self._image.name and node.ports["client"] != self.port and not names_own_port(_join_start(options)):
            raise SetupError(f"This machine cannot forward port {self.port}: pass {{port}} to the server.")
        first = cluster.nodes[0]
        if has_first_node_variant(_join_start(options)) and node.name != first.name and not cluster.formed:
            await _wait_until_listening(first)  # a server may give up if the node that it is to join is not there
        arguments, variables = _fill_in_start(options, node, cluster)
        if options["server"]:
            command = ["sh", "-c", fill_in(options["server"], node, cluster)]
        else:
            command = custom_image.build_command(self._image, arguments)
        files = {} if self._current_directory else self.files()
        return Start(
            command,
            files=files,
            environment=variables,
            user=self._image.user,
            working_directory=node.files if files and options["server"] else self._current_directory,
            stop_signal=custom_image.find_stop_signal(self._image),
        )

    def files(self) -> Mapping[str, Path]:
        """Return the files of `--server-files` by their path on a node.

        `src/server.py` keeps its path, so that one command works everywhere. `../bin/server` becomes `server`.
        """
        files: dict[str, Path] = {}
        for name in filter(None, self.settings["server_files"].split(",")):
            path = Path(name)
            root = Path(name.partition(ROOT_MARK)[0]) if ROOT_MARK in name else Path()
            on_node = path.relative_to(root) if ROOT_MARK in name else path
            if not path.exists():
                raise PlanError(f"--server-files: there is no {name!r}.")
            if path.resolve() == Path("/"):
                raise PlanError("--server-files cannot copy the root directory. Name the files that the server needs.")
            if on_node.is_absolute() or ".." in on_node.parts:
                if path.name == "..":
                    path = path.resolve()
                root = path.parent
            contents = sorted(path.rglob("*")) if path.is_dir() else [path]
            for file in contents:
                if file.is_file():
                    files[file.relative_to(root).as_posix()] = file
        return files

    # ── querying servers ──────────────────────────────────────────────────────────────────────────────────────────────

    def list_needed_ports(self, *, is_called: bool) -> set[str]:
        """Return the client port, and the ports that the user's commands on this machine name."""
        for_any_node = " ".join([*self._list_host_commands("leader"), *self._fault_commands])
        if not is_called:
            return {"client"} if names_address(insert_values(for_any_node)) else set()
        if has_first_node_variant(_join_start(self.settings)):
            return set(self.ports)  # `start` waits until any port of the first node is open
        on_this_machine = " ".join([for_any_node, *self._list_host_commands("init", "ready")])
        return {"client", *list_port_names(insert_values(on_this_machine))}

    def _list_host_commands(self, *names: str) -> list[str]:
        return [self.settings[f"{name}_command"] for name in names if self.settings["commands_on"] == "host"]

    def _find_container(self, node: Node) -> HasContainer | None:
        """Return where the commands for a node run; None for this machine."""
        return node if self.settings["commands_on"] == "container" and isinstance(node, HasContainer) else None

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Wait until ready. Raises `InfrastructureError` if the leader command's output stays unusable.

        A SetupError at the time limit would count as a slow start, although the servers may be ready.
        """
        try:
            await super().wait_ready(cluster, options, timeout_s)
        except SetupError as error:
            if self._is_leader_output_unusable:
                raise InfrastructureError(str(error)) from error
            raise

    def describe_delay(self, timeout_s: float) -> str:
        return f"The servers were not ready after {timeout_s:g} s"

    async def needs_forming(self, cluster: Cluster) -> bool:
        return bool(self.settings["init_command"])

    async def form(self, cluster: Members, options: Mapping[str, Any]) -> None:
        """Run the init command once, with the placeholders of the first node."""
        command = fill_in(self.settings["init_command"], cluster.nodes[0], cluster)
        timeout_s = self._extend_timeout(INIT_COMMAND_TIMEOUT_S)
        container = self._find_container(cluster.nodes[0])
        succeeded, output, _ = await _run("--init-command", command, timeout_s, container, lines=INIT_LINES)
        if not succeeded:
            raise SetupError(f"--init-command failed: {output}")

    def _extend_timeout(self, timeout_s: float) -> float:
        return max(timeout_s, self.lifecycle.start_s or 0.0)

    async def cluster_status(self, cluster: Cluster) -> ClusterStatus:
        """Return the leader that each node reports."""
        if not self.settings["leader_command"]:
            return ClusterStatus(None, is_known=False)
        answers, _ = await self._query_leaders(cluster)
        return ClusterStatus.from_reported_leaders(answers, len(cluster.nodes))

    async def _query_leaders(self, cluster: Cluster) -> tuple[dict[str, str], list[_ShellResult]]:
        """Run the leader command for each node, or once if it runs on this machine and has no placeholders.

        Returns:
            The responses, as in `ClusterStatus.answers`, and the results of the commands that ended in time.
        """
        members = self.members_of(cluster)
        if self.settings["leader_command"] == NO_LEADER:
            return {node.name: node.name for node in members.nodes}, []
        commands = {
            node.name: (fill_in(self.settings["leader_command"], node, members), self._find_container(node))
            for node in members.nodes
        }
        tasks = {
            (text, container): asyncio.create_task(_run("--leader-command", text, LEADER_COMMAND_TIMEOUT_S, container))
            for text, container in dict.fromkeys(commands.values())
        }
        names = list_names(members, cluster.aliases)
        answers: dict[str, str] = {}
        results = []
        pending = set(tasks.values())
        try:
            while pending:
                timeout_s = STRAGGLER_WAIT_S if 2 * len(answers) > len(commands) else None
                if _has_majority(answers, len(commands)):
                    timeout_s = RIVAL_WAIT_S
                done, pending = await asyncio.wait(pending, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
                if not done:
                    break
                for node in [node for node, command in commands.items() if tasks[command] in done]:
                    result = tasks[commands[node]].result()
                    results.append(result)
                    leader = parse_leader_output(result.output, node, names) if result.succeeded else None
                    if leader is not None:
                        answers[node] = leader
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.gather(*tasks.values(), return_exceptions=True)
        return {node: answers[node] for node in commands if node in answers}, results

    async def find_version(self, cluster: Cluster, node: str) -> str | None:
        """Commands report no version, so this reports only whether the node is ready."""
        return "" if await self.is_node_ready(cluster, node) else None

    async def is_node_ready(self, cluster: Cluster, node: str) -> bool:
        members = self.members_of(cluster)
        if node in cluster.group_roles:
            group = next((name for name in self.groups if members[node] in members.groups[name]), None)
            return group is None or not await self.groups[group]._why_not_ready(members[node], members[node].members)
        return node in cluster.backend_nodes or not await self._why_not_ready(members[node], members)

    async def explain_not_ready(self, cluster: Cluster) -> str:
        """Say which node is not ready, or that the leader command names no leader; "" if the cluster is ready."""
        self._is_leader_output_unusable = False
        members = self.members_of(cluster)
        # An application is ready only if its backends are.
        nodes = [node for node in members.nodes if node.name not in cluster.backend_nodes]
        reasons = await asyncio.gather(*(self._why_not_ready(node, members) for node in nodes))
        by_node = zip(nodes, reasons, strict=True)
        missing = "; ".join(f"{node.name}: {reason}" for node, reason in by_node if reason)
        self._note_listeners(members, reasons.count(""))
        if self._only_leader_listens and not all(reasons):
            missing = ""
        if missing or not self.settings["leader_command"]:
            return missing
        answers, results = await self._query_leaders(cluster)
        if any(answers.values()):
            return ""
        if answers:
            return f"no node reports being the leader (for a leaderless system, use --leader-command {NO_LEADER})"
        if failures := [result.output for result in results if not result.succeeded]:
            return f"--leader-command failed: {failures[0]}"
        outputs = [result.output for result in results if not result.is_blank]
        if not outputs:
            return "--leader-command prints no leader"
        self._is_leader_output_unusable = True  # for `wait_ready`
        return f"--leader-command must print the name or address of one node, or yes or no, but gave {outputs[0]!r}"

    def _note_listeners(self, members: Members, listening: int) -> None:
        """Infer from the number of open ports whether followers listen. If so, every node must listen to be ready."""
        if not self.settings["only_leader_answers"] or self.settings["ready_command"]:
            return
        leaders_max = 2 if members.formed else 1  # a deposed leader may still listen
        if listening > leaders_max:
            self._only_leader_listens = False
        elif listening and not members.formed:
            now_s = asyncio.get_running_loop().time()
            self._first_listened_s = self._first_listened_s or now_s
            self._only_leader_listens = now_s - self._first_listened_s >= FOLLOWER_WAIT_S

    async def _why_not_ready(self, node: Node, members: Members) -> str:
        """Explain why a node is not ready; "" if it is."""
        if self.settings["ready_command"]:
            command = fill_in(self.settings["ready_command"], node, members)
            timeout_s = READY_COMMAND_TIMEOUT_S if members.formed else self._extend_timeout(READY_COMMAND_TIMEOUT_S)
            is_ready, output, _ = await _run("--ready-command", command, timeout_s, self._find_container(node))
            return "" if is_ready else f"--ready-command failed: {output}"
        if await is_listening(node.host, node.ports["client"]):
            return ""
        reason = f"nothing listens at {format_address(node.host, node.ports['client'])}"
        if isinstance(node, HasContainer) and not members.formed and node.name == members.nodes[0].name:
            reason += " (the server must listen on {host}, not on 127.0.0.1)"
        return reason


def _join_start(settings: Mapping[str, Any]) -> str:
    """Join all the text that starts a node, to search it for placeholders."""
    return insert_values(" ".join(settings[name] for name in START_OPTIONS))


def _fill_in_start(settings: Mapping[str, Any], node: Node, members: Members) -> tuple[list[str], dict[str, str]]:
    """Return a node's `--server-args` and `--server-env`. Raises PlanError if one is malformed."""
    arguments = custom_image.split_words("--server-args", fill_in(settings["server_args"], node, members))
    return arguments, custom_image.parse_variables(fill_in(settings["server_env"], node, members))


def _assign_ports(client_port: int, settings: Mapping[str, Any]) -> dict[str, int]:
    """Number the named ports of the server commands consecutively, starting at the client port."""
    names = list_port_names(f"{_join_start(settings)} {insert_values(settings['upgrade_server'])}")
    step = 1 if client_port + len(names) <= PORT_MAX else -1
    return {name: client_port + step * offset for offset, name in enumerate(["client", *names])}


async def _wait_until_listening(node: Node) -> None:
    """Wait until one of a node's ports is open, or for `FIRST_NODE_WAIT_S`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(FIRST_NODE_WAIT_S):
            for port in cycle(node.ports.values()):
                if await is_listening(node.host, port):
                    return
                await asyncio.sleep(POLL_S)


def _has_majority(answers: Mapping[str, str], node_count: int) -> bool:
    votes = Counter(leader for leader in answers.values() if leader)
    return 2 * max(votes.values(), default=0) > node_count


def list_names(members: Members, aliases: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """List, for each node, the names by which a command's output may refer to it."""
    all_aliases = {alias for node_aliases in aliases.values() for alias in node_aliases}
    names = {}
    for node in members.nodes:
        addresses = [format_address(node.host, port) for port in node.ports.values()]
        names[node.name] = [node.host, *addresses, *aliases.get(node.name, ())]
        if node.name not in all_aliases:  # the user's "n1" may be our "n2"
            names[node.name].append(node.name)
    return names


class _ShellResult(NamedTuple):
    succeeded: bool
    output: str
    is_blank: bool = False


async def _run(
    option: str, command: str, timeout_s: float, container: HasContainer | None = None, lines: int = 1
) -> _ShellResult:
    """Run a shell command. The result's output is its last `lines`, or else how it failed.

    Raises:
        SetupError: One of its programs is missing.
    """
    run = container.run_in_container if container else _run_in_group
    result = await run(["sh", "-c", command], timeout_s)
    status = result.returncode
    output = result.stdout
    has_fallback = "||" in command and status not in CANNOT_RUN_STATUSES
    missing = None if has_fallback else NOT_FOUND.search(result.stderr.decode(errors="replace"))
    if missing and container:
        raise SetupError(
            f"{option} cannot be run in the container: {missing[0]}. To run it here, add --commands-on host."
        )
    if status != 0:
        output = output.rstrip() + b"\n" + result.stderr
    last_lines = output.decode(errors="replace").strip().splitlines()[-lines:]
    excerpt = " / ".join(last_lines)
    if missing or (status in CANNOT_RUN_STATUSES and not container):  # an engine also returns 126 during a kill
        raise SetupError(f"{option} cannot be run on this machine: {missing[0] if missing else excerpt}.")
    if status < 0:  # it was killed
        problem = f"no answer within {timeout_s:g} s"
        if excerpt:
            problem += f": {excerpt}"
        return _ShellResult(succeeded=False, output=problem)
    description = excerpt or f"no output, exit status {status}"
    return _ShellResult(succeeded=status == 0, output=description, is_blank=excerpt in BLANK_OUTPUTS)


async def _run_in_group(argv: Sequence[str], timeout_s: float) -> subprocess.CompletedProcess[bytes]:
    """Run a program in a process group that is killed after the timeout, on cancellation, or if this process dies."""
    try:
        process = subprocess.Popen(  # noqa: ASYNC220, S603 - starting takes no time; the command is the user's
            argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, process_group=0
        )
    except OSError as error:
        raise InfrastructureError(f"the program {argv[0]} cannot be started: {error.strerror}.") from error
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
                argv, returncode=-signal.SIGKILL, stdout=error.stdout or b"", stderr=error.stderr or b""
            )
        raise
    commands.cancel_watchdog(watchdog)
    return subprocess.CompletedProcess(argv, returncode=process.returncode, stdout=stdout, stderr=stderr)


def _read_and_close(process: subprocess.Popen[bytes], timeout_s: float) -> tuple[bytes, bytes]:
    """Return the standard output and error of a process. Its pipes are closed, also after a timeout."""
    try:
        return process.communicate(timeout=timeout_s)
    finally:
        for pipe in (process.stdout, process.stderr):
            if pipe is not None:
                pipe.close()


SYSTEM = CustomServer()
