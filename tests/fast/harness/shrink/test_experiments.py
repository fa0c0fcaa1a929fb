"""The reduction of real runs, on synthetic clusters that fail by chance and only with certain faults."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest

from splitbrain.harness.shrink.experiments import Experiments, TrialCount, TrialOutcome, describe_control
from splitbrain.harness.shrink.suspects import (
    Excerpt,
    Suspect,
    build_short_plan,
    describe_fault,
    excerpt_around,
    find_suspects,
    guess_excerpts,
)
from splitbrain.history.faults import FaultWindow
from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, Trigger

PLAN = Plan(nodes=3, time_limit_s=60.0, stop_on_violation=True)


def make_suspect(position: int, start_s: float, hit: dict[str, str] | None = None, **planned: Any) -> Suspect:
    """A fault of one second. `hit` has the role of each of its nodes."""
    fault = PlannedFault(**{"kind": "kill", "at_s": start_s, "duration_s": 1.0, **planned})
    roles = hit or {}
    window = FaultWindow(f"{fault.kind}-{position + 1}", fault.kind, nodes=tuple(roles), roles=tuple(roles.values()))
    return Suspect(fault, position, window, start_s, start_s + 1.0)


# Ten scenarios of three faults each, five seconds apart.
RUN = [make_suspect(number, 2.0 + 5 * (number // 3) + 0.5 * (number % 3)) for number in range(30)]


def reduce(fails: Callable[[set[int]], TrialOutcome], first_s: float = 23.0, last_s: float = 24.0) -> Experiments:
    experiments = Experiments(guess_excerpts(RUN, first_s, last_s, 60.0), last_s)
    while (excerpt := experiments.begin_next()) is not None:
        experiments.add(excerpt, fails({fault.position for fault in excerpt.faults}))
    return experiments


def fail_by_chance(needed: set[int], share: float, seed: int) -> Callable[[set[int]], TrialOutcome]:
    random = Random(seed)

    def fails(faults: set[int]) -> TrialOutcome:
        if needed <= faults and random.random() < share:
            return "same"
        return "none"

    return fails


def positions(faults: Sequence[Suspect]) -> set[int]:
    return {fault.position for fault in faults}


@pytest.mark.parametrize("needed", [set(), {13}, {12, 14}, {10, 13}, {1, 13}])
def test_a_failure_that_always_reproduces_keeps_exactly_the_faults_that_it_needs(needed: set[int]) -> None:
    experiments = reduce(fail_by_chance(needed, 1.0, 0))
    assert experiments.best is not None
    assert positions(experiments.best.faults) == positions(experiments.find_needed()) == needed


def test_a_failure_of_every_other_run_is_mostly_reduced_and_no_needed_fault_is_ever_dropped() -> None:
    exact_count = 0
    for seed in range(20):
        best = reduce(fail_by_chance({12, 14}, 0.5, seed)).best
        assert best is not None
        assert positions(best.faults) >= {12, 14}
        exact_count += len(best.faults) == 2
    assert exact_count >= 16


def test_the_first_guess_is_the_scenario_of_the_witness_and_no_guess_has_a_later_fault() -> None:
    guesses = guess_excerpts(RUN, 23.0, 24.0, 60.0)
    assert positions(guesses[0].faults) == {12, 13, 14}
    assert positions(guesses[-1].faults) == set(range(15))
    assert guesses[-1].start_s == 0
    assert positions(guess_excerpts(RUN, 25.0, 25.5, 60.0)[0].faults) == {12, 13, 14}, "or else the one before it"


@pytest.mark.parametrize("trial", ["none", "other", "unknown"])
def test_the_experiments_end_if_nothing_reproduces_and_another_anomaly_does_not_count(trial: TrialOutcome) -> None:
    experiments = reduce(lambda _faults: trial)
    assert experiments.best is None
    assert any(count.runs for count in experiments.counts.values()) == (trial != "unknown")


def test_a_smaller_plan_that_failed_only_once_is_replaced_by_one_that_fails_often() -> None:
    one_time_failure: list[TrialOutcome] = ["same"]

    def fails(faults: set[int]) -> TrialOutcome:
        if faults == {12} and one_time_failure:
            return one_time_failure.pop()
        return "same" if faults >= {12, 14} else "none"

    experiments = reduce(fails)
    assert not one_time_failure
    assert experiments.best is not None
    assert positions(experiments.best.faults) == {12, 14}
    assert positions(experiments.find_needed()) == {12}, "one run failed without the other"


@pytest.mark.parametrize(
    ("control", "is_certain", "expected"),
    [
        (TrialCount(runs=8), True, "Needs a kill; 0 of 8 runs fail without it."),
        (TrialCount(runs=2), False, "May need a kill; 0 of 2 runs fail without it."),
        (TrialCount(), False, "May need a kill; it was not tested without it."),
        (TrialCount(runs=6, failures=1), False, "It also fails without a kill, in 1 of 6 runs."),
        (
            TrialCount(runs=8, others=2),
            True,
            "Needs a kill; without it, 0 of 8 runs show this anomaly, and 2 show another.",
        ),
    ],
)
def test_a_conclusion_claims_no_more_than_its_controls_show(
    control: TrialCount, is_certain: bool, expected: str
) -> None:
    assert describe_control("a kill", control, is_certain=is_certain) == expected


# ── plans ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_short_plan_begins_just_before_its_faults_and_targets_them_by_roles() -> None:
    faults = [
        make_suspect(7, 20.0, {"n2": "leader"}, target="one"),
        make_suspect(8, 21.5, {"n2": "follower", "n3": "leader"}, target="n2,n3"),
        make_suspect(9, 22.0, {"n1": "follower"}, target="random"),
    ]
    plan = build_short_plan(PLAN, excerpt_around(faults, 23.5))
    assert [(fault.at_s, fault.target) for fault in plan.faults or ()] == [
        (1.5, "leader"),
        (3.0, "old-leader,leader"),
        (3.5, "follower-1"),
    ]
    assert plan.time_limit_s == 6.0
    assert not plan.stop_on_violation


def test_a_fault_of_a_scenario_keeps_its_start_condition_only_if_the_fault_before_it_stays() -> None:
    cut = make_suspect(4, 20.0, {"n2": "leader"}, kind="partition", target="leader", scenario="e", at_s=0.4)
    kill = make_suspect(5, 21.2, {"n2": "leader"}, target="there", scenario="e", cue="healed", at_s=0.2)
    both = excerpt_around([cut, kill], 22.0)

    def list_faults(excerpt: Excerpt) -> list[tuple[float, str, str]]:
        return [(fault.at_s, fault.cue, fault.target) for fault in build_short_plan(PLAN, excerpt).faults or ()]

    assert list_faults(both) == [(1.5, "started", "leader"), (0.2, "healed", "there")]
    assert list_faults(both.without(cut)) == [(2.7, "started", "leader")]


def test_a_crash_point_keeps_its_trigger_and_is_named_by_it() -> None:
    trigger = Trigger("rename", file="dump", when="after")
    crash = make_suspect(0, 12.0, target="all", after=trigger, at_s=10.0)
    (fault,) = build_short_plan(PLAN, excerpt_around([crash], 13.0)).faults or ()
    assert (fault.after, fault.at_s) == (trigger, 1.5)
    assert describe_fault(fault) == "a kill of all nodes just after `dump` is renamed"


def test_a_fault_that_was_rejected_is_not_a_candidate() -> None:
    plan = Plan(faults=(PlannedFault(kind="kill"), PlannedFault(kind="pause")))
    refused = Op(index=0, time=0, process=NEMESIS, type="invoke", f="start-kill", value={"planned": 0})
    begun = Op(index=2, time=10**9, process=NEMESIS, type="invoke", f="start-pause", value={"planned": 1})
    events = [refused, refused.fail("no-target"), begun, begun.ok({"fault": "pause-2", "planned": 1})]
    (pause,) = find_suspects(plan, events)
    assert pause.planned.kind == "pause"
    assert pause.start_s == 1.0


def test_after_many_scenarios_the_first_guess_has_the_last_three() -> None:
    assert positions(guess_excerpts(RUN, 3.0, 44.0, 60.0)[0].faults) == set(range(18, 27))
