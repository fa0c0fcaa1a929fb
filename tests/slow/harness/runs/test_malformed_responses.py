"""A response that does not match its request is a client error: neither a success nor a harness failure."""

import asyncio

import pytest

from splitbrain.base import registry
from splitbrain.formats.responses import ResponseCheck
from splitbrain.harness.testing.plans import run_plan
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason
from splitbrain.system_under_test.leader_follower.system import LeaderFollower


class ConstantStore(LeaderFollower):
    """The store, with clients that give the same response to every request."""

    reads_ranges = True

    def __init__(self, answer, operations):
        self.answer = answer
        self.operations = operations

    def client(self, cluster, home, options, seed):
        return self

    async def invoke(self, op):
        await asyncio.sleep(0.1)
        return op.ok(self.answer)

    async def close(self):
        pass


def run_with_answer(workload, answer):
    plan = {"workload": workload, "nodes": 3, "nemesis": (), "time_limit_s": 1.0, "quiet_s": 0.1, "seed": 1}
    return run_plan(plan, system=ConstantStore(answer, registry.load("workloads", workload).operations))


@pytest.mark.parametrize(
    ("workload", "answer", "problem"),
    [
        *((name, "nonsense", "must be") for name in ("counter", "lock", "set", "set-remove", "append", "txn")),
        ("ids", ["nonsense"], "must be"),
        *((name, [], "must have the steps of its request") for name in ("txn", "ranges", "long-fork")),
        ("kafka", [], "its request"),
        ("watch", [], "its request"),
        ("register", [7, 7], "must begin with the values of its request"),
    ],
)
def test_a_mismatched_response_is_reported_as_a_client_error(workload, answer, problem):
    result = run_with_answer(workload, answer).result
    (gap,) = [gap for gap in result.gaps if gap.detail.startswith("Client error: ")]
    assert problem in gap.detail
    if workload != "register":  # whose reads return a garbage value
        assert result.outcome == "untested"
        assert "Client error: " in result.reason


READ_AND_APPEND = Op(f="txn", value=[["r", "a", None], ["append", "b", 1]])
SEND = Op(f="send", value=[["send", "a", 5]])
POLL = Op(f="poll", value=[["poll"]])


@pytest.mark.parametrize(
    ("model", "asked", "fitting", "misfits"),
    [
        (
            "transactions",
            READ_AND_APPEND,
            [("r", "a", [3]), ("append", "b", 1)],
            [
                [["r", "a", [3]]],
                [["r", "a"], ["append", "b", 1]],
                [["r", "c", [3]], ["append", "b", 1]],
                [["r", "a", [3]], ["append", "b", 2]],
                [["append", "b", 1], ["r", "a", [3]]],
                [["r", "a", [3]], ["append", "b", 1], ["r", "b", [1]]],
            ],
        ),
        ("kafka", SEND, [["send", "a", [0, 5]]], [[["send", "a", [0, 6]]], [["send", "b", [0, 5]]], [["poll", {}]]]),
        ("kafka", POLL, [["poll", {}], ["rebalance", ["a"]], ["poll", {}]], [[], [["rebalance", ["a"]]]]),
        ("kafka", Op(f="drain", value=["a"]), {"a": [[0, 5]]}, [{"b": [[0, 5]]}, []]),
        ("watch", Op(f="txn", value=[["delete", "a"]]), [["delete", "a", True]], [[["delete", "b", True]]]),
        ("watch", Op(f="compact", value=7), 7, [8, "done"]),
    ],
)
def test_a_response_must_have_the_micro_ops_and_keys_of_its_request(model, asked, fitting, misfits):
    check = ResponseCheck(Header(1, model))
    assert check.sanitize(asked, asked.ok(fitting)).type == "ok"
    for misfit in misfits:
        assert check.sanitize(asked, asked.ok(misfit)).error.startswith(Reason.MALFORMED), misfit


def test_a_response_for_another_key_or_with_a_broken_version_does_not_fit():
    check = ResponseCheck(Header(1, "register"))
    read = Op(f="read", key="a")
    recorded = check.sanitize(read, Op(f="read", key="b").ok(1))
    assert (recorded.type, recorded.key) == ("info", "a")
    assert check.sanitize(read, read.ok(1, version="17")).error.startswith(Reason.MALFORMED)


def test_a_compare_and_set_that_returns_null_does_not_end_the_run():
    run = run_with_answer("register", None)
    assert run.result.outcome == "violation"  # reads return null after writes
