"""Reads, in six modes:

- `leader`: linearizable. The leader serves a read once a majority has acknowledged a round that began after the read
  arrived, and once it has committed an entry of its own generation (ReadIndex: Raft thesis, 6.4). One round serves all
  earlier reads. With `async` replication there is no round, so a deposed leader serves stale data.
- `lease`: linearizable if clocks can be trusted. The leader serves immediately while its lease holds (`lease.py`).
  Otherwise the read falls back to `leader`, or is rejected with "no-lease" under `async`.
- `leader-local`: a leader responds immediately, even if it was replaced without noticing it.
- `follower`: any node responds immediately from what it has applied, which may be arbitrarily stale.
- `session`: as `follower`, once the node has applied the position in the client's token. Rejected with "not-caught-up"
  after `wait_ms`.
- `bounded`: as `follower`, if the node can prove that it has all writes acknowledged more than `max_lag_ms` ago
  (`rounds.py`); else rejected with "too-stale". Under `async`, the bound covers only the writes of the leader that the
  node follows, not those of an isolated one.

A token is the largest (generation, index) that the session has seen. The node compares it with the version of its last
applied entry. Both parts only grow along a log, so as long as committed entries stay committed (`quorum`, `sync`),
`applied >= token` means that the token's entry is applied. Comparing only indexes would be wrong: a deposed leader may
hold a longer log of an older generation.

A token does not make a write durable. Under `async`, an acknowledged entry can be lost, and any entry of a later
generation then satisfies its token.
"""

from __future__ import annotations

import json
import zlib

from ..configuration import CHOICES
from . import lease, responses, rounds
from .messages import Request
from .state import State, WaitingRead

MODES = tuple(mode for mode in CHOICES["read"] if mode != "auto")
"""The modes of a request. The client implements `--read auto` with two of them."""
LEADER_MODES = ("leader", "lease", "leader-local")
"""The modes that only a leader serves."""
WAITING_READS_MAX = 4096
REPLICA_KEYS_MAX = 1000
REPLICA_TEXT_MAX = 60
"""Of a longer value, `read-replica` gives only a checksum, so that its response fits into a frame."""


def on_read(state: State, request: Request) -> None:
    """Reject a read, serve it immediately, or queue it until a round confirms it or its token is applied."""
    if request.mode in LEADER_MODES and state.role != "leader":
        responses.reject(state, request.reference, "not-leader")
    elif request.mode == "lease" and not _has_lease_or_can_confirm(state):
        responses.reject(state, request.reference, "no-lease")
    elif request.mode == "bounded" and not rounds.is_fresh(state):
        responses.reject(state, request.reference, "too-stale")
    elif _is_served_immediately(state, request):
        _serve(state, request)
    elif len(state.reads_next) + len(state.reads_by_token) >= WAITING_READS_MAX:
        responses.reject(state, request.reference, "busy")
    else:
        queue = state.reads_by_token if request.mode == "session" else state.reads_next
        queue.append(WaitingRead(state.now_ns + state.configuration.wait_ns, request))


def on_read_replica(state: State, request: Request) -> None:
    """Respond immediately with this node's value of each key, as JSON; None if it has none."""
    texts = []
    for key in request.value:
        value, _ = state.store.read(key)
        text = None if value is None else json.dumps(value)
        if text is not None and len(text) > REPLICA_TEXT_MAX:
            text = f"{len(text)} characters with the checksum {zlib.crc32(text.encode()):08x}"
        texts.append(text)
    responses.send_value(state, request.reference, "ok", texts, state.applied())


def needs_round(state: State) -> bool:
    """Take the queued leader reads. Returns True if they need a new round, and serves them now otherwise.

    Reads never join a round that is under way. Its responses may have been sent before those reads arrived, and another
    leader could have been elected in between.
    """
    if state.reads_in_round or not state.reads_next or not may_start_round(state):
        return False
    waiting = state.reads_next
    state.reads_next = []
    # Only the seeded bug "read-before-own-entry" lets a leader get here before it is ready.
    skips_round_by_bug = not state.is_ready_leader() or state.has_bug("read-without-confirmation")
    if state.configuration.replication == "async" or skips_round_by_bug:
        _serve_all(state, waiting)
        return False
    state.reads_in_round = waiting
    return True


def on_round_started(state: State) -> None:
    """Let the reads that `needs_round` took wait for the round that has just started."""
    state.reads_round = state.round
    confirm(state)


def may_start_round(state: State) -> bool:
    """Whether this leader knows all committed entries, without which a round proves nothing."""
    if state.role == "leader" and state.has_bug("read-before-own-entry"):
        return True
    return state.is_ready_leader()


def confirm(state: State) -> None:
    """Serve the round's reads once a majority has acknowledged it.

    The leader applies entries as soon as it commits them. So its state includes every write that was acknowledged
    before these reads arrived.
    """
    if not state.reads_in_round:
        return
    if rounds.find_confirmed_round(state) >= state.reads_round:
        confirmed = state.reads_in_round
        state.reads_in_round = []
        _serve_all(state, confirmed)


def on_applied(state: State) -> None:
    """Serve the session reads whose token is now applied."""
    if not state.reads_by_token:
        return
    waiting = state.reads_by_token
    state.reads_by_token = []
    for read in waiting:
        if _has_reached_token(state, read.request):
            _serve(state, read.request)
        else:
            state.reads_by_token.append(read)


def expire(state: State) -> None:
    """Reject the reads that waited too long."""
    for queue, error in (
        (state.reads_next, "unconfirmed"),
        (state.reads_in_round, "unconfirmed"),
        (state.reads_by_token, "not-caught-up"),
    ):
        while queue and queue[0].deadline_ns <= state.now_ns:
            responses.reject(state, queue.pop(0).request.reference, error)


def _has_lease_or_can_confirm(state: State) -> bool:
    """Whether a lease read can be served. Under `async` it cannot fall back to a confirmation round."""
    if state.configuration.replication == "async":
        return lease.holds(state)
    return state.configuration.lease != "off"


def _is_served_immediately(state: State, request: Request) -> bool:
    """Whether the read needs to wait neither for a round nor for its token."""
    if request.mode in ("follower", "leader-local", "bounded"):
        return True
    return lease.covers_read(state, request) or _has_reached_token(state, request)


def _has_reached_token(state: State, request: Request) -> bool:
    """Whether this is a session read, and the node has applied everything that the session has seen."""
    if request.mode != "session":
        return False
    if state.has_bug("token-without-generation"):
        _, token_index = request.token
        return state.log.last_index >= token_index
    return state.applied() >= request.token or state.has_bug("token-ignored")


def _serve_all(state: State, reads: list[WaitingRead]) -> None:
    for waiting in reads:
        _serve(state, waiting.request)


def _serve(state: State, request: Request) -> None:
    value, version = state.store.read(request.key)
    responses.send_value(state, request.reference, "ok", value, version)
