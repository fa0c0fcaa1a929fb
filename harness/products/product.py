"""A product under test: one short file that says which image, how a node starts, and what it reports about itself.

    class Etcd(KeyValue):
        name, version, data = "etcd", "3.5.16", "/data"
        ...

A product inherits from a family (`KeyValue`, `Sql`), which provides its client. This base class waits until the
cluster serves, finds the leader, and chooses a version. A product's methods may be coroutines or plain functions; plain
functions run on a thread and may block. `Sql.open` and `Sql.node_of` must be plain.
"""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, ClassVar, Final, Self

from splitbrain.harness.base.errors import PlanError, SetupError
from splitbrain.harness.history.circumstances import Situation
from splitbrain.harness.interfaces.product_protocol import (
    HasImage,
    HasMembers,
    Members,
    Node,
    Patience,
    ReportsExits,
    Status,
    members_at,
)
from splitbrain.harness.interfaces.protocols import Client, Cluster, Option
from splitbrain.harness.plan import Plan
from splitbrain.harness.products.recipes import Recipe
from splitbrain.harness.products.threads import call

STATUS_S: Final = 1.0
"""How long a node may take to report its status."""
POLL_S: Final = 0.1
EMPTY: Final[Mapping[str, Any]] = MappingProxyType({})


class Product:
    """Implements `System`, `TellsSituation` and `Announcing` of `harness.interfaces.protocols` for a product.

    Attributes:
        name: The name of its entry point.
        summary: One line for `splitbrain list systems`.
        version: The default; users write `--system etcd@3.4` for another.
        versions: The versions that can be built without a container registry, and how.
        image: The official image; `{version}` is filled in. "" if there is none.
        data: Where the node's volume is mounted.
        ports: Port numbers by name. "client" is required; "peer" is what the fault `port` cuts if there is one.
        patience: How long the product may take to start, to elect and to recover.
        healthy_log: Regular expression of log lines that look like a crash but are harmless.
        events: Regular expressions of log lines, by the name of the event that they announce, for triggers.
        options: The product's own options.
        operations: What its clients can do; a family sets this.
        nodes: The default number of nodes.
        on: The default environment.
        defaults: Fields of a plan for which the usual default does not suit this product, such as the workload.
    """

    name: str = ""
    summary: str = ""
    version: str = ""
    versions: Mapping[str, Recipe] = EMPTY
    image: str = ""
    data: str = "/data"
    ports: Mapping[str, int] = EMPTY
    patience: Patience = Patience()
    healthy_log: str = ""
    events: Mapping[str, str] = EMPTY
    options: tuple[Option, ...] = ()
    operations: frozenset[str] = frozenset()
    nodes: ClassVar[int] = 3
    on: ClassVar[str] = "docker"
    defaults: Mapping[str, Any] = EMPTY

    # ── what a product implements ────────────────────────────────────────────────────────────────────────────────────

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Any:
        """Return how a node starts now (`Start`). Called before every start; may ask the other nodes who leads.

        Args:
            node: The node that is about to start.
            cluster: All members, and whether they have served before.
            options: The system's options, by name.
        """
        raise NotImplementedError

    def status(self, node: Node) -> Any:
        """Return what the node reports about itself (`Status`). An exception means that it does not answer."""
        raise NotImplementedError

    def check_plan(self, plan: Plan) -> None:
        """Raise `PlanError` if the product cannot run this plan. Called before anything starts."""

    def prepare(self, cluster: Members, options: Mapping[str, Any]) -> Any:
        """Create what clients need: tables, buckets, topics. Called once per run, when the cluster first serves."""

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> Client:
        """Return a client of the node `home`; a family provides it."""
        raise NotImplementedError

    # ── what a product inherits ──────────────────────────────────────────────────────────────────────────────────────

    @property
    def port(self) -> int:
        """Where clients connect."""
        return self.ports["client"]

    def at(self, version: str) -> Self:
        """Return a copy for another version: the newest known one with this prefix, or else exactly this one."""
        wanted = tuple(version.split("."))
        known = [name for name in self.versions if tuple(name.split("."))[: len(wanted)] == wanted]
        if not version or not (known or self.image):
            raise PlanError(f"There is no {self.name} {version!r}. Known: {', '.join(self.versions)}.")
        chosen = copy.copy(self)
        chosen.version = max(known, key=_version_key) if known else version
        return chosen

    def recipe(self) -> Recipe | None:
        """How this version is built where its official image cannot be pulled."""
        return self.versions.get(self.version)

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        """Return once the cluster serves with every node in it; the first time, prepare it.

        Raises:
            SetupError: A server exited (with its last log lines), or something is still missing after `timeout_s`.
        """
        members, loop = self.members_of(cluster), asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while missing := self.missing(await self.statuses(members)):
            await self._check_servers(cluster)
            if loop.time() >= deadline_s:
                raise SetupError(f"{self.name} was not ready after {timeout_s:g} s: {missing}.")
            await asyncio.sleep(POLL_S)
        if not members.formed:
            try:
                await call(self.prepare, members, options)
            except Exception as error:
                raise SetupError(f"{self.name} could not be prepared: {type(error).__name__}: {error}") from error
            members.formed = True

    async def situation(self, cluster: Cluster) -> Situation:
        """Ask the nodes which one leads, and which others still claim to."""
        statuses = await self.statuses(self.members_of(cluster))
        leaders = sorted((status.term, name) for name, status in statuses.items() if status.leads)
        if not leaders:
            return Situation(None)
        return Situation(leaders[-1][1], frozenset(name for _, name in leaders[:-1]))

    async def leader(self, cluster: Cluster) -> str | None:
        """The node that leads in the newest term."""
        return (await self.situation(cluster)).leader

    async def identity(self, cluster: Cluster) -> dict[str, str]:
        """The version that the servers report, and the image that they run; what is unknown is left out."""
        if not isinstance(cluster, HasImage):
            return {}
        statuses = await self.statuses(self.members_of(cluster))
        versions = ", ".join(sorted({status.version for status in statuses.values() if status.version}))
        image = cluster.image
        known = {"product": self.name, "version": versions, "image": image.name, "digest": image.digest}
        return {name: value for name, value in known.items() if value}

    def missing(self, statuses: Mapping[str, Status]) -> str:
        """Say in a few words why the cluster is not healthy; "" if it is."""
        missing = [f"{name}: {status.missing}" for name, status in statuses.items() if status.missing]
        leaders = [name for name, status in statuses.items() if status.leads]
        if not missing and len(leaders) != 1:
            return f"{' and '.join(leaders)} lead" if leaders else "no node leads"
        return "; ".join(missing)

    def members_of(self, cluster: Cluster) -> Members:
        """The nodes of a cluster, as this product sees them."""
        if isinstance(cluster, HasMembers):
            return cluster.members
        members = members_at({node: cluster.address(node) for node in cluster.nodes}, self.ports)
        members.formed = True
        return members

    async def statuses(self, members: Members) -> dict[str, Status]:
        """Ask all nodes for their status, concurrently."""

        async def ask(node: Node) -> Status:
            try:
                async with asyncio.timeout(STATUS_S):
                    status: Status = await call(self.status, node)
                    return status
            except TimeoutError:
                return Status(leads=False, missing="no answer")
            except Exception as error:  # a client library may raise anything when a node is down
                return Status(leads=False, missing=str(error) or type(error).__name__)

        statuses = await asyncio.gather(*map(ask, members.nodes))
        return {node.name: status for node, status in zip(members.nodes, statuses, strict=True)}

    async def _check_servers(self, cluster: Cluster) -> None:
        if isinstance(cluster, ReportsExits):
            exits = await asyncio.gather(*(cluster.exited(node) for node in cluster.nodes))
            if ended := [reason for reason in exits if reason is not None]:
                raise SetupError("; ".join(ended))


def _version_key(version: str) -> list[int]:
    return [int(part) for part in version.split(".") if part.isdecimal()]
