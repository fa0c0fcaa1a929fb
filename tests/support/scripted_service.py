"""A service in memory whose recovery a test scripts. It runs through the real controller, in virtual time."""

import asyncio
import math
from collections.abc import Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from itertools import count

from splitbrain.base.errors import SetupError
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.execute import execute
from splitbrain.history.op import Op
from splitbrain.interfaces.environment_kind import Environment, environment_traits
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.protocols import Cluster
from splitbrain.interfaces.system import System
from splitbrain.observations.servers import ServerExit
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.workloads.register import WORKLOAD

NEVER = math.inf
NODES = ("n1", "n2", "n3")
HANGS = "hangs"
TIMES_OUT = "timeout"
"""Unlike with HANGS, the client times out on its own, and names its node."""


def now_s():
    return asyncio.get_running_loop().time()


@dataclass
class Service(System):
    """Its times count from the end of the latest fault, and are negative before the first.

    Attributes:
        error: Gets an operation, its node and the time. Returns the error, HANGS, or something false to serve it.
        ready_s: By node, when it has started again.
        exits_until_s: By node, until when it makes a normal exit every second.
        crashed: The nodes whose server crashes permanently.
        lags_s: By node, until when it has no data.
    """

    name = "scripted"
    operations = frozenset({"read", "write", "cas", "acquire", "release"})

    error: Callable[[Op, str, float], object] = lambda op, node, seconds: None
    lifecycle: Lifecycle = field(default_factory=Lifecycle)
    ready_s: Mapping[str, float] = field(default_factory=dict)
    exits_until_s: Mapping[str, float] = field(default_factory=dict)
    crashed: tuple[str, ...] = ()
    lags_s: Mapping[str, float] = field(default_factory=dict)
    stalls_s: float = 0
    latency_s: float = 0.002
    first_start_s: float = 0
    only_leader_answers: bool = False

    def __post_init__(self):
        self.lifecycle = replace(self.lifecycle, converges=False)
        self.values = {}
        self.tokens = count(1)
        self.healed_s = NEVER

    @property
    def seconds(self):
        return now_s() - self.healed_s

    def is_up(self, node):
        back_s = NEVER if node in self.crashed else max(self.ready_s.get(node, 0), self.exits_until_s.get(node, 0))
        return not 0 <= self.seconds < back_s

    def client(self, cluster, home, options, seed):
        return _Client(self, cluster, home)

    async def wait_ready(self, cluster, options, timeout_s):
        if self.seconds < 0:
            await asyncio.sleep(self.first_start_s)
        deadline_s = now_s() + timeout_s
        while not all(map(self.is_up, NODES)):
            if self.crashed or now_s() >= deadline_s:
                raise SetupError("It is not ready.")
            await asyncio.sleep(0.5)

    async def is_node_ready(self, cluster, node):
        return self.is_up(node)

    async def find_stalled(self, cluster):
        return "no manager works" if 0 <= self.seconds < self.stalls_s else ""

    async def leader(self, cluster):
        return "n1"


@dataclass
class _Client:
    service: Service
    cluster: Cluster
    node: str

    async def invoke(self, op):
        service = self.service
        node = self.node
        await asyncio.sleep(service.latency_s)
        if node in self.cluster.killed or not service.is_up(node):
            return op.fail("refused", node=node)
        if error := service.error(op, node, service.seconds):
            if error == HANGS:
                await asyncio.Event().wait()
            if error == TIMES_OUT:
                await asyncio.sleep(1.5)
            return op.fail(error, node=node)
        current = service.values.get(op.key)
        if op.f == "read":
            return op.ok(None if 0 <= service.seconds < service.lags_s.get(node, 0) else current, node=node)
        if op.f == "acquire":
            if current is not None:
                return op.fail("held", node=node)
            service.values[op.key] = token = next(service.tokens)
            return op.ok(token, node=node)
        if op.f == "release":
            if current != op.value:
                return op.fail("not-holder", node=node)
            del service.values[op.key]
            return op.ok(node=node)
        if op.f == "cas" and current != op.value[0]:
            return op.fail("mismatch", [*op.value, current], node=node)
        service.values[op.key] = op.value[1] if op.f == "cas" else op.value
        return op.ok(node=node)

    async def close(self):
        pass


class _Cluster(Cluster):
    nodes = NODES
    net = clocks = disks = None

    def __init__(self, service):
        self.service = service
        self.processes = self
        self.killed = set()

    async def kill(self, node):
        self.killed.add(node)

    async def start(self, node):
        if node in self.killed:
            self.killed.remove(node)
            self.service.healed_s = now_s() + 1e-6

    async def pause(self, node):
        raise NotImplementedError

    async def resume(self, node):
        pass

    async def state(self, node):
        has_crashed = node in self.service.crashed and self.service.seconds >= 0
        return "stopped" if node in self.killed or has_crashed else "running"

    def list_exits(self):
        service = self.service
        if service.seconds < 0:
            return []
        exits = [
            ServerExit(node=node, code=1, last_lines="", started_s=0, noticed_s=service.healed_s)
            for node in service.crashed
        ]
        for node, until_s in service.exits_until_s.items():
            for number in range(int(min(service.seconds, until_s))):
                at_s = service.healed_s + number
                times = {"started_s": at_s, "noticed_s": at_s + 0.5, "back_s": at_s + 1}
                exits.append(ServerExit(node=node, code=75, last_lines="", is_normal=True, **times))
        return exits

    async def collect_logs(self, directory):
        for node in NODES:
            (directory / node).mkdir(parents=True)
            (directory / node / "server.log").write_text("ready\n")


class _Environment(Environment):
    name = "scripted"
    faults = frozenset({"processes"})

    def new_event_loop(self):
        self.loop = SimEnvironment(1).new_event_loop()
        return self.loop

    def now_ns(self):
        return round(self.loop.time() * 1e9)

    @asynccontextmanager
    async def cluster(self, system, nodes, options, run_id):
        yield _Cluster(system)


class _Test(Test):
    def build_environment(self):
        return _Environment()


def run_service(service, directory, *, workload=WORKLOAD, driver=None, **fields):
    """Run the plan of `build_plan`. Returns the finished run."""
    return execute(build_test(build_plan(workload=workload, **fields), service, workload), directory, driver=driver)


def build_test(plan, service, workload=WORKLOAD):
    return _Test(plan, service, service, workload, environment_traits("sim"), tuple(workload.checkers(plan)))


def build_plan(*, after_s=4.0, kills_s=(4.0,), workload=WORKLOAD, **fields):
    """Kill n3 for a second at each of `kills_s`, and continue for `after_s`."""
    return Plan(
        **{"nodes": 3, "concurrency": 3, "rate": 30.0, "quiet_s": 3.0, "seed": 1, "op_timeout_s": 2.0} | fields,
        time_limit_s=kills_s[-1] + 1 + after_s,
        nemesis=("kill",),
        faults=tuple(PlannedFault(kind="kill", target="n3", at_s=at_s, duration_s=1.0) for at_s in kills_s),
        options={option.name: option.default for option in workload.options},
    )
