"""CPU limits, memory limits and frozen machines. The evidence is the limit that the environment reports."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, describe_nodes, on_each_node
from splitbrain.harness.interfaces.protocols import FreezesMachines, LimitsProcesses, Processes, TellsLimits

CPU_SHARES: Final = (0.02, 0.3)
"""Range of the CPU limit, as a fraction of one core. Drawn log-uniformly."""
TOLERANCE: Final = 0.1
"""How far the limit in force may be from the one that was set, as a share of it."""
SPARE_MIB: Final = 4
"""Memory that is left to a machine beyond what it uses."""
MEMORY_MIB: Final = 64
"""The limit if the environment cannot measure how much memory is used."""
NO_EVIDENCE: Final = "this environment cannot measure which limits are in force"
Limits = Mapping[str, Mapping[str, float]]
"""By node, what `TellsLimits.limits` returns."""


class SlowCpu:
    """Limits a whole machine to a share of one core."""

    def __init__(self, context: FaultContext) -> None:
        self._processes, self._random = context.interface(LimitsProcesses), context.random
        self._throttled_ms: dict[str, float] = {}

    async def inject(self, nodes: Nodes) -> Evidence:
        share = math.exp(self._random.uniform(*map(math.log, CPU_SHARES)))
        await on_each_node(nodes, lambda node: self._processes.limit_cpu(node, share))
        limits = await read_limits(self._processes, nodes)
        self._throttled_ms = _select_limit(limits, "throttled_ms")
        shares = _select_limit(limits, "cpu_share")
        text = ", ".join(f"{node} has {actual:.0%} of a core" for node, actual in shares.items())
        proven = bool(shares) and all(abs(actual - share) <= TOLERANCE * share for actual in shares.values())
        return Evidence(text or NO_EVIDENCE, proven, detail=f"{' '.join(nodes)} {share:.0%} of a core")

    async def lift(self, nodes: Nodes) -> Evidence:
        throttled_ms = _select_limit(await read_limits(self._processes, nodes), "throttled_ms")
        await on_each_node(nodes, lambda node: self._processes.limit_cpu(node, 0))
        times = ", ".join(
            f"{node} was throttled for {total_ms - self._throttled_ms.get(node, 0.0):.0f} ms"
            for node, total_ms in throttled_ms.items()
        )
        return _prove_lifted(times, await read_limits(self._processes, nodes), "cpu_share")


class LittleMemory:
    """Limits memory to slightly above current use. A server that outgrows it is killed, and restarted by `lift`."""

    def __init__(self, context: FaultContext) -> None:
        self._processes = context.interface(LimitsProcesses)

    async def inject(self, nodes: Nodes) -> Evidence:
        used = await read_limits(self._processes, nodes)
        wanted = {
            node: math.ceil(used[node]["memory_used_mib"]) + SPARE_MIB
            if "memory_used_mib" in used.get(node, {})
            else MEMORY_MIB
            for node in nodes
        }
        await on_each_node(nodes, lambda node: self._processes.limit_memory(node, wanted[node]))
        limits = _select_limit(await read_limits(self._processes, nodes), "memory_mib")
        text = ", ".join(f"{node} has {limit:.0f} MiB" for node, limit in limits.items())
        proven = bool(limits) and all(abs(limit - wanted[node]) <= 1 for node, limit in limits.items())
        return Evidence(
            text or NO_EVIDENCE, proven, detail=describe_nodes(nodes, [f"{wanted[node]} MiB" for node in nodes])
        )

    async def lift(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, lambda node: self._processes.limit_memory(node, 0))
        before = await on_each_node(nodes, self._processes.state)
        await on_each_node(nodes, self._processes.start)
        states = describe_nodes(nodes, [f"was {state}" for state in before])
        evidence = _prove_lifted(states, await read_limits(self._processes, nodes), "memory_mib")
        running = set(await on_each_node(nodes, self._processes.state)) == {"running"}
        return Evidence(evidence.text, evidence.proven and running)


class Freeze:
    """Stops everything on a machine except its clocks."""

    def __init__(self, context: FaultContext) -> None:
        self._processes = context.interface(FreezesMachines)

    async def inject(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._processes.freeze)
        return await self._read(nodes, frozen=True)

    async def lift(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._processes.thaw)
        return await self._read(nodes, frozen=False)

    async def _read(self, nodes: Nodes, *, frozen: bool) -> Evidence:
        flags = _select_limit(await read_limits(self._processes, nodes), "frozen")
        text = ", ".join(f"{node} {'stands still' if stands_still else 'runs'}" for node, stands_still in flags.items())
        return Evidence(text or NO_EVIDENCE, bool(flags) and all(bool(value) == frozen for value in flags.values()))


async def read_limits(processes: Processes, nodes: Nodes) -> Limits:
    """The limits in force on each node; {} if the environment cannot measure them."""
    if not isinstance(processes, TellsLimits):
        return {}
    return dict(zip(nodes, await on_each_node(nodes, processes.limits), strict=True))


def _select_limit(limits: Limits, name: str) -> dict[str, float]:
    return {node: node_limits.get(name, 0.0) for node, node_limits in limits.items()}


def _prove_lifted(text: str, limits: Limits, name: str) -> Evidence:
    """Evidence that no node has the limit `name` any more."""
    if not limits:
        return Evidence(NO_EVIDENCE, proven=False)
    limited = [node for node, limit in _select_limit(limits, name).items() if limit]
    state = f"the limit is still in force on {' '.join(limited)}" if limited else "no limit now"
    return Evidence(f"{text}; {state}", proven=not limited)


CPU: Final = FaultKind(
    "limit nodes to a share of a core", {"processes", "limits"}, SlowCpu, slot="cpu", hits_programs=True
)
MEMORY: Final = FaultKind(
    "leave nodes little memory", {"processes", "limits"}, LittleMemory, holds=True, hits_programs=True
)
FREEZE: Final = FaultKind("stop everything on a node", {"processes", "freezes"}, Freeze, holds=True)
