"""Malformed answers are a violation by the system, not an error of the history file or the harness."""

import asyncio

import pytest

from splitbrain.harness.testing.plans import run_plan
from splitbrain.system_under_test.leader_follower.system import LeaderFollower


class ConstantStore(LeaderFollower):
    """The store, with clients that give one answer to everything."""

    def __init__(self, answer):
        self.answer = answer

    def client(self, cluster, home, options, seed):
        return self

    async def invoke(self, op):
        await asyncio.sleep(0.003)
        return op.ok(self.answer)

    async def close(self):
        pass


def run_with_answer(workload, answer):
    plan = {"workload": workload, "nodes": 3, "nemesis": (), "time_limit_s": 0.5, "quiet_s": 0.1, "seed": 1}
    return run_plan(plan, system=ConstantStore(answer))


@pytest.mark.parametrize("workload", ["counter", "lock", "set", "append", "txn"])
def test_an_answer_that_makes_no_sense_is_a_violation(workload):
    run = run_with_answer(workload, "nonsense")
    assert run.result.outcome == "violation"
    assert any("must be" in anomaly.sentence and "nonsense" in anomaly.sentence for anomaly in run.anomalies())


def test_a_compare_and_set_that_is_answered_by_null_does_not_end_the_run():
    run = run_with_answer("register", None)
    assert run.result.outcome == "violation"  # reads return null after writes
