"""The rules of election, replication and reads, each on a single node. tests/slow has most random schedules.

The second argument of `handle` is the time in nanoseconds. A request starts with (connection, request id).
`elect` makes a node the leader at 452 ms.
"""

import pytest

from splitbrain.system_under_test.leader_follower.core.messages import (
    AppendRequest,
    AppendResponse,
    DiskFull,
    Entry,
    Flush,
    Persisted,
    Received,
    Reply,
    Request,
    SaveHardState,
    Send,
    Started,
    Tick,
    VoteResponse,
)
from tests.fast.system_under_test.leader_follower.message_builders import (
    acknowledgement,
    append_request,
    vote_request,
)
from tests.support.leader_follower.nodes import elect, make_node, of_type
from tests.support.leader_follower.store_pump import MS, Pump

# ── random schedules ─────────────────────────────────────────────────────────────────────────────────────────────────


def test_without_fencing_a_write_gets_lost_even_in_quorum_mode():
    assert any(Pump(seed, safe=False, fencing=False).run().lost() for seed in range(150))


def test_equal_seeds_give_equal_runs():
    first = Pump(11).run()
    second = Pump(11).run()
    assert first.replies == second.replies
    assert first.applied == second.applied
    assert first.sequence == second.sequence


# ── single rules ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_pre_vote_does_not_raise_the_generation():
    node = make_node()
    node.handle(Started(), 0)
    effects = node.handle(Tick(), 450 * MS)
    assert effects == [Send(peer, vote_request(generation=1, pre_vote=True)) for peer in ("n2", "n3")]
    assert node.state.generation == 0


def test_a_vote_is_saved_before_it_is_given_and_given_once():
    node = make_node()
    node.handle(Started(), 0)
    first = node.handle(Received("n2", vote_request(generation=3)), 1)
    assert first[-2:] == [
        SaveHardState(generation=3, vote="n2"),
        Send("n2", VoteResponse(generation=3, granted=True, pre_vote=False)),
    ]
    second = node.handle(Received("n3", vote_request(generation=3)), 2)
    assert second == [Send("n3", VoteResponse(generation=3, granted=False, pre_vote=False))]


def test_a_pre_vote_is_rejected_while_a_leader_is_alive():
    node = make_node()
    node.handle(Started(), 0)
    node.handle(Received("n2", append_request(generation=1)), 10 * MS)
    pre_vote = Received("n3", vote_request(generation=2, pre_vote=True))
    assert node.handle(pre_vote, 300 * MS) == [Send("n3", VoteResponse(generation=1, granted=False, pre_vote=True))]
    # Now the leader has been silent for longer than the election timeout of 300 ms.
    assert node.handle(pre_vote, 311 * MS) == [Send("n3", VoteResponse(generation=2, granted=True, pre_vote=True))]


def test_an_entry_of_an_old_generation_is_not_committed_by_counting():
    """The case of figure 8 in the Raft paper."""
    node = make_node(entries=[Entry(1, 1, ["write", "x", 1])], generation=1)
    generation = elect(node)
    node.handle(Persisted(generation=generation, index=2), 453 * MS)
    node.handle(Received("n2", acknowledgement(generation, index=1)), 454 * MS)
    assert node.state.commit_index == 0
    node.handle(Received("n2", acknowledgement(generation, index=2)), 455 * MS)
    assert node.state.commit_index == 2


def test_a_leader_read_waits_for_an_entry_of_its_own_generation_and_a_round():
    node = make_node()
    generation = elect(node)
    assert node.handle(Request((1, 1), "read", "x"), 453 * MS) == []
    assert not node.wants_flush()
    node.handle(Persisted(generation=generation, index=1), 454 * MS)
    node.handle(Received("n2", acknowledgement(generation, index=1)), 455 * MS)
    assert node.wants_flush()
    asked = of_type(node.handle(Flush(), 456 * MS), Send)
    assert {send.message.round for send in asked} == {2}
    stale = node.handle(Received("n3", acknowledgement(generation, index=0, round=1)), 457 * MS)
    assert not of_type(stale, Reply)
    answered = of_type(node.handle(Received("n2", acknowledgement(generation, index=1, round=2)), 458 * MS), Reply)
    assert [reply.response["status"] for reply in answered] == ["ok"]


def test_a_leader_read_in_async_mode_contacts_no_follower_but_waits_for_the_commit_of_the_log():
    node = make_node(replication="async")
    generation = elect(node)
    assert node.handle(Request((1, 1), "read", "x"), 453 * MS) == []
    assert not node.wants_flush()
    node.handle(Persisted(generation=generation, index=1), 454 * MS)
    assert node.wants_flush()
    effects = node.handle(Flush(), 455 * MS)
    assert [reply.response["status"] for reply in of_type(effects, Reply)] == ["ok"]
    assert not of_type(effects, Send)


def test_a_follower_read_is_served_immediately_by_any_node_and_a_leader_read_only_by_a_leader():
    node = make_node()
    generation = elect(node)

    def statuses(mode):
        effects = node.handle(Request((1, 1), "read", "x", mode=mode), 454 * MS)
        return [reply.response["status"] for reply in of_type(effects, Reply)]

    assert statuses("follower") == ["ok"]
    assert statuses("leader") == []
    node.handle(Received("n3", append_request(generation + 1)), 455 * MS)
    assert statuses("follower") == ["ok"]
    assert statuses("leader") == ["refused"]


@pytest.mark.parametrize(("replication", "steps_down"), [("quorum", True), ("sync", True), ("async", False)])
def test_an_isolated_leader_steps_down_unless_replication_is_async(replication, steps_down):
    node = make_node(replication=replication)
    elect(node)
    for time_ms in range(460, 1000, 20):
        node.handle(Tick(), time_ms * MS)
    assert (node.state.role != "leader") is steps_down


def test_a_leader_that_steps_down_leaves_writes_indeterminate_and_rejects_reads():
    node = make_node()
    generation = elect(node)
    node.handle(Request((1, 1), "write", "x", 5), 453 * MS)
    node.handle(Request((1, 2), "read", "x"), 453 * MS)
    effects = node.handle(Received("n3", append_request(generation + 1)), 454 * MS)
    statuses = {reply.reference[1]: reply.response["status"] for reply in of_type(effects, Reply)}
    assert statuses == {1: "indeterminate", 2: "refused"}


@pytest.mark.parametrize("fencing", [True, False])
def test_entries_of_an_older_generation_are_rejected_only_with_fencing(fencing):
    node = make_node("n2", fencing=fencing)
    node.handle(Started(), 0)
    node.handle(Received("n3", append_request(generation=5)), 1)
    stale = append_request(generation=4, entries=[Entry(4, 1, None)])
    effects = node.handle(Received("n1", stale), 2)
    if fencing:
        assert effects == [Send("n1", AppendResponse(generation=5, matched=False, index=0, round=0))]
        assert node.state.log.last_index == 0
    else:
        assert node.state.log.last_index == 1


def appends_sent(effects, to):
    """Return (previous index, indexes of the entries) for each AppendRequest to the node `to`."""
    appends = []
    for send in of_type(effects, Send):
        if send.to == to and isinstance(send.message, AppendRequest):
            indexes = [entry.index for entry in send.message.entries]
            appends.append((send.message.previous_index, indexes))
    return appends


def test_writes_of_one_turn_go_in_one_message_and_the_next_does_not_wait_for_its_response():
    node = make_node()
    generation = elect(node)
    node.handle(Received("n2", acknowledgement(generation, index=1, round=1)), 453 * MS)
    for number in (1, 2):
        assert appends_sent(node.handle(Request((1, number), "write", "x", number), 454 * MS), "n2") == []
    assert appends_sent(node.handle(Flush(), 454 * MS), "n2") == [(1, [2, 3])]
    node.handle(Request((1, 3), "write", "x", 3), 455 * MS)
    effects = node.handle(Flush(), 455 * MS)
    assert appends_sent(effects, "n2") == [(3, [4])], "2 and 3 are on their way, and not acknowledged yet"
    assert appends_sent(effects, "n3") == [], "n3 has not answered, so the leader does not know its log"


def test_a_divergent_tail_is_replaced():
    old = [Entry(1, 1, None), Entry(1, 2, ["write", "x", 1]), Entry(1, 3, ["write", "x", 2])]
    node = make_node("n2", entries=old, generation=1)
    node.handle(Started(), 0)
    new = [Entry(2, 2, None)]
    node.handle(Received("n1", append_request(generation=2, previous=(1, 1), entries=new)), 1)
    assert node.state.log.last_version() == (2, 2)
    assert node.state.durable_index == 1
    effects = node.handle(Persisted(generation=2, index=2), 2)
    assert effects == [Send("n1", acknowledgement(generation=2, index=2))]


def test_a_token_of_an_older_generation_is_not_compared_by_index():
    """A replaced leader has applied (1, 9); a token of (2, 5) must wait there, although 9 > 5."""
    entries = [Entry(1, index, None) for index in range(1, 10)]
    node = make_node("n2", entries=entries, generation=1)
    node.handle(Started(), 0)
    node.handle(Received("n1", append_request(generation=1, previous=(1, 9), commit_index=9)), 1)
    assert node.state.applied() == (1, 9)
    assert node.handle(Request((1, 1), "read", "x", mode="session", token=(2, 5)), 2) == []
    assert of_type(node.handle(Request((1, 2), "read", "x", mode="session", token=(1, 9)), 3), Reply)
    expired = of_type(node.handle(Tick(), 1003 * MS), Reply)
    assert [reply.response["error"] for reply in expired] == ["not-caught-up"]


def test_a_full_disk_rejects_writes_and_a_follower_still_responds_to_its_leader():
    node = make_node()
    elect(node)
    node.handle(DiskFull(full=True), 453 * MS)
    refused = of_type(node.handle(Request((1, 1), "write", "x", 5), 454 * MS), Reply)
    assert [reply.response["error"] for reply in refused] == ["disk-full"]
    follower = make_node("n2")
    follower.handle(Started(), 0)
    follower.handle(DiskFull(full=True), 1)
    effects = follower.handle(Received("n1", append_request(generation=1, entries=[Entry(1, 1, None)])), 2)
    assert of_type(effects, Send) == [Send("n1", acknowledgement(generation=1, index=0))]
    assert follower.state.log.last_index == 0


def test_a_write_that_times_out_is_indeterminate():
    node = make_node(replication="sync")
    generation = elect(node)
    node.handle(Request((1, 1), "write", "x", 5), 453 * MS)
    replies = []
    for time_ms in range(460, 1500, 20):
        node.handle(Received("n2", acknowledgement(generation, index=2)), time_ms * MS)
        replies += of_type(node.handle(Tick(), time_ms * MS), Reply)
    assert [(reply.response["status"], reply.response["error"]) for reply in replies] == [
        ("indeterminate", "not-replicated")
    ]


def test_a_cas_is_decided_when_it_is_applied_and_distinguishes_true_from_1():
    node = make_node(nodes=("n1",), election="none")
    node.handle(Started(), 0)
    node.handle(Persisted(generation=1, index=1), 1)
    node.handle(Request((1, 1), "write", "x", 1), 2)
    node.handle(Request((1, 2), "cas", "x", [True, 5]), 2)
    node.handle(Request((1, 3), "cas", "x", [1, 6]), 2)
    replies = of_type(node.handle(Persisted(generation=1, index=4), 3), Reply)
    assert [(reply.response["status"], reply.response["value"], reply.response["version"]) for reply in replies] == [
        ("ok", 1, (1, 2)),
        ("mismatch", 1, (1, 2)),
        ("ok", 6, (1, 4)),
    ]
