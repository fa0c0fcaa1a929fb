"""CPU and memory limits, which the engine applies to the container of each program."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.supervised import NodeProcesses

PERIOD_US: Final = 100_000
PERIOD_US_MAX: Final = 1_000_000
NO_QUOTA: Final = -1
MEBIBYTE: Final = 1 << 20
MEMORY_MIB_MIN: Final = 6.0
"""The engine rejects a lower limit, so a container counts as using at least this much."""
NO_LIMIT_BYTES: Final = 1 << 62
"""The engine cannot remove a memory limit, but it accepts one that is larger than any memory."""


class DockerProcesses(NodeProcesses):
    """Also implements `LimitsProcesses` of `interfaces.protocols`.

    The limit of a node is divided among its programs, because their containers have no common control group.
    """

    _nodes: Mapping[str, DockerNode]

    async def limit_cpu(self, node: str, share: float) -> None:
        programs = self._list_programs(node)
        # The kernel rejects a quota below 1 ms. So a smaller fraction gets a longer period, and not a smaller quota.
        period_us = min(PERIOD_US * len(programs), PERIOD_US_MAX)
        quota_us = NO_QUOTA
        if share:
            quota_us = int(share / len(programs) * period_us)
        for program in programs:
            await self._nodes[node].limit(program, cpu_period=period_us, cpu_quota=quota_us)

    async def limit_memory(self, node: str, mebibytes: int) -> None:
        programs = self._list_programs(node)
        limit_bytes = mebibytes * MEBIBYTE if mebibytes else NO_LIMIT_BYTES
        limits = dict.fromkeys(programs, limit_bytes)
        if mebibytes and len(programs) > 1:
            # Each program keeps what it uses, and gets an equal part of the rest.
            used = [reading["memory_used_mib"] for reading in await self._read_all(node)]
            spare = (mebibytes - sum(used)) / len(programs)
            for program, used_mib in zip(programs, used, strict=True):
                limits[program] = round((used_mib + spare) * MEBIBYTE)
        for program, limit in limits.items():
            await self._nodes[node].limit(program, mem_limit=limit, memswap_limit=limit)

    async def limits(self, node: str) -> Mapping[str, float]:
        total = Counter[str]()
        for reading in await self._read_all(node):
            total.update(reading)
        return dict(total)

    async def _read_all(self, node: str) -> list[dict[str, float]]:
        """The engine takes about a second for the statistics of a container, so query all concurrently."""
        return await asyncio.gather(*(self._read(node, program) for program in self._list_programs(node)))

    def _list_programs(self, node: str) -> list[str]:
        return [program.name for program in self._nodes[node].select(self._program)]

    async def _read(self, node: str, program: str) -> dict[str, float]:
        server = self._nodes[node]
        limits = {**server.containers[program].limits, "cpu_quota": 0}
        limits |= await server.read_cpu_limit(program)  # the quota counts only if the engine confirms it
        reading = read_limits(limits, await server.read_usage(program))
        reading["memory_used_mib"] = max(reading["memory_used_mib"], MEMORY_MIB_MIN)
        return reading


def read_limits(limits: Mapping[str, int], usage: Mapping[str, Any]) -> dict[str, float]:
    """Convert the configured limits and the engine's statistics for `LimitsProcesses.limits`; 0 means no limit.

    >>> memory = {"limit": 67108864, "usage": 33554432}
    >>> cpu = {"throttling_data": {"throttled_time": 5000000}}
    >>> read_limits({"cpu_quota": 20000, "mem_limit": 67108864}, {"memory_stats": memory, "cpu_stats": cpu})
    {'cpu_share': 0.2, 'memory_mib': 64.0, 'memory_used_mib': 32.0, 'throttled_ms': 5.0}
    """
    memory = usage.get("memory_stats", {})
    throttled_ns = usage.get("cpu_stats", {}).get("throttling_data", {}).get("throttled_time", 0)
    quota_us = max(0, limits.get("cpu_quota", 0))  # NO_QUOTA is negative
    period_us = limits.get("cpu_period") or PERIOD_US
    has_memory_limit = limits.get("mem_limit", NO_LIMIT_BYTES) < NO_LIMIT_BYTES
    limit_bytes = memory.get("limit", 0) if has_memory_limit else 0
    return {
        "cpu_share": quota_us / period_us,
        "memory_mib": limit_bytes / MEBIBYTE,
        "memory_used_mib": memory.get("usage", 0) / MEBIBYTE,
        "throttled_ms": throttled_ns / 1e6,
    }
