"""The quiet period ends once the nodes have caught up."""

import asyncio
import math

import pytest

from splitbrain.harness.runs.quiet_period import SILENCE_S, ask_node, wait_until_caught_up
from splitbrain.harness.runs.server_watch import CLIENT_ERRORS
from splitbrain.history.op import Op
from splitbrain.workloads.read_back import Question
from tests.support.fake_machines import run_virtual

NEVER = math.inf
RECOVER_S = 15.0


class FakeReplica:
    """Refuses connections for `answers_from_s` seconds, and lacks the last write for `has_write_from_s` seconds."""

    def __init__(self, answers_from_s, has_write_from_s):
        now_s = asyncio.get_running_loop().time()
        self.answers_from_s = now_s + answers_from_s
        self.has_write_from_s = now_s + has_write_from_s

    async def invoke(self, op):
        now_s = asyncio.get_running_loop().time()
        if now_s < self.answers_from_s:
            raise ConnectionRefusedError
        value = 7 if now_s >= self.has_write_from_s else None
        return op.ok(value)

    async def close(self):
        pass


@pytest.mark.parametrize(
    ("first", "second", "expected_s"),
    [
        pytest.param((0, 0), (0, 0), 1, id="both have the write"),
        pytest.param((0, 0), (NEVER, 0), 1, id="only the leader answers"),
        pytest.param((0, 0), (0, 2), 2, id="one lags"),
        pytest.param((0, NEVER), (0, NEVER), 3, id="the write is lost"),
        pytest.param((14, 0), (0, NEVER), 14, id="the only node with the write is still loading"),
        pytest.param((NEVER, 0), (0, NEVER), 3 + RECOVER_S, id="it never comes back"),
        pytest.param((5, 0), (NEVER, 0), 5, id="a slow election"),
        pytest.param((NEVER, 0), (NEVER, 0), 3 + SILENCE_S, id="a dead cluster"),
    ],
)
def test_a_quiet_period_of_three_seconds_lasts_as_long_as_the_nodes_need(first, second, expected_s):
    async def measure():
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        replicas = {"n1": FakeReplica(*first), "n2": FakeReplica(*second)}
        latest = Question(Op(f="read", key="w7"), 7)
        await wait_until_caught_up(list(replicas), replicas.get, latest, 3.0, 2.0, RECOVER_S)
        return loop.time() - began_s

    assert expected_s - 0.01 <= run_virtual(measure()) <= expected_s + 0.25


def test_a_client_that_cannot_be_opened_says_nothing_about_the_server():
    def open_client(node):
        raise OSError("too many open files")

    answer = run_virtual(ask_node(open_client, "n1", Op(f="read", key="w7"), 2.0))
    assert answer.error.startswith(CLIENT_ERRORS)
