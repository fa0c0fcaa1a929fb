"""Exactly-once requests: when the client retries, and that the nodes apply a retried request once.

The last part runs retrying clients against nodes that crash between any two effects.
"""

import asyncio

import pytest

from splitbrain.system_under_test.leader_follower.client import StoreClient
from splitbrain.system_under_test.leader_follower.connection import request_once
from splitbrain.system_under_test.leader_follower.core.messages import Request
from splitbrain.system_under_test.leader_follower.core.sessions import SessionTable
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support import idle_time
from tests.support.leader_follower.loopback import LoopCluster, do
from tests.support.leader_follower.scripted_nodes import HANG_UP, OK, SILENCE, ScriptedNodes
from tests.support.leader_follower.store_pump import MS, Pump

INDETERMINATE = {"status": "indeterminate", "error": "leader-changed", "leader": None}
NOT_LEADER = {"status": "refused", "error": "not-leader", "leader": None}
EXPIRED = {"status": "indeterminate", "error": "session-expired", "leader": None}
EMPTY = {"status": "failed", "error": "empty", "value": None, "version": [0, 0], "applied": [2, 9]}


def run_client(*script, f="increment", value=1, ops=1, wait_ms=400, up=("n1", "n2", "n3")):
    """Run `ops` operations. Returns the completions and the requests that the nodes received.

    Opening a session succeeds. The nth other request gets `script[n]`, and the last response repeats.
    """
    unused_answers = list(script)

    def answer(name, request):
        if request["f"] == "open":
            return OK | {"value": 12}
        if len(unused_answers) > 1:
            return unused_answers.pop(0)
        return unused_answers[0]

    async def run():
        async with ScriptedNodes(answer, up) as nodes:
            client = StoreClient(nodes, "n1", {"wait_ms": wait_ms, "exactly_once": True})
            completions = [await do(client, f, value=value) for _ in range(ops)]
            await client.close()
            return completions, nodes.requests

    return idle_time.run(run())


def test_a_session_is_opened_once_and_numbers_every_request():
    ops, requests = run_client(OK, ops=3)
    assert [op.type for op in ops] == ["ok"] * 3
    assert [request["f"] for _, request in requests] == ["open", "increment", "increment", "increment"]
    assert [request.get("session") for _, request in requests] == [None, [12, 1], [12, 2], [12, 3]]


@pytest.mark.parametrize("first_answer", [INDETERMINATE, HANG_UP, SILENCE])
def test_an_indeterminate_request_is_retried_with_the_same_number(first_answer):
    (op,), requests = run_client(first_answer, OK)
    assert (op.type, op.value) == ("ok", 5)
    assert [request["session"] for _, request in requests[1:]] == [[12, 1], [12, 1]]


def test_a_retry_is_resent_until_a_node_accepts_it():
    (op,), requests = run_client(HANG_UP, NOT_LEADER, NOT_LEADER, NOT_LEADER, OK)
    assert op.type == "ok"
    assert len({node for node, _ in requests}) == 3
    assert [request["session"] for _, request in requests[1:]] == [[12, 1]] * 5


def test_a_request_stays_indeterminate_if_no_node_accepts_the_retry_in_time():
    (op,), requests = run_client(HANG_UP, NOT_LEADER)
    assert (op.type, op.error) == ("info", "connection-lost: n1")
    assert len(requests) > 3


def test_a_request_that_is_indeterminate_twice_is_not_sent_a_third_time():
    (op,), requests = run_client(INDETERMINATE, INDETERMINATE, OK)
    assert op.type == "info"
    assert op.error == "leader-changed"
    assert len(requests) == 3


def test_a_rejected_retry_leaves_the_first_attempt_indeterminate():
    (op,), _ = run_client(INDETERMINATE, {"status": "refused", "error": "disk-full", "leader": None})
    assert op.type == "info"


def test_a_rejection_by_the_state_machine_settles_an_indeterminate_request():
    (op,), requests = run_client(INDETERMINATE, EMPTY, f="dequeue", value=None)
    assert op.type == "fail"
    assert op.error == "empty"
    assert len(requests) == 3


def test_a_rejection_of_the_first_attempt_is_final():
    (op,), requests = run_client({"status": "refused", "error": "busy", "leader": None})
    assert op.type == "fail"
    assert op.error == "busy"
    assert len(requests) == 2


def test_after_a_session_expired_another_is_opened():
    ops, requests = run_client(EXPIRED, EXPIRED, OK, ops=2)
    assert [op.type for op in ops] == ["info", "ok"]
    assert [request["f"] for _, request in requests] == ["open", "increment", "increment", "open", "increment"]


def test_without_a_session_no_request_is_sent():
    (op,), requests = run_client(OK, up=())
    assert op.type == "fail"
    assert op.error == "no-session: unreachable: n1"
    assert requests == []


def test_a_read_needs_no_session():
    (op,), requests = run_client(OK, f="read", value=None)
    assert (op.type, [request["f"] for _, request in requests]) == ("ok", ["read"])


def test_a_new_leader_responds_to_a_retry_without_applying_it_again():
    async def run():
        async with LoopCluster() as cluster:
            session = (await ask_leader(cluster, {"f": "open"}))["value"]
            request = {"f": "increment", "key": "x", "value": 1, "session": [session, 1]}
            first = await ask_leader(cluster, request)
            await cluster.kill(first["node"])
            again = await ask_leader(cluster, request)
            assert again["node"] != first["node"]
            assert [again[part] for part in ("status", "value", "version")] == ["ok", 1, first["version"]]
            assert (await ask_leader(cluster, request | {"session": [session, 2]}))["value"] == 2

    idle_time.run(run())


async def ask_leader(cluster, request):
    """Wait for a leader and return its response."""
    async with asyncio.timeout(5):
        while True:
            leader = await SYSTEM.leader(cluster)
            if leader:
                answer = await request_once(cluster.address(leader), request, 2)
                if answer and answer["status"] != "refused":
                    return answer
            await asyncio.sleep(0.02)


# ── random schedules ─────────────────────────────────────────────────────────────────────────────────────────────────


class CountingPump(Pump):
    """Clients increment one counter. Each resends its request to random nodes until it succeeds."""

    CLIENTS = 3

    def __init__(self, seed, **options):
        super().__init__(seed, **options)
        self.sessions = [None] * self.CLIENTS
        self.numbers = [0] * self.CLIENTS  # of each client's current request; request 0 opens the session
        self.origins = {}  # reference → (client, number)
        self.answers = {}  # (client, number) → the first (value, version)
        self.repeated = 0  # how often an increment got a repeated response

    def client(self, end):
        for client_id in range(self.CLIENTS):
            self.step(client_id, end)

    def step(self, client_id, end):
        if (client_id, self.numbers[client_id]) in self.answers:
            if self.now >= end:
                return
            self.numbers[client_id] += 1
        number = self.numbers[client_id]

        self.next_reference += 1
        self.origins[self.next_reference] = (client_id, number)
        reference = (0, self.next_reference)
        if number == 0:
            request = Request(reference, "open")
        else:
            request = Request(reference, "increment", key="n", value=1, session=(self.sessions[client_id], number))
        self.handle(self.random.choice(self.names), request)
        self.after(self.random.randrange(1, 120) * MS, self.step, client_id, end)

    def on_reply(self, reference, answer):
        if answer["status"] != "ok":
            return
        client_id, number = self.origins[reference]
        is_repeat = (client_id, number) in self.answers
        result = (answer["value"], answer["version"])
        if not is_repeat:
            self.answers[client_id, number] = result
            if number == 0:
                self.sessions[client_id] = answer["value"]
        elif number > 0:
            self.repeated += 1
            assert result == self.answers[client_id, number], "a retry got another answer than the first attempt"

    def check_counted(self):
        """Check that the increments returned 1, 2, 3, … and that every node ends at the last. Returns their number."""
        values = sorted(value for (_, number), (value, _) in self.answers.items() if number)
        assert values == list(range(1, len(values) + 1))
        assert {host.node.state.store.read("n")[0] for host in self.hosts.values()} == {len(values) or None}
        return len(values)


@pytest.mark.parametrize("forward", [True, False])
def test_retried_increments_count_once_under_random_schedules(forward):
    counted = repeated = 0
    for seed in range(40):
        pump = CountingPump(seed, forward=forward).run()
        counted += pump.check_counted()
        repeated += pump.repeated
    assert counted > 400
    assert repeated > 50


def test_random_schedules_detect_nodes_that_do_not_deduplicate(monkeypatch):
    monkeypatch.setattr(SessionTable, "recall", lambda *asked: None)
    noticed = 0
    for seed in range(10):
        try:
            CountingPump(seed).run().check_counted()
        except AssertionError:
            noticed += 1
    assert noticed >= 8
