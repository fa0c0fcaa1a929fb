"""Machines in memory that record what faults do to them."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.faults.fault import cancel_repeating_faults
from splitbrain.interfaces.protocols import Cluster, DiskRepair, LinkShape

NODES = ("n1", "n2", "n3")
CALM_TRIP_MS = 0.1
PING_BITS = 84 * 8


class FakeMachines(Cluster):
    """All fault interfaces of three machines. The methods named in `ignored` have no effect."""

    nodes = NODES

    def __init__(self, *ignored: str) -> None:
        self.ignored = set(ignored)
        self.net = self.processes = self.disks = self.clocks = self
        self.partitioned: set[Any] = set()
        self.reset: set[Any] = set()
        self.port_cuts: set[Any] = set()
        self.shaped: dict[Any, LinkShape] = {}
        self.clogged: set[Any] = set()
        self.states = dict.fromkeys(NODES, "running")
        self.limited: dict[str, dict[str, float]] = {node: {"memory_used_mib": 20.0} for node in NODES}
        self.broken: dict[str, str] = {}
        self.damaged: list[str] = []
        self.offsets = dict.fromkeys(NODES, 0.0)
        self.rates = dict.fromkeys(NODES, 0)
        self.since = dict.fromkeys(NODES, 0.0)
        self.kills = 0
        self.probed = 0

    def obeys(self, verb: str) -> bool:
        return verb not in self.ignored

    def address(self, node: str) -> tuple[str, int]:
        return node, 7000

    # net

    async def cut(self, links: Any) -> None:
        self.partitioned = set(links)

    async def heal(self) -> None:
        self.partitioned = set()

    async def resets(self, links: Any) -> None:
        if self.obeys("resets"):
            self.reset = set(links)

    async def cut_port(self, links: Any, port: int, *, reset: bool = False) -> None:
        assert port == 7000
        if self.obeys("cut_port"):
            self.port_cuts = set(links)

    async def reaches(self, source: str, destination: str) -> bool:
        return (source, destination) not in self.partitioned | self.reset | self.clogged

    async def connects(self, source: str, destination: str, port: int) -> str:
        return "silent" if (source, destination) in self.port_cuts else "open"

    def shapes(self) -> frozenset[str]:
        return frozenset(LinkShape.__struct_fields__)

    async def shape(self, links: Any) -> None:
        if self.obeys("shape"):
            self.shaped = dict(links)

    async def clog(self, links: Any) -> None:
        if self.obeys("clog"):
            self.clogged = set(links)

    async def round_trip_ms(self, source: str, destination: str, count: int) -> list[float | None]:
        """Respond deterministically: a loss of 1/n drops every nth probe, and every third may skip the delay."""
        shapes = self._shapes_both_ways(source, destination)
        loss = min(1.0, sum(shape.loss + shape.corrupt for shape in shapes))
        delay_ms = sum(shape.delay_ms for shape in shapes)
        delay_ms += sum(PING_BITS / shape.rate_kbit for shape in shapes if shape.rate_kbit)
        reorders = any(shape.reorder for shape in shapes)
        trips: list[float | None] = []
        for _ in range(count):
            self.probed += 1
            if loss and self.probed % int(1 / loss) == 0:
                trips.append(None)
            elif reorders and self.probed % 3 == 0:
                trips.append(CALM_TRIP_MS)
            else:
                trips.append(CALM_TRIP_MS + delay_ms)
        return trips

    async def echoes(self, source: str, destination: str, count: int, over_ms: float = 0.0) -> list[int]:
        shapes = self._shapes_both_ways(source, destination)
        arrived = list(range(1, count + 1))
        if any(shape.reorder for shape in shapes):
            arrived[:2] = [2, 1]
        if any(shape.duplicate for shape in shapes):
            arrived.append(7)
        return arrived

    def _shapes_both_ways(self, source: str, destination: str) -> list[LinkShape]:
        return [self.shaped.get(link, LinkShape()) for link in ((source, destination), (destination, source))]

    # processes

    async def kill(self, node: str) -> None:
        self.kills += 1
        if self.obeys("kill"):
            self.states[node] = "stopped"

    async def stop(self, node: str) -> bool:
        await self.kill(node)
        return False

    async def start(self, node: str) -> None:
        if self.obeys("start"):
            self.states[node] = "running"

    async def pause(self, node: str) -> None:
        self.states[node] = "paused"

    async def resume(self, node: str) -> None:
        self.states[node] = "running"

    async def state(self, node: str) -> str:
        return self.states[node]

    async def limit_cpu(self, node: str, share: float) -> None:
        if self.obeys("limit_cpu"):
            self.limited[node]["cpu_share"] = share

    async def limit_memory(self, node: str, mebibytes: int) -> None:
        if self.obeys("limit_memory"):
            self.limited[node]["memory_mib"] = mebibytes

    async def freeze(self, node: str) -> None:
        if self.obeys("freeze"):
            self.limited[node]["frozen"] = 1

    async def thaw(self, node: str) -> None:
        self.limited[node]["frozen"] = 0

    async def limits(self, node: str) -> dict[str, float]:
        return dict(self.limited[node])

    # disks

    async def power_off(self, node: str) -> int:
        await self.kill(node)
        return 0

    async def break_disk(self, node: str, kind: str, nth: int = 1) -> str:
        if not self.obeys("break_disk"):
            raise InfrastructureError(f"{node}: its disk should be {kind}, but a test write: written.")
        self.broken[node] = kind
        self.states[node] = "stopped"
        return f"a test write: {kind}"

    async def repair_disk(self, node: str) -> DiskRepair:
        if not self.obeys("repair_disk"):
            raise InfrastructureError(f"{node}: its disk should have recovered.")
        self.broken.pop(node, None)
        return DiskRepair("a test write: written")

    async def corrupt(self, node: str, path: str, kind: str, amount: int, seed: int) -> str:
        assert self.states[node] == "stopped"
        self.damaged.append(node)
        return f"log-1: {kind} {amount}"

    # clocks

    def _current_offset_ns(self, node: str) -> float:
        elapsed_s = asyncio.get_running_loop().time() - self.since[node]
        return self.offsets[node] + elapsed_s * self.rates[node] * 1000  # 1 ppm gains 1,000 ns a second

    async def offset_ns(self, node: str) -> int:
        return int(self._current_offset_ns(node))

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        if self.obeys("set_offset_ns"):
            self.offsets[node] = offset_ns
            self.since[node] = asyncio.get_running_loop().time()

    async def set_rate_ppm(self, node: str, ppm: int) -> None:
        if self.obeys("set_rate_ppm"):
            self.offsets[node] = self._current_offset_ns(node)
            self.since[node] = asyncio.get_running_loop().time()
            self.rates[node] = ppm

    async def freeze_clock(self, node: str, on: bool) -> None:
        await self.set_rate_ppm(node, -1_000_000 if on else 0)


def run_virtual(work: Coroutine[Any, Any, Any]) -> Any:
    """Run on virtual time."""
    loop = SimEnvironment(1).new_event_loop()
    try:
        return loop.run_until_complete(work)
    finally:
        loop.run_until_complete(cancel_repeating_faults())  # a pending task would log an error in some later test
        loop.close()
