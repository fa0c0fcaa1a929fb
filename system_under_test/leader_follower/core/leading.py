"""Becoming the leader, and stepping down without a majority.

Check-quorum: a leader that has not heard from a majority for an election timeout steps down, so that its clients try
other nodes. If the lease is longer, it waits that long, since no other node can be elected earlier. With `async`
replication it never steps down: it continues alone, and loses the writes of that time when it rejoins. Real
asynchronous systems do the same, and this mode exists to show it.
"""

from __future__ import annotations

from . import autopilot
from .replication import append_as_leader, broadcast
from .roles import become_follower
from .state import NEVER_NS, Progress, State


def become_leader(state: State) -> None:
    """Become the leader, and append a no-op entry whose commit also commits all earlier entries."""
    configuration = state.configuration
    state.role, state.leader = "leader", configuration.name
    state.known_generation = state.barred_generation = state.generation
    state.proposal = None
    state.election_deadline_ns = NEVER_NS
    state.round = 0
    state.followers = {
        peer: Progress(state.log.last_index + 1, heard_ns=state.now_ns) for peer in state.other_members()
    }
    if configuration.election != "none" and configuration.replication != "async":
        state.quorum_deadline_ns = state.now_ns + configuration.quorum_timeout_ns
    autopilot.begin(state)
    state.note(f"leader of generation {state.generation}, log ends at {state.log.last_version()}")
    if not state.has_bug("old-generation-counted"):
        append_as_leader(state, None)
    broadcast(state)


def check_quorum(state: State) -> bool:
    """Step down unless a majority was heard from in the last timeout."""
    # Count from the moment up to which a majority was heard. If the five members were heard 0, 20, 30, 280 and 900 ms
    # ago, three of them were heard within 30 ms.
    own = state.configuration.name
    followers = state.followers
    heard_ns = [state.now_ns if member == own else followers[member].heard_ns for member in state.members]
    state.quorum_deadline_ns = sorted(heard_ns)[-state.majority] + state.configuration.quorum_timeout_ns
    if state.has_bug("read-without-confirmation") or state.has_bug("no-fencing"):
        state.quorum_deadline_ns = max(state.quorum_deadline_ns, state.now_ns + state.configuration.heartbeat_ns)
    if state.quorum_deadline_ns > state.now_ns:
        return True
    state.note("not heard from a majority: stepping down")
    become_follower(state, state.generation, None)
    return False
