"""Faults that belong to one product: a command on a node, such as a promotion, a defragmentation or a compaction.

    DEFRAG = product_fault("etcd", "members defragment their database", Etcd.defragment)

and in the package's metadata, under `splitbrain.faults`:  etcd-defrag = "my_package.etcd:DEFRAG"
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from splitbrain.base import registry
from splitbrain.base.blocking_calls import call
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, NotNow, on_each_node
from splitbrain.harness.faults.links import links_of
from splitbrain.interfaces.protocols import Net
from splitbrain.interfaces.system import Deployment
from splitbrain.verdicts.fault_facts import Damage, Effect


def product_fault(
    product: str,
    summary: str,
    inject: Callable[..., Any],
    heal: Callable[..., Any] | None = None,
    *,
    isolated: bool = False,
    is_maintenance: bool = False,
    is_tailored: bool = False,
    target: str = "",
    effect: Effect = "other",
    damage: Damage = "none",
    real_event: str = "",
    differs: str = "",
) -> FaultKind:
    """Define a fault that calls a product's own code for each target node.

    Args:
        summary: What happens, in a few words.
        inject: Takes the product, its `Members` and the `Node`; returns the evidence as text. An exception means
            that the fault did not take effect, and the report quotes it.
        heal: Undoes the fault, with the same arguments; None if there is nothing to undo.
        target: Which nodes it affects, as for `--target`; "" leaves that to the user.
        isolated: Whether the nodes are isolated from all others, from before `inject` until before `heal`.
        is_maintenance: Whether `inject` makes the server do maintenance work, such as a compaction. Hunts then crash
            the server in the middle of it. They may cancel `inject` for that.
        effect, damage: What it does to the servers, and whether they may exit because of it; see `FaultFacts`.
        is_tailored, real_event, differs: As in `FaultKind`.
    """
    needs = {f"system {product}"}
    if isolated:
        needs.add("net")

    def make(context: FaultContext) -> Command:
        net = context.interface(Net) if isolated else None
        command = Maintenance if is_maintenance else Command
        return command(context, inject, heal, net)

    return FaultKind(
        summary=summary,
        needs=needs,
        make=make,
        slot="cut" if isolated else "",
        target=target,
        is_phase=is_maintenance,
        is_tailored=is_tailored,
        effect=effect,
        damage=damage,
        real_event=real_event,
        differs=differs,
    )


def failover_fault(product: str, promote: Callable[..., Any], rejoin: Callable[..., Any]) -> FaultKind:
    """Define the failover of a `product`: isolate the primary and call `promote`; later heal, and call `rejoin`.

    Both take the same arguments as `inject` in `product_fault`. The `Node` is the old primary.
    """
    summary = "isolate the primary and promote a standby"
    return product_fault(
        product,
        summary,
        promote,
        rejoin,
        isolated=True,
        target="leader",
        effect="fails over",
        real_event="The primary becomes unreachable, and an operator or a manager promotes a standby.",
        differs="The old primary is not fenced: clients still reach it.",
    )


class Command:
    """Calls a product's own code on each node. With a `net`, the nodes are isolated from all others."""

    def __init__(
        self,
        context: FaultContext,
        inject: Callable[..., Any],
        heal: Callable[..., Any] | None,
        net: Net | None,
    ) -> None:
        self._product: Deployment = registry.load("systems", context.plan.system)
        self._cluster = context.cluster
        self._inject = inject
        self._heal = heal
        self._net = net

    async def inject(self, nodes: Nodes) -> Evidence:
        if self._net is None:
            return await self._call(self._inject, nodes)
        links = links_of(nodes, self._cluster.nodes)
        await self._net.cut(links)
        passing = [link for link in links if await self._net.reaches(*link)]
        evidence = await self._call(self._inject, nodes)
        cut = f"still passing: {passing}" if passing else f"{len(links)} links are cut"
        return Evidence(f"{cut}; {evidence.text}", proven=evidence.proven and not passing)

    async def heal(self, nodes: Nodes) -> Evidence:
        if self._net is not None:
            await self._net.heal()
        if self._heal is None:
            return Evidence("nothing to undo", proven=True)
        return await self._call(self._heal, nodes)

    async def _call(self, action: Callable[..., Any], nodes: Nodes) -> Evidence:
        members = self._product.members_of(self._cluster)

        async def call_on(node: str) -> Evidence:
            try:
                response = str(await call(action, self._product, members, members[node]))
            except Exception as error:  # a product's code may raise anything
                return Evidence(f"{node}: {type(error).__name__}: {error}", proven=False)
            one_line = " ".join(response.split()) or "done"
            return Evidence(f"{node}: {one_line}", proven=True)

        results = await on_each_node(nodes, call_on)
        text = "; ".join(result.text for result in results)
        return Evidence(text, proven=all(result.proven for result in results))


class Maintenance(Command):
    """A command that only a server which has started can execute. It implements `ChecksNodes`."""

    async def check_nodes(self, nodes: Nodes) -> None:
        for node in nodes:
            if await self._product.find_version(self._cluster, node) is None:
                raise NotNow(f"{node} does not answer")
