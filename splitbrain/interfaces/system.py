"""A system under test: one short file that defines how to start a node, query its status and create a client.

    class Etcd(KeyValue):
        name = "etcd"
        ports = {"client": 2379, "peer": 2380}
        ...

Products, custom servers, `leader-follower` and simulated systems all inherit from `System`. A product inherits through
a family (`KeyValue`, `Sql`), which provides its client. The base class waits until the cluster serves, finds the
leader, and chooses a version.

`start`, `status`, `form` and `prepare` may be coroutines or plain functions. Plain functions run on a thread and may
block.
"""

from __future__ import annotations

import asyncio
import copy
import logging
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, Self

from splitbrain.base import system_files
from splitbrain.base.blocking_calls import call
from splitbrain.base.errors import PlanError, SetupError, suggest_name
from splitbrain.interfaces.clients import ClientFactory
from splitbrain.interfaces.custom_build import CustomBuild, is_directory_path
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.product_protocol import (
    Members,
    Node,
    Start,
    Status,
    is_listening,
    members_at,
)
from splitbrain.interfaces.protocols import Cluster, Option
from splitbrain.interfaces.upgrades import Upgrades, is_version, parse_version
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.observations.servers import SERVER
from splitbrain.plan import Plan, Setting

if TYPE_CHECKING:
    from splitbrain.guarantees.table import GuaranteeTable

STATUS_S: Final = 1.0
"""How long a node may take to report its status."""
POLL_S: Final = 0.1
WARN_AFTER_S: Final = 15.0
"""How long to wait for a new cluster before logging why it is not ready."""
EMPTY: Final[Mapping[str, Any]] = MappingProxyType({})

Starts = Start | Mapping[str, Start]
"""How a node starts: its only program, or each program by its name."""


@dataclass(frozen=True)
class Recipe:
    """How to build a product's image without a container registry. `harness/products/recipes.py` makes these.

    Attributes:
        dockerfile: Text of the Dockerfile; `ARG BASE` is a Debian image. A change rebuilds the image.
        files: Further files of the build context, by name. A change rebuilds the image, too.
        fetch: Downloads more files into the build context. It gets that directory, and the engine's architecture:
            "amd64" or "arm64". It is called only when the image is built.
    """

    dockerfile: str
    files: Mapping[str, bytes | Path] = field(default_factory=dict)
    fetch: Callable[[Path, str], None] | None = None


class Deployment:
    """The servers of a system: how they start, become a cluster and report their leader. Jepsen calls this a `DB`.

    A run calls its methods in this order: `check_plan`, `start` for each node, `form`, `status` until the cluster
    serves, `prepare`. After a fault has killed a node, it calls `start` again.

    A system with `start` runs on docker, and on local and ssh where its executables are installed. A system with
    `program` (`protocols.Simulated`) runs in the simulation.

    Attributes:
        name: The name of its entry point.
        summary: One line for `splitbrain list systems`.
        version: The default on docker; users write `etcd@3.4` for another.
        versions: The versions that can be built without a container registry, and how.
        oldest_version: The oldest one that this class can start; "" if none is known to be too old.
        upgrades: The rolling upgrades that upstream supports. By default, those to any newer version.
        image: The official image; `{version}` is filled in. "" if there is none.
        data: Where a container has the node's volume, unless its image has a volume in there. So use `Node.data`.
        may_hold_old_data: Whether new servers may find the data of earlier runs. Each run then uses its own keys.
        ports: Port numbers by name. "client" is required; the fault `port` blocks "peer" if there is one.
        internal_ports: The names of the ports that only nodes connect to. No tunnel or proxy forwards them.
        extra_ports: Ports without a name that this machine connects to. A tunnel forwards them under their own numbers.
        programs: The names of the programs that each node runs, in the order in which they start.
        executables: The programs that must be installed for local and ssh: names on PATH, or absolute paths, which may
            be globs.
        search_path: Directories that local and ssh search before PATH. They may be globs, and `{version}` is filled in.
        lifecycle: How long it may take to start, recover and stop, which exits are normal, and what its logs mean.
        uses_libc_clock: Whether all its programs read the time through libc, which Go programs do not. If not,
            clock faults are impossible with libfaketime. Each run checks this as well, once the servers run.
        only_leader_answers: Whether clients are served by the leader alone. If not, a run with faults in which only one
            node ever responded is untested.
        applies_in_order: Whether every replica applies all writes in one order. Then a replica that has a later write
            but not an earlier one is an immediate violation. Otherwise an audit waits for a repair.
        has_shards: Whether the data is sharded, with one leader per shard. Faults then target each leader.
        has_lease: Whether it has a second leader, which holds a lease and may be on another node. `cluster_status` then
            names that node, for the target "lease-holder".
        events: Regular expressions of log lines, by the name of the event that they announce ("elected", "deposed").
            Triggers wait for them, and reports show them (`reports/counterexample/logs.py`).
        saved_directories: Directories below `Node.data` that a run saves with the node's logs. Copying needs the
            programs sh, test, find, wc, dd and base64 on the node. They are not searched for crashes.
        hunt_options: By option name, the values that `splitbrain hunt` tries, starting with the safest.
        guarantees: Its guarantees in each configuration; None if unspecified.
        nodes: The default number of nodes. A hunt may try others, unless `defaults` names a number.
        defaults: Fields of a plan for which the usual default does not suit this system, such as the workload.
            The usual environment is the simulation if the system has `program`, and else docker.
        requested_version: The version that the user gave after "@"; "" if nothing, or a directory.
        custom_build: The directory that the user wrote after "@", if any. `search_path` and `executables` then lead
            there, so only a product that starts from jars has to look at this.
    """

    name: str = ""
    summary: str = ""
    version: str = ""
    versions: Mapping[str, Recipe] = EMPTY
    oldest_version: str = ""
    upgrades: Upgrades = Upgrades()
    image: str = ""
    data: str = "/data"
    may_hold_old_data: bool = False
    ports: Mapping[str, int] = MappingProxyType({"client": 7000})
    internal_ports: Sequence[str] = ("peer",)
    extra_ports: Sequence[int] = ()
    programs: Sequence[str] = (SERVER,)
    executables: Sequence[str] = ()
    search_path: Sequence[str] = ()
    lifecycle: Lifecycle = Lifecycle()
    uses_libc_clock: bool = True
    only_leader_answers: bool = False
    applies_in_order: bool = False
    has_shards: bool = False
    has_lease: bool = False
    events: Mapping[str, str] = EMPTY
    saved_directories: Sequence[str] = ()
    options: tuple[Option, ...] = ()
    hunt_options: Mapping[str, Sequence[Setting]] = EMPTY
    guarantees: GuaranteeTable | None = None
    nodes: int = 3
    defaults: Mapping[str, Any] = EMPTY
    requested_version: str = ""
    custom_build: CustomBuild | None = None

    # ── what a system implements ─────────────────────────────────────────────────────────────────────────────────────

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Starts | Awaitable[Starts]:
        """Return how to start a node: a `Start`, or one for each name in `programs`.

        Called before every start of any program. It may query the other nodes for the leader.

        Args:
            node: Its `has_data` distinguishes a restart from the first start.
            cluster: All members, and whether they have served before.
            options: The value of each of `System.options`, by name.
        """
        raise NotImplementedError

    def status(self, node: Node) -> Status | Awaitable[Status]:
        """Query whether a node is the leader, and whether it is ready.

        An exception, or taking longer than `STATUS_S`, counts as no response.
        """
        raise NotImplementedError(f"{type(self).__name__} has no method `status`")

    def release_recipe(self, version: str) -> Recipe | None:
        """Return how to build a release that `versions` does not list; None if no package registry has it."""
        return None

    def check_plan(self, plan: Plan) -> None:
        """Raise `PlanError` if the system cannot run this plan. Called before anything starts."""

    def find_snapshot_lag(self, options: Mapping[str, Any]) -> int | None:
        """Return how many writes a follower must miss to be sent a snapshot, with these options; None if unknown."""
        return None

    def form(self, cluster: Members, options: Mapping[str, Any]) -> Any:
        """Join the servers into a cluster, if they do not discover each other.

        Called once per run, when every node listens on its client port, and before a leader is required.
        """

    def prepare(self, cluster: Members, options: Mapping[str, Any]) -> Any:
        """Create what clients need: tables, buckets, topics. Called once per run, when the cluster first serves."""

    # ── what a system inherits ───────────────────────────────────────────────────────────────────────────────────────

    @property
    def port(self) -> int:
        """Where clients connect, unless the environment chooses another port."""
        return self.ports["client"]

    @property
    def has_start(self) -> bool:
        """Whether it implements `start`."""
        return self._overrides("start")

    def find_faulty_port(self, name: str = "") -> int:
        """Return the port that the fault `port` blocks: the named one, else "peer" if there is one, else "client".

        Raises:
            PlanError: The system has no port of that name.
        """
        if name and name not in self.ports:
            raise PlanError(f"{self.name} has no port {name!r}.{suggest_name(name, self.ports)}")
        if name:
            return self.ports[name]
        if "peer" in self.ports:
            return self.ports["peer"]
        return self.ports["client"]

    def at(self, version: str) -> Self:
        """Return a copy for another version: the newest known one with this prefix, or else exactly this one.

        The path of a directory selects a custom build.

        Raises:
            PlanError: The version is unknown or too old, or is ambiguous, such as "latest" or "7".
        """
        if not self.versions and not self.image:
            raise PlanError(f"The system {self.name!r} has no versions to choose from.")
        if is_directory_path(version):
            return self._at_custom_build(CustomBuild(Path(version).absolute()))
        if version not in self.versions:
            version = re.sub(r"^v(?=\d)", "", version)
        known = [name for name in self.versions if name == version or name.startswith(f"{version}.")]
        newest = max(known, key=parse_version, default=version)
        if version not in (*self.versions, self.version):
            self._check_names_a_release(version, known)
        # "3.4" stands for its newest patch release, so compare only the parts that are given.
        numbers = parse_version(newest)
        if numbers < parse_version(self.oldest_version)[: len(numbers)]:
            raise PlanError(
                f"{self.name} {version} is too old: splitbrain uses settings that were added in {self.oldest_version}."
            )
        chosen = copy.copy(self)
        chosen.version = newest
        chosen.requested_version = version
        return chosen

    def with_lifecycle(self, options: Mapping[str, Any]) -> Self:
        """Return the system with the lifecycle that a plan's options specify: itself, or a copy.

        Raises:
            PlanError: One of these options is malformed.
        """
        lifecycle = self.lifecycle.with_options(options)
        if lifecycle == self.lifecycle:
            return self
        changed = copy.copy(self)
        changed.lifecycle = lifecycle
        return changed

    def recipe(self) -> Recipe | None:
        """Return how to build this version if its official image cannot be pulled; None if that is unknown."""
        if self.version in self.versions:
            return self.versions[self.version]
        # A container registry resolves "7.4", but a package registry needs "7.4.7".
        is_exact = len(parse_version(self.version)) >= len(parse_version(type(self).version))
        return self.release_recipe(self.version) if is_exact else None

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Return once the cluster serves with every node in it. The first time, form and prepare it.

        Raises:
            SetupError: A program exited, `form` or `prepare` failed, or the cluster is still not ready after
                `timeout_s`.
        """
        members = self.members_of(cluster)
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        has_warned = False

        async def wait_for(explain_not_ready: Callable[[], Awaitable[str]]) -> None:
            nonlocal has_warned
            while reason := await explain_not_ready():
                await self.check_servers(cluster)
                waited_s = loop.time() - began_s
                if waited_s >= timeout_s:
                    raise SetupError(f"{self.describe_delay(timeout_s)}: {reason}.")
                if waited_s >= WARN_AFTER_S and not has_warned and not members.formed:
                    logging.getLogger("servers").warning("Not ready yet, waiting up to %g s: %s.", timeout_s, reason)
                    has_warned = True
                await asyncio.sleep(POLL_S)

        async def explain_not_listening() -> str:
            servers = [node for node in members.nodes if node.name not in cluster.backend_nodes]
            if options.get("only_leader_answers") and loop.time() - began_s > timeout_s / 2:
                servers = servers[:1]  # followers may never listen
            return await _find_unreachable_nodes(servers)

        if not members.formed and await self.needs_forming(cluster):
            await wait_for(explain_not_listening)
            left_s = timeout_s - (loop.time() - began_s)
            await self._form(cluster, options, left_s)
        await wait_for(lambda: self.explain_not_ready(cluster))
        if not members.formed:
            try:
                await call(self.prepare, members, options)
            except Exception as error:  # a product's code may raise anything
                system_files.report_bug_in_file(error)
                raise SetupError(f"{self.name} could not be prepared: {type(error).__name__}: {error}") from error
            members.formed = True

    def describe_delay(self, timeout_s: float) -> str:
        """Return the start of the startup timeout message. A subclass may name its own option here."""
        return f"{self.name} was not ready after {timeout_s:g} s"

    async def needs_forming(self, cluster: Cluster) -> bool:
        """Whether `form` is to be called. Externally managed servers may be a cluster already."""
        if not self._overrides("form"):
            return False
        is_preexisting = bool(cluster.key_prefix)  # only such a cluster has a key prefix per run
        if is_preexisting:
            return bool(await self.explain_not_ready(cluster))
        return True

    async def explain_not_ready(self, cluster: Cluster) -> str:
        """Query the nodes, and explain briefly why the cluster is not ready; "" if it is."""
        return self.explain_statuses(await self.statuses(self.members_of(cluster)))

    @property
    def reports_readiness(self) -> bool:
        """Whether `explain_not_ready` works. A system may implement only `wait_ready` instead."""
        return self._overrides("status") or self._overrides("explain_not_ready")

    async def is_node_ready(self, cluster: Cluster, node: str) -> bool:
        """Whether one node has finished starting, regardless of the others. By default, this probes its client port."""
        return await is_listening(*cluster.address(node))

    async def find_stalled(self, cluster: Cluster) -> str:
        """After the final reads, describe any component that is stalled while clients are served; "" if none.

        It is polled until it returns "" or `lifecycle.grace_s` has passed. It may write, since the history has ended.
        """
        return ""

    def explain_statuses(self, statuses: Mapping[str, Status]) -> str:
        """Explain briefly why a cluster with these statuses is not healthy; "" if it is."""
        reasons = [f"{name}: {status.not_ready_reason}" for name, status in statuses.items() if status.not_ready_reason]
        if reasons:
            return "; ".join(reasons)
        leaders = [name for name, status in statuses.items() if status.is_leader]
        if not leaders:
            return "there is no leader"
        if len(leaders) > 1 and not self.has_shards:
            return f"{' and '.join(leaders)} claim leadership"
        return ""

    async def cluster_status(self, cluster: Cluster) -> ClusterStatus:
        """Query the nodes for the leader, and for any others that still claim leadership.

        A system without `status` overrides this method, or only `leader`.
        """
        # A system that overrides both methods may call this one, which must not call it back.
        if self._overrides("leader") and not self._overrides("cluster_status"):
            return ClusterStatus(await self.leader(cluster))
        return await self._combine_statuses(cluster)

    def find_leaders(self, statuses: Mapping[str, Status]) -> ClusterStatus:
        """Find the leader: the node with the highest term among those that claim it. `statuses` are by node."""
        if self.has_shards:
            return combine_roles(statuses)
        claims = sorted((status.term, name) for name, status in statuses.items() if status.is_leader)
        if not claims:
            return ClusterStatus(None)
        *replaced, leader = [name for _, name in claims]
        term = statuses[leader].term
        answers = {} if term else combine_roles(statuses).answers  # without terms, the order of the claims decides
        return ClusterStatus(leader=leader, claimants=frozenset(replaced), term=term, answers=answers)

    async def leader(self, cluster: Cluster) -> str | None:
        """Return the leader of the newest generation; None if there is none."""
        if self._overrides("cluster_status"):
            cluster_status = await self.cluster_status(cluster)
        else:
            cluster_status = await self._combine_statuses(cluster)
        return cluster_status.leader

    async def identity(self, cluster: Cluster) -> dict[str, str]:
        """Identify the tested product and version, for `product.json`.

        Returns:
            "product", the "version" that the servers report, and the "image", its "digest" and "fall_back" (see
            `Image`). The last three appear again, with the prefix "upgrade_", if an upgrade installs another image.
            Unknown fields are omitted.

        Raises:
            SetupError: The servers do not run the requested version.
        """
        if cluster.members is None:
            return {}  # the simulation runs our own code
        statuses = await self.statuses(cluster.members)
        versions = sorted({status.version for status in statuses.values() if status.version})
        known = {"product": self.name, "version": ", ".join(versions)}
        if cluster.image is not None:
            known["image"] = cluster.image.name
            known["digest"] = cluster.image.digest
            known["fall_back"] = cluster.image.fall_back
        elif not versions:
            return {}
        if cluster.upgrade_image is not None and cluster.upgrade_image != cluster.image:
            known["upgrade_image"] = cluster.upgrade_image.name
            known["upgrade_digest"] = cluster.upgrade_image.digest
            known["upgrade_fall_back"] = cluster.upgrade_image.fall_back
        if self.requested_version:
            self._check_versions(versions)
        return {name: value for name, value in known.items() if value}

    async def find_version(self, cluster: Cluster, node: str) -> str | None:
        """Query one node's version. Returns "" if it reports none, and None if it does not respond."""
        if not self._overrides("status"):
            is_up = await is_listening(*cluster.address(node))
            return "" if is_up else None
        try:
            async with asyncio.timeout(STATUS_S):
                status: Status = await call(self.status, self.members_of(cluster)[node])
        except Exception as error:  # a client library may raise anything when a node is down
            system_files.report_bug_in_file(error)
            return None
        if status.not_ready_reason and not status.version:
            return None  # it may still be starting
        return status.version

    def list_needed_ports(self, *, is_called: bool) -> set[str]:
        """Return the names of a node's ports that this machine connects to. Tunnels and proxies forward only these.

        Args:
            is_called: Whether the node is client-facing. By default it makes no difference: `status` queries every
                node.
        """
        return set(self.ports).difference(self.internal_ports)

    def members_of(self, cluster: Cluster) -> Members:
        """Return the nodes of a cluster, as this system sees them."""
        if cluster.members is not None:
            return cluster.members
        members = members_at({node: cluster.address(node) for node in cluster.nodes}, self.ports)
        members.formed = True
        return members

    async def statuses(self, members: Members) -> dict[str, Status]:
        """Query the status of all nodes concurrently."""
        return await query_statuses(self.status, members)

    @staticmethod
    async def check_servers(cluster: Cluster) -> None:
        """Raise SetupError, with the exit status and the last log lines, if a program has exited unexpectedly."""
        if cluster.members is None:
            return  # the simulation reports crashes itself, and a task here would change its order of events
        exits = await asyncio.gather(*(cluster.exited(node) for node in cluster.all_nodes))
        reasons = [reason for reason in exits if reason is not None]
        if reasons:
            raise SetupError(_join_exits(reasons))

    # ── helpers ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _at_custom_build(self, build: CustomBuild) -> Self:
        """Return a copy that runs a build. Its `version` only chooses the image that the build is copied into."""
        chosen = copy.copy(self)
        chosen.custom_build = build
        chosen.requested_version = ""
        chosen.search_path = (*build.search_path, *self.search_path)
        chosen.executables = build.locate(self.name, self.executables)
        return chosen

    def _check_names_a_release(self, version: str, known: Sequence[str]) -> None:
        """Raise `PlanError` unless a version identifies a release. `known` are the versions that begin with it."""
        is_number = version[:1].isdecimal()
        is_tag = not is_number and not known  # such as "latest"
        # A registry's tag "7" is 7.0 one year and 7.4 the next. But PostgreSQL's "17" is one series of releases.
        has_minor_series = bool(known) or "." in self.version
        spans_series = len(parse_version(version)) == 1 and has_minor_series and bool(self.image)
        if version and (is_tag or spans_series):
            example = max(known or self.versions or [self.version], key=parse_version)
            raise PlanError(f"{self.name}@{version} is ambiguous: specify a release, such as {self.name}@{example}.")
        is_available = bool(known or self.image)
        if not version or not is_available:
            raise PlanError(f"There is no {self.name} {version!r}. Known: {', '.join(self.versions)}.")

    def _overrides(self, method: str) -> bool:
        return getattr(type(self), method) is not getattr(Deployment, method)

    async def _form(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        time_limit = asyncio.timeout(timeout_s)
        try:
            async with time_limit:
                await call(self.form, self.members_of(cluster), options)
        except SetupError:
            raise
        except Exception as error:  # a product's code may raise anything
            await self.check_servers(cluster)
            if time_limit.expired():
                raise SetupError(f"{self.name} did not form a cluster within {timeout_s:.0f} s.") from error
            system_files.report_bug_in_file(error)
            raise SetupError(f"{self.name} could not form a cluster: {type(error).__name__}: {error}") from error

    async def _combine_statuses(self, cluster: Cluster) -> ClusterStatus:
        return self.find_leaders(await self.statuses(self.members_of(cluster)))

    def _check_versions(self, reported: Sequence[str]) -> None:
        """Raise `SetupError` if the servers are not the requested version, as can happen with a custom image."""
        if not self.requested_version[:1].isdecimal():
            return
        for text in reported:
            if not any(is_version(word, self.requested_version) for word in text.split()):
                raise SetupError(
                    f"The servers are {self.name} {text}, not {self.requested_version}: omit"
                    f" @{self.requested_version}, or provide that version."
                )


class System(Deployment, ClientFactory):
    """The base class of every system under test: its servers, and the clients that a run uses without `--client`.

    A subclass implements `start`, `status` and `client`. Every attribute has a default.
    """


async def query_statuses(query_node: Callable[[Node], Any], members: Members) -> dict[str, Status]:
    """Call a `status` method for all nodes concurrently. A node that fails or takes `STATUS_S` is not ready."""

    async def query(node: Node) -> Status:
        try:
            async with asyncio.timeout(STATUS_S):
                status: Status = await call(query_node, node)
                return status
        except TimeoutError:
            return Status(is_leader=False, not_ready_reason="no response")
        except Exception as error:  # a client library may raise anything when a node is down
            system_files.report_bug_in_file(error)
            return Status(is_leader=False, not_ready_reason=str(error) or type(error).__name__)

    statuses = await asyncio.gather(*map(query, members.nodes))
    return {node.name: status for node, status in zip(members.nodes, statuses, strict=True)}


def combine_roles(statuses: Mapping[str, Status]) -> ClusterStatus:
    """Find the leaders of a cluster that may be sharded, from the role that each node reports."""
    reported_leaders = {}
    for name, status in statuses.items():
        if status.is_leader or status.follows or not status.not_ready_reason:
            reported_leaders[name] = name if status.is_leader else status.follows
    return ClusterStatus.from_reported_leaders(reported_leaders, len(statuses))


async def _find_unreachable_nodes(nodes: Sequence[Node]) -> str:
    """Describe which nodes do not listen on their client port; "" if all do."""
    listening = await asyncio.gather(*(is_listening(node.host, node.ports["client"]) for node in nodes))
    reasons = []
    for node, listens in zip(nodes, listening, strict=True):
        if not listens:
            reasons.append(f"{node.name}: nothing listens at {node.host}:{node.ports['client']}")
    return "; ".join(reasons)


def _join_exits(reasons: Sequence[str]) -> str:
    """Join the reasons why nodes exited, without repeating any.

    >>> _join_exits(["n1: not found", "n2: not found", "n3: killed"])
    'n1: not found; n2: the same as n1; n3: killed'
    """
    first_nodes: dict[str, str] = {}
    parts = []
    for reason in reasons:
        node, _, text = reason.partition(": ")
        if text and text in first_nodes:
            parts.append(f"{node}: the same as {first_nodes[text]}")
        else:
            first_nodes[text] = node
            parts.append(reason)
    return "; ".join(parts)
