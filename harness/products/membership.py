"""Membership changes for products. A product implements three methods: list, remove and add."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from splitbrain.base.blocking_calls import call
from splitbrain.interfaces.product_protocol import Node
from splitbrain.interfaces.protocols import Cluster
from splitbrain.interfaces.system import System


class Elastic(System):
    """A product whose members can change while it runs; it implements `ChangesMembers`.

    A subclass implements the first three methods, as coroutines or plain functions. If removing or adding raises, the
    change counts as rejected.
    """

    def list_members(self, leader: Node) -> Any:
        """Ask the leader for the members, and return the names of their nodes, in any collection."""
        raise NotImplementedError

    def remove_member(self, leader: Node, node: Node) -> Any:
        """Ask the leader to remove a member."""
        raise NotImplementedError

    def add_member(self, leader: Node, node: Node) -> Any:
        """Ask the leader to add a member. The node then starts again, without data."""
        raise NotImplementedError

    async def members(self, cluster: Cluster) -> tuple[str, ...] | None:
        """Return the members that the leader reports; None while there is no leader."""
        leader = await self.leader(cluster)
        members = self.members_of(cluster)
        if leader is None:
            return None
        names = await call(self.list_members, members[leader])
        return tuple(node.name for node in members.nodes if node.name in names)

    async def remove_node(self, cluster: Cluster, node: str) -> str | None:
        """Remove a member. Returns None, or the reason why it failed."""
        return await self._call_leader(cluster, self.remove_member, node)

    async def add_node(self, cluster: Cluster, node: str) -> str | None:
        """Add a node as a new member, and wipe its data: the cluster would reject its old identity."""
        rejection = await self._call_leader(cluster, self.add_member, node)
        if rejection is None:
            await self.members_of(cluster)[node].restart(wipe=True)
        return rejection

    async def _call_leader(self, cluster: Cluster, request: Callable[[Node, Node], Any], node: str) -> str | None:
        leader = await self.leader(cluster)
        members = self.members_of(cluster)
        if leader is None:
            return "there is no leader"
        try:
            await call(request, members[leader], members[node])
        except Exception as error:  # whatever a client library raises
            return f"{leader}: {type(error).__name__}: {error}"
        return None
