"""Leader election by Raft's rules (Raft paper, 5.2 and 5.4.1). For Paxos, see `paxos.py`.

    follower ──timeout──▶ pre-candidate ──majority of pre-votes──▶ candidate ──majority of votes──▶ leader

A follower that has not heard from a leader for one to two election timeouts first holds a pre-vote (Raft thesis, 9.6).
This keeps a node that returns from a partition from disrupting a working leader. If a majority agrees, it becomes a
candidate: it increments the generation, votes for itself, saves both, and requests votes.

Two rules for voters make this safe. Both work because any two majorities share a node.

1. A node votes once per generation, and saves its vote before it responds. So a generation has at most one leader.
2. A node votes only for a candidate whose log is at least as up to date as its own. A committed entry is on a majority
   of nodes, so every later leader has it.

A node that granted the leader a lease neither votes nor campaigns, and ignores a candidate's newer generation, until
the lease expires (`lease.py`). Nodes also vote for non-members, since the candidate may know of a newer membership
(`membership.py`). The candidate counts votes against its own newest membership.

With election `none`, the first node is always the leader, and each of its restarts begins a new generation.
"""

from __future__ import annotations

from . import autopilot, changes, lease, paxos
from .leading import become_leader, check_quorum
from .messages import VoteRequest, VoteResponse
from .replication import broadcast
from .roles import become_follower, restart_election_timer, save_hard_state
from .state import State


def start(state: State) -> None:
    """Start as a follower. With election `none`, the first node starts as the leader."""
    state.known_generation = state.barred_generation = state.generation
    restart_election_timer(state)
    lease.start(state)
    if state.configuration.election == "none" and state.configuration.name == state.configuration.nodes[0]:
        _increment_generation(state)
        become_leader(state)


def tick(state: State) -> None:
    """Handle timers: a follower starts an election, a leader sends heartbeats and checks its quorum."""
    changes.expire(state)
    autopilot.tick(state)
    if state.role == "leader":
        if state.now_ns >= state.quorum_deadline_ns and not check_quorum(state):
            return
        if state.now_ns >= state.heartbeat_deadline_ns:
            broadcast(state)
    elif state.now_ns >= state.election_deadline_ns:
        _on_election_timeout(state)


def on_vote_request(state: State, source: str, message: VoteRequest) -> None:
    """Grant or reject the vote or pre-vote that `source` requests."""
    bound_by_lease = lease.is_promised(state)
    if message.pre_vote:
        # A pre-vote only says "I would vote for you". It changes nothing here.
        granted = _is_electable(state, message) and not _has_leader(state) and not bound_by_lease
        generation = message.generation if granted else state.generation
        state.send(source, VoteResponse(generation, granted=granted, pre_vote=True))
        return
    if bound_by_lease:
        state.send(source, VoteResponse(state.generation, granted=False, pre_vote=False))
        return

    if message.generation > state.generation:
        become_follower(state, message.generation, leader=None)
    # The same candidate may request a vote twice, since messages can be duplicated.
    may_vote = state.vote in (None, source) or state.has_bug("votes-twice")
    granted = message.generation == state.generation and may_vote and _is_up_to_date(state, message)
    if granted:
        if state.vote is None:
            state.vote = source
            save_hard_state(state)  # before the response: a node that forgot its vote in a crash could vote again
        restart_election_timer(state)
    state.send(source, VoteResponse(state.generation, granted=granted, pre_vote=False))


def on_vote_response(state: State, source: str, message: VoteResponse) -> None:
    """Count a vote from `source`, or adopt the newer generation of a rejection."""
    if not message.granted:
        if message.generation > state.generation:
            become_follower(state, message.generation, leader=None)
    elif _is_for_current_campaign(state, message):
        state.votes.add(source)
        _count_votes(state)


def _on_election_timeout(state: State) -> None:
    # A removed node may still have to campaign: until its removal is committed, the others may need its log
    # (Raft thesis, 4.2.2).
    may_lead = state.is_member() or state.is_changing()
    if may_lead and not lease.is_promised(state):
        _start_pre_vote(state)
    else:
        # Poll instead of waiting for the end of the lease, because a wall clock may jump meanwhile.
        state.election_deadline_ns = state.now_ns + state.configuration.heartbeat_ns


def _start_pre_vote(state: State) -> None:
    """Check whether a majority would vote for this node in the next generation."""
    state.role = "pre-candidate"
    _request_votes(state, _next_generation(state), pre_vote=True)


def _start_election(state: State) -> None:
    """Enter the next generation and request votes."""
    if state.configuration.election == "paxos":
        paxos.propose(state)
        return
    _increment_generation(state)
    state.note(f"standing for election in generation {state.generation}")
    state.role = "candidate"
    _request_votes(state, state.generation, pre_vote=False)


def _request_votes(state: State, generation: int, *, pre_vote: bool) -> None:
    state.leader = None
    state.votes = {state.configuration.name}
    restart_election_timer(state)  # if no majority responds in time, the node tries again
    last_generation, last_index = state.log.last_version()
    request = VoteRequest(
        generation=generation,
        last_generation=last_generation,
        last_index=last_index,
        pre_vote=pre_vote,
    )
    for peer in state.other_members():
        state.send(peer, request)
    _count_votes(state)  # in a cluster of one, the node's own vote is a majority


def _is_for_current_campaign(state: State, vote: VoteResponse) -> bool:
    """Whether a vote belongs to this node's current campaign. Votes can arrive late."""
    is_candidate = state.role == "candidate" and vote.generation == state.generation
    if not vote.pre_vote:
        return is_candidate
    if is_candidate and state.has_bug("trial-votes-counted"):
        return True
    return state.role == "pre-candidate" and vote.generation == _next_generation(state)


def _count_votes(state: State) -> None:
    if len(state.votes.intersection(state.members)) < state.majority:
        return
    if state.role == "pre-candidate":
        _start_election(state)
    else:
        become_leader(state)


def _next_generation(state: State) -> int:
    if state.configuration.election == "paxos":
        return paxos.next_generation(state)
    return state.generation + 1


def _increment_generation(state: State) -> None:
    """Enter the next generation, with a vote for this node."""
    state.generation += 1
    state.vote = state.configuration.name
    save_hard_state(state)


def _is_electable(state: State, message: VoteRequest) -> bool:
    """Whether to grant a pre-vote. Under `paxos`, only the candidate's membership must be up to date, not its log."""
    if state.configuration.election == "paxos":
        knows_members = (message.last_generation, message.last_index) >= state.memberships[-1].version
        return message.generation >= state.generation and knows_members
    return message.generation > state.generation and _is_up_to_date(state, message)


def _is_up_to_date(state: State, message: VoteRequest) -> bool:
    """Whether the candidate's log is at least as up to date as this node's (Raft paper, 5.4.1).

    The generation of the last entry decides, and the length only breaks ties: a deposed leader can have a long log of
    entries that were never committed.
    """
    if state.has_bug("no-up-to-date-check"):
        return True
    if state.has_bug("longest-log-wins"):
        return message.last_index >= state.log.last_index
    return (message.last_generation, message.last_index) >= state.log.last_version()


def _has_leader(state: State) -> bool:
    """Whether this node is the leader or has recently heard from a leader."""
    silence_ns = state.now_ns - state.leader_heard_ns
    return state.role == "leader" or silence_ns < state.configuration.election_timeout_ns
