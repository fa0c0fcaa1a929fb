"""Leases let a leader serve reads locally, because no other leader can be elected for a while.

They replace the round of messages that confirms a read with an assumption about clocks (Raft thesis, 6.4.1).

A follower that hears from the leader promises not to help elect another one for `lease_ms` on its own clock: it does
not vote, campaign or promise a ballot in any generation. The leader counts from the time at which it *sent* the round
that a majority acknowledged, which precedes all those promises. It also shortens the lease, so that its own ends first
even if all clocks drift by `drift_ppm` (d) in the worst direction:

    leader    asks r ├──────── lease · (1 − d) / (1 + d) ────────┤ reads locally until here
    follower          hears r ├─────────────────── lease ────────────────────┤ helps to elect another from here on

Any electing majority shares a node with that majority. That node's promise has expired by then, and so has the leader's
lease. A restarted node has forgotten its promise, so it waits for one full lease.

`wall` measures leases on wall clocks, as many systems did, to show the danger. A jump at a follower ends its promise
early, a backward jump at the leader extends its lease, and two nodes serve reads.

Limitations: this assumes that no monotonic clock drifts by more than `drift_ppm`, and that it keeps running while its
process is paused. On a suspended machine it may not.
"""

from __future__ import annotations

from . import rounds
from .messages import Request
from .state import State

# ── the follower's side ──────────────────────────────────────────────────────────────────────────────────────────────


def start(state: State) -> None:
    """After a restart, assume that a lease was granted just before the crash."""
    if state.generation > 0:
        promise(state)


def promise(state: State) -> None:
    """Grant or renew the lease of the current leader."""
    if state.configuration.lease != "off":
        state.promised_until_ns = state.lease_clock_ns() + state.configuration.lease_ns


def is_promised(state: State) -> bool:
    """Whether a lease keeps this node out of elections."""
    if state.configuration.lease == "off":
        return False
    if state.has_bug("lease-not-honoured"):
        return False
    # A promise that seems longer than a lease was made before the wall clock was set back.
    remaining_ns = state.promised_until_ns - state.lease_clock_ns()
    return 0 < remaining_ns <= state.configuration.lease_ns


# ── the leader's side ────────────────────────────────────────────────────────────────────────────────────────────────


def renew(state: State) -> None:
    """Extend the lease from the latest round that a majority has acknowledged."""
    if state.configuration.lease == "off":
        return
    round_start = state.round_starts.get(rounds.find_confirmed_round(state))
    if round_start is not None:
        state.lease_until_ns = round_start.lease_clock_ns + state.configuration.trusted_lease_ns


def holds(state: State) -> bool:
    """Return whether no other node can lead now, as far as the clocks can be trusted."""
    return state.role == "leader" and state.lease_clock_ns() < state.lease_until_ns


def covers_read(state: State, request: Request) -> bool:
    """Whether the lease covers this read, and the leader has committed all that earlier leaders acknowledged."""
    return request.mode == "lease" and holds(state) and state.is_ready_leader()
