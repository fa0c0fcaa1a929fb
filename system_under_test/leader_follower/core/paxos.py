"""Election by Paxos: single-decree Paxos decides who leads a generation (Lamport, Paxos Made Simple, 2001, 2.2).

Each generation is one Paxos instance. A node that finds the leader silent proposes in a ballot (number, own name):

    proposer                                      acceptors, which persist before they answer
    prepare(generation, ballot)      ──▶          promise: no smaller ballot any more; tells what it accepted so far,
                                     ◀──          and where its log ends
    a majority promised: the leader is what was accepted in the largest ballot among them; if nothing was,
    the one of them whose log is most up to date (the proposer wins a tie)
    accept(generation, ballot, leader)  ──▶       accepted, unless a larger ballot was promised
    a majority accepted: decided     ──▶          all members; the chosen node starts to lead

In Raft, the voters ensure that the leader's log is up to date. Here the proposer's choice does. An acceptor that
promises enters the generation and refuses entries of older leaders from then on, so the log position that it reports
covers everything it has acknowledged. A committed entry is on a majority of disks, which overlaps the majority that
promised. So the most up-to-date log among them has that entry (Raft's argument, 5.4.3). Any leader that a later ballot
finds accepted was chosen by the same rule.

The proposer's own log may therefore be behind. But its membership must be as new as each acceptor's: two ballots that
used memberships two changes apart could have disjoint majorities.

- Promises are about one generation; state of an older one is never needed again, as its messages are refused. What is
  durable is `State.vote`: [promised number, proposer, accepted number, proposer, leader].
- A restarted node never leads the generation in which it restarted (`barred_generation`). It may have led it before
  and lost entries that others saw, or it may have reported entries that it then lost.
- A failed ballot is retried in the same generation with a larger number. The node moves to the next generation once
  the current one is known to be decided, or if it restarted in it.

Limits: a leader that was decided on and died before it could begin costs one more election timeout.
"""

from __future__ import annotations

from . import lease
from .leading import become_leader
from .messages import AcceptAnswer, AcceptRequest, Decided, PrepareAnswer, PrepareRequest
from .roles import become_follower, restart_election_timer, save_hard_state
from .state import Ballot, PaxosPromise, Proposal, State

NO_BALLOT: Ballot = (0, "")


def next_generation(state: State) -> int:
    """The generation in which this node would propose now."""
    return state.generation + (state.known_generation >= state.generation)


def propose(state: State, released: int = 0) -> None:
    """Phase 1: promise this node's own ballot, then ask the others for promises."""
    generation = next_generation(state)
    if generation > state.generation:
        state.generation = generation
        state.vote = None
        state.ballot_floor = 0
    promised, accepted, leader = acceptor(state)
    number = max(promised[0], state.ballot_floor) + 1
    name = state.configuration.name
    _persist_acceptor(state, (number, name), accepted, leader)
    state.note(f"proposing in generation {generation}, ballot {number}")
    state.role = "candidate"
    state.leader = None
    state.proposal = Proposal(number, {name: PaxosPromise(accepted, leader, state.log.last_version())})
    restart_election_timer(state)
    _send_to_others(state, PrepareRequest(generation, number, *state.memberships[-1].version, released))
    _count_promises(state)


def on_prepare(state: State, source: str, message: PrepareRequest) -> None:
    """Promise, unless generation, members or ballot of the proposer are outdated, or the leader holds a lease.

    Args:
        state: This node; changed in place.
        source: The proposer, whose name is part of the ballot.
        message: Its generation, ballot number and version of the members.
    """
    newer = message.generation > state.generation
    outdated = (message.members_generation, message.members_index) < state.memberships[-1].version
    if message.generation < state.generation or outdated or (newer and lease.is_promised(state, message.released)):
        state.send(source, _make_refusal(state, message, 0))
        return
    if newer:
        become_follower(state, message.generation, None)
    promised, accepted, leader = acceptor(state)
    ballot = (message.number, source)
    if ballot < promised:
        state.send(source, _make_refusal(state, message, promised[0]))
        return
    _yield_to(state, ballot)
    _persist_acceptor(state, ballot, accepted, leader)
    version = state.log.last_version()
    state.send(
        source, PrepareAnswer(state.generation, message.number, True, message.number, *accepted, leader, *version)
    )


def on_prepare_answer(state: State, source: str, message: PrepareAnswer) -> None:
    """Count a promise from `source`, or note the newer generation or larger ballot of a refusal.

    Args:
        state: This node; changed in place.
        source: The sender's name.
        message: Whether it promised, and what it had accepted before.
    """
    if message.generation > state.generation:
        become_follower(state, message.generation, None)
        return
    proposal = _current_proposal(state, message.generation, message.number)
    if proposal is None:
        return
    if not message.granted:
        state.ballot_floor = max(state.ballot_floor, message.promised_number)
        return
    accepted = (message.accepted_number, message.accepted_by)
    proposal.promises[source] = PaxosPromise(accepted, message.leader, (message.last_generation, message.last_index))
    _count_promises(state)


def on_accept(state: State, source: str, message: AcceptRequest) -> None:
    """Accept a leader, unless the generation is over or a larger ballot was promised.

    Args:
        state: This node; changed in place.
        source: The proposer, whose name is part of the ballot.
        message: The ballot number and the proposed leader.
    """
    if message.generation > state.generation:
        become_follower(state, message.generation, None)
    ballot = (message.number, source)
    granted = message.generation == state.generation and ballot >= acceptor(state)[0]
    if granted:
        _yield_to(state, ballot)
        _persist_acceptor(state, ballot, ballot, message.leader)
    state.send(source, AcceptAnswer(state.generation, message.number, granted))


def on_accept_answer(state: State, source: str, message: AcceptAnswer) -> None:
    """Count an acceptance from `source`.

    Args:
        state: This node; changed in place.
        source: The sender's name.
        message: Ignored unless it is about the current proposal or a newer generation.
    """
    if message.generation > state.generation:
        become_follower(state, message.generation, None)
        return
    proposal = _current_proposal(state, message.generation, message.number)
    if proposal is not None and message.granted:
        proposal.accepted.add(source)
        _count_accepted(state)


def on_decided(state: State, message: Decided) -> None:
    """Learn the generation's leader, and start to lead if it is this node."""
    if message.generation > state.generation:
        become_follower(state, message.generation, None)
    if message.generation == state.generation:
        _learn(state, message.leader)


def acceptor(state: State) -> tuple[Ballot, Ballot, str]:
    """What this node promised and accepted in this generation: two ballots, and a leader."""
    if state.vote is None:
        return NO_BALLOT, NO_BALLOT, ""
    if isinstance(state.vote, str):  # a Raft vote with an unknown result: refuse all ballots of this generation
        return (1 << 62, ""), NO_BALLOT, ""
    promised, promised_by, accepted, accepted_by, leader = state.vote
    return (promised, promised_by), (accepted, accepted_by), leader


# ── the proposer ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _count_promises(state: State) -> None:
    """Start phase 2 once a majority has promised."""
    proposal = state.proposal
    assert proposal is not None
    promises = {name: promise for name, promise in proposal.promises.items() if name in state.members}
    if proposal.leader or len(promises) < state.majority:
        return
    ballot: Ballot = (proposal.number, state.configuration.name)
    if acceptor(state)[0] > ballot:  # this node has since promised a larger ballot
        return
    proposal.leader = choose(promises, state.configuration.name)
    proposal.accepted = {state.configuration.name}
    _persist_acceptor(state, ballot, ballot, proposal.leader)
    _send_to_others(state, AcceptRequest(state.generation, proposal.number, proposal.leader))
    _count_accepted(state)


def choose(promises: dict[str, PaxosPromise], proposer: str) -> str:
    """Choose the leader to propose: the one accepted in the largest ballot, else the most up-to-date node.

    >>> choose({"n1": PaxosPromise((0, ""), "", (3, 7)), "n2": PaxosPromise((0, ""), "", (3, 9))}, "n1")
    'n2'
    >>> choose({"n1": PaxosPromise((0, ""), "", (3, 7)), "n2": PaxosPromise((4, "n3"), "n3", (3, 9))}, "n1")
    'n3'
    """
    latest = max(promises.values(), key=lambda promise: promise.accepted)
    if latest.leader:
        return latest.leader
    return max(promises, key=lambda name: (promises[name].version, name == proposer, name))


def _count_accepted(state: State) -> None:
    proposal = state.proposal
    assert proposal is not None
    if len(proposal.accepted.intersection(state.members)) >= state.majority:
        _send_to_others(state, Decided(state.generation, proposal.leader))
        _learn(state, proposal.leader)


def _learn(state: State, leader: str) -> None:
    """A leader was decided for this generation."""
    state.known_generation = state.generation
    if state.role == "leader" or state.leader is not None:
        return
    state.proposal = None
    if leader == state.configuration.name and state.generation > state.barred_generation:
        become_leader(state)
    elif state.role != "follower":
        become_follower(state, state.generation, None)


def _current_proposal(state: State, generation: int, number: int) -> Proposal | None:
    """The proposal that an answer is about, if it still matters."""
    proposal = state.proposal
    ours = state.role == "candidate" and generation == state.generation
    return proposal if ours and proposal is not None and proposal.number == number else None


# ── the acceptor ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _persist_acceptor(state: State, promised: Ballot, accepted: Ballot, leader: str) -> None:
    """Persist the acceptor's state before any later message is sent."""
    state.vote = [*promised, *accepted, leader]
    save_hard_state(state)


def _yield_to(state: State, ballot: Ballot) -> None:
    """Give another node's ballot time to finish, and abandon this node's own."""
    if state.role in ("candidate", "pre-candidate"):
        become_follower(state, state.generation, None)
    elif state.role == "follower":
        restart_election_timer(state)
    state.ballot_floor = max(state.ballot_floor, ballot[0])


def _make_refusal(state: State, message: PrepareRequest, promised_number: int) -> PrepareAnswer:
    return PrepareAnswer(state.generation, message.number, False, promised_number, 0, "", "", 0, 0)


def _send_to_others(state: State, message: PrepareRequest | AcceptRequest | Decided) -> None:
    for peer in state.other_members():
        state.send(peer, message)
