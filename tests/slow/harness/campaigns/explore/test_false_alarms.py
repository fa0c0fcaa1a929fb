"""No false alarms: the correct store shows no violation over many seeds."""

import pytest

from splitbrain.harness.campaigns.explore.templates import TEMPLATES, feasible
from splitbrain.harness.campaigns.explore.trial import Task, explore_some, explore_whole
from splitbrain.harness.testing import plan_from
from tests.support.torture import some_and_many

KINDS = ("partition", "kill", "pause", "power")
PLAN = {
    "nodes": 3,
    "concurrency": 3,
    "rate": 60.0,
    "time_limit_s": 0.6,
    "quiet_s": 0.3,
    "options": {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300},
}
"""Some forty operations and two or three faults."""


def tasks(seeds):
    arms = feasible(KINDS)
    return [Task(plan_from({**PLAN, "seed": seed}), KINDS, arms[seed % len(arms)]) for seed in seeds]


def test_no_alarm_on_the_correct_store_with_each_template():
    assert {name for name, (kinds, _) in TEMPLATES.items() if kinds <= set(KINDS)} == set(feasible(KINDS))
    findings = explore_some(tasks(range(len(feasible(KINDS)))))
    assert [finding for finding in findings if finding.outcome in ("violation", "harness")] == []


def test_the_same_runs_see_a_planted_bug():
    for task in tasks(range(1, 200, 19)):
        plan = plan_from({**PLAN, "options": {**PLAN["options"], "bug": "no-fencing"}, "seed": task.plan.seed})
        if explore_whole(Task(plan, KINDS, "isolate-leader"))[0].outcome == "violation":
            return
    pytest.fail("a bug that shows in most runs was not seen in eleven")


@some_and_many(250)
def test_no_alarm_in_many_seeds(seeds):
    findings = explore_some(tasks(seeds))
    assert [finding for finding in findings if finding.outcome in ("violation", "harness")] == []
    seeds.note(0)
    assert len(findings) == len(seeds)
