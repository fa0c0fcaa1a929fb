"""Nodes of the leader-follower store that run as tasks of this process and listen on 127.0.0.1."""

import asyncio
import contextlib
import socket

from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Cluster
from splitbrain.randomness.streams import Streams
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support import idle_time
from tests.support.leader_follower.memory_disk import MemoryDisk

FAST = {"heartbeat_ms": 40, "election_timeout_ms": 600}
"""Quick to fail over, and yet not so quick that a slow disk or a busy machine looks like a dead leader."""


@contextlib.contextmanager
def reserved_addresses(names):
    """Yield an address for each name, which no other process gets, even while its server is down.

    A socket that is bound but does not listen holds the port and rejects connections. A server can still listen there,
    because asyncio sets SO_REUSEADDR too.
    """
    with contextlib.ExitStack() as stack:
        addresses = {}
        for name in names:
            holder = stack.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", 0))
            addresses[name] = holder.getsockname()
        yield addresses


class LoopMachine:
    def __init__(self, name, disk, seed):
        self.name = name
        self.disk = disk
        self.random = Streams(seed).stream(name)
        self.lines = []

    def monotonic_ns(self):
        return idle_time.now_ns()

    def wall_ns(self):
        return idle_time.now_ns()

    def log(self, message):
        self.lines.append(message)


class LoopCluster(Cluster):
    """The part of `Cluster` that clients and `System` use. It also starts and kills servers."""

    def __init__(self, count=3, make_disk=lambda name: MemoryDisk(), **options):
        self.nodes = tuple(f"n{i + 1}" for i in range(count))
        self.options = FAST | options
        self.machines = {name: LoopMachine(name, make_disk(name), 1) for name in self.nodes}
        self.tasks = {}

    def address(self, node):
        return self.addresses[node]

    def start(self, *names):
        for name in names or self.nodes:
            program = SYSTEM.program(self.machines[name], self.addresses, self.options)
            self.tasks[name] = asyncio.ensure_future(program)

    async def kill(self, *names):
        for name in names:
            task = self.tasks.pop(name)
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        await asyncio.sleep(0.02)

    async def __aenter__(self):
        async with contextlib.AsyncExitStack() as stack:
            self.addresses = stack.enter_context(reserved_addresses(self.nodes))
            stack.push_async_callback(lambda: self.kill(*self.tasks))
            self.start()
            await SYSTEM.wait_ready(self, self.options, 10)
            self.cleanup = stack.pop_all()
        return self

    async def __aexit__(self, *error):
        await self.cleanup.aclose()

    def client(self, home="n1", **options):
        return SYSTEM.client(self, home, self.options | options, 0)


async def do(client, f, key="x", value=None, node=None):
    async with asyncio.timeout(3):
        return await client.invoke(Op(process=0, f=f, key=key, value=value, node=node))
