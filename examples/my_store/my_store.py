"""A tiny replicated store in plain asyncio, with a bug: three nodes, of which the first is always the leader.

The leader sends every write to both followers and acknowledges it when one of them has it: two of three nodes. Reads go
to any node, which responds from its local state. So a read from the other follower may be stale, however
quickly the leader's connection to it comes back. The honest variant (`honest=True`) reads from the leader only.

One request per line, as JSON: {"f": "read", "key": "x"}, {"f": "write", "key": "x", "value": 1}.

    splitbrain run examples/my_store/my_store.py --nemesis partition --time-limit 5
"""

import asyncio
import json

from splitbrain import System

LEADER = "n1"
REQUEST_TIMEOUT_S = 0.5


def encode(message):
    """Encode a request or a response as one line."""
    return json.dumps(message).encode() + b"\n"


async def ask(address, request):
    """Send one request on a new connection. Return the response, or None on a timeout."""
    host, port = address
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host, port)
            writer.write(encode(request))
            line = await reader.readline()
            writer.close()
    except (OSError, TimeoutError):
        return None
    if not line:  # the server hung up
        return None
    return json.loads(line)


class Node:
    """One server. It keeps its values in memory only."""

    def __init__(self, name, addresses):
        self.name = name
        self.addresses = addresses
        self.values = {}

    async def run(self):
        host, port = self.addresses[self.name]
        server = await asyncio.start_server(self.serve, host, port)
        async with server:
            await server.serve_forever()

    async def serve(self, reader, writer):
        """Handle the requests of one connection."""
        while line := await reader.readline():
            answer = await self.answer(json.loads(line))
            writer.write(encode(answer))
        writer.close()

    async def answer(self, request):
        key = request["key"]
        if request["f"] == "read":
            return {"value": self.values.get(key), "node": self.name}
        if request["f"] == "copy":  # from the leader
            self.values[key] = request["value"]
            return {}
        if self.name != LEADER:
            return {"error": "not-leader"}
        return await self.write(key, request["value"])

    async def write(self, key, value):
        """Store a value, send it to all followers, and acknowledge it as soon as one of them has it."""
        self.values[key] = value
        copy = {"f": "copy", "key": key, "value": value}
        copying = []
        for name, address in self.addresses.items():
            if name != self.name:
                copying.append(asyncio.create_task(ask(address, copy)))
        for next_answer in asyncio.as_completed(copying):
            if await next_answer is not None:
                return {"value": value, "node": self.name}
        return {"error": "not-replicated"}


class Client:
    """Executes the operations of one process, and reports the outcome of each."""

    def __init__(self, cluster, home, honest):
        self.cluster = cluster
        self.reads_from = LEADER if honest else home

    async def invoke(self, op):
        node = self.reads_from if op.f == "read" else LEADER
        request = {"f": op.f, "key": op.key, "value": op.value}
        answer = await ask(self.cluster.address(node), request)
        if answer is not None and "error" not in answer:
            return op.ok(answer["value"], node=answer["node"])
        if op.f == "read":
            return op.fail("unread")  # a read changes nothing, so it may always fail
        # Even after "not-replicated", the leader has the value: the write is indeterminate.
        return op.info("no answer")

    async def close(self):
        """Do nothing: no connection outlives its request."""


class MyStore(System):
    """The system definition: how to start a node, how to talk to it, when it is ready."""

    name = "my-store"
    ports = {"client": 7000}
    operations = frozenset({"read", "write"})

    def __init__(self, honest=False):
        self.honest = honest
        self.only_leader_answers = honest  # otherwise a run in which one node serves everything is untested

    def program(self, machine, addresses, options):
        """Return the coroutine that the simulation runs on a machine, at every start."""
        return Node(machine.name, addresses).run()

    def client(self, cluster, home, options, seed):
        return Client(cluster, home, honest=self.honest)

    async def wait_ready(self, cluster, options, timeout_s):
        """Return once every node serves a read."""
        any_read = {"f": "read", "key": ""}
        for node in cluster.nodes:
            while await ask(cluster.address(node), any_read) is None:  # noqa: ASYNC110 (polls the server)
                await asyncio.sleep(0.05)

    async def leader(self, cluster):
        return LEADER
