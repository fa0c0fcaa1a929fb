"""Network partitions, with evidence: no cut link carries traffic, and after healing every link does again.

Evidence comes from probes, which send real traffic over a link. A probe says nothing while an end of the link has no
power: silence would not prove the cut, and a healed link would stay silent. Such links are not probed, and a partition
without a single link to probe is neither made nor lifted.

On real nodes a probe waits a second for silence, which a cut of a second cannot afford. There the evidence is the rules
that the kernel reports, and the servers' packets that they drop (`encounters.py`). Only the first cut of a run is
probed, in the background.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, NotNow, repeat_until_lifted
from splitbrain.harness.faults.shapes import Shape, draw, exactly
from splitbrain.harness.faults.targets import Scene, resolve, resolve_cuts
from splitbrain.harness.interfaces.protocols import Cut, CutsPorts, Net, ProbesPorts, ReadsFilters

HEAL_RETRIES: Final = 5
"""How often to probe a link again that stays silent after healing."""


class Partition:
    """Cuts links between groups of nodes, or exactly those links that the plan lists.

    Args:
        net: Cuts, heals and probes links. It decides what a cut does: drop packets, or reset connections.
        between_servers: Whether probes need a running server at both ends, not just power.

    Attributes:
        nodes: All nodes of the cluster.
        cuts: The links that it cuts, as (source, destination).
        exact_cuts: The links in the plan, if it lists them. Either end may be a role, such as "leader".
        probing: Probes the cut in the background, if it is the first of its kind.
        after_probes: Called when those probes are over.
    """

    def __init__(self, context: FaultContext, net: Net | None = None, *, between_servers: bool = False) -> None:
        self.scene = Scene()
        self.nodes = context.cluster.nodes
        self.cuts: tuple[Cut, ...] = ()
        self.exact_cuts = context.planned.cuts
        self._net = net or context.interface(Net)
        self._context = context
        self._between_servers = between_servers
        self._detail = ""
        self.probing: asyncio.Task[None] | None = None
        self.after_probes: Callable[[], Awaitable[None]] | None = None
        self._leaking: list[Cut] = []

    def choose_targets(self) -> Nodes:
        """Choose which links to cut now; returns the nodes that are cut off."""
        shape = self._choose_shape()
        self.cuts, self._detail = shape.cuts, shape.detail
        if not self._links_with_power():
            raise NotNow(f"no link can be cut and probed: {shape.detail}")
        return shape.nodes

    async def inject(self, nodes: Nodes) -> Evidence:
        probes = self._links_with_power()
        await self._net.cut(self.cuts)
        if isinstance(filters := self._context.cluster.net, ReadsFilters):
            return await self._read_back_cut(filters, probes)
        passing, _ = await self._probe(probes)
        if passing:
            return Evidence(f"still passing: {_format_links(passing)}", proven=False, detail=self._detail)
        text = f"{len(probes)} cut links probed, nothing passes ({_format_links(probes[:2])}…)"
        return Evidence(text, proven=True, detail=self._detail)

    async def lift(self, nodes: Nodes) -> Evidence:
        probes = self._links_with_power()
        if not probes:
            # Healing now could never be proven. The caller tries again, and by then the power may be back.
            raise NotNow("every cut link has an end without power")
        filters = self._context.cluster.net
        if not isinstance(filters, ReadsFilters):
            await self._net.heal()
            return await self._probe_healed(probes)
        figures = await self._end_probes()
        await self._net.heal()
        blocked = await filters.read_cuts({destination for _, destination in probes})
        if left := [link for link in probes if link in blocked]:
            return Evidence(f"still blocked: {_format_links(left)}", proven=False, figures=figures)
        if self.probing is None:
            return Evidence(f"the packet filters pass all {len(probes)} links again", proven=True)
        healed = await self._probe_healed(probes)
        return Evidence(healed.text, healed.proven, figures=figures)

    async def _read_back_cut(self, filters: ReadsFilters, links: Sequence[Cut]) -> Evidence:
        blocked = await filters.read_cuts({destination for _, destination in links})
        if passing := [link for link in links if link not in blocked]:
            return Evidence(f"still passing: {_format_links(passing)}", proven=False, detail=self._detail)
        if self._context.kind not in self._context.probed:
            self.probing = repeat_until_lifted(self._probe_cut(links))
        text = f"the packet filters block {len(links)} links ({_format_links(links[:2])}…)"
        return Evidence(text, proven=True, detail=self._detail)

    async def _probe_cut(self, links: Sequence[Cut]) -> None:
        """Note each link that carries traffic as soon as it does: the cut may end before silence is certain."""

        async def probe(link: Cut) -> None:
            with suppress(InfrastructureError):  # another fault has taken the node away meanwhile
                if await self._net.reaches(*link):
                    self._leaking.append(link)

        await asyncio.gather(*map(probe, links))
        if self.after_probes is not None:
            await self.after_probes()

    async def _end_probes(self) -> dict[str, str]:
        """Stop the probes of the cut. If one got through, return the field of the completion that refutes the cut."""
        if self.probing is None:
            return {}
        self.probing.cancel()
        await asyncio.wait([self.probing])
        if self._leaking:
            return {"refutation": f"Probes passed the cut of {_format_links(sorted(self._leaking))}."}
        self._context.probed.add(self._context.kind)
        return {}

    async def _probe_healed(self, probes: Sequence[Cut]) -> Evidence:
        _, silent = await self._probe(probes)
        for _ in range(HEAL_RETRIES):  # a lossy link, which is another fault, may have dropped the first probe
            _, silent = await self._probe(silent)
        text = f"still silent: {_format_links(silent)}" if silent else f"{len(probes)} links probed, all pass again"
        return Evidence(text, proven=not silent)

    def _choose_shape(self) -> Shape:
        context = self._context
        scene = self.scene
        if self.exact_cuts is not None:
            cuts = resolve_cuts(self.exact_cuts, self.nodes, scene)
            if isinstance(cuts, str):
                raise NotNow(f"the cluster has no {cuts}")
            return exactly(cuts, self.nodes)
        shape = context.planned.partition
        is_random = context.target == "random"
        if shape == "auto":
            shape = "random-halves" if is_random else "isolate"
        if is_random:  # leaves the choice to the shape
            return draw(shape, self.nodes, (), context.random)
        targets = resolve(context.target, self.nodes, scene.leader, context.random, scene.roles)
        if not targets:
            raise NotNow(f"the cluster has no {context.target}")
        return draw(shape, self.nodes, targets, context.random)

    def _links_with_power(self) -> list[Cut]:
        """The cut links that a probe can say something about."""
        silent = self.scene.dark | self.scene.struck if self._between_servers else self.scene.dark
        return [link for link in self.cuts if not silent.intersection(link)]

    async def _probe(self, links: Sequence[Cut]) -> tuple[list[Cut], list[Cut]]:
        """Probe all links at once. Returns those on which traffic arrives, and those that stay silent."""
        arrived = await asyncio.gather(*(self._net.reaches(*link) for link in links))
        results = list(zip(links, arrived, strict=True))
        return [link for link, passes in results if passes], [link for link, passes in results if not passes]


def _format_links(links: Sequence[Cut]) -> str:
    return ", ".join(f"{source}→{destination}" for source, destination in links)


class ResetNet:
    """A `Net` whose cuts are answered with a reset."""

    def __init__(self, context: FaultContext) -> None:
        self._net = context.interface(CutsPorts)

    async def cut(self, cuts: Iterable[Cut]) -> None:
        await self._net.resets(cuts)

    async def heal(self) -> None:
        await self._net.resets(())

    async def reaches(self, source: str, destination: str) -> bool:
        """Probes with a datagram, which a reset does not let through either."""
        return await self._net.reaches(source, destination)


class PortNet:
    """A `Net` that cuts only the port of the servers: half the time by reset, half the time by silence."""

    def __init__(self, context: FaultContext) -> None:
        self._net, self._random = context.interface(CutsPorts), context.random
        cluster = context.cluster
        self._port = cluster.faulty_port or cluster.address(cluster.nodes[0])[1]

    async def cut(self, cuts: Iterable[Cut]) -> None:
        await self._net.cut_port(cuts, self._port, reset=self._random.random() < 0.5)

    async def heal(self) -> None:
        await self._net.cut_port((), self._port)

    async def reaches(self, source: str, destination: str) -> bool:
        """Probes by a connection to the port. If the environment cannot do that, any traffic counts."""
        if not isinstance(self._net, ProbesPorts):
            return await self._net.reaches(source, destination)
        return await self._net.connects(source, destination, self._port) == "open"


PARTITION: Final = FaultKind("cut links between nodes, one way or both", {"net"}, Partition, slot="cut")
RESET: Final = FaultKind(
    "reset connections between nodes",
    {"net", "ports"},
    lambda context: Partition(context, ResetNet(context)),
    slot="cut",
)
PORT: Final = FaultKind(
    "cut only the port of the servers",
    {"net", "ports"},
    lambda context: Partition(context, PortNet(context), between_servers=True),
    slot="cut",
)
