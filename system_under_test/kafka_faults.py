"""The `kafka-last-replica` fault kills the leader when no other replica is in sync.

Only replication is blocked at first, so the leader still reaches the controllers and has its followers declared out of
sync. Once it is dead, Kafka must either wait for it or elect a replica that lacks messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes
from splitbrain.harness.faults.links import links_of
from splitbrain.harness.faults.process import verify_state
from splitbrain.interfaces.protocols import BlocksPorts, Processes
from splitbrain.system_under_test.kafka import SYSTEM as KAFKA
from splitbrain.system_under_test.kafka_metadata import PartitionState, broker_id, fetch_metadata
from splitbrain.verdicts.fault_facts import STARTS_AGAIN, Verbs

SOLE_REPLICA_S = 3.0
"""How long the leader serves without followers."""
NOTICE_S = 25.0
"""How long Kafka may take to notice the blocked port, and then the kill."""
POLL_S = 0.2


class LastReplica:
    """Leaves the leader as the only replica in sync, and kills it."""

    def __init__(self, context: FaultContext) -> None:
        self._net = context.interface(BlocksPorts)
        self._processes = context.interface(Processes)
        self._nodes = context.cluster.nodes
        self._members = KAFKA.members_of(context.cluster)

    async def inject(self, nodes: Nodes) -> Evidence:
        leader = nodes[0]
        leader_id = broker_id(leader)
        # Another broker reports the cluster's view, even when the leader is dead.
        other_broker = next((node for node in self._nodes if node != leader), leader)

        await self._net.cut_port(links_of(nodes, self._nodes), self._members[leader].ports["peer"])
        alone = await self._wait_for(other_broker, lambda partition: partition.in_sync == [leader_id])
        if alone is None:
            return Evidence(f"{leader} never became the only in-sync replica", proven=False)
        await asyncio.sleep(SOLE_REPLICA_S)

        await self._processes.kill(leader)
        after_kill = await self._wait_for(other_broker, lambda partition: partition.leader != leader_id)
        if after_kill is None:
            return Evidence(f"{leader} was killed, but {other_broker} still considers it the leader", proven=False)
        successor = f"n{after_kill.leader}" if after_kill.leader > 0 else "no node"
        return Evidence(f"{leader} was killed as the only in-sync replica; the new leader is {successor}", proven=True)

    async def heal(self, nodes: Nodes) -> Evidence:
        old_leader = nodes[0]
        await self._net.cut_port((), self._members[old_leader].ports["peer"])  # no links: this heals the port
        await self._processes.start(old_leader)
        return await verify_state(self._processes, nodes, "running")

    async def _wait_for(self, node: str, condition: Callable[[PartitionState], bool]) -> PartitionState | None:
        """Return the first partition as a node sees it, once a condition holds; None if that takes too long."""
        with suppress(TimeoutError):
            async with asyncio.timeout(NOTICE_S):
                while True:
                    partition = await self._fetch_first_partition(node)
                    if partition is not None and condition(partition):
                        return partition
                    await asyncio.sleep(POLL_S)
        return None

    async def _fetch_first_partition(self, node: str) -> PartitionState | None:
        try:
            metadata = await fetch_metadata(self._members[node])
        except (OSError, EOFError):  # the node may still be starting
            return None
        return metadata.partitions.get(0)


LAST_REPLICA = FaultKind(
    summary="the leader is killed when no other replica is in sync",
    needs={"system kafka", "net", "ports", "processes"},
    make=LastReplica,
    slot="cut",  # it never overlaps another fault that partitions the network
    holds=True,  # no other fault may kill or pause the node meanwhile
    target="leader",
    effect="kills",
    verbs=Verbs(start=("is isolated and then killed", "are isolated and then killed"), end=STARTS_AGAIN),
    real_event="A leader loses contact with its followers, and then crashes.",
)
