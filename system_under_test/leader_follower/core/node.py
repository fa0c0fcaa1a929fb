"""The node as a pure state machine: it takes an event and returns effects.

It does no I/O and receives its time and randomness as arguments, so equal events give equal effects. The tests crash it
between any two effects.

    >>> from random import Random
    >>> node = StoreNode(Configuration("n1", ("n1", "n2", "n3")), Random(1))
    >>> node.handle(Started(), now_ns=0)
    []

The driver (`server.py`, or a test) must:

- execute effects in order, and make `SaveHardState` durable before the next one;
- send `Persisted` once appended entries are durable;
- send `Tick` at `next_deadline_ns()`, and `Flush` soon after `wants_flush()`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from ..configuration import Configuration
from . import (
    changes,
    election,
    fencing,
    forwarding,
    membership,
    paxos,
    reads,
    replication,
    responses,
    snapshots,
    status,
    writes,
)
from .log import Log
from .messages import (
    NO_VERSION,
    AcceptRequest,
    AcceptResponse,
    AppendRequest,
    AppendResponse,
    Decided,
    DiskFull,
    Effect,
    Entry,
    Event,
    Flush,
    Forward,
    ForwardResponse,
    Message,
    Persisted,
    PrepareRequest,
    PrepareResponse,
    Received,
    Request,
    Snapshot,
    SnapshotRequest,
    SnapshotResponse,
    Started,
    Tick,
    Vote,
    VoteRequest,
    VoteResponse,
)
from .state import State

if TYPE_CHECKING:
    from splitbrain.randomness.streams import Random


class StoreNode:
    """One node of the store. Callers may read `state`, but must not change it."""

    def __init__(
        self,
        configuration: Configuration,
        random: Random,
        generation: int = 0,
        vote: Vote = None,
        entries: Iterable[Entry] = (),
        snapshot: Snapshot | None = None,
    ) -> None:
        base = NO_VERSION if snapshot is None else snapshot.version
        log = Log(entries, base)
        self.state = State(
            configuration=configuration,
            random=random,
            log=log,
            generation=generation,
            vote=vote,
            durable_index=log.last_index,
        )
        if snapshot is None:
            membership.rebuild(self.state)
        else:
            snapshots.load(self.state, snapshot)
        # A node saves a generation before it logs an entry of it. Only a node without fencing, or with a seeded bug,
        # can break that rule.
        if configuration.fences and not configuration.bug:
            last_generation, _ = log.last_version()
            assert generation >= last_generation, "the log is ahead of the generation"

    def handle(self, event: Event, now_ns: int, wall_ns: int = 0) -> list[Effect]:
        """Handle an event and return its effects, in order.

        Args:
            now_ns: The node's monotonic clock.
            wall_ns: Its wall clock, which only wall-clock leases use.
        """
        state = self.state
        state.now_ns = now_ns
        state.wall_ns = wall_ns
        # Ordered by frequency. `match` would be slower, because it extracts the fields one by one.
        if isinstance(event, Received):
            source, message = event
            if source in state.configuration.peers:
                self._on_message(source, message)
        elif isinstance(event, Request):
            self._on_request(event)
        elif isinstance(event, Flush):
            if state.replication_due:
                replication.flush(state)
            if reads.needs_round(state):
                replication.broadcast(state)
                reads.on_round_started(state)
        elif isinstance(event, Persisted):
            self._on_persisted(*event)
        elif isinstance(event, Tick):
            writes.expire(state)
            forwarding.expire(state)
            reads.expire(state)
            election.tick(state)
        elif isinstance(event, Started):
            election.start(state)
        elif isinstance(event, DiskFull):
            state.disk_full = event.full
        effects = state.effects
        state.effects = []
        return effects

    def next_deadline_ns(self) -> int:
        """Return when the driver must send the next `Tick`, on the node's monotonic clock."""
        state = self.state
        if state.role == "leader":
            deadline_ns = min(state.heartbeat_deadline_ns, state.quorum_deadline_ns, state.autopilot_due_ns)
        else:
            deadline_ns = state.election_deadline_ns
        if state.joining is not None:
            deadline_ns = min(deadline_ns, state.joining.deadline_ns)
        for queue in (state.reads_next, state.reads_in_round, state.reads_by_token):
            if queue and queue[0].deadline_ns < deadline_ns:
                deadline_ns = queue[0].deadline_ns
        if state.writes:
            deadline_ns = min(deadline_ns, writes.next_deadline_ns(state))
        if state.forwarded:
            deadline_ns = min(deadline_ns, forwarding.next_deadline_ns(state))
        return deadline_ns

    def wants_flush(self) -> bool:
        """Whether entries or reads are held back until the current batch of events ends."""
        state = self.state
        if state.replication_due:
            return True
        if not state.reads_next or state.reads_in_round:
            return False
        return reads.may_start_round(state)

    def _on_message(self, source: str, message: Message) -> None:
        state = self.state
        if isinstance(message, AppendRequest):
            replication.on_append(state, source, message)
        elif isinstance(message, AppendResponse):
            replication.on_response(state, source, message)
            if state.joining is not None:
                changes.on_progress(state)
        elif isinstance(message, SnapshotRequest):
            replication.on_snapshot(state, source, message)
        elif isinstance(message, SnapshotResponse):
            replication.on_snapshot_response(state, source, message)
        elif isinstance(message, Forward):
            forwarding.on_forward(state, source, message)
        elif isinstance(message, ForwardResponse):
            forwarding.on_response(state, message)
        elif state.configuration.election != "none":
            self._on_election_message(source, message)

    def _on_election_message(self, source: str, message: Message) -> None:
        """Dispatch an election message. `paxos` uses Raft's pre-votes but not its votes; `raft` ignores ballots."""
        by_paxos = self.state.configuration.election == "paxos"
        match message:
            case VoteRequest() if message.pre_vote or not by_paxos:
                election.on_vote_request(self.state, source, message)
            case VoteResponse() if message.pre_vote or not by_paxos:
                election.on_vote_response(self.state, source, message)
            case PrepareRequest() if by_paxos:
                paxos.on_prepare(self.state, source, message)
            case PrepareResponse() if by_paxos:
                paxos.on_prepare_response(self.state, source, message)
            case AcceptRequest() if by_paxos:
                paxos.on_accept(self.state, source, message)
            case AcceptResponse() if by_paxos:
                paxos.on_accept_response(self.state, source, message)
            case Decided() if by_paxos:
                paxos.on_decided(self.state, message)

    def _on_request(self, request: Request) -> None:
        state = self.state
        if request.f == "read":
            reads.on_read(state, request)
            return
        if request.f == "read-replica":
            reads.on_read_replica(state, request)
            return
        if request.f == "status":
            responses.send_value(state, request.reference, "ok", status.describe_node(state), state.log.last_version())
            return

        # All other requests change something, so an outdated node must not accept them.
        if fencing.reject_if_outdated(state, request):
            return
        if request.f in ("add-node", "remove-node"):
            changes.on_change(state, request)
        elif state.configuration.forward and state.role != "leader":
            forwarding.forward(state, request)
        else:
            writes.submit(state, request.reference, writes.build_request_command(request))

    def _on_persisted(self, generation: int, index: int) -> None:
        state = self.state
        if not state.log.matches(generation, index):
            return  # the entry has left the log since it was written
        state.durable_index = max(state.durable_index, index)
        if state.role == "leader":
            # The leader's own disk counts towards a commit like any follower's (Raft thesis, 10.2.1).
            replication.advance_commit(state)
        elif state.response_due:
            state.response_due = state.durable_index < state.verified_index
            replication.acknowledge(state)
