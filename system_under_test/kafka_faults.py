"""The fault `kafka-last-replica` kills the leader when no other replica is in sync.

Only replication is cut at first, so the leader still reaches the controllers and has its followers declared out of
sync. Once it is dead, Kafka must either wait for it or elect a replica that lacks messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes
from splitbrain.harness.faults.links import links_of
from splitbrain.harness.faults.process import prove_state
from splitbrain.harness.interfaces.product_protocol import members_at
from splitbrain.harness.interfaces.protocols import CutsPorts, Processes
from splitbrain.system_under_test.kafka_metadata import PORTS, Partition, ask_metadata, broker_id

ALONE_S = 3.0
"""How long the leader serves without followers."""
NOTICE_S = 25.0
"""How long Kafka may take to notice the cut, and then the kill."""


class LastReplica:
    """Leaves the leader as the only replica in sync, and kills it."""

    def __init__(self, context: FaultContext) -> None:
        self._net, self._processes = context.interface(CutsPorts), context.interface(Processes)
        self._nodes = context.cluster.nodes
        self._members = members_at({node: context.cluster.address(node) for node in self._nodes}, PORTS)

    async def inject(self, nodes: Nodes) -> Evidence:
        leader = nodes[0]
        witness = next((node for node in self._nodes if node != leader), leader)
        await self._net.cut_port(links_of(nodes, self._nodes), PORTS["peer"])
        if not await self._wait_for(witness, lambda partition: partition.in_sync == [broker_id(leader)]):
            return Evidence(f"{leader} never was the only replica in sync", proven=False)
        await asyncio.sleep(ALONE_S)
        await self._processes.kill(leader)
        after = await self._wait_for(witness, lambda partition: partition.leader != broker_id(leader))
        if after is None:
            return Evidence(f"{leader} was killed, but {witness} still takes it for the leader", proven=False)
        successor = f"n{after.leader}" if after.leader > 0 else "no node"
        return Evidence(f"{leader} was killed as the only replica in sync; now {successor} leads", proven=True)

    async def lift(self, nodes: Nodes) -> Evidence:
        await self._net.cut_port((), PORTS["peer"])
        await self._processes.start(nodes[0])
        return await prove_state(self._processes, nodes, "running")

    async def _wait_for(self, node: str, holds: Callable[[Partition], bool]) -> Partition | None:
        """The first partition as a node sees it, once a condition holds; None if that takes too long."""
        with suppress(TimeoutError):
            async with asyncio.timeout(NOTICE_S):
                while True:
                    with suppress(OSError, EOFError, KeyError):  # the node may still be starting
                        if holds(partition := (await ask_metadata(self._members[node])).partitions[0]):
                            return partition
                    await asyncio.sleep(0.2)
        return None


LAST_REPLICA = FaultKind(
    "the leader is killed when no other replica is in sync",
    {"system kafka", "net", "ports", "processes"},
    LastReplica,
    slot="cut",
    holds=True,
    target="leader",
)
