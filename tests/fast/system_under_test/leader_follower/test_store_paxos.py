"""Election by Paxos: the rules of the acceptor and the proposer, one by one. tests/slow has random schedules."""

from splitbrain.system_under_test.leader_follower.core import paxos
from splitbrain.system_under_test.leader_follower.core.messages import (
    AcceptRequest,
    AcceptResponse,
    Decided,
    Entry,
    PrepareResponse,
    Received,
    SaveHardState,
    Send,
    Started,
    Tick,
    VoteResponse,
)
from splitbrain.system_under_test.leader_follower.core.state import PaxosPromise
from splitbrain.system_under_test.leader_follower.server.state_files import load_hard_state, save_hard_state
from tests.fast.system_under_test.leader_follower.message_builders import (
    append_request,
    prepare_request,
    vote_request,
)
from tests.support.leader_follower.memory_disk import MemoryDisk
from tests.support.leader_follower.nodes import make_node, of_type
from tests.support.leader_follower.store_pump import MS

NOTHING_ACCEPTED = (0, "", "")


def paxos_node(name="n1", **options):
    node = make_node(name, election="paxos", **options)
    node.handle(Started(), 0)
    return node


def sent(effects):
    return [(effect.to, effect.message) for effect in of_type(effects, Send)]


def prepare_answer(
    number, *, generation=1, granted=True, promised_number=None, accepted=NOTHING_ACCEPTED, log_end=(0, 0)
):
    """Build an acceptor's response to ballot `number`. `accepted` is (ballot number, proposer, leader)."""
    if promised_number is None:
        promised_number = number
    accepted_number, accepted_by, leader = accepted
    last_generation, last_index = log_end
    return PrepareResponse(
        generation=generation,
        number=number,
        granted=granted,
        promised_number=promised_number,
        accepted_number=accepted_number,
        accepted_by=accepted_by,
        leader=leader,
        last_generation=last_generation,
        last_index=last_index,
    )


def answer_to(node, sender, message, time_ns):
    """Deliver a message, and return the only message that the node sends in return."""
    ((_, response),) = sent(node.handle(Received(sender, message), time_ns))
    return response


def proposer(**options):
    """Return n1 of three and its effects, after it has won the pre-vote and begun ballot 1 of generation 1."""
    node = paxos_node(**options)
    node.handle(Tick(), 450 * MS)
    pre_vote = VoteResponse(generation=node.state.generation + 1, granted=True, pre_vote=True)
    effects = node.handle(Received("n2", pre_vote), 451 * MS)
    return node, effects


# ── the acceptor ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_promise_is_saved_before_it_is_sent_and_includes_the_end_of_the_log():
    node = paxos_node("n2", entries=[Entry(1, 1, None)], generation=1)
    effects = node.handle(Received("n1", prepare_request(generation=2, number=3)), 1)
    saved, response = effects[-2:]
    # A vote is [promised number, its proposer, accepted number, its proposer, accepted leader].
    assert saved == SaveHardState(generation=2, vote=[3, "n1", 0, "", ""])
    assert response == Send("n1", prepare_answer(3, generation=2, log_end=(1, 1)))


def test_a_smaller_ballot_is_rejected_with_the_larger_one():
    node = paxos_node("n2")
    node.handle(Received("n3", prepare_request(generation=1, number=5)), 1)
    effects = node.handle(Received("n1", prepare_request(generation=1, number=4)), 2)
    assert sent(effects) == [("n1", prepare_answer(4, granted=False, promised_number=5))]
    effects = node.handle(Received("n1", AcceptRequest(generation=1, number=4, leader="n1")), 3)
    assert sent(effects) == [("n1", AcceptResponse(generation=1, number=4, granted=False))]


def test_an_accepted_proposal_survives_a_restart_and_is_reported_to_later_ballots():
    node = paxos_node("n2")
    node.handle(Received("n1", prepare_request(generation=1, number=1)), 1)
    effects = node.handle(Received("n1", AcceptRequest(generation=1, number=1, leader="n3")), 2)
    assert effects == [
        SaveHardState(generation=1, vote=[1, "n1", 1, "n1", "n3"]),
        Send("n1", AcceptResponse(generation=1, number=1, granted=True)),
    ]
    restarted = paxos_node("n2", generation=1, vote=effects[0].vote)
    response = answer_to(restarted, "n3", prepare_request(generation=1, number=2), time_ns=1)
    assert response.accepted_number == 1
    assert response.accepted_by == "n1"
    assert response.leader == "n3"


def test_the_acceptor_state_round_trips_through_the_disk():

    disk = MemoryDisk()
    save_hard_state(disk, 4, [3, "n1", 2, "n2", "n3"])
    assert load_hard_state(disk) == (4, [3, "n1", 2, "n2", "n3"])


def test_an_older_generation_is_rejected_with_the_newer_one():
    node = paxos_node("n2", generation=7)
    response = answer_to(node, "n1", prepare_request(generation=6, number=9), time_ns=1)
    assert (response.generation, response.granted) == (7, False)


def test_after_a_promise_entries_of_older_leaders_are_rejected():
    node = paxos_node("n2")
    node.handle(Received("n1", prepare_request(generation=2, number=1)), 1)
    node.handle(Received("n3", append_request(generation=1, entries=[Entry(1, 1, None)])), 2)
    assert node.state.log.last_index == 0


def test_a_proposer_that_knows_fewer_changes_of_the_membership_is_rejected():
    node = paxos_node("n2", entries=[Entry(1, 1, ["remove-node", "n3"])], generation=1)
    response = answer_to(node, "n3", prepare_request(generation=2, number=1), time_ns=1)
    assert not response.granted
    response = answer_to(node, "n1", prepare_request(generation=2, number=1, members_version=(1, 1)), time_ns=2)
    assert response.granted


def test_a_saved_raft_vote_bars_the_node_from_that_generation():
    node = paxos_node("n2", generation=3, vote="n1")
    response = answer_to(node, "n3", prepare_request(generation=3, number=8), time_ns=1)
    assert not response.granted
    response = answer_to(node, "n3", prepare_request(generation=4, number=1), time_ns=2)
    assert response.granted


# ── the proposer ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_proposal_goes_prepare_accept_decided():
    node, effects = proposer()
    assert sent(effects) == [(peer, prepare_request(generation=1, number=1)) for peer in ("n2", "n3")]
    effects = node.handle(Received("n2", prepare_answer(1)), 452 * MS)
    assert of_type(effects, SaveHardState) == [SaveHardState(generation=1, vote=[1, "n1", 1, "n1", "n1"])]
    assert sent(effects) == [(peer, AcceptRequest(generation=1, number=1, leader="n1")) for peer in ("n2", "n3")]
    effects = node.handle(Received("n3", AcceptResponse(generation=1, number=1, granted=True)), 453 * MS)
    assert sent(effects)[:2] == [(peer, Decided(generation=1, leader="n1")) for peer in ("n2", "n3")]
    assert node.state.role == "leader"


def test_the_most_up_to_date_acceptor_is_proposed_as_leader():
    node, _ = proposer()
    effects = node.handle(Received("n2", prepare_answer(1, log_end=(0, 4))), 452 * MS)
    assert {message.leader for _, message in sent(effects)} == {"n2"}
    effects = node.handle(Received("n2", AcceptResponse(generation=1, number=1, granted=True)), 453 * MS)
    assert sent(effects) == [(peer, Decided(generation=1, leader="n2")) for peer in ("n2", "n3")]
    assert node.state.role == "follower"


def test_an_accepted_leader_is_proposed_again():
    node, _ = proposer()
    effects = node.handle(Received("n2", prepare_answer(1, accepted=(0, "n0", "n3"), log_end=(0, 9))), 452 * MS)
    assert {message.leader for _, message in sent(effects)} == {"n3"}


def test_the_leader_of_the_largest_accepted_ballot_is_chosen():
    promises = {
        "n1": PaxosPromise(accepted=(2, "n1"), leader="n1", version=(1, 1)),
        "n2": PaxosPromise(accepted=(2, "n2"), leader="n3", version=(1, 1)),
        "n3": PaxosPromise(accepted=(0, ""), leader="", version=(1, 9)),
    }
    assert paxos.choose_leader(promises, "n1") == "n3"


def test_a_rejected_ballot_is_retried_with_a_higher_number_in_the_same_generation():
    node, _ = proposer()
    node.handle(Received("n2", prepare_answer(1, granted=False, promised_number=6)), 452 * MS)
    node.handle(Tick(), 1000 * MS)
    effects = node.handle(Received("n3", VoteResponse(generation=1, granted=True, pre_vote=True)), 1001 * MS)
    assert sent(effects)[0] == ("n2", prepare_request(generation=1, number=7))


def test_after_a_decision_the_next_generation_is_tried():
    node, _ = proposer()
    node.handle(Received("n2", Decided(generation=1, leader="n2")), 452 * MS)
    effects = node.handle(Tick(), 1100 * MS)
    assert sent(effects)[0] == ("n2", vote_request(generation=2, pre_vote=True))


def test_late_responses_to_an_earlier_ballot_are_not_counted():
    node, _ = proposer()
    node.handle(Tick(), 1000 * MS)
    node.handle(Received("n3", VoteResponse(generation=1, granted=True, pre_vote=True)), 1001 * MS)
    assert node.state.proposal.number == 2
    assert not of_type(node.handle(Received("n2", prepare_answer(1)), 1002 * MS), Send)
    assert not of_type(
        node.handle(Received("n2", AcceptResponse(generation=1, number=1, granted=True)), 1003 * MS), Send
    )


def test_the_chosen_node_leads_when_it_learns_the_decision():
    node = paxos_node("n2")
    node.handle(Received("n1", prepare_request(generation=1, number=1)), 1)
    node.handle(Received("n1", Decided(generation=1, leader="n2")), 2)
    assert (node.state.role, node.state.generation) == ("leader", 1)


def test_no_generation_has_two_leaders():
    restarted = paxos_node("n2", generation=1, vote=[1, "n1", 1, "n1", "n2"])
    restarted.handle(Received("n1", Decided(generation=1, leader="n2")), 2)
    assert restarted.state.role == "follower"
    replaced = paxos_node("n2")
    replaced.handle(Received("n1", Decided(generation=1, leader="n2")), 1)
    for time_ms in range(50, 700, 50):
        replaced.handle(Tick(), time_ms * MS)
    assert replaced.state.role != "leader"
    replaced.handle(Received("n1", Decided(generation=1, leader="n2")), 701 * MS)
    assert replaced.state.role != "leader"


def test_paxos_ignores_raft_votes_and_raft_ignores_paxos_ballots():
    node = paxos_node("n2")
    assert node.handle(Received("n1", vote_request(generation=1)), 1) == []
    other = make_node("n2")
    other.handle(Started(), 0)
    assert other.handle(Received("n1", prepare_request(generation=1, number=1)), 1) == []
