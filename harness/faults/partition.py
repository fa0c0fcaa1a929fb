"""Network partitions, with evidence: no blocked link carries traffic, and after healing every link does again.

Evidence comes from probes, which send real traffic over a link. A probe says nothing while an end of the link has no
power: silence would not prove the partition, and a healed link would stay silent. Such links are not probed, and a
partition without a single link to probe is neither injected nor healed.

On real nodes, a probe waits a second for silence, which is too slow for a partition that lasts only a second. There the
evidence is the filter rules that the kernel reports, and the servers' packets that these rules drop (`encounters.py`).
Only the first partition of each type is also probed, in the background.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, NotNow, repeat_until_healed
from splitbrain.harness.faults.shapes import (
    COORDINATOR_SHAPES,
    FROM_COORDINATORS,
    NO_QUORUM,
    Shape,
    remove_quorum,
    sample_shape,
    separate,
    shape_from_links,
)
from splitbrain.harness.faults.targets import ALL_COORDINATORS, ClusterView, describe_missing, resolve_links
from splitbrain.interfaces.protocols import BlocksPorts, Link, Net, ReadsFilters
from splitbrain.plan.groups import APPLICATION, COORDINATOR
from splitbrain.verdicts.fault_facts import Verbs

HEAL_RETRIES: Final = 5
"""How often to probe a link again that stays silent after healing."""


class Partition:
    """Blocks links between groups of nodes, or exactly those links that the plan lists.

    Args:
        net: Blocks, heals and probes links. It decides what blocking does: drop packets, or reset connections.
        between_servers: Whether probes need a running server at both ends, not just power.

    Attributes:
        links: The links that it blocks, as (source, destination).
        exact_links: The links in the plan, if it lists them. Either end may be a role, such as "leader".
        probing: Probes the partition in the background, if it is the first of its type.
        after_probes: Called when those probes are over.
    """

    def __init__(self, context: FaultContext, net: Net | None = None, *, between_servers: bool = False) -> None:
        self.view = ClusterView()
        self.nodes = context.all_nodes
        self.links: tuple[Link, ...] = ()
        self.exact_links = context.planned.links
        self._net = net or context.interface(Net)
        self._context = context
        self._between_servers = between_servers
        self._detail = ""
        self.probing: asyncio.Task[None] | None = None
        self.after_probes: Callable[[], Awaitable[None]] | None = None
        self._leaking: list[Link] = []

    def choose_targets(self) -> Nodes:
        """Choose which links to block now; returns the isolated nodes."""
        shape = self._choose_shape()
        self.links = shape.links
        self._detail = shape.detail
        if not self._links_with_power():
            raise NotNow(f"no link can be cut and probed: {shape.detail}")
        return shape.nodes

    async def inject(self, nodes: Nodes) -> Evidence:
        links = self._links_with_power()
        self._context.blocked[self] = self.links
        await self._net.cut([*self.links, *(link for link in self._list_other_links() if link not in self.links)])
        filters = self._context.cluster.net
        if isinstance(filters, ReadsFilters):
            return await self._verify_by_filters(filters, links)
        passing, _ = await self._probe(links)
        if passing:
            return Evidence(f"still passing: {_format_links(passing)}", proven=False, detail=self._detail)
        text = f"{len(links)} cut links probed, nothing passes ({_format_links(links[:2])}…)"
        return Evidence(text, proven=True, detail=self._detail)

    async def heal(self, nodes: Nodes) -> Evidence:
        links = self._links_with_power()
        if not links:
            # Healing now could never be verified. The caller tries again, and by then the power may be back.
            raise NotNow("every cut link has an end without power")
        filters = self._context.cluster.net
        if not isinstance(filters, ReadsFilters):
            return await self._probe_healed(await self._unblock(links))

        figures = await self._end_probes()
        links = await self._unblock(links)
        blocked = await filters.read_blocked_links({destination for _, destination in links})
        still_blocked = [link for link in links if link in blocked]
        if still_blocked:
            return Evidence(f"still blocked: {_format_links(still_blocked)}", proven=False, figures=figures)
        if self.probing is None:
            return Evidence(f"the packet filters pass all {len(links)} links again", proven=True)
        healed = await self._probe_healed(links)
        return Evidence(healed.text, proven=healed.proven, figures=figures)

    def _list_other_links(self) -> list[Link]:
        return [link for other, links in self._context.blocked.items() if other is not self for link in links]

    async def _unblock(self, links: Sequence[Link]) -> list[Link]:
        """Remove this partition. Returns those of `links` that no other partition blocks."""
        remaining = self._list_other_links()
        self._context.blocked.pop(self, None)
        await (self._net.cut(remaining) if remaining else self._net.heal())
        return [link for link in links if link not in remaining]

    async def _verify_by_filters(self, filters: ReadsFilters, links: Sequence[Link]) -> Evidence:
        """Read the kernel's rules back. If no partition of this type has been probed yet, also start probes."""
        blocked = await filters.read_blocked_links({destination for _, destination in links})
        passing = [link for link in links if link not in blocked]
        if passing:
            return Evidence(f"still passing: {_format_links(passing)}", proven=False, detail=self._detail)
        if self._context.kind not in self._context.probed:
            self.probing = repeat_until_healed(self._probe_partition(links))
        text = f"the packet filters block {len(links)} links ({_format_links(links[:2])}…)"
        return Evidence(text, proven=True, detail=self._detail)

    async def _probe_partition(self, links: Sequence[Link]) -> None:
        """Note each link that carries traffic as soon as it does: the partition may end before silence is certain."""

        async def probe(link: Link) -> None:
            with suppress(InfrastructureError):  # another fault has taken the node away meanwhile
                if await self._net.reaches(*link):
                    self._leaking.append(link)

        await asyncio.gather(*map(probe, links))
        if self.after_probes is not None:
            await self.after_probes()

    async def _end_probes(self) -> dict[str, str]:
        """Stop the probes. If one got through, return the completion field that refutes the partition."""
        if self.probing is None:
            return {}
        self.probing.cancel()
        await asyncio.wait([self.probing])
        if self._leaking:
            return {"refutation": f"Probes passed the cut of {_format_links(sorted(self._leaking))}."}
        self._context.probed.add(self._context.kind)
        return {}

    async def _probe_healed(self, links: Sequence[Link]) -> Evidence:
        _, silent = await self._probe(links)
        for _ in range(HEAL_RETRIES):  # a lossy link, which is another fault, may have dropped the first probe
            _, silent = await self._probe(silent)
        if silent:
            return Evidence(f"still silent: {_format_links(silent)}", proven=False)
        return Evidence(f"{len(links)} links probed, all pass again", proven=True)

    def _choose_shape(self) -> Shape:
        context = self._context
        view = self.view
        if self.exact_links is not None:
            links = resolve_links(self.exact_links, self.nodes, view)
            if isinstance(links, str):
                raise NotNow(describe_missing(links, view))
            return shape_from_links(links, self.nodes)
        shape = context.planned.partition
        if shape in COORDINATOR_SHAPES:
            return self._choose_coordinator_shape(shape)
        is_random = context.target == "random"
        if not all(service.is_hit for service in context.plan.services or ()):
            is_random = False  # the shape would choose among all nodes, and faults may target only some
        if shape == "auto":
            shape = "random-halves" if is_random else "isolate"
        targets = () if is_random else self._require_targets(context.target)  # () leaves the choice to the shape
        # Like any client, an application reaches both sides, unless it is a target.
        application = set(context.plan.list_nodes(APPLICATION)).difference(targets)
        nodes = [node for node in self.nodes if node not in application]
        return sample_shape(shape, nodes if len(nodes) > 1 else self.nodes, targets, context.random)

    def _choose_coordinator_shape(self, shape: str) -> Shape:
        context = self._context
        replicas = context.cluster.nodes
        if shape == NO_QUORUM:
            return remove_quorum(self._require_targets(ALL_COORDINATORS), replicas)
        targets = self._require_targets("one" if context.target == "random" else context.target)
        return separate(targets, context.plan.list_nodes(COORDINATOR) if shape == FROM_COORDINATORS else replicas)

    def _require_targets(self, target: str) -> Nodes:
        targets = replace(self._context, target=target).choose_nodes(self.view)
        if not targets:
            raise NotNow(describe_missing(target, self.view))
        return targets

    def _links_with_power(self) -> list[Link]:
        """Return the blocked links that a probe can say something about."""
        unreachable = self.view.offline
        if self._between_servers:
            unreachable |= self.view.held
        return [link for link in self.links if unreachable.isdisjoint(link)]

    async def _probe(self, links: Sequence[Link]) -> tuple[list[Link], list[Link]]:
        """Probe all links concurrently. Returns those on which traffic arrives, and those that stay silent."""
        responses = await asyncio.gather(*(self._net.reaches(*link) for link in links))
        passing = []
        silent = []
        for link, has_arrived in zip(links, responses, strict=True):
            if has_arrived:
                passing.append(link)
            else:
                silent.append(link)
        return passing, silent


def _format_links(links: Sequence[Link]) -> str:
    return ", ".join(f"{source}→{destination}" for source, destination in links)


class ResetNet:
    """A `Net` that rejects blocked packets with a TCP reset."""

    def __init__(self, context: FaultContext) -> None:
        self._net = context.interface(BlocksPorts)

    async def cut(self, links: Iterable[Link]) -> None:
        await self._net.resets(links)

    async def heal(self) -> None:
        await self._net.resets(())

    async def reaches(self, source: str, destination: str) -> bool:
        """Probe with a datagram, which a reset does not let through either."""
        return await self._net.reaches(source, destination)


class PortNet:
    """A `Net` that blocks only the port of the servers: half the time by reset, half the time by silence."""

    def __init__(self, context: FaultContext) -> None:
        self._net = context.interface(BlocksPorts)
        self._random = context.random
        cluster = context.cluster
        self._port = cluster.faulty_port or cluster.address(cluster.nodes[0])[1]  # an address is (host, port)

    async def cut(self, links: Iterable[Link]) -> None:
        await self._net.cut_port(links, self._port, reset=self._random.random() < 0.5)

    async def heal(self) -> None:
        await self._net.cut_port((), self._port)

    async def reaches(self, source: str, destination: str) -> bool:
        """Probe with a connection to the port."""
        return await self._net.connects(source, destination, self._port) == "open"


RECONNECTS: Final = ("can connect again", "can connect again")
PARTITION: Final = FaultKind(
    "partition the network, in one or both directions",
    needs={"net"},
    records_changes=True,
    make=Partition,
    slot="cut",
    has_shape=True,
    is_instant=True,
    effect="partitions",
    noun="partition",
    real_event="A switch, a route or a firewall silently drops packets.",
    differs="Clients still reach every node. No interface goes down, and no ICMP error is sent.",
)
RESET: Final = FaultKind(
    "reset connections between nodes",
    needs={"net", "ports"},
    records_changes=True,
    make=lambda context: Partition(context, ResetNet(context)),
    slot="cut",
    has_shape=True,
    effect="partitions",
    noun="connection reset",
    verbs=Verbs(start=("has connections reset", "have connections reset"), end=RECONNECTS),
    real_event="A firewall or a proxy has lost its state, and resets connections.",
    differs="Clients still reach every node.",
)
PORT: Final = FaultKind(
    "block only the servers' port",
    needs={"net", "ports"},
    records_changes=True,
    make=lambda context: Partition(context, PortNet(context), between_servers=True),
    slot="cut",
    has_shape=True,
    effect="partitions",
    verbs=Verbs(start=("has its server's port blocked", "have their servers' ports blocked"), end=RECONNECTS),
    real_event="A wrong firewall rule blocks one port.",
    differs="Clients still reach every node.",
)
