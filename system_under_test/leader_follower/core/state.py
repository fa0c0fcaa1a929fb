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
from .messages import NOTHING, Effect, Message, Note, Reference, Request, Send, Snapshot, Version, Vote, fast_tuple
from .store import StateMachine

if TYPE_CHECKING:
    from splitbrain.harness.randomness.streams import Random

Role = Literal["follower", "pre-candidate", "candidate", "leader"]
NEVER_NS = 1 << 62
NO_SNAPSHOT = Snapshot(NOTHING, NOTHING, (), "")
LOG_ENDS = 1200
"""A minute of heartbeats."""
Ballot = tuple[int, str]
"""(number, proposer), compared lexicographically."""


class Waiting(NamedTuple):
    """A request that cannot be answered yet, and the deadline at which it is refused."""

    deadline_ns: int
    request: Request


class WaitingWrite(NamedTuple):
    """A write in the log that is not yet committed."""

    deadline_ns: int
    generation: int
    reference: Reference


class MembershipChange(NamedTuple):
    """The members from the entry `version` on. Version (0, 0) holds the initial members."""

    version: Version
    members: tuple[str, ...]


class Transfer(NamedTuple):
    """A leadership transfer in progress. The leader refuses writes meanwhile."""

    target: str
    deadline_ns: int
    reference: Reference


class Joining(NamedTuple):
    """A node that is brought up to date before it becomes a member."""

    name: str
    deadline_ns: int
    reference: Reference


@dataclass(slots=True)
class Proposal:
    """What a candidate in a Paxos election knows; see `paxos.py`."""

    number: int
    promises: dict[str, PaxosPromise] = field(default_factory=dict)
    leader: str = ""
    """The value proposed; empty before a majority has promised."""
    accepted: set[str] = field(default_factory=set)


class PaxosPromise(NamedTuple):
    """What an acceptor answered: the ballot and value it accepted last, and where its log ends."""

    accepted: Ballot
    leader: str
    version: Version


@dataclass(slots=True)
class Incoming:
    """A snapshot that is being received in chunks."""

    version: Version
    parts: list[str] = field(default_factory=list)
    received: int = 0


@dataclass(slots=True)
class Progress:
    """What the leader knows of one follower."""

    next_index: int
    """The next entry to send."""
    match_index: int = 0
    """Up to here the follower's log is known to be durable and equal to the leader's."""
    probing: bool = True
    """Whether the leader is still searching for the last common entry, one message at a time."""
    round: int = 0
    """The latest confirmation round that it answered."""
    heard_ns: int = 0
    """When it was last heard from."""
    vouched_round: int = 0
    """The latest round that it answered before a majority confirmed the leader again (`rounds.py`)."""
    sending: Snapshot | None = None
    """The snapshot being sent to it. The transfer finishes even if a newer snapshot exists."""
    snapshot_offset: int = 0
    """How many characters of that snapshot it has."""
    to_vouch: tuple[int, int] | None = None
    """(round that it answered, round that a majority must answer before the leader vouches for that answer)."""


@dataclass(slots=True)
class State:
    """The state of one node. `effects` collects the output of the current event; `now_ns` is that event's time."""

    configuration: Configuration
    random: Random
    log: Log
    generation: int
    vote: Vote
    store: StateMachine = field(default_factory=StateMachine)
    effects: list[Effect] = field(default_factory=list)
    now_ns: int = 0
    wall_ns: int = 0
    """The wall clock at that time. Only the unsafe `wall` lease reads it."""
    memberships: list[MembershipChange] = field(default_factory=list)
    """The memberships in the log, oldest first."""

    snapshot: Snapshot = NO_SNAPSHOT
    """The latest snapshot. Together with the log after it, it rebuilds the state machine."""
    incoming: Incoming | None = None
    """As a follower: the chunks of the leader's snapshot received so far."""

    role: Role = "follower"
    leader: str | None = None
    first_leader: str | None = None
    """The first leader since this node started; only a planted bug uses it."""
    commit_index: int = 0
    durable_index: int = 0
    disk_full: bool = False
    rolled_back: int = 0
    """How many applied entries were rolled back since the start. Always 0 in a safe configuration."""

    election_deadline_ns: int = NEVER_NS
    leader_heard_ns: int = -NEVER_NS
    verified_index: int = 0
    """As a follower: up to here the log is known to equal the present leader's."""
    answer_due: bool = False
    """As a follower: new entries wait for the disk before they are acknowledged."""
    round_seen: int = 0
    votes: set[str] = field(default_factory=set)
    proposal: Proposal | None = None
    """As a candidate in a Paxos election."""
    ballot_floor: int = 0
    """The largest ballot number seen in this generation."""
    known_generation: int = 0
    """The latest generation that is known to have a leader, or in which this node started."""
    barred_generation: int = 0
    """This node must not lead any generation up to this one: it may have led it before a crash."""

    promised_until_ns: int = -NEVER_NS
    """On the lease's clock: until then this node helps to elect no other leader."""
    promised_generation: int = 0
    """The generation of the leader that holds that promise."""
    fresh_ns: int = -NEVER_NS
    """Everything acknowledged before this moment is applied here."""
    fresher: tuple[int, int] | None = None
    """(index, time): once the index is applied, `fresh_ns` advances to the time."""
    rounds_heard: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=LOG_ENDS))
    """As a follower: (round, when it was first heard of)."""

    followers: dict[str, Progress] = field(default_factory=dict)
    heartbeat_deadline_ns: int = NEVER_NS
    quorum_deadline_ns: int = NEVER_NS
    replication_due: bool = False
    round: int = 0
    round_sent: dict[int, tuple[int, int]] = field(default_factory=dict)
    """As a leader: when a round was asked, on the node's clock and on the lease's."""
    reads_round: int = 0
    """The round that confirms `reads_in_round`."""
    lease_until_ns: int = -NEVER_NS
    """On the lease's clock: until then no other node is elected."""
    lease_released: bool = False
    """Whether the lease was released for a transfer. It is not renewed in the same generation."""
    log_ends: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=LOG_ENDS))
    """As a leader: (when, where the log ended), to tell a follower's lag in time."""
    transfer: Transfer | None = None
    joining: Joining | None = None
    autopilot_due_ns: int = NEVER_NS
    """As a leader: when the autopilot next checks the members."""
    writes: dict[int, WaitingWrite] = field(default_factory=dict)
    taken: dict[tuple[str, int], None] = field(default_factory=dict)
    """Recently forwarded commands as (follower, number), to drop duplicates."""
    passed_on: dict[int, WaitingWrite] = field(default_factory=dict)
    """As a follower: the clients that wait for a forwarded command, by its number."""
    last_number: int = 0
    reads_next: list[Waiting] = field(default_factory=list)
    """Leader reads that wait for a confirmation round to begin."""
    reads_in_round: list[Waiting] = field(default_factory=list)
    """Leader reads that wait for the present round's answers."""
    reads_by_token: list[Waiting] = field(default_factory=list)

    def send(self, to: str, message: Message) -> None:
        """Queue a message as an effect."""
        self.effects.append(fast_tuple(Send, (to, message)))

    def note(self, text: str) -> None:
        """Queue a log line as an effect."""
        self.effects.append(Note(text))

    def has_bug(self, name: str) -> bool:
        """Whether a planted bug is active (`bugs.py`)."""
        return self.configuration.bug != "" and self.configuration.has_bug(name)

    @property
    def members(self) -> tuple[str, ...]:
        """The members according to the newest change in the log, committed or not (Ongaro 2014, 4.1)."""
        return self.memberships[-1].members

    def is_changing(self) -> bool:
        """Whether the newest change of the membership is not known to be committed."""
        return self.memberships[-1].version[1] > self.commit_index

    @property
    def majority(self) -> int:
        """The size of a majority of the members."""
        return self.configuration.majority(len(self.members))

    def lease_clock_ns(self) -> int:
        """The clock by which leases are measured."""
        return self.wall_ns if self.configuration.uses_wall_clock else self.now_ns

    def is_member(self) -> bool:
        """Whether this node is a member."""
        return self.configuration.name in self.members

    def other_members(self) -> list[str]:
        """All members but this node."""
        own = self.configuration.name
        return [member for member in self.memberships[-1].members if member != own]

    def applied(self) -> Version:
        """Version of the last applied entry."""
        return self.store.applied

    def is_ready_leader(self) -> bool:
        """Whether this is a leader that has committed an entry of its own generation, so knows all that is committed.

        Before that, entries of earlier leaders may be committed without its knowing (Raft, Ongaro 2014, 6.4).
        """
        if self.role != "leader":
            return False
        if self.has_bug("old-generation-counted") and self.commit_index == self.log.last_index:
            return True
        return self.log.generation_at(self.commit_index) == self.generation
