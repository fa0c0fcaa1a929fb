"""Limits of processor and memory, which the engine applies to the container of each program."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.supervised import NodeProcesses

PERIOD_US: Final = 100_000
PERIOD_US_MAX: Final = 1_000_000
MEBIBYTE: Final = 1 << 20
MEMORY_MIB_MIN: Final = 6.0
"""The engine refuses a lower limit, so a container counts as using at least this much."""
NO_LIMIT_BYTES: Final = 1 << 62
"""The engine cannot remove a memory limit, but it accepts one that is larger than any memory."""


class DockerProcesses(NodeProcesses):
    """Also implements `LimitsProcesses` and `TellsLimits` of `interfaces.protocols`.

    The limit of a node is divided among its programs, because their containers have no common control group.
    """

    _nodes: Mapping[str, DockerNode]

    async def limit_cpu(self, node: str, share: float) -> None:
        programs = self._programs_of(node)
        # The kernel refuses a quota below 1 ms. So a smaller share gets a longer period, and not a smaller quota.
        period_us = min(PERIOD_US * len(programs), PERIOD_US_MAX)
        quota_us = int(share / len(programs) * period_us) if share else -1
        for program in programs:
            await self._nodes[node].limit(program, cpu_period=period_us, cpu_quota=quota_us)

    async def limit_memory(self, node: str, mebibytes: int) -> None:
        programs = self._programs_of(node)
        limits = dict.fromkeys(programs, mebibytes * MEBIBYTE or NO_LIMIT_BYTES)
        if mebibytes and len(programs) > 1:
            # Each program keeps what it uses, and gets an equal part of the rest.
            used = [read["memory_used_mib"] for read in await self._read_all(node)]
            spare = (mebibytes - sum(used)) / len(programs)
            for program, used_mib in zip(programs, used, strict=True):
                limits[program] = round((used_mib + spare) * MEBIBYTE)
        for program, limit in limits.items():
            await self._nodes[node].limit(program, mem_limit=limit, memswap_limit=limit)

    async def limits(self, node: str) -> Mapping[str, float]:
        total = Counter[str]()
        for read in await self._read_all(node):
            total.update(read)
        return dict(total)

    async def _read_all(self, node: str) -> list[dict[str, float]]:
        """The engine takes about a second for the statistics of a container, so ask for all at once."""
        return await asyncio.gather(*(self._read(node, program) for program in self._programs_of(node)))

    def _programs_of(self, node: str) -> list[str]:
        return [program.name for program in self._nodes[node].select(self._program)]

    async def _read(self, node: str, program: str) -> dict[str, float]:
        server = self._nodes[node]
        limits = {**server.containers[program].limits, "cpu_quota": 0, **await server.cpu_limit(program)}
        read = read_limits(limits, await server.usage(program))
        read["memory_used_mib"] = max(read["memory_used_mib"], MEMORY_MIB_MIN)
        return read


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
        "cpu_share": max(0, limits.get("cpu_quota", 0)) / (limits.get("cpu_period") or PERIOD_US),
        "memory_mib": memory.get("limit", 0) / MEBIBYTE if limited else 0.0,
        "memory_used_mib": memory.get("usage", 0) / MEBIBYTE,
        "throttled_ms": throttled / 1e6,
    }
