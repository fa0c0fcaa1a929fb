"""The messages between nodes, the events that a node handles, and the effects that it requests.

All are named tuples of plain values, so they are cheap to create and encode directly as JSON arrays.

    event ──▶ StoreNode.handle(event, now_ns) ──▶ [effect, ...]

A generation is what Raft calls a term. Generation and log index identify an entry.
"""

from __future__ import annotations

from typing import Any, NamedTuple

Version = tuple[int, int]
"""(generation, log index) of an entry. Versions compare by generation first."""
NO_VERSION: Version = (0, 0)
"""Comes before every entry."""
Reference = tuple[int | str, int]
"""Identifies a request: (connection, request id), or (node, number) if a follower forwarded it."""
NO_CLIENT: Reference = (0, 0)
"""Marks a request that the node made itself. Connection numbers start at 1."""
Command = list[Any] | None
"""["write", key, value], ["cas", key, old, new], ... (`commands.py`); None: a new leader's no-op entry."""

Vote = str | list[Any] | None
"""The persistent election state of the current generation.

Under `raft`, the node that got the vote. Under `paxos`, [promised number, proposer, accepted number, proposer, leader].
"""


fast_tuple: Any = tuple.__new__
"""Builds a named tuple without checking the number of fields: `fast_tuple(Send, (to, message))`.

The generated constructor is four times slower, which matters on the path of every message.
"""


class Entry(NamedTuple):
    """One entry of the log."""

    generation: int
    index: int  # type: ignore[assignment]  # hides tuple.index, which is not used
    command: Command

    def version(self) -> Version:
        """The (generation, index) that identifies the entry."""
        return (self.generation, self.index)


class Snapshot(NamedTuple):
    """The state after applying the log up to `version`. Version (0, 0) is the initial state."""

    version: Version
    members_version: Version
    """The version of the last membership change."""
    members: tuple[str, ...]
    state: str
    """`StateMachine.dump()` as ASCII JSON; empty for the initial state."""

    @property
    def last_index(self) -> int:
        """The index of the last entry that the snapshot covers."""
        return self.version[1]


# ── between nodes ────────────────────────────────────────────────────────────────────────────────────────────────────


class VoteRequest(NamedTuple):
    """Requests a vote in this generation (Raft's RequestVote). A pre-vote changes no node's generation.

    `last_generation` and `last_index` identify the last entry in the candidate's log.
    """

    generation: int
    last_generation: int
    last_index: int
    pre_vote: bool


class VoteResponse(NamedTuple):
    """Grants or rejects a vote. A grant repeats the requested generation; a rejection carries the voter's own."""

    generation: int
    granted: bool
    pre_vote: bool


class PrepareRequest(NamedTuple):
    """Paxos, phase 1: requests promises for the ballot (`number`, sender)."""

    generation: int
    number: int
    members_generation: int
    members_index: int
    """The version of the proposer's newest membership change."""


class PrepareResponse(NamedTuple):
    """Paxos, phase 1: a promise to reject smaller ballots, or a rejection.

    A promise reports the accepted ballot and leader (0 and "" if none) and the end of the acceptor's log. A rejection
    reports the `promised_number` or a newer generation.
    """

    generation: int
    number: int
    granted: bool
    promised_number: int
    accepted_number: int
    accepted_by: str
    leader: str
    last_generation: int
    last_index: int


class AcceptRequest(NamedTuple):
    """Paxos, phase 2: "accept this leader for the generation", in the ballot (`number`, sender)."""

    generation: int
    number: int
    leader: str


class AcceptResponse(NamedTuple):
    """Paxos, phase 2: whether the acceptor accepted the ballot with this number."""

    generation: int
    number: int
    granted: bool


class Decided(NamedTuple):
    """Announces the leader that a majority accepted for this generation."""

    generation: int
    leader: str


class AppendRequest(NamedTuple):
    """Entries that follow the entry (`previous_generation`, `previous_index`). Without entries, it is a heartbeat.

    This is Raft's AppendEntries, with two more fields for `rounds.py`.

    Attributes:
        commit_index: The leader's log is committed up to here.
        round: The leader's latest confirmation round. The follower repeats it in its response.
        vouched_round: `commit_index` covers all writes acknowledged before the follower responded to that round.
    """

    generation: int
    previous_generation: int
    previous_index: int
    entries: list[Entry]
    commit_index: int
    round: int
    vouched_round: int = 0


class AppendResponse(NamedTuple):
    """A follower's response to entries or a heartbeat.

    If `matched`, its log equals the leader's up to `index`, and is on disk up to there. Otherwise the logs differ, and
    the leader should try again with the entries after `index`.
    """

    generation: int
    matched: bool
    index: int  # type: ignore[assignment]  # hides tuple.index, which is not used
    round: int


class SnapshotRequest(NamedTuple):
    """A chunk of the leader's snapshot, for a follower that needs entries which the leader has discarded.

    `data` starts at `offset` in the snapshot's state; `last` marks the final chunk. `round` is as in AppendRequest.
    """

    generation: int
    at_generation: int
    at_index: int
    members_generation: int
    members_index: int
    members: list[str]
    offset: int
    data: str
    last: bool
    round: int


class SnapshotResponse(NamedTuple):
    """The follower has `received` characters of that snapshot, so the next chunk starts there."""

    generation: int
    at_index: int
    received: int
    round: int


class Forward(NamedTuple):
    """A follower passes a client's command on to the leader of this generation (`forwarding.py`)."""

    generation: int
    number: int
    command: list[Any]


class ForwardResponse(NamedTuple):
    """The leader's response to the forwarded command with this number."""

    number: int
    response: dict[str, Any]


Message = (
    VoteRequest
    | VoteResponse
    | PrepareRequest
    | PrepareResponse
    | AcceptRequest
    | AcceptResponse
    | Decided
    | AppendRequest
    | AppendResponse
    | SnapshotRequest
    | SnapshotResponse
    | Forward
    | ForwardResponse
)

# ── events ───────────────────────────────────────────────────────────────────────────────────────────────────────────


class Started(NamedTuple):
    """The node has started, and has loaded what it had on disk."""


class Tick(NamedTuple):
    """Time has passed, at least up to `StoreNode.next_deadline_ns()`."""


class Flush(NamedTuple):
    """A batch of events has ended: send the entries and confirmation round that were held back for batching."""


class Received(NamedTuple):
    """A message from the node `source` has arrived."""

    source: str
    message: Message


class Persisted(NamedTuple):
    """The log up to this entry is on disk, as durably as the `fsync` option makes it."""

    generation: int
    index: int  # type: ignore[assignment]  # hides tuple.index, which is not used


class DiskFull(NamedTuple):
    """The disk became full, or has room again."""

    full: bool


class Request(NamedTuple):
    """A client's request. `value` is the argument: the value to write, or [old, new], ... (`commands.py`).

    Reads use `mode` and `token`. Other requests use `session`, which is (session, sequence number), and `generation`,
    the newest that the client has seen or 0 (`fencing.py`).
    """

    reference: Reference
    f: str
    key: Any = None
    value: Any = None
    mode: str = "leader"
    token: Version = NO_VERSION
    session: tuple[int, int] | None = None
    generation: int = 0


Event = Started | Tick | Flush | Received | Persisted | DiskFull | Request

# ── effects ──────────────────────────────────────────────────────────────────────────────────────────────────────────


class SaveHardState(NamedTuple):
    """Save generation and vote (Raft's persistent state) before any later effect is executed."""

    generation: int
    vote: Vote


class Append(NamedTuple):
    """Append to the write-ahead log, then report `Persisted`. An entry replaces all entries from its index on."""

    entries: list[Entry]


class SaveSnapshot(NamedTuple):
    """Save this snapshot, and discard the log up to it.

    With `replaces`, discard the whole log, including unwritten entries, and report `Persisted`.
    """

    snapshot: Snapshot
    replaces: bool


class Send(NamedTuple):
    """Send a message to a peer. It may be lost, delayed or duplicated."""

    to: str
    message: Message


class Reply(NamedTuple):
    """Respond to a client: (connection, request id)."""

    reference: tuple[int, int]
    response: dict[str, Any]


class Note(NamedTuple):
    """One line for the node's log."""

    text: str


Effect = SaveHardState | Append | SaveSnapshot | Send | Reply | Note
