"""Election by Paxos: single-decree Paxos decides each generation's leader (Lamport, Paxos Made Simple, 2001, 2.2).

Each generation is one Paxos instance. A node that finds the leader silent proposes in a ballot (number, own name):

1. The proposer sends `PrepareRequest` with its ballot.
2. Each acceptor promises to reject smaller ballots. It reports what it has accepted so far, and where its log ends.
3. Once a majority has promised, the proposer chooses a leader. If any of them has accepted one, it must choose the one
   of the largest ballot. Otherwise it chooses the node with the most up-to-date log. It sends `AcceptRequest`.
4. Each acceptor accepts that leader, unless it has promised a larger ballot meanwhile.
5. Once a majority has accepted, the proposer sends `Decided` to all members, and the chosen node starts to lead.

Acceptors save their state before they respond.

In Raft, the voters ensure that the leader's log is up to date. Here the proposer's choice does. An acceptor that
promises enters the generation and rejects entries of older leaders from then on, so the log position that it reports
covers everything it has acknowledged. A committed entry is on a majority of disks, which overlaps the majority that
promised. So the most up-to-date log among them has that entry (Raft paper, 5.4.3). Any leader that a later ballot
finds accepted was chosen by the same rule.

The proposer's own log may therefore be behind. But its membership must be as new as each acceptor's: two ballots that
used memberships two changes apart could have disjoint majorities.

- An acceptor keeps only the state of its current generation, since it rejects the messages of older ones. That state is
  saved in `State.vote`.
- A restarted node never leads the generation in which it restarted (`barred_generation`). It may have led it before
  and lost entries that others saw, or it may have reported entries that it then lost.
- A failed ballot is retried in the same generation with a larger number. The node moves to the next generation once
  the current one is known to be decided, or if it restarted in it.

Limitations: a leader that was decided on and died before it could begin costs one more election timeout.
"""

from __future__ import annotations

from typing import NamedTuple

from . import lease
from .leading import become_leader
from .messages import AcceptRequest, AcceptResponse, Decided, PrepareRequest, PrepareResponse
from .roles import become_follower, restart_election_timer, save_hard_state
from .state import Ballot, PaxosPromise, Proposal, State

NO_BALLOT: Ballot = (0, "")
UNBEATABLE_BALLOT: Ballot = (1 << 62, "")


class AcceptorState(NamedTuple):
    """The largest ballot that an acceptor has promised, the last one that it has accepted, and that ballot's leader."""

    promised: Ballot
    accepted: Ballot
    leader: str


FRESH_ACCEPTOR = AcceptorState(promised=NO_BALLOT, accepted=NO_BALLOT, leader="")


def next_generation(state: State) -> int:
    """Return the generation in which this node would propose now: the current one, while that may be undecided."""
    if state.known_generation >= state.generation:
        return state.generation + 1
    return state.generation


def propose(state: State) -> None:
    """Phase 1: promise this node's own ballot, then ask the others for promises."""
    generation = next_generation(state)
    if generation > state.generation:
        state.generation = generation
        state.vote = None
        state.ballot_floor = 0

    acceptor = read_acceptor_state(state)
    promised_number, _ = acceptor.promised
    number = max(promised_number, state.ballot_floor) + 1
    own_name = state.configuration.name
    _save_acceptor_state(state, acceptor._replace(promised=(number, own_name)))

    state.note(f"proposing in generation {generation}, ballot {number}")
    state.role = "candidate"
    state.leader = None
    own_promise = PaxosPromise(accepted=acceptor.accepted, leader=acceptor.leader, version=state.log.last_version())
    state.proposal = Proposal(number, promises={own_name: own_promise})
    restart_election_timer(state)

    members_generation, members_index = state.memberships[-1].version
    request = PrepareRequest(
        generation=generation,
        number=number,
        members_generation=members_generation,
        members_index=members_index,
    )
    _send_to_others(state, request)
    _count_promises(state)


def on_prepare(state: State, source: str, message: PrepareRequest) -> None:
    """Promise the ballot, unless the proposer is outdated, a lease forbids it, or a larger ballot was promised."""
    is_new_generation = message.generation > state.generation
    has_old_members = (message.members_generation, message.members_index) < state.memberships[-1].version
    bound_by_lease = is_new_generation and lease.is_promised(state)
    if message.generation < state.generation or has_old_members or bound_by_lease:
        _reject_prepare(state, source, message, promised_number=0)
        return
    if is_new_generation:
        become_follower(state, message.generation, leader=None)

    acceptor = read_acceptor_state(state)
    ballot = (message.number, source)
    if ballot < acceptor.promised:
        promised_number, _ = acceptor.promised
        _reject_prepare(state, source, message, promised_number)
        return

    _yield_to_ballot(state, message.number)
    _save_acceptor_state(state, acceptor._replace(promised=ballot))
    accepted_number, accepted_by = acceptor.accepted
    last_generation, last_index = state.log.last_version()
    promise = PrepareResponse(
        generation=state.generation,
        number=message.number,
        granted=True,
        promised_number=message.number,
        accepted_number=accepted_number,
        accepted_by=accepted_by,
        leader=acceptor.leader,
        last_generation=last_generation,
        last_index=last_index,
    )
    state.send(source, promise)


def on_prepare_response(state: State, source: str, message: PrepareResponse) -> None:
    """Count a promise from `source`, or note the newer generation or larger ballot of a rejection."""
    if message.generation > state.generation:
        become_follower(state, message.generation, leader=None)
        return
    proposal = _current_proposal(state, message.generation, message.number)
    if proposal is None:
        return
    if not message.granted:
        state.ballot_floor = max(state.ballot_floor, message.promised_number)
        return
    proposal.promises[source] = PaxosPromise(
        accepted=(message.accepted_number, message.accepted_by),
        leader=message.leader,
        version=(message.last_generation, message.last_index),
    )
    _count_promises(state)


def on_accept(state: State, source: str, message: AcceptRequest) -> None:
    """Accept a leader, unless the generation is over or a larger ballot was promised."""
    if message.generation > state.generation:
        become_follower(state, message.generation, leader=None)
    ballot = (message.number, source)
    granted = message.generation == state.generation and ballot >= read_acceptor_state(state).promised
    if granted:
        _yield_to_ballot(state, message.number)
        _save_acceptor_state(state, AcceptorState(promised=ballot, accepted=ballot, leader=message.leader))
    state.send(source, AcceptResponse(state.generation, message.number, granted))


def on_accept_response(state: State, source: str, message: AcceptResponse) -> None:
    """Count an acceptance from `source`."""
    if message.generation > state.generation:
        become_follower(state, message.generation, leader=None)
        return
    proposal = _current_proposal(state, message.generation, message.number)
    if proposal is not None and message.granted:
        proposal.accepted.add(source)
        _count_accepted(state)


def on_decided(state: State, message: Decided) -> None:
    """Learn the generation's leader, and start to lead if it is this node."""
    if message.generation > state.generation:
        become_follower(state, message.generation, leader=None)
    if message.generation == state.generation:
        _learn(state, message.leader)


def read_acceptor_state(state: State) -> AcceptorState:
    """Decode what this node has promised and accepted in the current generation."""
    if state.vote is None:
        return FRESH_ACCEPTOR
    if isinstance(state.vote, str):
        # The node voted under `raft` before its options changed. That election may have had a winner, so it rejects all
        # ballots of this generation.
        return FRESH_ACCEPTOR._replace(promised=UNBEATABLE_BALLOT)
    promised_number, promised_to, accepted_number, accepted_by, leader = state.vote
    return AcceptorState(
        promised=(promised_number, promised_to), accepted=(accepted_number, accepted_by), leader=leader
    )


# ── the proposer ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _count_promises(state: State) -> None:
    """Start phase 2 once a majority has promised."""
    proposal = state.proposal
    assert proposal is not None
    promises = {name: promise for name, promise in proposal.promises.items() if name in state.members}
    in_phase_2 = proposal.leader != ""
    if in_phase_2 or len(promises) < state.majority:
        return
    ballot: Ballot = (proposal.number, state.configuration.name)
    if read_acceptor_state(state).promised > ballot:  # this node has since promised a larger ballot
        return
    proposal.leader = choose_leader(promises, state.configuration.name)
    proposal.accepted = {state.configuration.name}
    _save_acceptor_state(state, AcceptorState(promised=ballot, accepted=ballot, leader=proposal.leader))
    _send_to_others(state, AcceptRequest(state.generation, proposal.number, proposal.leader))
    _count_accepted(state)


def choose_leader(promises: dict[str, PaxosPromise], proposer: str) -> str:
    """Choose the leader to propose: the one accepted in the largest ballot, else the most up-to-date node.

    >>> behind = PaxosPromise(accepted=NO_BALLOT, leader="", version=(3, 7))
    >>> ahead = PaxosPromise(accepted=NO_BALLOT, leader="", version=(3, 9))
    >>> choose_leader({"n1": behind, "n2": ahead}, proposer="n1")
    'n2'
    >>> accepted_n3 = PaxosPromise(accepted=(4, "n3"), leader="n3", version=(3, 9))
    >>> choose_leader({"n1": behind, "n2": accepted_n3}, proposer="n1")
    'n3'
    """
    # An accepted leader may already be decided, so every later ballot must propose it again.
    latest = max(promises.values(), key=lambda promise: promise.accepted)
    if latest.leader:
        return latest.leader
    # Among equally up-to-date nodes, prefer the proposer.
    return max(promises, key=lambda name: (promises[name].version, name == proposer, name))


def _count_accepted(state: State) -> None:
    proposal = state.proposal
    assert proposal is not None
    if len(proposal.accepted.intersection(state.members)) >= state.majority:
        _send_to_others(state, Decided(state.generation, proposal.leader))
        _learn(state, proposal.leader)


def _learn(state: State, leader: str) -> None:
    """Act on the decision of this generation: lead if this node was chosen, or else wait for the leader's heartbeat."""
    state.known_generation = state.generation
    if state.role == "leader" or state.leader is not None:
        return
    state.proposal = None
    if leader == state.configuration.name and state.generation > state.barred_generation:
        become_leader(state)
    elif state.role != "follower":
        become_follower(state, state.generation, leader=None)


def _current_proposal(state: State, generation: int, number: int) -> Proposal | None:
    """Return this node's proposal if a response with this generation and ballot number refers to it."""
    if state.role != "candidate" or generation != state.generation:
        return None
    if state.proposal is None or state.proposal.number != number:
        return None
    return state.proposal


# ── the acceptor ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _save_acceptor_state(state: State, acceptor: AcceptorState) -> None:
    """Save the acceptor's state before any later message is sent."""
    state.vote = [*acceptor.promised, *acceptor.accepted, acceptor.leader]
    save_hard_state(state)


def _yield_to_ballot(state: State, number: int) -> None:
    """Give another node's ballot time to finish, and abandon this node's own."""
    if state.role in ("candidate", "pre-candidate"):
        become_follower(state, state.generation, leader=None)
    elif state.role == "follower":
        restart_election_timer(state)
    state.ballot_floor = max(state.ballot_floor, number)


def _reject_prepare(state: State, proposer: str, message: PrepareRequest, promised_number: int) -> None:
    rejection = PrepareResponse(
        generation=state.generation,
        number=message.number,
        granted=False,
        promised_number=promised_number,
        accepted_number=0,
        accepted_by="",
        leader="",
        last_generation=0,
        last_index=0,
    )
    state.send(proposer, rejection)


def _send_to_others(state: State, message: PrepareRequest | AcceptRequest | Decided) -> None:
    for peer in state.other_members():
        state.send(peer, message)
