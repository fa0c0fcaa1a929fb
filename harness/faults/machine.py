"""CPU limits, memory limits and frozen machines. The evidence is the limit that the environment reports."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from splitbrain.harness.faults.fault import (
    Evidence,
    FaultContext,
    FaultKind,
    Nodes,
    describe_nodes,
    on_each_node,
    sample_log_uniform,
)
from splitbrain.interfaces.protocols import FreezesMachines, LimitsProcesses
from splitbrain.verdicts.fault_facts import RESUMES, Verbs

CPU_SHARES: Final = (0.02, 0.3)
"""Range of the CPU limit, as a fraction of one core. Sampled log-uniformly."""
TOLERANCE: Final = 0.1
"""How far the effective limit may be from the one that was set, as a fraction of it."""
SPARE_MIB: Final = 4
"""Memory that is left to a machine beyond what it uses."""
MEMORY_MIB: Final = 64
"""The limit if the environment cannot measure how much memory is used."""
Limits = Mapping[str, Mapping[str, float]]
"""By node, what `LimitsProcesses.limits` returns."""


class SlowCpu:
    """Limits a whole machine to a fraction of one core."""

    def __init__(self, context: FaultContext) -> None:
        self._processes = context.interface(LimitsProcesses)
        self._random = context.random
        self._throttled_ms: dict[str, float] = {}

    async def inject(self, nodes: Nodes) -> Evidence:
        share = sample_log_uniform(self._random, CPU_SHARES)
        await on_each_node(nodes, lambda node: self._processes.limit_cpu(node, share))
        limits = await read_limits(self._processes, nodes)
        self._throttled_ms = _select_limit(limits, "throttled_ms")
        shares = _select_limit(limits, "cpu_share")
        text = ", ".join(f"{node} has {actual:.0%} of a core" for node, actual in shares.items())
        proven = bool(shares) and all(abs(actual - share) <= TOLERANCE * share for actual in shares.values())
        return Evidence(text, proven=proven, detail=f"{' '.join(nodes)} {share:.0%} of a core")

    async def heal(self, nodes: Nodes) -> Evidence:
        limits_before = await read_limits(self._processes, nodes)
        await on_each_node(nodes, lambda node: self._processes.limit_cpu(node, 0))
        texts = []
        for node, total_ms in _select_limit(limits_before, "throttled_ms").items():
            throttled_ms = total_ms - self._throttled_ms.get(node, 0.0)
            texts.append(f"{node} was throttled for {throttled_ms:.0f} ms")
        limits_after = await read_limits(self._processes, nodes)
        return _verify_healed(", ".join(texts), limits_after, "cpu_share")


class MemoryLimit:
    """Limits memory to slightly above current use. A server that outgrows it is killed, and restarted by `heal`."""

    def __init__(self, context: FaultContext) -> None:
        self._processes = context.interface(LimitsProcesses)

    async def inject(self, nodes: Nodes) -> Evidence:
        limits_before = await read_limits(self._processes, nodes)
        wanted_mib = {}
        for node in nodes:
            used_mib = limits_before[node].get("memory_used_mib")
            wanted_mib[node] = MEMORY_MIB if used_mib is None else math.ceil(used_mib) + SPARE_MIB
        await on_each_node(nodes, lambda node: self._processes.limit_memory(node, wanted_mib[node]))

        limits_after = await read_limits(self._processes, nodes)
        actual_mib = _select_limit(limits_after, "memory_mib")
        text = ", ".join(f"{node} has {limit:.0f} MiB" for node, limit in actual_mib.items())
        proven = bool(actual_mib) and all(abs(limit - wanted_mib[node]) <= 1 for node, limit in actual_mib.items())
        detail = ", ".join(f"{node} {wanted_mib[node]} MiB" for node in nodes)
        return Evidence(text, proven=proven, detail=detail)

    async def heal(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, lambda node: self._processes.limit_memory(node, 0))
        states_before = await on_each_node(nodes, self._processes.state)
        await on_each_node(nodes, self._processes.start)

        text = describe_nodes(nodes, [f"was {state}" for state in states_before])
        limits = await read_limits(self._processes, nodes)
        evidence = _verify_healed(text, limits, "memory_mib")
        states_after = await on_each_node(nodes, self._processes.state)
        return Evidence(evidence.text, proven=evidence.proven and set(states_after) == {"running"})


class Freeze:
    """Stops everything on a machine except its clocks."""

    def __init__(self, context: FaultContext) -> None:
        self._processes = context.interface(FreezesMachines)

    async def inject(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._processes.freeze)
        return await self._verify(nodes, frozen=True)

    async def heal(self, nodes: Nodes) -> Evidence:
        await on_each_node(nodes, self._processes.thaw)
        return await self._verify(nodes, frozen=False)

    async def _verify(self, nodes: Nodes, *, frozen: bool) -> Evidence:
        limits = await read_limits(self._processes, nodes)
        are_frozen = [bool(flag) for flag in _select_limit(limits, "frozen").values()]
        states = ["stands still" if is_frozen else "runs" for is_frozen in are_frozen]
        return Evidence(describe_nodes(nodes, states), proven=set(are_frozen) == {frozen})


async def read_limits(processes: LimitsProcesses, nodes: Nodes) -> Limits:
    """Read the effective limits on each node."""
    limits = await on_each_node(nodes, processes.limits)
    return dict(zip(nodes, limits, strict=True))


def _select_limit(limits: Limits, name: str) -> dict[str, float]:
    return {node: node_limits.get(name, 0.0) for node, node_limits in limits.items()}


def _verify_healed(text: str, limits: Limits, name: str) -> Evidence:
    """Return `text` as evidence. It verifies the step if no node has the limit `name` any more."""
    limited = [node for node, limit in _select_limit(limits, name).items() if limit]
    state = f"the limit is still in force on {' '.join(limited)}" if limited else "no limit now"
    return Evidence(f"{text}; {state}", proven=not limited)


CPU: Final = FaultKind(
    "throttle nodes to a fraction of a CPU core",
    needs={"processes", "limits"},
    family="resources",
    records_changes=True,
    make=SlowCpu,
    slot="cpu",
    targets_programs=True,
    real_event="Other processes compete for the CPU, or a container reaches its quota.",
    differs="Only the servers are slowed, not the kernel's work for them.",
)
MEMORY: Final = FaultKind(
    "limit the memory of nodes",
    needs={"processes", "limits"},
    family="resources",
    records_changes=True,
    make=MemoryLimit,
    holds=True,
    targets_programs=True,
    uses={"memory limit"},
    damage="while active",
    real_event="A container reaches its memory limit.",
    differs="The kernel kills a process that needs more. No allocation fails, and nothing is swapped.",
)
FREEZE: Final = FaultKind(
    "suspend whole nodes",
    needs={"processes", "freezes"},
    records_changes=True,
    make=Freeze,
    holds=True,
    effect="pauses",
    noun="freeze",
    verbs=Verbs(start=("is frozen", "are frozen"), end=RESUMES),
    real_event="A hypervisor suspends or migrates a virtual machine.",
    differs="Clocks keep running. Available only in the simulation.",
)
