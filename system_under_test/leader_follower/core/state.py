"""All state of one node. The other modules of `core` are functions over it.

`generation`, `vote`, the snapshot and the log up to `durable_index` survive a crash. The commit index does not: a
restarted node serves the state of its snapshot until a leader reports what is committed.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, NamedTuple

from ..configuration import Configuration
from .log import Log
from .messages import NO_VERSION, Effect, Message, Note, Reference, Request, Send, Snapshot, Version, Vote, fast_tuple
from .store import StateMachine

if TYPE_CHECKING:
    from splitbrain.randomness.streams import Random

Role = Literal["follower", "pre-candidate", "candidate", "leader"]
NEVER_NS = 1 << 62
"""A time in the infinite future. `-NEVER_NS` is a time that has always passed."""
NO_SNAPSHOT = Snapshot(version=NO_VERSION, members_version=NO_VERSION, members=(), state="")
ROUNDS_REMEMBERED = 1200
"""A minute of heartbeats at the default interval."""
Ballot = tuple[int, str]
"""A Paxos ballot: (number, proposer). The proposer's name breaks ties."""


class WaitingRead(NamedTuple):
    """A read that cannot be served yet, and the deadline at which it is rejected."""

    deadline_ns: int
    request: Request


class WaitingWrite(NamedTuple):
    """A client that waits for its write to be committed, and the generation in which the write was logged or sent."""

    deadline_ns: int
    generation: int
    reference: Reference


class MembershipChange(NamedTuple):
    """The members from the entry `version` on. Version (0, 0) holds the initial members."""

    version: Version
    members: tuple[str, ...]

    @property
    def log_index(self) -> int:
        """The index of the entry that made the change."""
        return self.version[1]


class Joining(NamedTuple):
    """A node that is brought up to date before it becomes a member."""

    name: str
    deadline_ns: int
    reference: Reference


@dataclass(slots=True)
class Proposal:
    """The progress of a candidate's ballot in a Paxos election (`paxos.py`)."""

    number: int
    promises: dict[str, PaxosPromise] = field(default_factory=dict)
    leader: str = ""
    """The proposed leader; empty until a majority has promised."""
    accepted: set[str] = field(default_factory=set)
    """The nodes that have accepted that leader."""


class PaxosPromise(NamedTuple):
    """An acceptor's promise: the ballot and the leader that it accepted last, and the end of its log."""

    accepted: Ballot
    leader: str
    version: Version


@dataclass(slots=True)
class IncomingSnapshot:
    """A snapshot that is being received in chunks."""

    version: Version
    chunks: list[str] = field(default_factory=list)
    received: int = 0
    """The number of characters in `chunks`."""


class RoundStart(NamedTuple):
    """When the leader began a round, on its monotonic clock and on the clock that measures leases."""

    monotonic_ns: int
    lease_clock_ns: int


class PendingVouch(NamedTuple):
    """The leader may vouch for the response to `acked_round` once a majority acknowledges `needed_round`."""

    acked_round: int
    needed_round: int


class FreshnessTarget(NamedTuple):
    """A node that has applied up to `commit_index` has every write that was acknowledged before `time_ns`."""

    commit_index: int
    time_ns: int


@dataclass(slots=True)
class Progress:
    """The leader's replication state for one follower."""

    next_index: int
    """The next entry to send."""
    match_index: int = 0
    """The follower's log is known to equal the leader's, and to be on disk, up to here."""
    probing: bool = True
    """Whether the leader is still searching for the last common entry, one message at a time."""
    round: int = 0
    """The latest confirmation round that the follower has acknowledged."""
    heard_ns: int = 0
    """When the follower's last message arrived."""
    vouched_round: int = 0
    """The latest of its responses for which the leader vouches (`rounds.py`)."""
    pending_vouch: PendingVouch | None = None
    sending: Snapshot | None = None
    """The snapshot that is being sent. The leader finishes sending it even if it takes a newer one meanwhile."""
    snapshot_offset: int = 0
    """How many characters of that snapshot the follower has."""


@dataclass(slots=True)
class State:
    """The state of one node."""

    configuration: Configuration
    random: Random

    # What survives a crash (Raft paper, figure 2).
    log: Log
    generation: int
    """The newest generation that this node knows of. It never decreases."""
    vote: Vote
    snapshot: Snapshot = NO_SNAPSHOT
    """The latest snapshot. Together with the log after it, it rebuilds the state machine."""

    # The event that is being handled.
    effects: list[Effect] = field(default_factory=list)
    now_ns: int = 0
    """The node's monotonic clock."""
    wall_ns: int = 0
    """The node's wall clock. Only the unsafe `wall` lease reads it."""

    # What is derived from the log.
    store: StateMachine = field(default_factory=StateMachine)
    memberships: list[MembershipChange] = field(default_factory=list)
    """The membership changes in the log, oldest first. The list is never empty once the node has started."""
    commit_index: int = 0
    """The log is known to be committed up to here. Only committed entries are applied."""
    durable_index: int = 0
    """The log is on this node's disk up to here."""
    disk_full: bool = False
    rolled_back: int = 0
    """How many applied entries were rolled back since the start. Always 0 in a safe configuration."""

    # Elections.
    role: Role = "follower"
    leader: str | None = None
    first_leader: str | None = None
    """The first leader since this node started. Only a seeded bug uses it."""
    election_deadline_ns: int = NEVER_NS
    leader_heard_ns: int = -NEVER_NS
    votes: set[str] = field(default_factory=set)
    """The nodes that have voted, or pre-voted, for this one."""

    # Elections by Paxos.
    proposal: Proposal | None = None
    ballot_floor: int = 0
    """The largest ballot number that this node has seen. Its next ballot must be larger."""
    known_generation: int = 0
    """The latest generation that is known to have a leader, or in which this node started."""
    barred_generation: int = 0
    """This node must not lead any generation up to this one: it may have led it before a crash."""

    # As a follower: replication.
    verified_index: int = 0
    """The log is known to equal the current leader's up to here."""
    response_due: bool = False
    """Whether new entries wait for the disk, and must be acknowledged once they are on it."""
    round_seen: int = 0
    """The latest round of the current leader, which acknowledgements repeat."""
    incoming: IncomingSnapshot | None = None

    # As a follower: the lease that it has granted (`lease.py`).
    promised_until_ns: int = -NEVER_NS
    """Until then, on the lease's clock, this node does not help to elect another leader."""

    # Freshness, for reads with bounded staleness (`rounds.py`).
    fresh_ns: int = -NEVER_NS
    """This node has applied every write that was acknowledged before this time."""
    freshness_target: FreshnessTarget | None = None
    rounds_heard: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=ROUNDS_REMEMBERED))
    """As a follower: (round, when its first message arrived), oldest first."""

    # As a leader: replication and rounds.
    followers: dict[str, Progress] = field(default_factory=dict)
    heartbeat_deadline_ns: int = NEVER_NS
    quorum_deadline_ns: int = NEVER_NS
    """When the leader steps down, unless it hears from a majority."""
    replication_due: bool = False
    """Whether new entries are held back until the current batch of events ends."""
    round: int = 0
    round_starts: dict[int, RoundStart] = field(default_factory=dict)
    log_ends: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=ROUNDS_REMEMBERED))
    """(time, last index) at the start of each round. It converts a follower's lag from entries into time."""

    # As a leader: its lease, and changes of the cluster.
    lease_until_ns: int = -NEVER_NS
    """Until then, on the lease's clock, no other node can be elected."""
    joining: Joining | None = None
    autopilot_due_ns: int = NEVER_NS

    # Clients that wait for a write.
    writes: dict[int, WaitingWrite] = field(default_factory=dict)
    """As a leader: by log index."""
    forwarded: dict[int, WaitingWrite] = field(default_factory=dict)
    """As a follower: by the number under which the command was forwarded."""
    last_forward_number: int = 0
    seen_forwards: dict[tuple[str, int], None] = field(default_factory=dict)
    """The (follower, number) of the commands that were recently forwarded to this node, as an ordered set."""

    # Clients that wait for a read.
    reads_next: list[WaitingRead] = field(default_factory=list)
    """Leader reads that wait for a confirmation round to begin."""
    reads_in_round: list[WaitingRead] = field(default_factory=list)
    """Leader reads that wait for a majority to acknowledge `reads_round`."""
    reads_round: int = 0
    reads_by_token: list[WaitingRead] = field(default_factory=list)
    """Session reads that wait until their token is applied."""

    def send(self, to: str, message: Message) -> None:
        """Queue a message as an effect."""
        self.effects.append(fast_tuple(Send, (to, message)))

    def note(self, text: str) -> None:
        """Queue a log line as an effect."""
        self.effects.append(Note(text))

    def has_bug(self, name: str) -> bool:
        """Whether a seeded bug is active (`bugs.py`)."""
        return self.configuration.bug != "" and self.configuration.has_bug(name)

    @property
    def members(self) -> tuple[str, ...]:
        """The members according to the newest change in the log, committed or not (Raft thesis, 4.1)."""
        return self.memberships[-1].members

    def is_changing(self) -> bool:
        """Whether the newest membership change is not known to be committed."""
        return self.memberships[-1].log_index > self.commit_index

    @property
    def majority(self) -> int:
        """The size of a majority of the members."""
        return self.configuration.majority(len(self.members))

    def lease_clock_ns(self) -> int:
        """Read the clock that measures leases."""
        return self.wall_ns if self.configuration.uses_wall_clock else self.now_ns

    def is_member(self) -> bool:
        return self.configuration.name in self.members

    def other_members(self) -> list[str]:
        own_name = self.configuration.name
        return [member for member in self.memberships[-1].members if member != own_name]

    def applied(self) -> Version:
        """Return the version of the last applied entry."""
        return self.store.applied

    @property
    def applied_index(self) -> int:
        return self.store.applied[1]

    def is_ready_leader(self) -> bool:
        """Whether this node is the leader, and has committed an entry of its own generation.

        A new leader has all committed entries in its log, but does not know which of its entries those are. Committing
        one of its own commits all before it, so from then on its commit index is complete (Raft thesis, 6.4).
        """
        if self.role != "leader":
            return False
        if self.has_bug("old-generation-counted") and self.commit_index == self.log.last_index:
            return True
        return self.log.generation_at(self.commit_index) == self.generation
