"""Clients that give up on their writes do not exhaust a server's connections."""

import asyncio
import threading

import pytest

from splitbrain.harness.products.key_value import KeyValueClient
from splitbrain.harness.products.sql import HANGING_MAX, READ, Sql
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at


class Connection:
    def __init__(self, server):
        self.server = server
        server.connections.add(self)

    def execute(self, statement, parameters):
        if statement != READ:
            self.server.has_standby.wait(30)
        return self

    def fetchone(self):
        return None

    def close(self):
        self.server.connections.remove(self)


class Server(Sql):
    def __init__(self):
        self.connections = set()
        self.has_standby = threading.Event()

    def open(self, node, options, timeout_s, writable):
        return Connection(self)

    def node_of(self, connection, node):
        return "n1"


@pytest.mark.real_time
def test_hanging_writes_are_bounded_while_reads_continue():
    server = Server()
    members = members_at({"n1": ("a", 1), "n2": ("b", 1)}, server.ports)

    async def main():
        client = KeyValueClient(server, members, "n1", {"deadline_s": 0.3})
        write = Op(f="write", key="k", value=1)
        for number in range(2 * HANGING_MAX):
            assert (await client.invoke(Op(f="read", key="k", node="n2"))).type == "ok"
            assert (await client.invoke(write)).type == ("info" if number < HANGING_MAX else "fail")
        assert len(server.connections) == HANGING_MAX + 2
        server.has_standby.set()
        await asyncio.gather(*(asyncio.wrap_future(closed) for _, closed in server.abandoned))
        assert (await client.invoke(write)).type == "ok"
        await client.close()

    asyncio.run(main())
