"""A primary with two backups in memory, whose failover a test scripts. It runs like real nodes, but in virtual time."""

import asyncio
import math
from contextlib import asynccontextmanager
from dataclasses import dataclass, fields

from splitbrain.harness import products as sb
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.planning.resolve import Survey, resolve
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.execute import execute
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import Cluster

NODES = ("n1", "n2", "n3")
CHECKS = ("linearizability", "read-your-writes", "monotonic-reads")


def now_s():
    return asyncio.get_running_loop().time()


@dataclass
class Servers(Cluster):
    """n3 is the first primary. Only it is ever replaced, by n2, which has the lower name and no higher term.

    Attributes:
        election_s: How long n3 must be isolated for that.
        ignored_isolations: How many isolations have no effect.
        serves_alone_s: For how long it serves while it is isolated. Its later writes are indeterminate.
        steps_down: Whether it gives up its claim after the partition.
        joins_s: When n1 begins to replicate.
        stuck_reader: A backup that serves reads itself, and never has any data.
    """

    nodes = NODES
    election_s: float = 1.0
    ignored_isolations: int = 0
    serves_alone_s: float = 0.0
    steps_down: bool = True
    joins_s: float = 0.0
    stuck_reader: str = ""

    def __post_init__(self):
        self.net = self
        self.links = set()
        self.isolated_s = math.inf
        self.old_data = {}
        self.data = {}
        self.discarded = set()
        self.was_replaced = False

    @property
    def has_successor(self):
        self.was_replaced |= now_s() >= self.isolated_s + self.election_s and self.ignored_isolations < 0
        return self.was_replaced

    def claims(self, node):
        if node == "n3":
            return not self.has_successor or self.isolated_s < math.inf or not self.steps_down
        return node == "n2" and self.has_successor

    def open_data(self, node):
        if node == "n3" and now_s() >= self.isolated_s + self.serves_alone_s:
            raise OSError("no quorum")
        return self.old_data if node == "n3" and self.isolated_s < math.inf else self.data

    async def cut(self, links):
        self.links = set(links)
        has_successor = self.has_successor
        if not self.links >= {("n3", "n1"), ("n3", "n2")}:
            self.discarded |= self.old_data.keys() - self.data.keys()
            self.isolated_s = math.inf
        elif not has_successor and self.isolated_s == math.inf:
            self.isolated_s = now_s()
            self.ignored_isolations -= 1
            self.old_data = dict(self.data)

    async def heal(self):
        await self.cut(())

    async def reaches(self, source, destination):
        return (source, destination) not in self.links

    def address(self, node):
        return node, 7000

    async def collect_logs(self, directory):
        for node in NODES:
            (directory / node).mkdir(parents=True)
            (directory / node / "server.log").write_text("ready\n")


class _Store:
    """Like a driver, it stays with a primary for as long as that claims to be one."""

    def __init__(self, servers, node):
        self.servers = servers
        self.node = self.served_by = node

    async def open_data(self):
        await asyncio.sleep(0.01)
        self.served_by = next(filter(self.servers.claims, (self.served_by, *NODES)))
        return self.servers.open_data(self.served_by)

    async def get(self, key):
        data = await self.open_data()
        if self.node == self.servers.stuck_reader:
            self.served_by = self.node
            return None, 0
        return data.get(key), 0

    async def put(self, key, text, version=None):
        (await self.open_data())[key] = text

    async def close(self):
        pass


class _System(sb.KeyValue):
    name = "primary-backup"
    has_versions = False
    only_leader_answers = True

    def __init__(self, servers):
        self.servers = servers

    async def wait_ready(self, cluster, options, timeout_s):
        pass

    async def status(self, node):
        return sb.Status(is_leader=self.servers.claims(node.name))

    async def connect(self, node, options, timeout_s):
        return _Store(self.servers, node.name)

    async def read_replica(self, node, keys, options):
        return {} if node.name == "n1" and now_s() < self.servers.joins_s else dict(self.servers.data)


class _Environment(Environment):
    name = "scripted"
    faults = frozenset({"net"})

    def new_event_loop(self):
        self.loop = SimEnvironment(1).new_event_loop()
        return self.loop

    def now_ns(self):
        return round(self.loop.time() * 1e9)

    @asynccontextmanager
    async def cluster(self, system, nodes, options, run_id):
        yield system.servers


class _Test(Test):
    def build_environment(self):
        return _Environment()


def run_servers(servers, directory, options=(), **changes):
    """Run the README's checks under partitions. Returns the finished run."""
    plan = {"nemesis": ["partition"], "check": CHECKS, "rate": 30, "seed": 1, "on": "local"}
    plan["options"] = {"only_leader_answers": True, **dict(options)}
    test = resolve(select(plan | changes, system=_System(servers)), Survey())
    return execute(_Test(**{field.name: getattr(test, field.name) for field in fields(test)}), directory)
