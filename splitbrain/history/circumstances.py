"""Classifies faults by the role of the nodes they hit and by the phase that the cluster was in.

The completion of an injection records both:

    {"fault": "kill-3", "nodes": ["n1", "n4"], "roles": ["leader", "follower"], "phase": "steady", ...}

A role is "leader", "old-leader" (the previous leader, or a node that wrongly believes it leads) or "follower".
The phase is the first of these that applies:

    electing      no node that answers is the leader
    catching up   a reachable node lacks entries that others have had for CATCHING_UP_MS
    recovering    another fault was healed less than RECOVERING_S ago
    steady        none of these

A circumstance is (fault type, role, phase). A fault counts once for each role that it hit, and only if it is proven.

Limits: this is what the reachable nodes reported just before the fault took effect. Only systems with
their own `System.cluster_status` have the phase "catching up".
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import product
from typing import Final

from splitbrain.history.faults import FaultWindow

LEADER: Final = "leader"
OLD_LEADER: Final = "old-leader"
FOLLOWER: Final = "follower"
LEASE_HOLDER: Final = "lease-holder"
"""A target of faults. It is no role of a circumstance, since it may also lead or follow."""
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
    """A part of the data that has a leader of its own.

    Attributes:
        number: It stays the same when the leader changes.
        leader, old_leader: Who leads it now, and who did before; None if nobody does, or did.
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
        leader: The leader; None if no node that answers is.
        claimants: Other nodes that believe that they lead.
        catching_up: Nodes that lack entries which others have had for a while, and are receiving them.
        is_known: False if the nodes cannot be asked. Faults then record neither roles nor a phase.
        lease_holder: The second leader of a system that `has_lease`; None if nobody is known to hold the lease.
        answers: For a system that may have several leaders: by each node that answered, the leader that it names. That
            is itself if it leads, and "" if it says only that it does not.
        shards: Empty unless several nodes lead side by side. `faults/leaders.py` derives them from `answers`, and
            `leader` is then that of one shard.
    """

    leader: str | None
    claimants: frozenset[str] = frozenset()
    catching_up: frozenset[str] = frozenset()
    is_known: bool = True
    lease_holder: str | None = None
    answers: Mapping[str, str] = field(default_factory=dict)
    shards: tuple[Shard, ...] = ()

    @classmethod
    def from_answers(cls, answers: Mapping[str, str], node_count: int) -> ClusterStatus:
        """Take the node that most answers name for the leader. If several say that they lead, it needs a majority."""
        votes = Counter(leader for leader in answers.values() if leader)
        leader = max(votes, key=votes.__getitem__, default=None)
        claim_count = sum(node == named for node, named in answers.items())
        if leader is not None and claim_count > 1 and 2 * votes[leader] <= node_count:
            leader = None
        return cls(leader, answers=answers)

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
    """List every possible circumstance. During an election there is no leader to hit."""
    combinations = product(sorted(kinds), ROLES, PHASES)
    return [(kind, role, phase) for kind, role, phase in combinations if (role, phase) != (LEADER, ELECTING)]


def count_hits(windows: Iterable[FaultWindow]) -> Counter[Circumstance]:
    """Count the effective faults in each circumstance. Faults without a recorded phase are left out."""
    counts: Counter[Circumstance] = Counter()
    for window in windows:
        if window.had_effect and window.phase:
            counts.update({(window.kind, role, window.phase) for role in window.roles})
    return counts
