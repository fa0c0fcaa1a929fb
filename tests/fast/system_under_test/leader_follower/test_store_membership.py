"""Membership changes and the status of a node."""

import pytest

from splitbrain.system_under_test.leader_follower.core import membership
from splitbrain.system_under_test.leader_follower.core.messages import (
    Entry,
    Persisted,
    Received,
    Reply,
    Request,
    Send,
    Started,
    Tick,
    VoteResponse,
)
from splitbrain.system_under_test.leader_follower.core.status import describe_node
from tests.fast.system_under_test.leader_follower.message_builders import (
    acknowledgement,
    append_request,
)
from tests.support.leader_follower.leaders import FOUR, leader, make_durable
from tests.support.leader_follower.nodes import elect, make_node, of_type
from tests.support.leader_follower.store_pump import MS


def send_request(node, f, name, time_ms=460, number=1):
    """Send a request whose key is `name`, and return the node's effects. `number` identifies the request."""
    return node.handle(Request((1, number), f, name), time_ms * MS)


def ask(node, f, name, time_ms=460, number=1):
    """Send a request, and return the outcomes of the immediate replies. An accepted change has none yet."""
    return outcomes(send_request(node, f, name, time_ms, number))


def outcomes(effects):
    """Return the error of each reply, or its status if it has no error."""
    return [reply.response.get("error", reply.response["status"]) for reply in of_type(effects, Reply)]


# ── adding and removing ──────────────────────────────────────────────────────────────────────────────────────────────


def test_a_node_catches_up_is_added_and_the_reply_waits_for_the_commit():
    node = leader()
    effects = send_request(node, "add-node", "n4")
    assert outcomes(effects) == []
    assert {send.to for send in of_type(effects, Send)} == {"n2", "n3", "n4"}
    assert node.state.members == ("n1", "n2", "n3")
    make_durable(node, 1, "n4")
    assert node.state.members == FOUR
    assert node.state.log.entry(2).command == ["add-node", "n4"]
    assert outcomes(make_durable(node, 2, "n1", "n2")) == []
    assert outcomes(make_durable(node, 2, "n3")) == ["ok"]
    assert node.state.majority == 3


def test_adding_a_silent_node_times_out():
    node = leader()
    ask(node, "add-node", "n4")
    answers = []
    for time_ms in range(480, 1500, 20):
        node.handle(Received("n2", acknowledgement(generation=1, index=1, round=1)), time_ms * MS)
        answers += outcomes(node.handle(Tick(), time_ms * MS))
    assert answers == ["not-caught-up"]
    assert "n4" not in node.state.followers
    assert ask(node, "add-node", "n4", time_ms=1501) == []


@pytest.mark.parametrize(
    ("f", "name", "error"),
    [
        ("add-node", "n9", "no-address: n9"),
        ("add-node", "n2", "member-already: n2"),
        ("remove-node", "n4", "no-member: n4"),
        ("add-node", None, "no-address: None"),
    ],
)
def test_an_impossible_change_is_rejected(f, name, error):
    assert ask(leader(), f, name) == [error]


@pytest.mark.parametrize("f", ["add-node", "remove-node"])
def test_only_a_leader_changes_anything(f):
    node = make_node(nodes=FOUR)
    node.handle(Started(), 0)
    assert ask(node, f, "n2") == ["not-leader"]


def test_one_change_at_a_time():
    node = leader()
    ask(node, "remove-node", "n3")
    assert ask(node, "remove-node", "n2", number=2) == ["change-in-progress"]
    assert outcomes(make_durable(node, 2, "n1", "n2")) == ["ok"]
    ask(node, "add-node", "n4", number=3)
    assert ask(node, "add-node", "n3", number=4) == ["change-in-progress"]


def test_no_change_before_the_leader_has_committed_something_itself():
    node = make_node(nodes=FOUR, members="n1,n2,n3")
    elect(node)
    assert ask(node, "remove-node", "n3") == ["not-ready"]


def test_the_last_member_stays():
    node = make_node(nodes=("n1", "n2"), members="n1", election="none")
    node.handle(Started(), 0)
    node.handle(Persisted(generation=1, index=1), 1 * MS)
    assert ask(node, "remove-node", "n1") == ["last-member"]


def test_a_leader_that_removes_itself_does_not_count_itself_and_steps_down_when_it_is_done():
    node = leader()
    ask(node, "remove-node", "n1")
    assert outcomes(make_durable(node, 2, "n1", "n2")) == []
    assert node.state.role == "leader"
    assert outcomes(make_durable(node, 2, "n3")) == ["ok"]
    assert node.state.role == "follower"
    for time_ms in range(500, 3000, 50):
        assert node.handle(Tick(), time_ms * MS) == []


def test_a_removed_node_is_dropped_and_its_responses_are_not_counted():
    node = leader()
    ask(node, "remove-node", "n3")
    make_durable(node, 2, "n1", "n2")
    assert set(node.state.followers) == {"n2"}
    node.handle(Request((1, 2), "write", "x", 5), 480 * MS)
    assert outcomes(make_durable(node, 3, "n1", "n3")) == []
    assert outcomes(make_durable(node, 3, "n2")) == ["ok"]


def test_a_node_whose_removal_is_uncommitted_campaigns_without_its_own_vote():
    entries = [Entry(1, 1, None), Entry(1, 2, ["remove-node", "n1"])]
    node = make_node(entries=entries, generation=1)
    node.handle(Started(), 0)
    assert {send.to for send in of_type(node.handle(Tick(), 450 * MS), Send)} == {"n2", "n3"}
    node.handle(Received("n2", VoteResponse(generation=2, granted=True, pre_vote=True)), 451 * MS)
    assert node.state.role == "pre-candidate"
    node.handle(Received("n3", VoteResponse(generation=2, granted=True, pre_vote=True)), 452 * MS)
    assert node.state.role == "candidate"


def test_a_node_that_is_not_yet_a_member_does_not_campaign():
    node = make_node("n4", nodes=FOUR, members="n1,n2,n3")
    node.handle(Started(), 0)
    for time_ms in range(100, 3000, 100):
        assert node.handle(Tick(), time_ms * MS) == []


def test_an_overwritten_change_is_rolled_back():
    entries = [Entry(1, 1, None), Entry(1, 2, ["add-node", "n4"])]
    node = make_node("n2", nodes=FOUR, members="n1,n2,n3", entries=entries, generation=1)
    node.handle(Started(), 0)
    assert node.state.members == FOUR
    assert membership.membership_at(node.state, 1).members == ("n1", "n2", "n3")
    node.handle(Received("n3", append_request(generation=2, previous=(1, 1), entries=[Entry(2, 2, None)], round=1)), 1)
    assert node.state.members == ("n1", "n2", "n3")


def test_sync_waits_for_all_members_and_no_others():
    node = leader(replication="sync")
    make_durable(node, 1, "n3")
    node.handle(Request((1, 2), "write", "x", 5), 480 * MS)
    assert outcomes(make_durable(node, 2, "n1", "n2")) == []
    assert outcomes(make_durable(node, 2, "n3")) == ["ok"]


# ── status ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_the_status_shows_the_health_and_progress_of_each_follower():
    node = leader()
    node.handle(Tick(), 500 * MS)
    node.handle(Request((1, 2), "write", "x", 5), 510 * MS)
    node.handle(Tick(), 550 * MS)
    make_durable(node, 2, "n1", "n2", time_ms=580)
    node.handle(Tick(), 600 * MS)
    status = describe_node(node.state)
    assert status["followers"]["n2"] == {"match_index": 2, "lag": 0, "lag_ms": 0, "heard_ms": 20, "member": True}
    behind = status["followers"]["n3"]
    assert behind["match_index"] == 0
    assert behind["lag"] == 2
    assert behind["heard_ms"] == 148
    assert 90 <= behind["lag_ms"] <= 148, "entry 1 was appended 148 ms ago"
    assert status["role"] == "leader"
    assert status["leader"] == "n1"
    assert status["generation"] == 1
    assert status["members"] == ("n1", "n2", "n3")


def test_the_status_of_a_follower_shows_its_leader_and_its_lag():
    node = make_node("n2")
    node.handle(Started(), 0)
    node.handle(Received("n1", append_request(generation=1, round=1)), 100 * MS)
    assert describe_node(node.state)["lag_ms"] is None
    node.handle(Received("n1", append_request(generation=1, round=2, vouched_round=1)), 160 * MS)
    status = describe_node(node.state)
    assert status["role"] == "follower"
    assert status["leader"] == "n1"
    assert status["lag_ms"] == 60
    assert status["followers"] == {}
