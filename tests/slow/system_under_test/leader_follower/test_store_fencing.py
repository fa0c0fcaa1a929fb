"""How a client tracks generations and follows redirects, and that it fences replaced leaders."""

import pytest

from tests.support.leader_follower.clients import refused, run_client
from tests.support.leader_follower.scripted_nodes import OK
from tests.support.leader_follower.store_pump import Pump


def test_a_client_sends_the_newest_generation_that_it_has_seen():
    _, requests = run_client(OK, ops=2)
    assert [request.get("generation") for _, request in requests] == [None, 2]
    hint = {**refused("not-leader", "n3"), "generation": 7}
    _, requests = run_client({"n1": hint, "n3": OK})
    assert [request.get("generation") for _, request in requests] == [None, 7]


@pytest.mark.parametrize("options", [{"fencing": False}, {"bug": "no-fencing"}])
def test_without_fencing_a_client_sends_no_generation(options):
    _, requests = run_client(OK, ops=2, options=options)
    assert not any("generation" in request for _, request in requests)


def test_a_read_carries_no_generation():
    _, requests = run_client(OK, "read", None, ops=2)
    assert not any("generation" in request for _, request in requests)


def test_a_hint_to_the_leader_of_an_older_generation_is_not_followed():
    answers_of_n1 = iter([OK, {**refused("not-leader", "n3"), "generation": 1}])

    def answer(node, _request):
        if node == "n2":
            return OK
        return {"node": "n1", **next(answers_of_n1)}

    ops, requests = run_client(answer, ops=3)
    assert [(op.type, op.error) for op in ops] == [("ok", None), ("fail", "not-leader: n3"), ("ok", None)]
    assert [node for node, _ in requests] == ["n1", "n1", "n2"]


def test_a_fenced_node_is_not_contacted_again():
    ops, requests = run_client({"n1": refused("older-generation"), "n2": OK}, ops=2)
    assert [(op.type, op.error) for op in ops] == [("fail", "older-generation"), ("ok", None)]
    assert [node for node, _ in requests] == ["n1", "n2"]


def test_the_next_operation_avoids_a_redirect_loop():
    redirects = {"n1": refused("not-leader", "n3"), "n3": refused("not-leader", "n1"), "n2": OK}
    ops, requests = run_client(redirects, ops=2)
    assert [(op.type, op.error) for op in ops] == [("fail", "not-leader: n3"), ("ok", None)]
    assert [node for node, _ in requests] == ["n1", "n3", "n1", "n2"]


def test_with_the_seeded_bug_a_client_follows_a_redirect_loop_until_it_times_out(monkeypatch):
    # The loop is never idle, so its clock advances by only a microsecond per turn.
    monkeypatch.setattr("splitbrain.system_under_test.leader_follower.client.READ_SLACK_S", 0.0)
    redirects = {"n1": refused("not-leader", "n3"), "n3": refused("not-leader", "n1"), "n2": OK}
    (op,), requests = run_client(redirects, "read", None, options={"bug": "stale-hints", "wait_ms": 5})
    assert op.error.startswith("timeout")
    assert len(requests) > 10
    assert {node for node, _ in requests} == {"n1", "n3"}


def test_clients_fence_in_random_schedules_and_all_safety_properties_hold():
    fenced = 0
    for seed in range(300, 360):
        pump = Pump(seed).run()
        pump.check_end()
        fenced += pump.fenced
    assert fenced > 0
