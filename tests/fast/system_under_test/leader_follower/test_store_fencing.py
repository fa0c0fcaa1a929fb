"""A client that knows of a newer generation fences the node that it contacts, and no more than that."""

import pytest

from splitbrain.system_under_test.leader_follower.core.messages import Reply, Request, Started
from splitbrain.system_under_test.leader_follower.core.requests import BadRequest, parse_request
from tests.support.leader_follower.followers import follower, forwarded
from tests.support.leader_follower.nodes import elect, make_node, of_type
from tests.support.leader_follower.store_pump import MS

FENCED = [("refused", "older-generation")]


def ask(node, generation, f="write", value=5):
    """Return the effects of a request from a client that has seen `generation`."""
    return node.handle(Request((1, 1), f, "x", value, generation=generation), 460 * MS)


def statuses_and_errors(effects):
    return [(reply.response["status"], reply.response.get("error")) for reply in of_type(effects, Reply)]


@pytest.mark.parametrize(("f", "value"), [("write", 5), ("delete", None), ("open", None), ("remove-node", None)])
def test_a_leader_that_gets_a_request_with_a_newer_generation_rejects_and_steps_down(f, value):
    node = make_node()
    generation = elect(node)
    last_index = node.state.log.last_index
    assert statuses_and_errors(ask(node, generation + 1, f, value)) == FENCED
    assert node.state.role == "follower"
    assert node.state.leader is None
    assert node.state.log.last_index == last_index
    assert node.state.generation == generation, "only an election starts a generation"


def test_a_fenced_leader_leaves_pending_writes_indeterminate():
    node = make_node()
    generation = elect(node)
    node.handle(Request((1, 7), "write", "x", 5), 455 * MS)
    statuses = {reply.reference[1]: reply.response["status"] for reply in of_type(ask(node, generation + 1), Reply)}
    assert statuses == {7: "indeterminate", 1: "refused"}


@pytest.mark.parametrize("difference", [0, -1])
def test_a_leader_continues_if_the_client_knows_no_newer_generation(difference):
    node = make_node()
    generation = elect(node)
    assert statuses_and_errors(ask(node, generation + difference)) == []
    assert node.state.role == "leader"


@pytest.mark.parametrize("switch", [{"fencing": False}, {"bug": "no-fencing"}])
def test_without_fencing_the_leader_accepts_the_write(switch):
    node = make_node(**switch)
    generation = elect(node)
    last_index = node.state.log.last_index
    assert statuses_and_errors(ask(node, generation + 1)) == []
    assert (node.state.role, node.state.log.last_index) == ("leader", last_index + 1)


def test_a_fixed_leader_rejects_but_does_not_step_down():
    node = make_node(election="none")
    node.handle(Started(), 0)
    assert statuses_and_errors(ask(node, node.state.generation + 1)) == FENCED
    assert node.state.role == "leader"


def test_a_read_is_not_fenced_because_a_round_confirms_it():
    node = make_node()
    generation = elect(node)
    assert statuses_and_errors(ask(node, generation + 1, "read", None)) == []
    assert node.state.role == "leader"


def test_a_follower_does_not_forward_to_a_replaced_leader():
    node = follower()
    assert forwarded(ask(node, 4)) != []
    effects = ask(node, 5)
    assert statuses_and_errors(effects) == FENCED
    assert forwarded(effects) == []
    assert node.state.leader == "n2", "it still knows the leader of its own generation"


@pytest.mark.parametrize("generation", [-1, 1.5, "2", True, 1 << 80])
def test_an_invalid_generation_is_rejected(generation):
    with pytest.raises(BadRequest, match="generation must be"):
        parse_request(1, {"id": 1, "f": "write", "key": "x", "value": 1, "generation": generation})
