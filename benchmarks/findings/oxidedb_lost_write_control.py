"""OxideDB's lost write, with nothing but the library: no adapter, no network and no splitbrain."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from oxidedb.raft.state_machine import CommandType, serialize_command
from oxidedb_control import build, elect, reachable, write


def main() -> None:
    """Node 1 is isolated with a write that only it has. Node 2 takes over, and later sends it a snapshot."""
    nodes = {node_id: build(node_id) for node_id in (1, 2, 3)}
    reachable.update(nodes)
    elect(nodes[1])
    # The library compacts its log at entry 100. With the leader's empty entry, these make 98.
    for _ in range(97):
        write(nodes[1], b"k", b"old")
    time.sleep(1)

    reachable.clear()
    command = serialize_command(CommandType.SET, key=b"k", value=b"new")
    waiting_write = ThreadPoolExecutor().submit(nodes[1].propose, command, timeout=30)
    time.sleep(1)

    # Node 2 puts its own empty entry at 99, where node 1 has the write. Entry 100 makes it compact.
    reachable.update({2: nodes[2], 3: nodes[3]})
    elect(nodes[2])
    write(nodes[2], b"other", b"before the cut heals")

    # A read makes the leader contact each follower, as a heartbeat would.
    reachable[1] = nodes[1]
    while not waiting_write.done():
        write(nodes[2], b"other", b"after the cut heals")
        nodes[2].get(b"other")

    print("The write of b'new' was acknowledged:", waiting_write.result().success)
    print("A later read gives", nodes[2].get(b"k").value)
    for node in nodes.values():
        node.shutdown()


if __name__ == "__main__":
    main()
