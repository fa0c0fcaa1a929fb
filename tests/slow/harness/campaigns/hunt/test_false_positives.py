"""No false positives: the correct store gives no finding, whatever a run samples."""

import pytest

from splitbrain.harness.campaigns.hunt.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.hunt.hunt_run import PROBLEMS_MAX, HuntRun
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.health import requirements
from splitbrain.verdicts.hunt import NOT_RECOVERED
from splitbrain.verdicts.result import CoverageGap
from tests.support.campaigns import make_here, workers_here
from tests.support.torture import some_and_many

FIELDS = {
    "seed": 1,
    "nodes": 3,
    "concurrency": 4,
    "rate": 60.0,
    "time_limit_s": 3.2,
    "quiet_s": 0.3,
    "options": {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300},
}


def hunt_in(store, bug):
    """Hunt until every scenario has been sampled."""
    sampled = set()

    def end_after_all_scenarios(ended):
        sampled.update(ended.planned_run.sample.faults)
        hunt.is_over |= sampled.issuperset(hunt.swarm.subject.scenarios)

    fields = {**FIELDS, "options": {**FIELDS["options"], "bug": bug}}
    hunt = Hunt(fields, HuntOptions(runs=120), on_run=end_after_all_scenarios)
    run_campaign(hunt, workers_here(), store)
    return hunt.report


@pytest.mark.extended
def test_no_false_positive_on_the_correct_store_with_each_scenario(tmp_path):
    report = hunt_in(tmp_path, bug="")
    assert report.outcome == "valid"
    assert all(row.sampled for row in report.rows if row.group == "faults")
    assert any(row.total.runs for row in report.rows if row.group == "crash point")


@pytest.mark.extended
def test_the_same_runs_see_a_seeded_bug(tmp_path):
    assert hunt_in(tmp_path, bug="no-fencing").outcome == "violation"


@pytest.mark.parametrize("is_tolerated", [False, True])
def test_a_run_tells_the_hunt_whether_its_cluster_recovered(is_tolerated, monkeypatch):
    gap = CoverageGap("n2 answers nothing.", is_tolerated=is_tolerated)
    monkeypatch.setitem(requirements.REQUIREMENTS, "recovery", requirements.CoverageRequirement([lambda _run: [gap]]))
    plan, _ = Swarm(FIELDS).sample(1, length_s=3.2)
    no_room = frozenset(map(str, range(PROBLEMS_MAX)))
    result = make_here(HuntRun(name="store", plan=plan, problems=no_room))
    assert (result.facts.problem and result.facts.problem.outcome) == (None if is_tolerated else NOT_RECOVERED)
    assert result.should_store == (not is_tolerated)
    assert result.reason.startswith(gap.detail) == (not is_tolerated)


@pytest.mark.extended
@some_and_many(40)
def test_no_false_positive_in_many_seeds(seeds):
    swarm = Swarm(FIELDS)
    results = [make_here(HuntRun(name="store", plan=swarm.sample(seed, length_s=3.2)[0])) for seed in seeds]
    assert [result for result in results if result.outcome in ("violation", "harness")] == []
    seeds.note(0)
    assert sum(result.is_decided for result in results) >= 0.8 * len(results)
