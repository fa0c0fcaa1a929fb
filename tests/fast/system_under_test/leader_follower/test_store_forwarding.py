"""Followers forward commands to the leader, which appends each of them once."""

import pytest

from splitbrain.system_under_test.leader_follower.core.messages import (
    Forward,
    ForwardResponse,
    Received,
    Reply,
    Request,
    Send,
    Started,
    Tick,
)
from tests.fast.system_under_test.leader_follower.message_builders import (
    append_request,
)
from tests.support.leader_follower.followers import follower, forwarded
from tests.support.leader_follower.nodes import elect, make_node, of_type
from tests.support.leader_follower.store_pump import MS

REQUEST = Request((1, 5), "increment", "x", 3, session=(12, 1))
COMMAND = ["once", 12, 1, ["increment", "x", 3]]


def forward_answers(effects):
    return [effect.message for effect in of_type(effects, Send) if isinstance(effect.message, ForwardResponse)]


def test_a_follower_forwards_a_command_and_relays_the_response():
    node = follower()
    (sent,) = forwarded(node.handle(REQUEST, 2 * MS))
    assert sent.to == "n2"
    assert sent.message.generation == 4
    assert sent.message.command == COMMAND
    response = {"status": "ok", "value": 3, "node": "n2"}
    reply = node.handle(Received("n2", ForwardResponse(sent.message.number, response)), 3 * MS)
    assert of_type(reply, Reply) == [Reply((1, 5), response)]
    assert node.handle(Received("n2", ForwardResponse(sent.message.number, response)), 4 * MS) == []


def test_a_command_without_a_response_from_the_leader_is_indeterminate():
    node = follower(wait_ms=200)
    assert forwarded(node.handle(REQUEST, 2 * MS))
    assert node.next_deadline_ns() == 202 * MS
    (reply,) = of_type(node.handle(Tick(), 202 * MS), Reply)
    assert (reply.response["status"], reply.response["error"]) == ("indeterminate", "leader-silent")
    assert (
        node.handle(Received("n2", ForwardResponse(node.state.last_forward_number, {"status": "ok"})), 203 * MS) == []
    )


def test_a_command_is_indeterminate_as_soon_as_the_leader_changes():
    node = follower()
    assert forwarded(node.handle(REQUEST, 2 * MS))
    node.handle(Received("n3", append_request(generation=5, round=1)), 9 * MS)
    assert node.next_deadline_ns() == 9 * MS
    (reply,) = of_type(node.handle(Tick(), 9 * MS), Reply)
    assert (reply.response["status"], reply.response["error"]) == ("indeterminate", "leader-silent")


def test_without_a_leader_or_the_switch_a_command_is_rejected():
    leaderless = make_node(forward=True)
    leaderless.handle(Started(), 0)
    for node in (leaderless, follower(forward=False)):
        effects = node.handle(REQUEST, 2 * MS)
        assert forwarded(effects) == []
        assert [reply.response["error"] for reply in of_type(effects, Reply)] == ["not-leader"]


def test_reads_are_not_forwarded():
    effects = follower().handle(Request((1, 5), "read", "x"), 2 * MS)
    assert [reply.response["error"] for reply in of_type(effects, Reply)] == ["not-leader"]


def test_the_number_of_pending_forwarded_commands_is_limited(monkeypatch):
    monkeypatch.setattr("splitbrain.system_under_test.leader_follower.core.forwarding.FORWARDED_MAX", 2)
    node = follower()
    effects = [node.handle(REQUEST._replace(reference=(1, number)), 2 * MS) for number in range(3)]
    assert [len(forwarded(batch)) for batch in effects] == [1, 1, 0]
    assert [reply.response["error"] for reply in of_type(effects[2], Reply)] == ["busy"]


def test_the_leader_appends_a_duplicated_command_once():
    node = make_node()
    generation = elect(node)
    before = node.state.log.last_index
    for _ in range(3):
        node.handle(Received("n2", Forward(generation=generation, number=77, command=COMMAND)), 500 * MS)
    assert node.state.log.last_index == before + 1
    assert node.state.log.entry(before + 1).command == COMMAND
    node.handle(Received("n3", Forward(generation=generation, number=77, command=COMMAND)), 500 * MS)
    assert node.state.log.last_index == before + 2


@pytest.mark.parametrize("difference", [-1, 1])
def test_a_command_for_another_generation_is_rejected(difference):
    node = make_node()
    generation = elect(node)
    before = node.state.log.last_index
    (response,) = forward_answers(
        node.handle(Received("n2", Forward(generation=generation + difference, number=77, command=COMMAND)), 500 * MS)
    )
    assert response.number == 77
    assert response.response["status"] == "refused"
    assert response.response["error"] == "not-leader"
    assert node.state.log.last_index == before


def test_a_leader_that_steps_down_leaves_forwarded_commands_indeterminate():
    node = make_node()
    generation = elect(node)
    node.handle(Received("n2", Forward(generation=generation, number=77, command=COMMAND)), 500 * MS)
    effects = node.handle(Received("n3", append_request(generation + 1, round=1)), 501 * MS)
    (response,) = forward_answers(effects)
    assert (response.number, response.response["status"]) == (77, "indeterminate")
