"""PySyncObj's lost write, with nothing but the library: no adapter, no sockets and no splitbrain."""

from __future__ import annotations

import collections
import time
from typing import Any

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated
from pysyncobj.transport import Transport

ADDRESSES = ("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3")
inboxes = {address: collections.deque() for address in ADDRESSES}
wires: dict[str, Wire] = {}
cut_off: set[str] = set()


class Wire(Transport):
    """Keeps the order of messages, and drops those of a node that is isolated."""

    def __init__(self, owner: SyncObj, own: Any, others: Any) -> None:
        super().__init__(owner, own, others)
        self.own = own
        wires[own.id] = self

    def send(self, node: Any, message: Any) -> bool:
        if not cut_off & {self.own.id, node.id}:
            inboxes[node.id].append((self.own, message))
        return True


class Register(SyncObj):
    """One replicated value."""

    def __init__(self, address: str) -> None:
        others = [other for other in ADDRESSES if other != address]
        super().__init__(address, others, SyncObjConf(autoTick=False), transportClass=Wire)
        self.value = None

    @replicated
    def write(self, value: str) -> None:
        """Set the value."""
        self.value = value


def run(nodes: list[Register], seconds: float) -> None:
    """Each node gets one message per tick."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for node in nodes:
            address = node.selfNode.id
            if inboxes[address]:
                wires[address]._onMessageReceived(*inboxes[address].popleft())
            node.doTick(0.002)


def main() -> None:
    """A leader takes a write while it is isolated, and then gets its successor's snapshot."""
    nodes = [Register(address) for address in ADDRESSES]
    for node in nodes:
        for other in node.otherNodes:
            wires[node.selfNode.id]._onNodeConnected(other)
    run(nodes, 3)
    old = next(node for node in nodes if node._isLeader())
    cut_off.add(old.selfNode.id)
    outcomes = []
    old.write("lonely", callback=lambda _, error: outcomes.append(error))
    run(nodes, 3)
    new = next(node for node in nodes if node._isLeader() and node is not old)
    for _ in range(5):
        new.write("majority")
    run(nodes, 1)
    new.forceLogCompaction()
    run(nodes, 1)
    cut_off.clear()
    run(nodes, 2)
    print("The write that reached no other node was acknowledged:", outcomes == [FAIL_REASON.SUCCESS])
    print("Values:", [node.value for node in nodes])


if __name__ == "__main__":
    main()
