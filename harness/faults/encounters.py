"""Counts how often servers run into a fault, to show that it reached the product.

Our probes show that a link is cut or a clock is wrong. They do not show that the servers use that link or read that
clock. If the environment can count the servers' own encounters, the event that lifts the fault reports them:

    {"fault": "port-1", ..., "reached": false, "evidence": ["6 links probed, all pass again", "no packet ... met it"]}

A fault that nothing met, but that was too short to expect it, has `"unmet": true` instead.

Limits: overlapping link faults share one count. If a server is down when the fault is lifted, the fault may have killed
it, so a count of zero is not reported.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence, Set
from typing import Any, Final, Protocol, runtime_checkable

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.interfaces.protocols import Cluster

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
        """The total for these nodes so far; None if no countable fault is active on them."""


@runtime_checkable
class CountsConnectionPackets(Protocol):
    """A network that can tell some of the servers' packets from our probes."""

    async def count_connection_packets(self) -> int:
        """How many packets of established TCP connections the faults in force have dropped or queued."""


class Encounters:
    """Counts the encounters during one fault.

    Args:
        cluster: The cluster under test.
        needs: The fault's `FaultKind.needs`, which select the fault interface to ask.
    """

    def __init__(self, cluster: Cluster, needs: Set[str]) -> None:
        interfaces = (getattr(cluster, need) for need in sorted(needs & {"net", "clocks", "disks"}))
        self._interface = next((candidate for candidate in interfaces if isinstance(candidate, CountsEncounters)), None)
        self._cluster = cluster
        self._is_disk_fault = "disks" in needs
        self._count: int | None = None
        self._began_s = self._injected_s = asyncio.get_running_loop().time()

    async def injected(self, nodes: Sequence[str]) -> None:
        """Start counting. Call this after the probes that prove the injection, so that they are not counted."""
        if self._is_disk_fault:
            self._count = 0  # a disk counts only the servers' calls, and those during the injection met it, too
        else:
            self._count = await self._read_count(nodes)
        self._injected_s = asyncio.get_running_loop().time()

    async def until_now(self, nodes: Sequence[str]) -> tuple[bool | None, str] | None:
        """Whether the fault, which is about to be lifted, reached the servers, and the evidence; None if not counted.

        The answer is None, too, if nothing met the fault, but it was too short to expect that.
        """
        before = self._count
        now = await self._read_count(nodes)
        if self._interface is None or now is None:
            return None
        if before is None:  # the probes are not over, and only the packets of connections are certainly the servers'
            count = await self._count_connection_packets()
            return (True, self._interface.encounter.format(f"{count:,}")) if count else None
        if now > before:
            return True, self._interface.encounter.format(f"{now - before:,}")
        if now < before or not await self._are_all_running(nodes):
            return None  # now < before: another link fault reset the counter
        if count := await self._count_connection_packets():
            return True, self._interface.encounter.format(f"{count:,}")
        return None if self._is_early() else False, self._interface.no_encounter

    async def _count_connection_packets(self) -> int:
        """What met the fault while it was being probed. TCP may not send that again before the fault is lifted."""
        if not isinstance(self._interface, CountsConnectionPackets):
            return 0
        try:
            return await self._interface.count_connection_packets()
        except InfrastructureError:  # an unreachable node is reported elsewhere
            return 0

    def _is_early(self) -> bool:
        """Whether it is too early to expect an encounter: TCP retransmits with exponential backoff."""
        in_force_s = asyncio.get_running_loop().time() - self._began_s
        return in_force_s < 2 * (self._injected_s - self._began_s) + GRACE_S

    async def _read_count(self, nodes: Sequence[str]) -> int | None:
        if self._interface is None:
            return None
        try:
            return await self._interface.count_encounters(nodes)
        except InfrastructureError:  # an unreachable node is reported elsewhere
            return None

    async def _are_all_running(self, nodes: Sequence[str]) -> bool:
        if self._cluster.processes is None:
            return True
        return {*await asyncio.gather(*map(self._cluster.processes.state, nodes))} <= {"running"}


def with_evidence(value: Mapping[str, Any], reached: tuple[bool | None, str]) -> dict[str, Any]:
    """Add the result of `Encounters.until_now` to the value of the event that lifts a fault."""
    evidence = value.get("evidence", [])
    outcome = {"unmet": True} if reached[0] is None else {"reached": reached[0]}
    return {
        **value,
        **outcome,
        "evidence": [*([evidence] if isinstance(evidence, str) else evidence), reached[1]],
    }
