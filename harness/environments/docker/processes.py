"""Process faults: the engine kills, pauses and limits the product's whole container."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.interfaces.protocols import ProcessState

PERIOD_US: Final = 100_000
MEBIBYTE: Final = 1 << 20
NO_LIMIT_BYTES: Final = 1 << 62
"""The engine cannot remove a memory limit, but it accepts one that is larger than any memory."""


class DockerProcesses:
    """Implements `Processes`, `StopsProcesses`, `LimitsProcesses` and `TellsLimits` of `interfaces.protocols`."""

    def __init__(self, nodes: Mapping[str, DockerNode]) -> None:
        self._nodes = nodes

    async def kill(self, node: str) -> None:
        await self._nodes[node].kill()

    async def start(self, node: str) -> None:
        await self._nodes[node].start()

    async def stop(self, node: str) -> None:
        await self._nodes[node].stop()

    async def pause(self, node: str) -> None:
        await self._nodes[node].pause()

    async def resume(self, node: str) -> None:
        await self._nodes[node].resume()

    async def state(self, node: str) -> ProcessState:
        return await self._nodes[node].state()

    async def limit_cpu(self, node: str, share: float) -> None:
        await self._nodes[node].limit(cpu_period=PERIOD_US, cpu_quota=int(share * PERIOD_US) if share else -1)

    async def limit_memory(self, node: str, mebibytes: int) -> None:
        limit = mebibytes * MEBIBYTE if mebibytes else NO_LIMIT_BYTES
        await self._nodes[node].limit(mem_limit=limit, memswap_limit=limit)

    async def limits(self, node: str) -> Mapping[str, float]:
        server = self._nodes[node]
        return read_limits(server.limits | {"cpu_quota": await server.cpu_quota()}, await server.usage())


def read_limits(limits: Mapping[str, int], usage: Mapping[str, Any]) -> dict[str, float]:
    """Convert the configured limits and the engine's statistics for `TellsLimits`; 0 means no limit.

    >>> memory = {"limit": 67108864, "usage": 33554432}
    >>> cpu = {"throttling_data": {"throttled_time": 5000000}}
    >>> read_limits({"cpu_quota": 20000, "mem_limit": 67108864}, {"memory_stats": memory, "cpu_stats": cpu})
    {'cpu_share': 0.2, 'memory_mib': 64.0, 'memory_used_mib': 32.0, 'throttled_ms': 5.0}
    """
    memory = usage.get("memory_stats", {})
    throttled = usage.get("cpu_stats", {}).get("throttling_data", {}).get("throttled_time", 0)
    limited = limits.get("mem_limit", NO_LIMIT_BYTES) < NO_LIMIT_BYTES
    return {
        "cpu_share": max(0, limits.get("cpu_quota", 0)) / PERIOD_US,
        "memory_mib": memory.get("limit", 0) / MEBIBYTE if limited else 0.0,
        "memory_used_mib": memory.get("usage", 0) / MEBIBYTE,
        "throttled_ms": throttled / 1e6,
    }
