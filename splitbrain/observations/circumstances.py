"""Classifies faults by the role of their target nodes and by the phase that the cluster was in.

The completion of an injection records both:

    {"fault": "kill-3", "nodes": ["n1", "n4"], "roles": ["leader", "follower"], "phase": "steady", ...}

A role is "leader", "old-leader" (the previous leader, or a node that wrongly believes that it is the leader) or
"follower". The phase is the first of these that applies:

    electing      no responding node is the leader
    catching up   a reachable node is missing entries that others have had for CATCHING_UP_MS
    recovering    another fault was healed less than RECOVERING_S ago
    steady        none of these

A circumstance is (fault type, role, phase). A fault counts once for each role that it affected, and only if it is
verified.

Limitations: this is what the reachable nodes reported just before the fault took effect. Only systems with
their own `System.cluster_status` have the phase "catching up".
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import product
from typing import Final

from splitbrain.observations.faults import FaultWindow

LEADER: Final = "leader"
OLD_LEADER: Final = "old-leader"
FOLLOWER: Final = "follower"
LEASE_HOLDER: Final = "lease-holder"
"""A target of faults. It is not a role, since that node is also a leader or a follower."""
ROLES: Final = (LEADER, OLD_LEADER, FOLLOWER)
ELECTING: Final = "electing"
CATCHING_UP: Final = "catching up"
RECOVERING: Final = "recovering"
STEADY: Final = "steady"
PHASES: Final = (STEADY, ELECTING, CATCHING_UP, RECOVERING)
CATCHING_UP_MS: Final = 250
RECOVERING_S: Final = 2.0

Circumstance = tuple[str, str, str]
"""(fault type, role of the target, phase)."""


@dataclass(frozen=True)
class Shard:
    """A part of the data that has its own leader.

    Attributes:
        number: It stays the same when the leader changes.
        leader, old_leader: Its current and its previous leader; None if there is none.
        members: The nodes that are known to belong to it.
    """

    number: int
    leader: str | None
    old_leader: str | None = None
    members: frozenset[str] = frozenset()


@dataclass(frozen=True)
class ClusterStatus:
    """The state of a cluster, as its nodes report it.

    Attributes:
        leader: The leader; None if no responding node is.
        claimants: Other nodes that believe that they are the leader.
        catching_up: Nodes that are missing entries which others have had for a while, and are receiving them.
        is_known: False if the nodes cannot be queried. Faults then record neither roles nor a phase.
        lease_holder: The second leader of a system that `has_lease`; None if no node is known to hold the lease.
        answers: For a system that may have several leaders: by each responding node, the leader that it reports. That
            is itself if it is the leader, and "" if it only reports that it is not.
        shards: Empty unless there are several concurrent leaders. `faults/leaders.py` derives them from `answers`, and
            `leader` is then that of one shard.
        term: The leader's term; 0 if the system reports none.
    """

    leader: str | None
    claimants: frozenset[str] = frozenset()
    catching_up: frozenset[str] = frozenset()
    is_known: bool = True
    lease_holder: str | None = None
    answers: Mapping[str, str] = field(default_factory=dict)
    shards: tuple[Shard, ...] = ()
    term: int = field(default=0, compare=False)

    @classmethod
    def from_reported_leaders(cls, answers: Mapping[str, str], node_count: int) -> ClusterStatus:
        """Choose the leader that most nodes report. If several claim leadership, it needs a majority."""
        votes = Counter(leader for leader in answers.values() if leader)
        leader = max(votes, key=votes.__getitem__, default=None)
        claim_count = sum(node == named for node, named in answers.items())
        if leader is not None and claim_count > 1 and 2 * votes[leader] <= node_count:
            leader = None
        return cls(leader, answers=answers)

    @property
    def claims(self) -> frozenset[str]:
        """All nodes that report that they are a leader."""
        if self.answers:
            return frozenset(node for node, leader in self.answers.items() if leader == node)
        return self.claimants if self.leader is None else self.claimants | {self.leader}

    def role(self, node: str, led_before: str | None = None) -> str:
        """Return a node's role; `led_before` is the previous leader."""
        if node == self.leader or any(node == shard.leader for shard in self.shards):
            return LEADER
        if node in self.claimants or node == led_before:
            return OLD_LEADER
        return FOLLOWER

    def phase(self, healed_s_ago: float | None) -> str:
        """Return the cluster's phase, given how many seconds ago the last fault was healed."""
        if self.leader is None:
            return ELECTING
        if self.catching_up:
            return CATCHING_UP
        if healed_s_ago is not None and healed_s_ago < RECOVERING_S:
            return RECOVERING
        return STEADY


def list_circumstances(kinds: Collection[str]) -> list[Circumstance]:
    """List every possible circumstance. During an election there is no leader to target."""
    combinations = product(sorted(kinds), ROLES, PHASES)
    return [(kind, role, phase) for kind, role, phase in combinations if (role, phase) != (LEADER, ELECTING)]


def count_hits(windows: Iterable[FaultWindow]) -> Counter[Circumstance]:
    """Count the effective faults in each circumstance. Faults without a recorded phase are left out."""
    counts: Counter[Circumstance] = Counter()
    for window in windows:
        if window.adds_coverage and window.phase:
            counts.update({(window.kind, role, window.phase) for role in window.roles})
    return counts
