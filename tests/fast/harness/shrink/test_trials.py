"""The search and its confirmation on real nodes. A simulated run is the finding, and the test decides each trial."""

from collections.abc import Callable
from dataclasses import replace
from unittest.mock import Mock

import pytest

from splitbrain import run_plan
from splitbrain.harness.campaigns.shrinking import _TrialCampaign
from splitbrain.harness.publishing.counterexamples import build_counterexample_within
from splitbrain.harness.shrink.finding import Wanted
from splitbrain.harness.shrink.summary import describe_trials
from splitbrain.harness.shrink.trials import ShrinkTrials, Trial
from splitbrain.interfaces.environment_kind import environment_traits

TIMING = {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300, "keys": 1}
PLAN = {
    "seed": 1,
    "nodes": 3,
    "concurrency": 6,
    "rate": 60.0,
    "time_limit_s": 2.5,
    "quiet_s": 0.3,
    "options": {"bug": "read-without-confirmation", **TIMING},
    "faults": [
        {"kind": "kill", "at_s": 0.2, "duration_s": 0.1, "target": "follower-1"},
        {"kind": "partition", "at_s": 0.8, "duration_s": 1.5, "target": "leader"},
    ],
}


@pytest.fixture(scope="module")
def finding():
    return run_plan(PLAN)


def shrink(finding, decide: Callable[[Trial], str], time_limit_s: float = 300.0) -> tuple[ShrinkTrials, list[Trial]]:
    """Execute one trial at a time. Each takes as long as its time limit, or a second if it fails."""
    now_s = 0.0
    test = replace(finding.test, environment=environment_traits("local"))
    wanted = Wanted.choose(finding.result)
    shown = build_counterexample_within(None, finding.result, finding.history)
    trials = ShrinkTrials(
        test, finding.exact, finding.result, finding.history, shown, wanted, time_limit_s, lambda: round(now_s * 1e9)
    )
    executed = []
    while (trial := trials.begin_next()) is not None:
        outcome = decide(trial)
        now_s += 1.0 if outcome == "same" else trial.plan.time_limit_s
        trials.add(trial, outcome)
        executed.append(trial)
    return trials, executed


def fail_with_a_partition(trial: Trial) -> str:
    return "same" if "partition" in trial.plan.nemesis else "none"


def test_the_reported_rate_is_that_of_fresh_runs_of_the_resulting_plan(finding):
    trials, executed = shrink(finding, fail_with_a_partition)
    confirming = [trial.plan for trial in executed if trial.is_confirmation]
    assert len({plan.seed for plan in confirming}) == 4
    assert {(plan.time_limit_s, plan.repeat_faults, plan.stop_on_violation) for plan in confirming} == {
        (20.0, True, True)
    }
    assert describe_trials(trials) == (
        "Reduced from 2 faults to 1: a partition that isolates the leader. Repeated, that fails in 4 of 4 runs of up"
        " to 20 s.",
        "Trials of 5 s that failed: 3/3 with the same faults, 0/4 without the partition.",
    )


def test_a_plan_that_its_confirmation_refutes_is_called_unreliable(finding):
    trials, _ = shrink(finding, lambda trial: "none" if trial.is_confirmation else fail_with_a_partition(trial))
    assert describe_trials(trials)[0].endswith("0 of 4 runs of up to 20 s, which is too rare for a reliable test.")


def test_without_time_to_confirm_the_summary_says_so(finding):
    trials, executed = shrink(finding, fail_with_a_partition, time_limit_s=10.0)
    assert not any(trial.is_confirmation for trial in executed)
    first, *_, last = describe_trials(trials)
    assert first.endswith("(not confirmed by fresh runs).")
    assert last == "The search was cut short, so fewer faults may suffice."


def test_trials_with_another_anomaly_are_mentioned_if_none_shows_the_finding(finding):
    trials, _ = shrink(finding, lambda trial: "other" if trial.plan.faults else "none", time_limit_s=20.0)
    assert "showed another anomaly, which --anomaly can select" in " ".join(describe_trials(trials))


def test_a_trial_that_cannot_be_checked_is_not_repeated_with_the_same_seed(finding):
    _, executed = shrink(finding, lambda _trial: "unknown")
    assert len({(trial.candidate, trial.plan.seed) for trial in executed}) == len(executed) == 3


def test_another_anomaly_or_a_run_without_responses_is_not_the_finding(finding):
    wanted = Wanted.choose(finding.result)
    other = run_plan({**PLAN, "workload": "counter", "faults": [], "options": {"bug": "increment-outside-log"}})
    dead = run_plan({"time_limit_s": 0.2, "faults": [], "operations": []})
    assert [wanted.classify(run.result) for run in (finding, other, dead)] == ["same", "other", "unknown"]


@pytest.mark.parametrize("time_left_s", [0, 10])
def test_a_confirmation_that_the_time_limit_interrupts_replaces_no_stored_run(time_left_s):
    campaign = _TrialCampaign(Mock(time_left_s=time_left_s))
    trial = Mock(is_confirmation=True)
    campaign.failing[trial.candidate] = Mock()
    assert campaign.wants_run(Mock(trial=trial), Mock(facts="same")) == bool(time_left_s)
