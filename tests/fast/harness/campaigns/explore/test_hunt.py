"""Which runs a hunt chooses and keeps. Its cases only return a result here, in any order."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.campaigns.explore import campaign
from splitbrain.harness.campaigns.explore.campaign import DELAY_MIN, Hunt, HuntOptions
from splitbrain.harness.campaigns.explore.trial import Explored
from splitbrain.harness.campaigns.options import Shard
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.runs.resolve import resolve
from tests.support.campaigns import workers_here

FRUITFUL = "kill-all"


@pytest.fixture(scope="module")
def plan():
    return resolve({"nodes": 3, "time_limit_s": 1.0, "nemesis": ("kill",)}).plan


def result_of(case, _store=None):
    """Only one template reaches new states."""
    states = frozenset({str(case.plan.seed)} if case.template == FRUITFUL else ())
    return CaseResult(outcome="valid", is_decided=True, facts=Explored(states=states))


def choose_cases(hunt, under_way):
    """All cases of a hunt, if `under_way()` says how many may lack a result."""
    cases = []
    added = 0
    while True:
        while len(cases) - added < under_way() and (case := hunt.next_case()):
            cases.append(case)
        if added == len(cases):
            return cases
        hunt.add(cases[added], result_of(cases[added]))
        added += 1


def test_a_hunt_learns_and_still_makes_the_same_runs_with_any_number_of_workers(plan):
    options = HuntOptions(seeds=range(400))
    alone = choose_cases(Hunt(plan, options), lambda: 1)
    assert [case.plan.seed for case in alone] == list(range(400))
    assert Counter(case.template for case in alone[:100])[FRUITFUL] < 30
    assert Counter(case.template for case in alone[300:])[FRUITFUL] > 70
    draw = random.Random(1)
    for under_way in (lambda: 1000, lambda: draw.randint(1, 200)):
        assert [case.plan for case in choose_cases(Hunt(plan, options), under_way)] == [case.plan for case in alone]


def test_a_hunt_has_work_for_many_workers_before_any_result_and_after_each(plan):
    hunt = Hunt(plan, HuntOptions(seeds=range(1000)))
    cases = list(iter(hunt.next_case, None))
    assert len(cases) > DELAY_MIN >= 2 * 64
    for case in cases[:10]:
        hunt.add(case, result_of(case))
        assert hunt.next_case() is not None


def test_the_shards_of_a_hunt_share_out_its_seeds_and_each_repeats_some_runs(plan):
    options = [HuntOptions(seeds=range(5, 105), shard=Shard(number, 4)) for number in (1, 2, 3, 4)]
    shards = [choose_cases(Hunt(plan, each), lambda: 1) for each in options]
    assert sorted(case.plan.seed for shard in shards for case in shard) == list(range(5, 105))
    assert len({tuple(case.template for case in shard) for shard in shards}) == 4
    assert all(any(case.twice for case in shard) for shard in shards)


def fail(seeds):
    """Makes runs of which some fail; `seeds` gives the name of each one's anomaly."""

    def make(case, _store):
        if case.plan.seed not in seeds:
            return result_of(case)
        kind = ("g", seeds[case.plan.seed])
        explored = Explored(anomalies={kind: "A sentence."}, headlines={kind: "A headline"})
        return CaseResult(outcome="violation", is_decided=True, is_worth_keeping=True, facts=explored)

    return make


@pytest.mark.parametrize("count", [1, 30])
def test_first_ends_at_the_first_failing_seed_whatever_else_is_under_way(plan, count, tmp_path):
    hunt = Hunt(plan, HuntOptions(seeds=range(1000), stop_from=1))
    assert run_campaign(hunt, workers_here(fail({5: "a", 6: "b"}), count=count), tmp_path).finish() == 1
    assert hunt.report["runs"] == 6
    assert [kept["seed"] for kept in hunt.report["kept"]] == [5]


def test_a_hunt_keeps_a_limited_number_of_failures_and_the_first_of_each_kind(plan, tmp_path, monkeypatch):
    monkeypatch.setattr(campaign, "KEPT_MAX", 2)
    hunt = Hunt(plan, HuntOptions(seeds=range(10)))
    run_campaign(hunt, workers_here(fail({**dict.fromkeys(range(10), "common"), 8: "rare"})), tmp_path)
    assert hunt.report["failures"] == 10
    assert [kept["seed"] for kept in hunt.report["kept"]] == [0, 8, 1]
    assert len(list(tmp_path.glob("explore/2*/runs/*/2*"))) == 3
