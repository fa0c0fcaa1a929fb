"""Counts how often servers run into a fault, to show that it reached the product.

Our probes show that a link is blocked or a clock is wrong. They do not show that the servers use that link or read that
clock. If the environment can count the servers' own encounters, the event that heals the fault reports them:

    {"fault": "port-1", ..., "reached": false, "evidence": ["6 links probed, all pass again", "no packet ... met it"]}

If no server ran into the fault, but it was too short to expect that, the event has `"unmet": true` instead.
The same applies if the count is unknown, and the fault has no other evidence.

A *bystander* is a service that clients do not call and faults do not target. It may be on the path of every request, or
only collect metrics. If all packets that met a fault were from or to one, the event has `"only_bystanders": true`, and
`observations/fault_effects.py` checks whether the fault affected the clients.

Limitations: overlapping link faults share one count. If a server is down when the fault is healed, the fault may have
killed it, so a count of zero is not reported.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence, Set
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import on_each_node
from splitbrain.interfaces.protocols import Cluster
from splitbrain.observations.faults import ONLY_BYSTANDERS

GRACE_S: Final = 1.0


@runtime_checkable
class CountsEncounters(Protocol):
    """A fault interface that counts how often servers run into its faults.

    Attributes:
        encounter: Evidence for a positive count, as a format string: "packets of servers that met it: {}".
        no_encounter: Evidence for a count of zero, with advice if there is any.
    """

    encounter: str
    no_encounter: str

    async def count_encounters(self, nodes: Sequence[str]) -> int | None:
        """Return the total for these nodes so far; None if no countable fault is active on them."""


@runtime_checkable
class CountsConnectionPackets(Protocol):
    """A network that can distinguish some of the servers' packets from our probes."""

    async def count_connection_packets(self) -> int:
        """Return how many packets of established TCP connections the active faults have dropped or queued."""


@runtime_checkable
class CountsByNode(Protocol):
    """A network that knows between which nodes the packets went."""

    def counting_without(self, nodes: Set[str]) -> CountsEncounters:
        """Return a counter that ignores the packets from and to these nodes."""


class EncounterResult(NamedTuple):
    """Whether a fault reached the servers. `reached` is None if it did not, but was too short to expect that."""

    reached: bool | None
    evidence: str
    only_bystanders: bool = False


class Encounters:
    """Counts the encounters during one fault. Build it with `build_encounters`.

    Args:
        counter: None if they cannot be counted.
        of_others: Counts the same without the packets of bystanders; None if there are no bystanders.
    """

    def __init__(
        self,
        cluster: Cluster,
        counter: CountsEncounters | None,
        *,
        is_disk_fault: bool,
        of_others: Encounters | None = None,
    ) -> None:
        self._cluster = cluster
        self._counter = counter
        self._is_disk_fault = is_disk_fault
        self._of_others = of_others
        self._count_at_start: int | None = None
        self._began_s = asyncio.get_running_loop().time()
        self._injected_s = self._began_s

    async def start_counting(self, nodes: Sequence[str]) -> None:
        """Call this after the probes that verify the injection, so that they are not counted."""
        if self._is_disk_fault:
            self._count_at_start = 0  # a disk counts only the servers' calls, so those during the injection count too
        else:
            self._count_at_start = await self._read_count(nodes)
        self._injected_s = asyncio.get_running_loop().time()
        if self._of_others is not None:
            await self._of_others.start_counting(nodes)

    async def find_result(self, nodes: Sequence[str]) -> EncounterResult | None:
        """Find out whether the fault, which is about to be healed, reached the servers; None if that is unknown."""
        before = self._count_at_start
        now = await self._read_count(nodes)
        if self._counter is None or now is None:
            return None

        if before is None:
            # Our probes are not over, and only the packets of connections are certainly the servers'.
            count = await self._count_connection_packets()
            if count == 0:
                return None
        elif now > before:
            count = now - before
        elif now < before or not await self._are_all_running(nodes):
            return None  # another link fault has reset the counter, or this fault may have killed a server
        else:
            count = await self._count_connection_packets()

        if count > 0:
            evidence = self._counter.encounter.format(f"{count:,}")
            return EncounterResult(
                reached=True, evidence=evidence, only_bystanders=await self._has_spared_others(nodes)
            )
        reached = None if self._is_early() else False
        return EncounterResult(reached=reached, evidence=self._counter.no_encounter)

    async def _has_spared_others(self, nodes: Sequence[str]) -> bool:
        """Whether there are bystanders, and no packet between the other nodes is known to have met the fault."""
        if self._of_others is None:
            return False
        result = await self._of_others.find_result(nodes)
        return result is None or not result.reached

    async def _count_connection_packets(self) -> int:
        """Count the servers' packets that met the fault during our probes. TCP may not resend them before it ends."""
        if not isinstance(self._counter, CountsConnectionPackets):
            return 0
        try:
            return await self._counter.count_connection_packets()
        except InfrastructureError:  # an unreachable node is reported elsewhere
            return 0

    def _is_early(self) -> bool:
        """Whether it is too early to expect an encounter: TCP retransmits with exponential backoff."""
        active_s = asyncio.get_running_loop().time() - self._began_s
        injection_s = self._injected_s - self._began_s
        return active_s < 2 * injection_s + GRACE_S

    async def _read_count(self, nodes: Sequence[str]) -> int | None:
        if self._counter is None:
            return None
        try:
            return await self._counter.count_encounters(nodes)
        except InfrastructureError:  # an unreachable node is reported elsewhere
            return None

    async def _are_all_running(self, nodes: Sequence[str]) -> bool:
        if self._cluster.processes is None:
            return True
        states = await on_each_node(nodes, self._cluster.processes.state)
        return all(state == "running" for state in states)


def build_encounters(cluster: Cluster, needs: Set[str], bystanders: Set[str] = frozenset()) -> Encounters:
    """Prepare to count the encounters with a fault that is about to be injected.

    Args:
        needs: The fault's `FaultKind.needs`, which select the fault interface to query.
        bystanders: Their packets are counted separately from those of the other nodes.
    """
    counter = _find_counting_interface(cluster, needs)
    is_disk_fault = "disks" in needs
    of_others = None
    if bystanders and isinstance(counter, CountsByNode):
        of_others = Encounters(cluster, counter.counting_without(bystanders), is_disk_fault=is_disk_fault)
    return Encounters(cluster, counter, is_disk_fault=is_disk_fault, of_others=of_others)


def _find_counting_interface(cluster: Cluster, needs: Set[str]) -> CountsEncounters | None:
    for name in sorted(needs & {"net", "clocks", "disks"}):
        interface = getattr(cluster, name)
        if isinstance(interface, CountsEncounters):
            return interface
    return None


def with_evidence(value: Mapping[str, Any], result: EncounterResult) -> dict[str, Any]:
    """Add the result of `Encounters.find_result` to the value of the event that heals a fault."""
    extended = dict(value)
    if result.reached is None:
        extended["unmet"] = True
    else:
        extended["reached"] = result.reached
    if result.only_bystanders:
        extended[ONLY_BYSTANDERS] = True
    evidence = value.get("evidence", [])
    if isinstance(evidence, str):
        evidence = [evidence]
    extended["evidence"] = [*evidence, result.evidence]
    return extended
