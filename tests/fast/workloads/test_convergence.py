"""Where only convergence is guaranteed, incomplete final reads are repeated, for a bounded time."""

import math

import pytest
from msgspec.structs import replace

from splitbrain import run_plan
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.eventual.checker import Eventual
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from splitbrain.workloads.convergence import CONVERGE_S
from tests.support.oracle.verification import verify
from tests.support.synthetic_histories import Script

PLAN = {
    "check": ["eventual"],
    "nodes": 1,
    "nemesis": [],
    "time_limit_s": 1,
    "rate": 60,
    "concurrency": 2,
    "seed": 1,
}


class LaggingObjects:
    """Sets and counters in memory, whose reads show a change only `lag_s` later."""

    def __init__(self, workload, lag_s):
        self.combine = sum if workload == "counter" else list
        self.lag_ns = lag_s * 1e9
        self.changes = {}

    async def invoke(self, op):
        changes = self.changes.setdefault(op.key, [])
        if op.f == "read":
            return op.ok(self.combine(change.value for change in changes if change.time + self.lag_ns <= op.time))
        changes.append(op)
        return op.ok(len(changes) if op.f == "increment" else op.value)

    async def close(self):
        pass


@pytest.fixture(params=["set", "counter"])
def run_lagging(request, monkeypatch):
    """Return a function that runs the plan, and returns the result and the seconds that the final reads took."""

    def run(lag_s, **options):
        objects = LaggingObjects(request.param, lag_s)
        monkeypatch.setattr(type(SYSTEM), "client", lambda *_: objects)
        finished = run_plan(PLAN | {"workload": request.param, "options": options})
        events = finished.history.events
        began_ns = next(op.time for op in events if op.f == FINAL_READS)
        return finished.result, (max(op.time for op in events if op.is_client()) - began_ns) / 1e9

    return run


@pytest.mark.parametrize(("lag_s", "seconds_max"), [(0, 0.1), (8, 8), (CONVERGE_S, CONVERGE_S)])
def test_the_final_reads_end_once_they_are_complete(run_lagging, lag_s, seconds_max):
    result, seconds = run_lagging(lag_s)
    assert result.outcome == "valid"
    assert seconds <= seconds_max


def test_a_change_that_never_shows_is_a_violation_that_names_the_option(run_lagging):
    result, seconds = run_lagging(math.inf)
    assert result.outcome == "violation"
    assert seconds == pytest.approx(CONVERGE_S, abs=0.1)
    counterexample = build_counterexample(result, CounterexampleSources())
    assert "for 30 s: if reads may lag longer, raise --recovery-limit" in counterexample.explanation


@pytest.mark.parametrize(("lag_s", "limit_s", "outcome"), [(100, 120, "valid"), (8, 2, "violation")])
def test_the_limit_for_a_recovery_sets_the_time(run_lagging, lag_s, limit_s, outcome):
    result, _ = run_lagging(lag_s, recovery_limit=limit_s)
    assert result.outcome == outcome


@pytest.mark.parametrize("end", ["fail", "info"])
@pytest.mark.parametrize(("model", "empty", "full"), [("eventual-set", [], [1]), ("eventual-counter", 0, 1)])
@pytest.mark.parametrize(("n1_catches_up", "answer"), [(True, "unknown"), (False, "invalid")])
def test_a_node_that_no_longer_responds_may_have_caught_up(model, empty, full, end, n1_catches_up, answer):
    counterexample = Script(model=model)
    counterexample.event(0, "invoke", "add", 1)
    counterexample.event(0, "ok", "add", 1)
    counterexample.event(NEMESIS, "info", FINAL_READS)
    reads = [
        ("n1", "ok", empty),
        ("n2", "ok", empty),
        ("n1", "ok", full if n1_catches_up else empty),
        ("n2", end, None),
    ]
    for node, type_, value in reads:
        counterexample.event(0, "invoke", "read", node=node)
        counterexample.event(0, type_, "read", value)
    verdict = Eventual().check(counterexample.history(), Budget(60))
    assert verdict.answer == answer
    assert verify(counterexample.history(), verdict, Eventual()) == []


def test_the_final_reads_wait_longer_while_a_backlog_drains(run_lagging, monkeypatch):
    invoke = LaggingObjects.invoke

    async def invoke_with_backlog(objects, op):
        if op.f == "read":
            return await invoke(objects, op)
        completion = await invoke(objects, replace(op, time=op.time * 100))  # a second of writes takes 100 s to show
        return op.ok(completion.value)

    monkeypatch.setattr(LaggingObjects, "invoke", invoke_with_backlog)
    result, seconds = run_lagging(0)
    assert result.outcome == "valid"
    assert seconds > 2 * CONVERGE_S
