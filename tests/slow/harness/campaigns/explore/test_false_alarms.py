"""No false alarms: the correct store shows no violation over many seeds."""

import pytest

from splitbrain.harness.campaigns.explore.templates import TEMPLATES, feasible
from splitbrain.harness.campaigns.explore.trial import HuntCase, with_template
from splitbrain.harness.runs.resolve import resolve
from tests.support.campaigns import make_here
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


def hunt(seed, template=None, bug=""):
    """The result of one run; by default the seed chooses the template."""
    arms = feasible(KINDS)
    plan = resolve({**PLAN, "options": {**PLAN["options"], "bug": bug}, "nemesis": KINDS, "seed": seed}).plan
    return make_here(HuntCase(name="store", plan=with_template(plan, template or arms[seed % len(arms)])))


def test_no_alarm_on_the_correct_store_with_each_template():
    assert {name for name, (kinds, _) in TEMPLATES.items() if kinds <= set(KINDS)} == set(feasible(KINDS))
    findings = [hunt(seed) for seed in range(len(feasible(KINDS)))]
    assert [finding for finding in findings if finding.outcome in ("violation", "harness")] == []


def test_the_same_runs_see_a_planted_bug():
    for seed in range(1, 200, 19):
        if hunt(seed, "isolate-leader", "no-fencing").outcome == "violation":
            return
    pytest.fail("a bug that shows in most runs was not seen in eleven")


@some_and_many(250)
def test_no_alarm_in_many_seeds(seeds):
    findings = [hunt(seed) for seed in seeds]
    assert [finding for finding in findings if finding.outcome in ("violation", "harness")] == []
    seeds.note(0)
    assert len(findings) == len(seeds)
