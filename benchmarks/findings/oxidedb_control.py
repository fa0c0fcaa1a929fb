"""OxideDB's stale read, with nothing but the library: no adapter, no network and no splitbrain."""

from __future__ import annotations

import time

from oxidedb.raft.node import MemoryRaftNode, NodeState
from oxidedb.raft.state_machine import CommandType, MVCCStateMachine, serialize_command
from oxidedb.raft.storage import create_raft_storage

NEVER_MS = 3_600_000
reachable: dict[int, MemoryRaftNode] = {}


def build(node_id: int) -> MemoryRaftNode:
    """No timer fires, so this script decides the order of events."""
    return MemoryRaftNode(
        node_id=node_id,
        peers=[peer for peer in (1, 2, 3) if peer != node_id],
        state_machine=MVCCStateMachine(),
        get_peer_node=reachable.get,
        storage=create_raft_storage(),
        election_timeout_min=NEVER_MS,
        election_timeout_max=NEVER_MS,
        heartbeat_interval=NEVER_MS,
    )


def elect(node: MemoryRaftNode) -> None:
    """Do what the election timer would do."""
    node._start_election()
    time.sleep(1)
    assert node.state == NodeState.LEADER


def write(node: MemoryRaftNode, key: bytes, value: bytes) -> None:
    """Return once the write is acknowledged."""
    assert node.propose(serialize_command(CommandType.SET, key=key, value=value)).success


def main() -> None:
    """Node 2 misses a snapshot's worth of writes. Then node 1 stops, and node 3 takes over."""
    nodes = {node_id: build(node_id) for node_id in (1, 2, 3)}
    reachable.update({1: nodes[1], 3: nodes[3]})
    elect(nodes[1])
    for _ in range(110):
        write(nodes[1], b"k", b"old")
    write(nodes[1], b"k", b"new")
    del reachable[1]
    reachable[2] = nodes[2]
    elect(nodes[3])
    result = nodes[3].get(b"k")
    while not result.success:
        result = nodes[3].get(b"k")
    print("Wrote b'new', then read", result.value)
    for node in nodes.values():
        node.shutdown()


if __name__ == "__main__":
    main()
