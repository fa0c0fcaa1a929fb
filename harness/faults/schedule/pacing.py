"""Measures how fast a system elects and recovers, so that scenarios adapt to its speed.

    isolate leader ├── successor elected ── its first write ── duration_s ──┤ first write ── pause ──├ next scenario

The system serves when a write is acknowledged. After a long outage, the next scenario pauses about as long. So a system
that recovers slowly gets fewer faults, and still has time to serve. On real nodes, where seconds count, that pause ends
once the cluster has recovered: all nodes that took writes before take them again. A new cluster gets such a pause
too, since it may be slow at first. Every wait is bounded, so even a system that never elects or recovers gets faults.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from splitbrain.generator.timing import SECOND_NS
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan.script import PlannedFault

WAIT_SHARE: Final = 1 / 3
"""The largest fraction of the main phase that one wait may take."""
FAILOVER_ELECTIONS: Final = 4
"""How many election times to wait for a successor. Outside a scenario, the wait is capped at twice WAIT_SHARE.
`failovers.py` sets the limits of the first failover."""
ELECTION_NS_MAX: Final = 120 * SECOND_NS
USUAL_OUTAGE_NS: Final = SECOND_NS
"""An outage up to this length causes no extra pause."""
REST_DECAY: Final = 2 / 3
"""The fraction of an extra pause that carries over, so that long and short pauses do not alternate."""
RESTED_WRITES: Final = 30
RECOVERED_WRITES: Final = 8
"""How many writes a real cluster must acknowledge before its first pause ends early, and before a later one does."""
HIDDEN_ELECTION_SHARE: Final = 0.2
"""Where no leader can be seen, an election is assumed to take at least this fraction of the longest wait for one."""


class Pace(msgspec.Struct, frozen=True, kw_only=True):
    """How fast the system has been so far, and how long the script therefore waits. Times are in nanoseconds.

    Attributes:
        wait_max_ns: The limit of every wait, except as FAILOVER_ELECTIONS says.
        elect_ns: How long to wait for a successor.
        recover_ns: How long to wait for service after a scenario.
        elects: Whether the system fails over automatically.
        longest_election_ns: None before the first election.
        written_ns: When the last write was acknowledged.
        outage_ns: The longest time between two acknowledged writes since the last recovery.
        rest_ns: The extra pause before the next scenario, because of recent outages.
        may_end_pause_early: Whether that pause ends once the cluster has recovered.
        recoveries: How often the system has begun to serve, including its first write.
        rest_writes, rest_nodes: How many writes were acknowledged since the last recovery, and by which nodes.
        writing_nodes: The most nodes that have acknowledged writes in one pause.
        rested_ns: When the cluster had recovered; None if it has not since the last recovery.
    """

    wait_max_ns: int
    elect_ns: int
    recover_ns: int
    elects: bool = True
    longest_election_ns: int | None = None
    written_ns: int = 0
    outage_ns: int = 0
    rest_ns: int = 0
    may_end_pause_early: bool = False
    recoveries: int = 0
    rest_writes: int = 0
    rest_nodes: frozenset[str | None] = frozenset()
    writing_nodes: int = 0
    rested_ns: int | None = None

    @classmethod
    def of(cls, lifecycle: Lifecycle, time_limit_s: float, *, is_real: bool = False) -> Pace:
        """Return the pace to assume before anything is measured, in a main phase of this length."""
        wait_max_ns = to_ns(time_limit_s * WAIT_SHARE)
        return cls(
            wait_max_ns=wait_max_ns,
            elect_ns=min(wait_max_ns, to_ns(lifecycle.elect_s)),
            recover_ns=min(wait_max_ns, to_ns(lifecycle.recovery.seconds)),
            elects=lifecycle.elects,
            may_end_pause_early=is_real,
        )

    @property
    def spare_ns(self) -> int:
        """Ample time for one more election."""
        return 3 * (self.longest_election_ns or 0) + USUAL_OUTAGE_NS

    def limit_wait_ns(self, fault: PlannedFault) -> int:
        """Return how long a fault waits for its `until` event."""
        if fault.is_first_failover:
            return to_ns(fault.wait_s)
        if not fault.scenario:
            return min(FAILOVER_ELECTIONS * self.elect_ns, 2 * self.wait_max_ns) if self.elects else 0
        if fault.until == "elected" and self.longest_election_ns is not None:
            # Not every such fault causes an election, so it waits only as long as one would take.
            return min(self.elect_ns, 2 * self.longest_election_ns)
        return self.elect_ns

    def with_election(self, took_ns: int) -> Pace:
        longest_ns = max(took_ns, self.longest_election_ns or 0)
        elect_ns = max(self.elect_ns, 2 * longest_ns)
        return replace(self, longest_election_ns=longest_ns, elect_ns=min(elect_ns, self.wait_max_ns))

    def without_election(self) -> Pace:
        """Wait twice as long next time, unless the system has shown how long it needs, or never elects."""
        if self.longest_election_ns is not None or not self.elects:
            return self
        return replace(self, elect_ns=min(2 * self.elect_ns, self.wait_max_ns, ELECTION_NS_MAX))

    def with_write(self, now_ns: int) -> Pace:
        return replace(self, written_ns=now_ns, outage_ns=max(self.outage_ns, now_ns - self.written_ns))

    def with_recovery(self) -> Pace:
        rest_ns = max(self.outage_ns - USUAL_OUTAGE_NS, round(self.rest_ns * REST_DECAY))
        rest_ns = min(rest_ns, self.wait_max_ns // 2)
        return replace(
            self,
            outage_ns=0,
            rest_ns=rest_ns,
            recoveries=self.recoveries + 1,
            rest_writes=0,
            rest_nodes=frozenset(),
            rested_ns=None,
        )

    def with_write_in_pause(self, node: str | None, now_ns: int) -> Pace:
        """Count a write that this node acknowledged between a recovery and the next scenario."""
        if not self.may_end_pause_early:
            return self
        nodes = self.rest_nodes | {node}
        writing_nodes = max(self.writing_nodes, len(nodes))
        pace = replace(self, rest_writes=self.rest_writes + 1, rest_nodes=nodes, writing_nodes=writing_nodes)
        needed = RESTED_WRITES if self.recoveries <= 1 else RECOVERED_WRITES
        has_worked = pace.rest_writes >= needed and len(nodes) == writing_nodes
        if has_worked and self.rested_ns is None:
            return replace(pace, rested_ns=now_ns)
        return pace

    def limit_rest_ns(self, recovered_ns: int | None) -> int:
        """Return how long the extra pause lasts after a recovery at this time; None if there was none."""
        is_new = self.may_end_pause_early and self.recoveries == 1
        rest_ns = self.wait_max_ns // 2 if is_new else self.rest_ns
        if recovered_ns is None or self.rested_ns is None:
            return rest_ns
        return min(rest_ns, self.rested_ns - recovered_ns)


def to_ns(seconds: float) -> int:
    """Convert a time of the plan to the nearest nanosecond."""
    return round(seconds * SECOND_NS)
