"""Election by Paxos: the acceptor's and the proposer's rules one by one, and whole schedules."""

from splitbrain.system_under_test.leader_follower.core import paxos
from splitbrain.system_under_test.leader_follower.core.messages import (
    AcceptAnswer,
    AcceptRequest,
    AppendRequest,
    Decided,
    Entry,
    PrepareAnswer,
    PrepareRequest,
    Received,
    SaveHardState,
    Send,
    Started,
    Tick,
    VoteAnswer,
    VoteRequest,
)
from splitbrain.system_under_test.leader_follower.core.state import PaxosPromise
from splitbrain.system_under_test.leader_follower.server.state_files import load_hard_state, save_hard_state
from tests.support.leader_follower.nodes import make_node, of_type
from tests.support.leader_follower.store_pump import MS


def paxos_node(name="n1", **options):
    node = make_node(name, election="paxos", **options)
    node.handle(Started(), 0)
    return node


def sent(effects):
    return [(effect.to, effect.message) for effect in of_type(effects, Send)]


def promise(number, generation=1, accepted=(0, "", ""), version=(0, 0)):
    return PrepareAnswer(generation, number, True, number, *accepted, *version)


def proposer(**options):
    """n1 of three after it won the pre-vote, in ballot 1 of generation 1, and its effects."""
    node = paxos_node(**options)
    node.handle(Tick(), 450 * MS)
    effects = node.handle(Received("n2", VoteAnswer(node.state.generation + 1, True, True)), 451 * MS)
    return node, effects


# ── the acceptor ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_promise_is_saved_before_it_is_sent_and_includes_the_end_of_the_log():
    node = paxos_node("n2", entries=[Entry(1, 1, None)], generation=1)
    effects = node.handle(Received("n1", PrepareRequest(2, 3, 0, 0)), 1)
    saved, answer = effects[-2:]
    assert saved == SaveHardState(2, [3, "n1", 0, "", ""])
    assert answer == Send("n1", PrepareAnswer(2, 3, True, 3, 0, "", "", 1, 1))


def test_a_smaller_ballot_is_refused_with_the_larger_one():
    node = paxos_node("n2")
    node.handle(Received("n3", PrepareRequest(1, 5, 0, 0)), 1)
    assert sent(node.handle(Received("n1", PrepareRequest(1, 4, 0, 0)), 2)) == [
        ("n1", PrepareAnswer(1, 4, False, 5, 0, "", "", 0, 0))
    ]
    assert sent(node.handle(Received("n1", AcceptRequest(1, 4, "n1")), 3)) == [("n1", AcceptAnswer(1, 4, False))]


def test_an_accepted_proposal_survives_a_restart_and_is_reported_to_later_ballots():
    node = paxos_node("n2")
    node.handle(Received("n1", PrepareRequest(1, 1, 0, 0)), 1)
    effects = node.handle(Received("n1", AcceptRequest(1, 1, "n3")), 2)
    assert effects == [SaveHardState(1, [1, "n1", 1, "n1", "n3"]), Send("n1", AcceptAnswer(1, 1, True))]
    again = paxos_node("n2", generation=1, vote=effects[0].vote)
    ((_, answer),) = sent(again.handle(Received("n3", PrepareRequest(1, 2, 0, 0)), 1))
    assert (answer.accepted_number, answer.accepted_by, answer.leader) == (1, "n1", "n3")


def test_the_acceptor_state_round_trips_through_the_disk():
    from tests.support.leader_follower.memory_disk import MemoryDisk

    disk = MemoryDisk()
    save_hard_state(disk, 4, [3, "n1", 2, "n2", "n3"])
    assert load_hard_state(disk) == (4, [3, "n1", 2, "n2", "n3"])


def test_an_older_generation_is_refused_with_the_newer_one():
    node = paxos_node("n2", generation=7)
    ((_, answer),) = sent(node.handle(Received("n1", PrepareRequest(6, 9, 0, 0)), 1))
    assert (answer.generation, answer.granted) == (7, False)


def test_after_a_promise_entries_of_older_leaders_are_rejected():
    node = paxos_node("n2")
    node.handle(Received("n1", PrepareRequest(2, 1, 0, 0)), 1)
    node.handle(Received("n3", AppendRequest(1, 0, 0, [Entry(1, 1, None)], 0, 0)), 2)
    assert node.state.log.last_index == 0


def test_a_proposer_that_knows_fewer_changes_of_the_membership_is_refused():
    node = paxos_node("n2", entries=[Entry(1, 1, ["remove-node", "n3"])], generation=1)
    ((_, answer),) = sent(node.handle(Received("n3", PrepareRequest(2, 1, 0, 0)), 1))
    assert not answer.granted
    ((_, answer),) = sent(node.handle(Received("n1", PrepareRequest(2, 1, 1, 1)), 2))
    assert answer.granted


def test_a_saved_raft_vote_bars_the_node_from_that_generation():
    node = paxos_node("n2", generation=3, vote="n1")
    ((_, answer),) = sent(node.handle(Received("n3", PrepareRequest(3, 8, 0, 0)), 1))
    assert not answer.granted
    ((_, answer),) = sent(node.handle(Received("n3", PrepareRequest(4, 1, 0, 0)), 2))
    assert answer.granted


# ── the proposer ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_proposal_goes_prepare_accept_decided():
    node, effects = proposer()
    assert sent(effects) == [(peer, PrepareRequest(1, 1, 0, 0)) for peer in ("n2", "n3")]
    effects = node.handle(Received("n2", promise(1)), 452 * MS)
    assert of_type(effects, SaveHardState) == [SaveHardState(1, [1, "n1", 1, "n1", "n1"])]
    assert sent(effects) == [(peer, AcceptRequest(1, 1, "n1")) for peer in ("n2", "n3")]
    effects = node.handle(Received("n3", AcceptAnswer(1, 1, True)), 453 * MS)
    assert sent(effects)[:2] == [(peer, Decided(1, "n1")) for peer in ("n2", "n3")]
    assert node.state.role == "leader"


def test_the_most_up_to_date_acceptor_is_proposed_as_leader():
    node, _ = proposer()
    effects = node.handle(Received("n2", promise(1, version=(0, 4))), 452 * MS)
    assert {message.leader for _, message in sent(effects)} == {"n2"}
    effects = node.handle(Received("n2", AcceptAnswer(1, 1, True)), 453 * MS)
    assert sent(effects) == [(peer, Decided(1, "n2")) for peer in ("n2", "n3")]
    assert node.state.role == "follower"


def test_an_accepted_leader_is_proposed_again():
    node, _ = proposer()
    effects = node.handle(Received("n2", promise(1, accepted=(0, "n0", "n3"), version=(0, 9))), 452 * MS)
    assert {message.leader for _, message in sent(effects)} == {"n3"}


def test_of_several_accepted_the_largest_ballot_counts():
    promises = {
        "n1": PaxosPromise((2, "n1"), "n1", (1, 1)),
        "n2": PaxosPromise((2, "n2"), "n3", (1, 1)),
        "n3": PaxosPromise((0, ""), "", (1, 9)),
    }
    assert paxos.choose_leader(promises, "n1") == "n3"


def test_a_refused_ballot_is_retried_with_a_higher_number_in_the_same_generation():
    node, _ = proposer()
    node.handle(Received("n2", PrepareAnswer(1, 1, False, 6, 0, "", "", 0, 0)), 452 * MS)
    node.handle(Tick(), 1000 * MS)
    effects = node.handle(Received("n3", VoteAnswer(1, True, True)), 1001 * MS)
    assert sent(effects)[0] == ("n2", PrepareRequest(1, 7, 0, 0))


def test_after_a_decision_the_next_generation_is_tried():
    node, _ = proposer()
    node.handle(Received("n2", Decided(1, "n2")), 452 * MS)
    effects = node.handle(Tick(), 1100 * MS)
    assert sent(effects)[0] == ("n2", VoteRequest(2, 0, 0, True))


def test_late_answers_to_an_earlier_ballot_are_not_counted():
    node, _ = proposer()
    node.handle(Tick(), 1000 * MS)
    node.handle(Received("n3", VoteAnswer(1, True, True)), 1001 * MS)
    assert node.state.proposal.number == 2
    assert not of_type(node.handle(Received("n2", promise(1)), 1002 * MS), Send)
    assert not of_type(node.handle(Received("n2", AcceptAnswer(1, 1, True)), 1003 * MS), Send)


def test_the_chosen_node_leads_when_it_learns_the_decision():
    node = paxos_node("n2")
    node.handle(Received("n1", PrepareRequest(1, 1, 0, 0)), 1)
    node.handle(Received("n1", Decided(1, "n2")), 2)
    assert (node.state.role, node.state.generation) == ("leader", 1)


def test_nobody_leads_a_generation_twice():
    restarted = paxos_node("n2", generation=1, vote=[1, "n1", 1, "n1", "n2"])
    restarted.handle(Received("n1", Decided(1, "n2")), 2)
    assert restarted.state.role == "follower"
    replaced = paxos_node("n2")
    replaced.handle(Received("n1", Decided(1, "n2")), 1)
    for time_ms in range(50, 700, 50):
        replaced.handle(Tick(), time_ms * MS)
    assert replaced.state.role != "leader"
    replaced.handle(Received("n1", Decided(1, "n2")), 701 * MS)
    assert replaced.state.role != "leader"


def test_votes_of_raft_mean_nothing_under_paxos_nor_ballots_under_raft():
    node = paxos_node("n2")
    assert node.handle(Received("n1", VoteRequest(1, 0, 0, False)), 1) == []
    other = make_node("n2")
    other.handle(Started(), 0)
    assert other.handle(Received("n1", PrepareRequest(1, 1, 0, 0)), 1) == []
