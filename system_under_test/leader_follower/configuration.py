"""The options of one node, validated when it starts.

>>> Configuration.from_options("n2", ("n1", "n2", "n3"), {"replication": "sync"}).acknowledgements(5)
5

docs/reference/systems.md lists the options, and docs/explanation/leader-follower.md shows their effects.
`fsync` applies only to the log: the generation and the vote are always synced, since elections need that.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from functools import cached_property
from typing import Any

from .bugs import reject_unknown

CHOICES: dict[str, tuple[str, ...]] = {
    "replication": ("sync", "async", "quorum"),
    "election": ("raft", "paxos", "none"),
    "lease": ("off", "monotonic", "wall"),
    "read": ("auto", "leader", "lease", "leader-local", "follower", "session", "bounded"),
    "fsync": ("always", "interval", "never"),
}
MILLISECOND_NS = 1_000_000
MILLION = 1_000_000
HEARTBEATS_OF_LAG = 3
"""A follower needs a heartbeat, its response and the next heartbeat to prove its freshness, so it lags that much."""


@dataclass(frozen=True)
class Configuration:
    """Settings of a node; `nodes` lists the whole cluster in the same order everywhere."""

    name: str
    nodes: tuple[str, ...]
    replication: str = "quorum"
    election: str = "raft"
    lease: str = "off"
    read: str = "auto"
    fsync: str = "always"
    fencing: bool = True
    heartbeat_ms: int = 50
    election_timeout_ms: int = 300
    fsync_interval_ms: int = 100
    wait_ms: int = 1000
    lease_ms: int = 250
    drift_ppm: int = 1000
    max_lag_ms: int = 500
    snapshot_entries: int = 0
    segment_bytes: int = 16 << 20
    members: str = ""
    autopilot_ms: int = 0
    forward: bool = False
    exactly_once: bool = False
    bug: str = ""

    def __post_init__(self) -> None:
        reject_unknown(self.bugs)
        if self.name not in self.nodes or len(set(self.nodes)) != len(self.nodes):
            raise ValueError(f"node {self.name!r} must be one of the distinct nodes {', '.join(self.nodes)}")
        for option, choices in CHOICES.items():
            if getattr(self, option) not in choices:
                raise ValueError(f"{option} is {getattr(self, option)!r}; it must be one of {', '.join(choices)}")
        if not 0 < self.heartbeat_ms < self.election_timeout_ms:
            raise ValueError(
                f"heartbeat_ms ({self.heartbeat_ms}) must be positive and below"
                f" election_timeout_ms ({self.election_timeout_ms})"
            )
        for option in ("fsync_interval_ms", "wait_ms", "max_lag_ms", "segment_bytes"):
            if getattr(self, option) <= 0:
                raise ValueError(f"{option} must be positive")
        if self.snapshot_entries < 0:
            raise ValueError("snapshot_entries must be positive, or 0 for no snapshots")
        if self.autopilot_ms != 0 and self.autopilot_ms <= self.heartbeat_ms:
            raise ValueError(
                f"autopilot_ms ({self.autopilot_ms}) must be above heartbeat_ms ({self.heartbeat_ms}), or 0 for no"
                " autopilot: nodes are not heard more often than that"
            )
        self._check_members()
        self._check_lease()
        if self.read == "bounded" and self.max_lag_ms <= HEARTBEATS_OF_LAG * self.heartbeat_ms:
            raise ValueError(
                f"max_lag_ms ({self.max_lag_ms}) must be above {HEARTBEATS_OF_LAG} times heartbeat_ms"
                f" ({self.heartbeat_ms}): no follower can know that it is fresher than that"
            )

    def _check_members(self) -> None:
        unknown = [member for member in self.first_members if member not in self.nodes]
        if unknown or len(set(self.first_members)) != len(self.first_members):
            raise ValueError(f"members is {self.members!r}; it must name some of {', '.join(self.nodes)}, each once")
        if self.election == "none" and self.nodes[0] not in self.first_members:
            raise ValueError(f"members must name {self.nodes[0]}, which is the permanent leader with election none")

    def _check_lease(self) -> None:
        if not 0 <= self.drift_ppm < MILLION:
            raise ValueError(f"drift_ppm ({self.drift_ppm}) must be at least 0 and below a million")
        if self.lease == "off":
            if self.read == "lease":
                raise ValueError("read is 'lease', but lease is 'off'; choose lease monotonic or wall")
            return
        if self.election == "none":
            raise ValueError(f"lease is {self.lease!r}, but with election none there is no election to delay")
        if self.trusted_lease_ns <= self.heartbeat_ns:
            raise ValueError(
                f"lease_ms ({self.lease_ms}), shortened for drift_ppm ({self.drift_ppm}), must be above heartbeat_ms"
                f" ({self.heartbeat_ms}), which renews it"
            )

    @classmethod
    def from_options(cls, name: str, nodes: Sequence[str], options: Mapping[str, Any]) -> Configuration:
        """Build a node's configuration.

        Args:
            name: This node.
            options: Values by option name. Options that don't concern the server are ignored.

        Raises:
            ValueError: An option has an invalid value.
        """
        known = {field.name for field in fields(cls)} - {"name", "nodes"}
        server_options = {option: value for option, value in options.items() if option in known}
        return cls(name, tuple(nodes), **server_options)

    @cached_property
    def bugs(self) -> frozenset[str]:
        """The active seeded bugs."""
        return frozenset(name for name in self.bug.split(",") if name)

    def has_bug(self, name: str) -> bool:
        """Whether this safeguard is deliberately disabled."""
        return self.bug != "" and name in self.bugs

    @cached_property
    def fences(self) -> bool:
        """Whether older generations are rejected."""
        return self.fencing and not self.has_bug("no-fencing")

    @cached_property
    def uses_wall_clock(self) -> bool:
        """Whether leases use the wall clock, which is unsafe. Nothing else in a node reads it."""
        return self.lease == "wall" or self.has_bug("lease-on-wall-clock")

    @cached_property
    def peers(self) -> tuple[str, ...]:
        """All other nodes, whether they are members or not."""
        return tuple(node for node in self.nodes if node != self.name)

    @cached_property
    def first_members(self) -> tuple[str, ...]:
        """The initial members."""
        return tuple(self.members.split(",")) if self.members else self.nodes

    def majority(self, members: int) -> int:
        """Return the size of a majority among this many members."""
        if self.bug and self.has_bug("minority-quorum"):  # the first test saves a call on a hot path
            return max(1, members // 2)
        return members // 2 + 1

    def acknowledgements(self, members: int) -> int:
        """Return how many of this many members, including the leader, must store an entry to commit it."""
        if self.replication == "quorum":
            return self.majority(members)
        if self.replication == "sync":
            return members
        return 1

    @cached_property
    def election_timeout_ns(self) -> int:
        """The shortest silence after which a follower starts an election."""
        return self.election_timeout_ms * MILLISECOND_NS

    @cached_property
    def heartbeat_ns(self) -> int:
        """The longest interval between two messages from the leader."""
        return self.heartbeat_ms * MILLISECOND_NS

    @cached_property
    def wait_ns(self) -> int:
        """How long a request may wait inside the node."""
        return self.wait_ms * MILLISECOND_NS

    @cached_property
    def autopilot_ns(self) -> int:
        """How long a member may be silent before the leader removes it; 0 if there is no autopilot."""
        return self.autopilot_ms * MILLISECOND_NS

    @cached_property
    def lease_ns(self) -> int:
        """How long a follower refuses to elect another leader after a heartbeat, on its own clock."""
        return self.lease_ms * MILLISECOND_NS

    @cached_property
    def trusted_lease_ns(self) -> int:
        """How long the leader relies on its lease, on its own clock.

        With clocks that gain or lose at most d, the follower's time lasts at least lease / (1 + d) and the leader's at
        most trusted / (1 - d): the second is never longer than the first. With a lease of 250 ms and clocks that are
        wrong by at most 1000 ppm, the leader trusts it for 249.5 ms.
        """
        lease_ns = self.lease_ns
        if self.has_bug("lease-too-long"):
            lease_ns *= 4
        return lease_ns * (MILLION - self.drift_ppm) // (MILLION + self.drift_ppm)

    @cached_property
    def quorum_timeout_ns(self) -> int:
        """How long a leader remains one without a quorum: during its lease, no other node can be elected."""
        if self.lease == "off":
            return self.election_timeout_ns
        return max(self.election_timeout_ns, self.lease_ns, self.trusted_lease_ns)
