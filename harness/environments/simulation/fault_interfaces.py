"""The fault interfaces of a simulated cluster. `splitbrain/interfaces/protocols.py` documents their methods.

Limitations: the simulation does not track memory, so `limit_memory` is rejected. Servers receive no signals, so `stop`
kills the server between two callbacks.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, Literal, get_args

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.simulation.disk_failures import DISK_FAULTS, SINGLE_FAILURES, DiskFault
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.network import ROUND_TRIP_GAP_S
from splitbrain.harness.environments.simulation.node import SimNode
from splitbrain.interfaces.protocols import DiskRepair, Link, LinkShape, ProcessState
from splitbrain.randomness.streams import Streams

DAMAGES: Final = ("truncate", "bitflip")


class SimNet:
    """Implements `Net`, `ShapesLinks`, `ClogsLinks` and `BlocksPorts`."""

    encounter = "server-to-server messages affected: {}"
    no_encounter = "no server-to-server message was affected (they may use other ports)"

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop
        self._network = loop.network

    async def cut(self, links: Iterable[Link]) -> None:
        self._network.set_partitioned(self._record_links("cut", links))

    async def heal(self) -> None:
        self._network.set_partitioned(self._record_links("cut", ()))

    async def reaches(self, source: str, destination: str) -> bool:
        return await self._network.probe(source, destination)

    def shapes(self) -> frozenset[str]:
        return frozenset(LinkShape.__struct_fields__)

    async def shape(self, links: Mapping[Link, LinkShape]) -> None:
        self._record_links("shape", links)
        self._network.set_shapes(links)

    async def round_trip_ms(self, source: str, destination: str, count: int) -> list[float | None]:
        times: list[float | None] = []
        for _ in range(count):
            times.append(await self._network.round_trip_ms(source, destination))
            await asyncio.sleep(ROUND_TRIP_GAP_S)
        return times

    async def echoes(self, source: str, destination: str, count: int, over_ms: float = 0.0) -> list[int]:
        return await self._network.echoes(source, destination, count)

    async def clog(self, links: Iterable[Link]) -> None:
        self._network.set_clogs(self._record_links("clog", links))

    async def cut_port(self, links: Iterable[Link], port: int, *, reset: bool = False) -> None:
        self._network.set_blocked_ports(self._record_links(f"cut port {port}", links), port, reset=reset)

    async def resets(self, links: Iterable[Link]) -> None:
        self._network.set_resets(self._record_links("reset", links))

    async def count_encounters(self, nodes: Sequence[str]) -> int:
        return self._network.count_encounters()

    async def count_connection_packets(self) -> int:
        return self._network.count_dropped_segments()

    async def connects(self, source: str, destination: str, port: int) -> Literal["open", "refused", "silent"]:
        return await self._network.try_port(source, destination, port)

    def _record_links(self, what: str, links: Iterable[Link]) -> list[Link]:
        links_in_order = sorted(links)
        text = ", ".join(f"{source}>{destination}" for source, destination in links_in_order) or "none"
        self._loop.note("net", "control", f"{what}: {text}")
        return links_in_order


class SimProcesses:
    """Implements `Processes`, `StopsProcesses`, `LimitsProcesses` and `FreezesMachines`."""

    def __init__(self, nodes: Mapping[str, SimNode]) -> None:
        self._nodes = nodes

    async def kill(self, node: str) -> None:
        await self._nodes[node].kill()

    async def stop(self, node: str) -> bool:
        """A simulated server has no handler for SIGTERM, so that ends it immediately."""
        self._nodes[node].crash_now(power=False)
        return False

    async def start(self, node: str) -> None:
        """Power on and start the server. If the world crashes recoveries, wait until one succeeds."""
        host = self._nodes[node]
        host.start()
        if host.loop.world.recovery_crashes:
            await host.wait_until_recovered()

    async def pause(self, node: str) -> None:
        self._nodes[node].pause()

    async def resume(self, node: str) -> None:
        self._nodes[node].resume()

    async def state(self, node: str) -> ProcessState:
        return self._nodes[node].state()

    async def limit_cpu(self, node: str, share: float) -> None:
        self._nodes[node].limit_cpu(share)

    async def limit_memory(self, node: str, mebibytes: int) -> None:
        if mebibytes:
            raise InfrastructureError(f"The memory of {node} cannot be limited: the simulation does not track it.")

    async def freeze(self, node: str) -> None:
        self._nodes[node].freeze(on=True)

    async def thaw(self, node: str) -> None:
        self._nodes[node].freeze(on=False)

    async def limits(self, node: str) -> Mapping[str, float]:
        host = self._nodes[node]
        return {
            "cpu_share": host.cpu_share,
            "memory_mib": 0.0,
            "throttled_ms": host.throttled_ns / 1e6,
            "frozen": float(host.frozen),
        }


class SimDisks:
    """Implements `Disks` and `BreaksDisks`."""

    encounter = "disk calls affected: {}"
    no_encounter = "no disk call failed during the fault"

    def __init__(self, nodes: Mapping[str, SimNode]) -> None:
        self._nodes = nodes
        self._latest_faults: dict[str, str] = {}

    async def power_off(self, node: str) -> int:
        return await self._nodes[node].power_off()

    async def break_disk(self, node: str, kind: str, nth: int = 1) -> str:
        """Replaces any earlier fault on this disk."""
        if kind not in DISK_FAULTS:
            raise InfrastructureError(f"Unknown disk fault {kind!r}; choose from {', '.join(get_args(DiskFault))}.")
        host = self._nodes[node]
        host.repair_disk()
        host.disk_failures.fault = kind  # type: ignore[assignment]  # checked above
        host.loop.note("disk", node, f"breaks: {kind}")
        host.disk_failures.calls_left = nth
        self._latest_faults[node] = kind
        return self._describe_test_write(host) + (f" at attempt {nth}" if nth > 1 else "")

    async def count_encounters(self, nodes: Sequence[str]) -> int | None:
        """The number of single calls that have failed on these nodes; None for other faults."""
        if not all(self._latest_faults.get(node) in SINGLE_FAILURES for node in nodes):
            return None
        return sum(self._nodes[node].disk_failures.calls_left == 0 for node in nodes)

    async def repair_disk(self, node: str) -> DiskRepair:
        host = self._nodes[node]
        host.repair_disk()
        host.loop.note("disk", node, "repaired")
        return DiskRepair(self._describe_test_write(host))

    async def corrupt(self, node: str, path: str, kind: str, amount: int, seed: int) -> str:
        if kind not in DAMAGES:
            raise InfrastructureError(f"Unknown corruption type {kind!r}; choose {' or '.join(DAMAGES)}.")
        host = self._nodes[node]
        damage = host.disk.damage(path, kind, amount, Streams(seed).stream(f"corrupt/{node}"))
        if damage is None:
            raise InfrastructureError(f"{node} has no non-empty file that matches {path!r}.")
        host.loop.note("disk", node, damage)
        return damage

    @staticmethod
    def _describe_test_write(host: SimNode) -> str:
        """Describe what a write and a sync would do now."""
        failures = host.disk_failures
        error_number = failures.find_fault_errno("append") or failures.find_fault_errno("sync")
        if failures.fault == "hung":
            result = "no response"
        elif failures.fault == "slow":
            result = "done after 100 ms"
        elif failures.fault == "lying-fsync":
            result = "synced, but lost on power loss"
        elif error_number is not None:
            result = os.strerror(error_number)
        else:
            result = "done"
        return f"a test write on {host.name}: {result}"


class SimClocks:
    """Implements `Clocks` and `DriftsClocks`."""

    def __init__(self, nodes: Mapping[str, SimNode]) -> None:
        self._nodes = nodes

    async def offset_ns(self, node: str) -> int:
        return self._nodes[node].clock.offset_ns()

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        self._note(node, f"offset {offset_ns} ns")
        self._nodes[node].clock.set_offset_ns(offset_ns)

    async def set_rate_ppm(self, node: str, ppm: int) -> None:
        self._note(node, f"rate {ppm} ppm")
        self._nodes[node].clock.set_rate_ppm(ppm)

    async def freeze_clock(self, node: str, on: bool) -> None:
        event = "frozen" if on else "goes on"
        self._note(node, event)
        self._nodes[node].clock.freeze(on)

    def _note(self, node: str, what: str) -> None:
        self._nodes[node].loop.note("clock", node, what)
