"""Removes nodes from the running cluster and adds them again, through the system's own API.

The evidence is the leader's list of members. A removed node keeps running, and its clients notice the removal.
"""

from __future__ import annotations

import asyncio
from typing import Final

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import Evidence, FaultRefused, Nodes
from splitbrain.interfaces.protocols import ChangesMembers, Cluster

WAIT_S: Final = 10.0
"""How long an accepted removal may take."""
POLL_S: Final = 0.2


class Membership:
    """Removes one node; healing it adds the node again, within `rejoin_s`."""

    def __init__(self, cluster: Cluster, system: ChangesMembers, rejoin_s: float) -> None:
        self._rejoin_s = rejoin_s
        self._cluster = cluster
        self._system = system

    async def inject(self, nodes: Nodes) -> Evidence:
        """Remove the first of the nodes, and wait until the leader no longer counts it."""
        node = nodes[0]
        loop = asyncio.get_running_loop()
        rejection = await self._system.remove_node(self._cluster, node)
        wait_s = WAIT_S if rejection is None else 0.0
        deadline_s = loop.time() + wait_s
        members = await self._system.members(self._cluster)
        while loop.time() < deadline_s and (members is None or node in members):
            await asyncio.sleep(POLL_S)
            members = await self._system.members(self._cluster)

        text = "there is no leader" if members is None else f"members: {' '.join(members)}"
        is_removed = members is not None and node not in members
        if rejection is not None:
            text = f"{rejection}; {text}"
            if not is_removed:
                raise FaultRefused(text)
        return Evidence(text, proven=is_removed, detail=f"without {node}")

    async def heal(self, nodes: Nodes) -> Evidence:
        """Add the node, and retry until a leader accepts that.

        Raises:
            InfrastructureError: The node is still not a member after `rejoin_s`.
        """
        node = nodes[0]
        rejection = None
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._rejoin_s
        while loop.time() < deadline_s:
            members = await self._system.members(self._cluster)
            if members is not None:  # there is a leader
                if node in members:
                    return Evidence(f"members: {' '.join(members)}", proven=True)
                rejection = await self._system.add_node(self._cluster, node)
            await asyncio.sleep(POLL_S)
        raise InfrastructureError(f"{node} could not be added again: {rejection or 'there is no leader'}.")
