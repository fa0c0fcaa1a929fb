"""Becoming the leader, and stepping down without a majority.

A leader that has not heard from a majority for an election timeout steps down, so that its clients try other nodes
(Raft thesis, 6.2). If the lease is longer, it waits that long, since no other node can be elected earlier.

With `async` replication it never steps down: it continues alone, and loses the writes of that time when it rejoins.
Real asynchronous systems do the same, and this mode exists to show it.
"""

from __future__ import annotations

from . import autopilot
from .replication import append_as_leader, broadcast
from .roles import become_follower
from .state import NEVER_NS, Progress, State


def become_leader(state: State) -> None:
    """Take over as the leader of the current generation, and tell the followers."""
    configuration = state.configuration
    state.role = "leader"
    state.leader = configuration.name
    state.known_generation = state.barred_generation = state.generation
    state.proposal = None
    state.election_deadline_ns = NEVER_NS
    state.round = 0
    # Assume that every follower has the whole log. One that doesn't rejects the append, and the leader backtracks.
    next_index = state.log.last_index + 1
    state.followers = {peer: Progress(next_index, heard_ns=state.now_ns) for peer in state.other_members()}
    if configuration.election != "none" and configuration.replication != "async":
        state.quorum_deadline_ns = state.now_ns + configuration.quorum_timeout_ns
    autopilot.begin(state)
    state.note(f"leader of generation {state.generation}, log ends at {state.log.last_version()}")
    # Entries of earlier leaders are only committed together with one of this generation. A no-op entry does that
    # without waiting for a client's write (Raft paper, 5.4.2 and 8).
    if not state.has_bug("old-generation-counted"):
        append_as_leader(state, None)
    broadcast(state)


def check_quorum(state: State) -> bool:
    """Step down unless a majority was heard from within the timeout. Returns whether this node is still the leader."""
    own_name = state.configuration.name
    heard_ns = [state.now_ns if member == own_name else state.followers[member].heard_ns for member in state.members]
    # If five members were heard 0, 20, 30, 280 and 900 ms ago, a majority was heard within the last 30 ms.
    majority_heard_ns = sorted(heard_ns)[-state.majority]
    state.quorum_deadline_ns = majority_heard_ns + state.configuration.quorum_timeout_ns
    if state.has_bug("read-without-confirmation") or state.has_bug("no-fencing"):
        state.quorum_deadline_ns = max(state.quorum_deadline_ns, state.now_ns + state.configuration.heartbeat_ns)
    if state.quorum_deadline_ns > state.now_ns:
        return True
    state.note("not heard from a majority: stepping down")
    become_follower(state, state.generation, leader=None)
    return False
