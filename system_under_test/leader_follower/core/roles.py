"""Becoming a follower, which includes answering the waiting clients of a leader that steps down."""

from __future__ import annotations

from . import answers, transfer
from .messages import SaveHardState
from .state import NEVER_NS, State


def become_follower(state: State, generation: int, leader: str | None) -> None:
    """Become a follower.

    Args:
        state: This node; changed in place.
        generation: At least the current one. A newer one is persisted, and clears the vote.
        leader: None if it is unknown.
    """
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
    if leader not in (None, state.leader):
        state.note(f"following {leader} in generation {state.generation}")
    state.leader = leader
    state.first_leader = state.first_leader or leader
    state.verified_index = 0
    state.answer_due = False
    state.round_seen = 0
    state.rounds_heard.clear()
    if leader is not None:
        state.known_generation = state.generation
        state.proposal = None
        transfer.on_leader(state)


def save_hard_state(state: State) -> None:
    """Request that generation and vote are persisted before any later effect."""
    state.effects.append(SaveHardState(state.generation, state.vote))


def restart_election_timer(state: State) -> None:
    """Set the election timer to a random time between one and two election timeouts."""
    if state.configuration.election == "none":
        state.election_deadline_ns = NEVER_NS
        return
    timeout_ns = state.configuration.election_timeout_ns
    state.election_deadline_ns = state.now_ns + timeout_ns + int(state.random.random() * timeout_ns)


def _resign(state: State, leader: str | None) -> None:
    """Stop leading. Waiting writes are indeterminate: the next leader may commit them. Reads had no effect."""
    state.note(f"no longer leader of generation {state.generation}; {len(state.writes)} writes left open")
    state.leader = leader
    for write in state.writes.values():
        answers.interrupted_write(state, write.reference, "leader-changed")
    for waiting in state.reads_next + state.reads_in_round:
        answers.refused(state, waiting.request.reference, "not-leader")
    state.writes = {}
    state.reads_next = []
    state.reads_in_round = []
    state.followers = {}
    state.round_sent.clear()
    state.log_ends.clear()
    state.lease_until_ns = -NEVER_NS
    state.lease_released = False
    if state.joining is not None:
        answers.refused(state, state.joining.reference, "leader-changed")
        state.joining = None
    state.heartbeat_deadline_ns = state.quorum_deadline_ns = NEVER_NS
    state.replication_due = False
