"""Reads, in six modes:

- `leader`: linearizable. The leader serves a read once a majority has answered a round that began after the read
  arrived, and once it has committed an entry of its own generation (ReadIndex: Ongaro 2014, 6.4). One round serves all
  earlier reads. With `async` replication there is no round, so a replaced leader serves stale data.
- `lease`: linearizable if clocks can be trusted. The leader serves at once while its lease holds (`lease.py`).
  Otherwise the read falls back to `leader`, or is refused with "no-lease" under `async`.
- `leader-local`: a leader answers at once, even if it was replaced without noticing it.
- `follower`: any node answers at once from what it has applied, which may be arbitrarily stale.
- `session`: as `follower`, once the node has applied the position in the client's token. Refused with
  "not-caught-up" after `wait_ms`.
- `bounded`: as `follower`, if the node can prove that it has all writes acknowledged more than `max_lag_ms` ago
  (`rounds.py`); else refused with "too-stale". Under `async`, the bound covers only the writes of the leader that the
  node follows, not those of an isolated one.

A token is the largest (generation, index) that the session has seen. The node compares it with the version of its
last applied entry. Along any one log both parts only grow, so as long as committed entries stay
committed (`quorum`, `sync`), "applied >= token" says exactly that the entry of the token is among those applied.
Comparing indexes alone would be wrong: a replaced leader may hold a longer log of an older generation. In `async` an
acknowledged entry can be lost; then a later generation satisfies its token although the write is gone. No comparison
can bring it back: a token is no promise of durability.
"""

from __future__ import annotations

from ..configuration import CHOICES
from . import answers, lease, rounds
from .messages import Request
from .state import State, Waiting

MODES = CHOICES["read"]
LEADER_MODES = ("leader", "lease", "leader-local")
"""The modes that only a leader serves."""
WAITING_READS = 4096


def on_read(state: State, request: Request) -> None:
    """Serve a read, or let it wait."""
    if request.mode in LEADER_MODES and state.role != "leader":
        answers.refused(state, request.reference, "not-leader")
    elif request.mode == "lease" and not _has_lease_or_can_ask(state):
        answers.refused(state, request.reference, "no-lease")
    elif request.mode == "bounded" and not rounds.is_fresh(state):
        answers.refused(state, request.reference, "too-stale")
    elif _is_served_at_once(state, request):
        _serve(state, request)
    elif len(state.reads_next) + len(state.reads_by_token) >= WAITING_READS:
        answers.refused(state, request.reference, "busy")
    else:
        queue = state.reads_by_token if request.mode == "session" else state.reads_next
        queue.append(Waiting(state.now_ns + state.configuration.wait_ns, request))


def needs_round(state: State) -> bool:
    """Return whether the followers must be asked before the waiting reads can be served; serve them if not."""
    if state.reads_in_round or not state.reads_next or not may_start_round(state):
        return False
    early = not state.is_ready_leader()
    waiting = state.reads_next
    state.reads_next = []
    if state.configuration.replication == "async" or early or state.has_bug("read-without-confirmation"):
        _serve_all(state, waiting)
        return False
    state.reads_in_round = waiting
    return True


def on_round_started(state: State) -> None:
    """Tie the waiting reads to the round that was just asked."""
    state.reads_round = state.round
    confirm(state)


def may_start_round(state: State) -> bool:
    """Whether this leader knows all committed entries, without which a round proves nothing."""
    early = state.role == "leader" and state.has_bug("read-before-own-entry")
    return early or state.is_ready_leader()


def confirm(state: State) -> None:
    """Serve the round's reads once a majority has answered it: all that was committed before is applied by then."""
    if not state.reads_in_round:
        return
    if rounds.confirmed(state) >= state.reads_round:
        confirmed = state.reads_in_round
        state.reads_in_round = []
        _serve_all(state, confirmed)


def on_applied(state: State) -> None:
    """Serve the session reads whose token is reached."""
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
    """Refuse the reads that waited too long."""
    for queue, error in (
        (state.reads_next, "unconfirmed"),
        (state.reads_in_round, "unconfirmed"),
        (state.reads_by_token, "not-caught-up"),
    ):
        while queue and queue[0].deadline_ns <= state.now_ns:
            answers.refused(state, queue.pop(0).request.reference, error)


def _has_lease_or_can_ask(state: State) -> bool:
    """Whether a lease read can be served. Under `async` it cannot fall back to a confirmation round."""
    if state.configuration.replication == "async":
        return lease.holds(state)
    return state.configuration.lease != "off"


def _is_served_at_once(state: State, request: Request) -> bool:
    """Whether the read needs to wait neither for a round nor for its token."""
    if request.mode in ("follower", "leader-local", "bounded"):
        return True
    return lease.serves(state, request) or _has_reached_token(state, request)


def _has_reached_token(state: State, request: Request) -> bool:
    if state.has_bug("token-without-generation"):
        return request.mode == "session" and state.log.last_index >= request.token[1]
    reached = state.applied() >= request.token or state.has_bug("token-ignored")
    return request.mode == "session" and reached


def _serve_all(state: State, reads: list[Waiting]) -> None:
    for waiting in reads:
        _serve(state, waiting.request)


def _serve(state: State, request: Request) -> None:
    value, version = state.store.read(request.key)
    answers.served(state, request.reference, "ok", value, version)
