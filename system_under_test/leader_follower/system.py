"""The leader-follower store as a system under test: its options, its client, its image and its simulated program."""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Awaitable, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from types import MappingProxyType
from typing import Any, Self

from splitbrain.base.errors import SetupError
from splitbrain.harness.products import LARGE_VALUE, Lifecycle, Members, Node, Recipe, Start, Status, System
from splitbrain.interfaces.conditions import when_option
from splitbrain.interfaces.protocols import Client, Cluster, Machine, Option
from splitbrain.observations.circumstances import CATCHING_UP_MS, ClusterStatus

from .client import StoreClient
from .configuration import CHOICES, Configuration
from .connection import request_once
from .core.commands import ARGUMENTS, STRING_CHARACTERS_MAX
from .guarantee_table import GUARANTEES
from .server.server import serve

STATUS_TIMEOUT_S = 0.25
CHANGE_TIMEOUT_S = 5.0
POLL_S = 0.05
DATA_DIRECTORY = "/var/lib/splitbrain"
PORTS = {"client": 7000}
IMPORTED_MODULES = (
    "base",
    "base.clock",
    "base.errors",
    "harness",
    "harness.environments",
    "harness.environments.disk",
    "randomness",
    "randomness.streams",
    "system_under_test",
)
"""The modules of splitbrain that the server's `__main__` needs. They import nothing but the standard library."""
CLIENT_FILES = ("client.py", "connection.py", "system.py", "guarantee_table.py")
"""The modules of this package that are not copied to the nodes."""

HELP = {
    "replication": "who must store a write before it is acknowledged",
    "election": "how leaders are chosen; none: the first node is always the leader",
    "lease": "which clock measures the leader's lease, if it has one",
    "read": "how reads are served",
    "fsync": "when the log is synced to disk",
    "fencing": "reject messages of older generations, and writes of clients that know of a newer one",
    "heartbeat_ms": "time between the leader's heartbeats",
    "election_timeout_ms": "minimum time without a heartbeat before a follower starts an election",
    "fsync_interval_ms": "time between syncs with --fsync interval",
    "wait_ms": "how long a request may wait inside a node",
    "lease_ms": "how long after a heartbeat a follower refuses to vote for another leader",
    "drift_ppm": "largest clock drift that leases tolerate, in parts per million",
    "max_lag_ms": "largest staleness of a read with --read bounded",
    "snapshot_entries": "applied entries between two snapshots; 0: none",
    "segment_bytes": "size at which the log starts a new segment",
    "members": "initial members, comma-separated; other nodes wait to be added; empty: all",
    "autopilot_ms": "remove a member that is silent this long, and add it when it returns; 0: never",
    "forward": "followers forward writes to the leader instead of redirecting the client",
    "exactly_once": "clients retry an indeterminate write, and nodes apply it only once",
    "bug": "comma-separated seeded bugs: see docs/contributing/seeded-bugs.md",
}
SEPARATORS = {"members": ",", "bug": ","}
CONDITIONS = {
    "fsync_interval_ms": when_option("fsync", "interval"),
    "lease_ms": when_option("lease", "monotonic", "wall"),
    "drift_ppm": when_option("lease", "monotonic", "wall"),
    "max_lag_ms": when_option("read", "bounded"),
}
OPTIONS = tuple(
    Option(
        name,
        default=getattr(Configuration, name),
        help=text,
        choices=CHOICES.get(name, ()),
        separator=SEPARATORS.get(name, ""),
        applies=CONDITIONS.get(name),
    )
    for name, text in HELP.items()
)


EVENTS = {
    "elected": (
        r"^leader of generation (?P<generation>\d+), log ends at \((?P<end_generation>\d+), (?P<end_index>\d+)\)"
    ),
    "deposed": r"^no longer leader",
    "standing": r"^(?:standing for election|proposing) in generation (?P<generation>\d+)",
    "following": r"^following (?P<leader>\S+) in generation (?P<generation>\d+)",
    "dropped": r"^dropped (?P<count>\d+) entries after (?P<after>\d+)",
    "snapshot": r"snapshot",
    "up": r"^up as .* log ends at \((?P<end_generation>\d+), (?P<end_index>\d+)\)",
}
"""The log line of each event, for triggers and counterexamples. reports/counterexample/logs.py explains the groups."""


class LeaderFollower(System):
    """The `leader-follower` store, with its own client.

    It also implements `Simulated` and `ChangesMembers`.
    """

    name = "leader-follower"
    summary = "replicated key-value store: the leader accepts writes, followers replicate them and take over"
    operations = frozenset({"read", "contains", LARGE_VALUE, *ARGUMENTS}) - {"open"}
    value_bytes_max = STRING_CHARACTERS_MAX
    follows_node = True
    keeps_sessions = True
    reads_ranges = True
    options = OPTIONS
    hunt_options = MappingProxyType({"snapshot_entries": (20, 0)})
    ports = PORTS
    data = DATA_DIRECTORY
    executables = ("python3",)
    search_path = (str(Path(sys.executable).parent),)  # on this machine, the Python of the harness is new enough
    nodes = 5
    lifecycle = Lifecycle(
        start_s=85,
        recover_s=10,
        are_estimates=True,
        crash_log=r"Traceback \(most recent call last\)|\bAssertionError\b",
    )
    guarantees = GUARANTEES
    events = EVENTS
    applies_in_order = True
    only_leader_answers = True  # unless followers serve reads

    def with_lifecycle(self, options: Mapping[str, Any]) -> Self:
        return super().with_lifecycle({**options, "elects": False} if options.get("election") == "none" else options)

    def recipe(self) -> Recipe:
        """Python and the server's files; there is no official image."""
        return Recipe((Path(__file__).parent / "Dockerfile").read_text(encoding="utf-8"), self.files())

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        """A restart uses the same command: the node finds its data and its peers automatically."""
        # With -S, Python sees only the standard library and our files, whatever else the machine has installed.
        command = ["python3", "-S", "-m", "splitbrain.system_under_test.leader_follower"]
        return Start(
            command=[*command, *_build_arguments(node, cluster, options)],
            files=self.files(),
            working_directory=node.files,
        )

    async def status(self, node: Node) -> Status:
        response = await request_once((node.host, node.ports["client"]), {"f": "status"}, STATUS_TIMEOUT_S)
        if response is None or response.get("status") != "ok":
            return Status(is_leader=False, not_ready_reason="no response")
        status = response["value"]
        return Status(is_leader=status["role"] == "leader", term=status["generation"])

    async def read_replica(self, node: Node, keys: Sequence[str], options: Mapping[str, Any]) -> dict[str, Any]:
        request = {"f": "read-replica", "value": keys}
        response = await request_once((node.host, node.ports["client"]), request, STATUS_TIMEOUT_S)
        if response is None or response.get("status") != "ok":
            raise ConnectionError(f"{node.name} does not respond")
        return dict(zip(keys, response["value"], strict=True))

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> Client:
        return StoreClient(cluster, home, options)

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Return once one leader serves, all members follow it, and all hold its whole log.

        Raises:
            SetupError: The cluster is not ready after `timeout_s`, a server has exited, or an option is invalid.
        """
        try:
            Configuration.from_options(cluster.nodes[0], cluster.nodes, options)
        except ValueError as error:
            raise SetupError(f"The leader-follower store cannot start: {error}.") from error
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        while (missing := _explain_not_ready(await _fetch_statuses(cluster))) is not None:
            await self.check_servers(cluster)
            if loop.time() >= deadline:
                raise SetupError(f"The leader-follower store was not ready after {timeout_s:g} s: {missing}.")
            await asyncio.sleep(POLL_S)
        self.members_of(cluster).formed = True

    async def cluster_status(self, cluster: Cluster) -> ClusterStatus:
        """Find the leader, the old leaders that still claim to lead, and the members that are catching up."""
        statuses = _drop_silent(await _fetch_statuses(cluster))
        claims = sorted((status["generation"], node) for node, status in statuses.items() if status["role"] == "leader")
        if not claims:
            return ClusterStatus(None)
        *old_leaders, leader = [node for _, node in claims]
        catching_up = set()
        for node, progress in statuses[leader]["followers"].items():
            # A follower that is behind and silent is down or isolated, not catching up.
            if progress["lag_ms"] >= CATCHING_UP_MS and progress["heard_ms"] < CATCHING_UP_MS:
                catching_up.add(node)
        if statuses[leader]["joining"] is not None:
            catching_up.add(statuses[leader]["joining"])
        return ClusterStatus(leader, claimants=frozenset(old_leaders), catching_up=frozenset(catching_up))

    async def members(self, cluster: Cluster) -> tuple[str, ...] | None:
        """The members according to the leader with the highest generation; None while there is no leader."""
        statuses = _drop_silent(await _fetch_statuses(cluster)).values()
        claims = [(status["generation"], tuple(status["members"])) for status in statuses if status["role"] == "leader"]
        if not claims:
            return None
        _, members = max(claims)
        return members

    async def remove_node(self, cluster: Cluster, node: str) -> str | None:
        return await self._change_members(cluster, "remove-node", node)

    async def add_node(self, cluster: Cluster, node: str) -> str | None:
        return await self._change_members(cluster, "add-node", node)

    async def _change_members(self, cluster: Cluster, command: str, node: str) -> str | None:
        """Ask the leader to add or remove a node. Returns None on success, or else the reason."""
        leader = await self.leader(cluster)
        if leader is None:
            return "the cluster has no leader"
        response = await request_once(cluster.address(leader), {"f": command, "key": node}, CHANGE_TIMEOUT_S)
        if response is None:
            return f"no response from {leader}"
        if response["status"] != "ok":
            return f"{leader}: {response['error']}"
        return None

    def program(
        self, machine: Machine, addresses: Mapping[str, tuple[str, int]], options: Mapping[str, Any]
    ) -> Awaitable[None]:
        return serve(machine, addresses, Configuration.from_options(machine.name, tuple(addresses), options))

    def files(self) -> Mapping[str, bytes | Path]:
        """Return the files that a node needs, by their path on the node."""
        directory = Path(__file__).parent
        files: dict[str, bytes | Path] = {"splitbrain/__init__.py": b""}
        for path in sorted(directory.rglob("*.py")):
            if path.name not in CLIENT_FILES:
                files[f"splitbrain/system_under_test/leader_follower/{path.relative_to(directory)}"] = path
        for name in IMPORTED_MODULES:
            source = Path(inspect.getfile(import_module(f"splitbrain.{name}")))
            ending = "/__init__.py" if source.name == "__init__.py" else ".py"
            files[f"splitbrain/{name.replace('.', '/')}{ending}"] = source
        return files


def _build_arguments(node: Node, cluster: Members, options: Mapping[str, Any]) -> list[str]:
    """Build the command-line arguments of one node."""
    peers = ",".join(f"{peer.name}={peer.host}:{peer.ports['client']}" for peer in cluster.nodes)
    arguments = ["--node", node.name, "--peers", peers, "--data", node.data]
    for option in OPTIONS:
        if option.name in options:
            value = options[option.name]
            text = str(value).lower() if isinstance(value, bool) else str(value)
            arguments += [f"--{option.name.replace('_', '-')}", text]
    return arguments


async def _fetch_statuses(cluster: Cluster) -> dict[str, dict[str, Any] | None]:
    """Query all nodes' status concurrently; None for a node that does not respond."""
    requests = [request_once(cluster.address(node), {"f": "status"}, STATUS_TIMEOUT_S) for node in cluster.nodes]
    responses = await asyncio.gather(*requests)
    statuses: dict[str, dict[str, Any] | None] = dict.fromkeys(cluster.nodes)
    for node, response in zip(cluster.nodes, responses, strict=True):
        if response is not None and response.get("status") == "ok":
            statuses[node] = response["value"]
    return statuses


def _drop_silent(statuses: Mapping[str, dict[str, Any] | None]) -> dict[str, dict[str, Any]]:
    return {node: status for node, status in statuses.items() if status is not None}


def _explain_not_ready(statuses: Mapping[str, dict[str, Any] | None]) -> str | None:
    """Return why the cluster is not ready, in a few words; None if it is."""
    silent = [node for node, status in statuses.items() if status is None]
    if silent:
        return f"no response from {', '.join(silent)}"

    responded = _drop_silent(statuses)
    leaders = [node for node, status in responded.items() if status["role"] == "leader" and status["ready"]]
    if not leaders:
        return "no leader is ready"
    if len(leaders) > 1:
        return f"{' and '.join(leaders)} both claim to be the leader"

    (leader,) = leaders
    members = responded[leader]["members"]
    not_following = [node for node, status in responded.items() if node in members and status["leader"] != leader]
    if not_following:
        return f"{', '.join(not_following)} not following {leader}"
    behind = [node for node, progress in responded[leader]["followers"].items() if progress["lag"]]
    if behind:
        return f"{', '.join(behind)} behind {leader}"
    return None


SYSTEM = LeaderFollower()
