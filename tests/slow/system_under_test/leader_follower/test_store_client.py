"""How the client interprets responses. It never resends a request that may have taken effect."""

import asyncio
import json

import pytest

from splitbrain.system_under_test.leader_follower.client import StoreClient
from splitbrain.system_under_test.leader_follower.server.wire import encode
from tests.support import idle_time
from tests.support.leader_follower.clients import refused, run_client
from tests.support.leader_follower.loopback import do
from tests.support.leader_follower.scripted_nodes import HANG_UP, NONSENSE, OK, SILENCE, ScriptedNodes


@pytest.mark.parametrize(
    ("answer", "f", "type_", "error"),
    [
        (OK, "write", "ok", None),
        (OK, "read", "ok", None),
        (refused("busy"), "write", "fail", "busy"),
        (refused("disk-full", "n1"), "write", "fail", "disk-full: n1"),
        ({"status": "indeterminate", "error": "leader-changed", "leader": None}, "write", "info", "leader-changed"),
        (HANG_UP, "write", "info", "connection-lost: n1"),
        (HANG_UP, "read", "fail", "connection-lost: n1"),
        (NONSENSE, "write", "info", "connection-lost: n1"),
        (NONSENSE, "read", "fail", "connection-lost: n1"),
        (SILENCE, "read", "fail", "timeout: n1"),
        ({"status": "who knows"}, "write", "info", "bad-answer"),
        ({"status": "who knows"}, "read", "fail", "bad-answer"),
    ],
)
def test_each_response_maps_to_an_outcome(answer, f, type_, error):
    argument = None if f == "read" else 1
    (op,), requests = run_client(answer, f, argument)
    assert (op.type, op.error) == (type_, error)
    assert len(requests) == 1
    if type_ == "ok":
        assert op.version == (2, 7)
        assert op.node == "n1"
        expected_value = OK["value"] if f == "read" else argument
        assert op.value == expected_value


def test_a_mismatch_fails_and_returns_the_current_value():
    (op,), _ = run_client({**OK, "status": "mismatch"}, "cas", [3, 4])
    assert op.type == "fail"
    assert op.error == "mismatch"
    assert op.value == [3, 4, 5]
    assert op.version == (2, 7)


def test_a_node_that_is_down_is_a_failure_and_another_is_tried_next():
    ops, requests = run_client(OK, up=("n2", "n3"), ops=3)
    assert [op.error or op.type for op in ops] == ["unreachable: n1", "ok", "ok"]
    assert [node for node, _ in requests] == ["n2", "n2"]


def test_a_rejection_that_names_the_leader_is_followed_and_remembered():
    ops, requests = run_client({"n1": refused("not-leader", "n3"), "n3": OK}, ops=2)
    assert [(op.type, op.node) for op in ops] == [("ok", "n3")] * 2
    assert [node for node, _ in requests] == ["n1", "n3", "n3"]


def test_a_redirected_read_without_a_response_fails():
    (op,), requests = run_client({"n1": refused("not-leader", "n3"), "n3": SILENCE}, "read", None)
    assert op.type == "fail"
    assert op.error == "timeout: n3"
    assert [node for node, _ in requests] == ["n1", "n3"]


def test_a_redirect_loop_ends():
    (op,), requests = run_client({"n1": refused("not-leader", "n2"), "n2": refused("not-leader", "n1")})
    assert (op.type, op.error) == ("fail", "not-leader: n2")
    assert len(requests) == 3


@pytest.mark.parametrize("leader", [None, "n1", "n9"])
def test_a_home_node_that_knows_of_no_other_leader_is_not_contacted_again(leader):
    ops, requests = run_client({"n1": refused("not-leader", leader), "n2": OK}, ops=2)
    assert [op.type for op in ops] == ["fail", "ok"]
    assert [node for node, _ in requests] == ["n1", "n2"]


@pytest.mark.parametrize("trouble", [SILENCE, HANG_UP, NONSENSE])
def test_a_home_node_that_does_not_respond_is_not_contacted_again(trouble):
    ops, requests = run_client({"n1": trouble, "n2": OK}, "read", None, ops=2)
    assert [op.type for op in ops] == ["fail", "ok"]
    assert [node for node, _ in requests] == ["n1", "n2"]


def test_a_hint_to_a_dead_leader_fails_without_anything_sent_twice():
    (op,), requests = run_client(refused("not-leader", "n3"), up=("n1",))
    assert op.type == "fail"
    assert op.error == "unreachable: n3"
    assert len(requests) == 1


def test_a_session_read_carries_the_newest_version_seen_and_a_follower_read_carries_no_token():
    _, requests = run_client(OK, "read", None, options={"read": "session"}, ops=2)
    assert [request["token"] for _, request in requests] == [[0, 0], [2, 9]]
    _, requests = run_client(OK, "read", None, options={"read": "follower"}, ops=2)
    assert not any("token" in request for _, request in requests)


def test_a_read_goes_to_the_node_that_the_operation_names():
    for mode in ("follower", "session"):
        (op,), requests = run_client(OK, "read", None, options={"read": mode}, node="n3")
        assert (op.node, requests[0][0]) == ("n3", "n3")


def test_a_late_response_is_not_mistaken_for_the_next():
    async def run():
        async with ScriptedNodes(SILENCE) as script:
            client = StoreClient(script, "n1", {"wait_ms": 5000})
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1):
                    await do(client, "read")
            late = {"id": script.requests[0][1]["id"], "node": "n1", **OK}
            script.writers[0].write(encode(late))
            script.answers = {**OK, "value": 6}
            assert (await do(client, "read")).value == 6
            await client.close()

    idle_time.run(run())


def test_a_client_that_is_cancelled_during_a_request_closes_immediately():
    async def run():
        async with ScriptedNodes(SILENCE) as script:
            client = StoreClient(script, "n1", {})
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1):
                    await do(client, "write", value=1)
            await client.close()
            await client.close()
            assert len(script.requests) == 1

    idle_time.run(run())


def test_an_unknown_operation_is_rejected_before_it_is_sent():
    (op,), requests = run_client(OK, "format")
    assert (op.type, op.error) == ("fail", "bad-request: this store has no operation 'format'")
    assert requests == []


def test_requests_have_the_documented_format():
    _, requests = run_client(OK, "cas", [1, 2])
    assert json.loads(json.dumps(requests[0][1])) == {"id": 1, "f": "cas", "key": "x", "value": [1, 2]}


@pytest.mark.parametrize(
    ("f", "value", "expected"),
    [
        ("increment", 1, 5),
        ("dequeue", None, 5),
        ("acquire", "me", 5),
        ("txn", [["r", "x", None]], 5),
        ("append", 1, 1),
        ("add", 1, 1),
        ("enqueue", 1, 1),
        ("release", 7, 7),
        ("delete", None, None),
    ],
)
def test_a_completion_has_the_result_if_there_is_one_and_otherwise_the_argument(f, value, expected):
    (op,), _ = run_client(OK, f, value)
    assert op.type == "ok"
    assert op.value == expected
    assert op.version == (2, 7)


@pytest.mark.parametrize(("f", "error"), [("dequeue", "empty"), ("acquire", "held"), ("release", "not-holder")])
def test_an_operation_that_the_state_machine_rejects_fails(f, error):
    answer = {"status": "failed", "error": error, "value": None, "version": [2, 7], "applied": [2, 9]}
    argument = {"dequeue": None, "acquire": "me", "release": 7}[f]
    (op,), requests = run_client(answer, f, argument)
    assert op.type == "fail"
    assert op.error == error
    assert op.version == (2, 7)
    assert len(requests) == 1


@pytest.mark.parametrize("broken", [{"version": None}, {"version": [1]}, {"applied": "x"}])
def test_a_malformed_response_leaves_a_write_indeterminate(broken):
    (write,), _ = run_client(OK | broken)
    assert (write.type, write.error) == ("info", "bad-answer")
    (read,), _ = run_client(OK | broken, "read", None)
    assert read.type == "fail"


@pytest.mark.parametrize("value", ["x" * (1 << 20), float("nan")])
def test_a_value_that_cannot_be_encoded_is_rejected_before_it_is_sent(value):
    (op,), requests = run_client(OK, value=value)
    assert (op.type, requests) == ("fail", [])
    assert op.error.startswith("bad-request: ")


def test_with_forwarding_writes_go_to_the_home_node_though_the_leader_is_known():
    ops, requests = run_client(OK | {"node": "n3"}, ops=2, options={"forward": True})
    assert [op.type for op in ops] == ["ok", "ok"]
    assert [node for node, _ in requests] == ["n1", "n1"]
