"""How a node becomes a follower, and how a leader that steps down responds to its waiting clients.

A node that learns of a newer generation adopts it and becomes a follower, whatever its role was (Raft paper, 5.1).
This is how a deposed leader finds out.
"""

from __future__ import annotations

from . import responses
from .messages import SaveHardState
from .state import NEVER_NS, State


def become_follower(state: State, generation: int, leader: str | None) -> None:
    """Follow `leader`, or None if it is unknown. A newer generation is saved, and clears the vote."""
    assert generation >= state.generation, f"generation {generation} after {state.generation}"
    if generation > state.generation:
        state.generation = generation
        state.vote = None
        save_hard_state(state)
    if state.role == "leader":
        _resign(state, leader)
    state.role = "follower"
    follow(state, leader)
    restart_election_timer(state)


def follow(state: State, leader: str | None) -> None:
    """Switch to this leader, and forget how far the log matched the previous one."""
    if leader is not None and leader != state.leader:
        state.note(f"following {leader} in generation {state.generation}")
    state.leader = leader
    state.first_leader = state.first_leader or leader
    state.verified_index = 0
    state.response_due = False
    state.round_seen = 0
    state.rounds_heard.clear()
    if leader is not None:
        state.known_generation = state.generation
        state.proposal = None


def save_hard_state(state: State) -> None:
    """Request that generation and vote are persisted before any later effect."""
    state.effects.append(SaveHardState(state.generation, state.vote))


def restart_election_timer(state: State) -> None:
    """Set the election timer to a random time between one and two election timeouts.

    If all nodes timed out together, they would split the vote repeatedly (Raft paper, 5.2).
    """
    if state.configuration.election == "none":
        state.election_deadline_ns = NEVER_NS
        return
    timeout_ns = state.configuration.election_timeout_ns
    state.election_deadline_ns = state.now_ns + timeout_ns + int(state.random.random() * timeout_ns)


def _resign(state: State, successor: str | None) -> None:
    """Respond to the waiting clients, and drop the state that only a leader has."""
    state.note(f"no longer leader of generation {state.generation}; {len(state.writes)} writes left open")
    state.leader = successor  # the responses below use it as a hint

    # A waiting write is in the log, and the next leader may still commit it. A read has no effect, so it is rejected.
    for write in state.writes.values():
        responses.send_interrupted(state, write.reference, "leader-changed")
    for read in state.reads_next + state.reads_in_round:
        responses.reject(state, read.request.reference, "not-leader")
    if state.joining is not None:
        responses.reject(state, state.joining.reference, "leader-changed")

    state.writes = {}
    state.reads_next = []
    state.reads_in_round = []
    state.joining = None
    state.followers = {}
    state.round_starts.clear()
    state.log_ends.clear()
    state.lease_until_ns = -NEVER_NS
    state.heartbeat_deadline_ns = NEVER_NS
    state.quorum_deadline_ns = NEVER_NS
    state.replication_due = False
