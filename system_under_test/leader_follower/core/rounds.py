"""Confirmation rounds: the leader confirms with a majority that it is still the leader, so its data is current.

A leader can be replaced without noticing it, for example behind a partition. So it numbers its broadcasts. Every
heartbeat starts a new round, and a read can start one early. Once a majority has acknowledged round r, no later leader
can have been elected when r began, because one of that majority would have known of it (Raft thesis, 6.4).

Three features rely on that: confirmed reads (`reads.py`), the lease (`lease.py`), and a follower's freshness.

A follower cannot tell how old a message is: it may have waited in a buffer while the process was paused. So it measures
its freshness from its own responses:

1. The follower responds to round 5 at the time t on its own clock.
2. The leader receives that response, and later starts round 6.
3. A majority acknowledges round 6. So no other leader had acknowledged a write by t, and the leader's commit index
covers
   every write that it had acknowledged itself.
4. The leader *vouches* for (confirms) the response: its next message carries `vouched_round=5`, and its commit index.
5. Once the follower has applied up to that index, it has every write that was acknowledged before t. Its lag is at most
   the time since t.
"""

from __future__ import annotations

from ..configuration import MILLISECOND_NS
from .messages import AppendRequest
from .state import FreshnessTarget, PendingVouch, Progress, RoundStart, State

ROUNDS_MAX = 1024
"""The leader remembers the start of this many rounds. A response to an older round does not renew the lease."""


def begin(state: State) -> None:
    """Start the leader's next round. The caller sends the messages."""
    state.round += 1
    state.round_starts[state.round] = RoundStart(state.now_ns, state.lease_clock_ns())
    state.log_ends.append((state.now_ns, state.log.last_index))
    if len(state.round_starts) > ROUNDS_MAX:
        oldest_round = next(iter(state.round_starts))
        del state.round_starts[oldest_round]
    _vouch(state)


def on_response(state: State, progress: Progress, acked_round: int) -> None:
    """Record that the follower with this `progress` has acknowledged a round."""
    progress.round = max(progress.round, acked_round)
    if progress.pending_vouch is None and progress.round > progress.vouched_round:
        # Only a round that starts after this response arrived proves that this node still led when the response was
        # sent.
        progress.pending_vouch = PendingVouch(acked_round=progress.round, needed_round=state.round + 1)
    _vouch(state)


def find_confirmed_round(state: State) -> int:
    """Return the latest round that a majority of the members has acknowledged."""
    own_name = state.configuration.name
    followers = state.followers
    # A leader that is being removed keeps leading until that is committed, but no longer counts.
    acked = [state.round if name == own_name else followers[name].round for name in state.members]
    acked.sort()
    return acked[-state.majority]


def lag_ms(state: State, index: int) -> int:
    """Return how long ago the leader's log ended at `index`, rounded up to a heartbeat; 0 if it still does."""
    if index >= state.log.last_index or not state.log_ends:
        return 0
    since_ns, _ = state.log_ends[0]
    for time_ns, last_index in reversed(state.log_ends):
        if last_index <= index:
            since_ns = time_ns
            break
    return (state.now_ns - since_ns) // MILLISECOND_NS


# ── freshness ────────────────────────────────────────────────────────────────────────────────────────────────────────


def on_round_heard(state: State, round_number: int) -> None:
    """Record when this follower first heard of a round. It cannot have acknowledged the round before that time."""
    if state.rounds_heard:
        latest_round, _ = state.rounds_heard[-1]
        if round_number <= latest_round:
            return
    state.rounds_heard.append((round_number, state.now_ns))


def on_vouched(state: State, message: AppendRequest) -> None:
    """Set the freshness target from the latest response for which the leader's message vouches."""
    vouched_ns = None
    while state.rounds_heard:
        round_number, heard_ns = state.rounds_heard[0]
        if round_number > message.vouched_round:
            break
        state.rounds_heard.popleft()
        vouched_ns = heard_ns
    # Keep a target until it is reached. One that moved with every message might never be reached.
    if vouched_ns is not None and state.freshness_target is None:
        state.freshness_target = FreshnessTarget(message.commit_index, vouched_ns)
    on_applied(state)


def on_applied(state: State) -> None:
    """Advance the node's freshness once it has applied the vouched commit index."""
    target = state.freshness_target
    if target is not None and state.applied_index >= target.commit_index:
        state.fresh_ns = max(state.fresh_ns, target.time_ns)
        state.freshness_target = None


def is_fresh(state: State) -> bool:
    """Whether everything that was acknowledged more than `max_lag_ms` ago is applied here."""
    return state.now_ns - state.fresh_ns <= state.configuration.max_lag_ms * MILLISECOND_NS


def _vouch(state: State) -> None:
    """Vouch for the responses that arrived before the latest confirmed round, and advance the leader's freshness."""
    if not state.is_ready_leader():
        return
    confirmed_round = find_confirmed_round(state)
    if confirmed_round in state.round_starts:
        state.fresh_ns = max(state.fresh_ns, state.round_starts[confirmed_round].monotonic_ns)
    for progress in state.followers.values():
        pending = progress.pending_vouch
        if pending is not None and confirmed_round >= pending.needed_round:
            progress.vouched_round = pending.acked_round
            progress.pending_vouch = None
