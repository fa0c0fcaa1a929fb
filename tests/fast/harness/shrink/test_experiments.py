"""The search over faults, on synthetic clusters that fail by chance and only with certain faults."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from splitbrain.harness.shrink.experiments import REAL, SIMULATED, Candidate, Experiments, Limits, TrialOutcome
from splitbrain.harness.shrink.suspects import (
    Suspect,
    Suspects,
    build_sequence,
    describe_fault,
    find_suspects,
    guess_causes,
)
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.faults import FaultWindow
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, PlannedOp, Trigger

PLAN = Plan(nodes=3, time_limit_s=60.0)
Cluster = Callable[[Candidate], TrialOutcome]


def make_suspect(position: int, start_s: float, hit: dict[str, str] | None = None, **planned: Any) -> Suspect:
    """A fault of one second. `hit` has the role of each of its nodes."""
    fault = PlannedFault(**{"kind": "kill", "at_s": start_s, "duration_s": 1.0, "draw": position, **planned})
    roles = hit or {}
    window = FaultWindow(f"{fault.kind}-{position + 1}", fault.kind, nodes=tuple(roles), roles=tuple(roles.values()))
    return Suspect(fault, position, window, start_s, start_s + 1.0)


# Ten bursts of a partition, a pause and a power loss, five seconds apart.
RUN = tuple(
    make_suspect(number, 2.0 + 5 * (number // 3) + 0.5 * (number % 3), kind=("partition", "pause", "power")[number % 3])
    for number in range(30)
)


def search(cluster: Cluster, suspects: Suspects = RUN, limits: Limits = REAL) -> Experiments:
    experiments = Experiments(PLAN, guess_causes(suspects, 23.0, 24.0), limits)
    while not experiments.has_given_up and (candidate := experiments.choose_next()) is not None:
        experiments.begin(candidate)
        experiments.add(candidate, cluster(candidate))
    return experiments


def find_best(cluster: Cluster, suspects: Suspects = RUN, limits: Limits = REAL) -> Candidate:
    best = search(cluster, suspects, limits).best
    assert best is not None
    return best


def positions(suspects: Suspects) -> set[int]:
    return {suspect.position for suspect in suspects}


def fail_by_chance(needed: set[int], share: float, seed: int = 0) -> Cluster:
    random = Random(seed)
    return lambda candidate: "same" if needed <= positions(candidate.suspects) and random.random() < share else "none"


@pytest.mark.parametrize("needed", [set(), {13}, {12, 14}, {10, 13}, {1, 13}, {4}, {13, 20}])
def test_a_failure_that_always_reproduces_keeps_exactly_the_faults_that_it_needs(needed: set[int]) -> None:
    assert positions(find_best(fail_by_chance(needed, 1.0)).suspects) == needed


def test_a_failure_of_every_other_run_is_mostly_reduced_to_the_faults_that_it_needs() -> None:
    results = [positions(find_best(fail_by_chance({12, 14}, 0.5, seed)).suspects) for seed in range(20)]
    assert results.count({12, 14}) >= 18


def test_the_first_guess_is_the_burst_of_the_damage_and_only_one_has_later_bursts() -> None:
    guesses = guess_causes(RUN, 23.0, 24.0)
    assert positions(guesses[0]) == {12, 13, 14}
    assert [len(guess) for guess in guesses if max(positions(guess), default=0) > 14] == [30]
    assert positions(guess_causes(RUN, 22.0, 22.1)[0]) == {12, 13, 14}, "a burst stays whole"
    assert positions(guess_causes(RUN, 25.0, 25.5)[0]) == {12, 13, 14}, "or else the one before it"
    assert guess_causes(RUN, 0.5, 1.0) == [(), RUN]


def test_a_guess_includes_the_background_fault_of_its_scenario() -> None:
    latency = make_suspect(9, 19.5, kind="latency")
    run = (make_suspect(0, 5.0, scenario="a"), latency, make_suspect(1, 20.0, scenario="b"))
    assert positions(guess_causes(run, 20.9, 21.0)[0]) == {9, 1}


@pytest.mark.parametrize("outcome", ["none", "other", "unknown"])
def test_the_search_ends_if_nothing_reproduces_and_another_anomaly_does_not_count(outcome: TrialOutcome) -> None:
    experiments = search(lambda _candidate: outcome)
    assert experiments.best is None
    assert any(count.runs for count in experiments.counts.values()) == (outcome != "unknown")


@pytest.mark.parametrize(("limits", "expected"), [(REAL, {12, 14}), (SIMULATED, {12})])
def test_a_smaller_plan_that_failed_only_once_wins_only_if_its_seed_reproduces_it(limits, expected) -> None:
    one_time_failure: list[TrialOutcome] = ["same"]

    def cluster(candidate: Candidate) -> TrialOutcome:
        if positions(candidate.suspects) == {12} and one_time_failure:
            return one_time_failure.pop()
        return "same" if positions(candidate.suspects) >= {12, 14} else "none"

    assert positions(find_best(cluster, limits=limits).suspects) == expected
    assert not one_time_failure


def test_a_bug_that_needs_a_long_log_gets_longer_trials() -> None:
    best = find_best(lambda trial: "same" if 13 in positions(trial.suspects) and trial.length_s > 14 else "none")
    assert positions(best.suspects) == {13}
    assert 14 < best.length_s <= 28


@pytest.mark.parametrize(("enough", "expected"), [({"kill", "power"}, "kill"), ({"power"}, "power")])
def test_a_power_loss_is_replaced_by_a_kill_only_if_that_suffices(enough: set[str], expected: str) -> None:
    best = find_best(lambda trial: "same" if any(fault.kind in enough for fault in trial.faults) else "none")
    assert [fault.kind for fault in best.faults] == [expected]


@pytest.mark.parametrize("needs_trigger", [True, False])
def test_a_crash_point_is_replaced_by_a_plain_crash_only_if_that_suffices(needs_trigger: bool) -> None:
    def cluster(trial: Candidate) -> TrialOutcome:
        return "same" if any(fault.after or not needs_trigger for fault in trial.faults) else "none"

    crash = make_suspect(0, 22.0, target="there", after=Trigger("rename"), at_s=0.0)
    (fault,) = find_best(cluster, (crash,)).faults
    assert (fault.after is not None, fault.target) == (needs_trigger, "there" if needs_trigger else "one")


# ── plans ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def list_faults(*suspects: Suspect) -> list[tuple[str, str, float, str]]:
    faults = build_sequence(suspects, PLAN.node_names())
    return [(fault.scenario, fault.cue, fault.at_s, fault.target) for fault in faults]


def test_timed_faults_become_scenarios_that_target_roles() -> None:
    assert list_faults(
        make_suspect(7, 20.0, {"n2": "leader"}, target="one"),
        make_suspect(8, 41.5, {"n2": "follower", "n3": "leader"}, target="n2,n3"),
        make_suspect(9, 42.0, {"n1": "follower"}, target="random"),
    ) == [
        ("1", "started", 1.0, "leader"),
        ("2", "started", 1.0, "old-leader,leader"),
        ("2", "started", 0.5, "follower-1"),
    ]


def test_a_fault_of_a_scenario_keeps_its_start_condition_only_if_the_fault_before_it_stays() -> None:
    cut = make_suspect(4, 20.0, {"n2": "leader"}, kind="partition", target="leader", scenario="e", at_s=0.4)
    pause = make_suspect(5, 20.5, {"n1": "follower"}, kind="pause", target="voter", scenario="e", at_s=0.5)
    kill = make_suspect(6, 21.7, {"n1": "follower"}, target="there", scenario="e", cue="healed", at_s=0.2)
    assert list_faults(cut, pause, kill)[2] == ("1", "healed", 0.2, "there")
    assert list_faults(cut, kill)[1] == ("1", "healed", 0.7, "follower-1")
    assert list_faults(kill) == [("1", "started", 0.2, "follower-1")]


def test_the_time_of_an_omitted_fault_stays_as_a_pause() -> None:
    power = make_suspect(6, 23.0, kind="power", target="all", scenario="e", cue="lagged", at_s=0.0)
    assert list_faults(replace(power, offset_s=3.0)) == [("1", "started", 3.0, "all")]


def test_a_crash_point_is_armed_shortly_before_it_fired_and_is_named_by_its_trigger() -> None:
    trigger = Trigger("rename", file="dump", when="after")
    (fault,) = build_sequence((make_suspect(0, 12.0, target="all", after=trigger, at_s=10.0),), PLAN.node_names())
    assert (fault.after, fault.at_s) == (trigger, 0.5)
    assert describe_fault(fault) == "a kill of all nodes just after `dump` is renamed"


def test_permanent_damage_stays_on_the_node_that_may_be_lost() -> None:
    corruption = make_suspect(0, 12.0, {"n2": "leader"}, kind="corrupt", target="n2")
    assert list_faults(corruption)[0][3] == "n2"


def test_faults_keep_their_times_beside_listed_operations() -> None:
    plan = Plan(nodes=3, time_limit_s=30.0, operations=(PlannedOp(at_s=22.5, f="read"),))
    (guess,) = Experiments(plan, [RUN[12:13]], SIMULATED).guesses
    assert (guess.faults, guess.length_s) == ((RUN[12].planned,), 30.0)


def test_a_fault_that_was_rejected_is_not_a_suspect() -> None:
    plan = Plan(faults=(PlannedFault(kind="kill"), PlannedFault(kind="pause")))
    refused = Op(index=0, time=0, process=NEMESIS, type="invoke", f="start-kill", value={"planned": 0})
    begun = Op(index=2, time=10**9, process=NEMESIS, type="invoke", f="start-pause", value={"planned": 1})
    events = [refused, refused.fail("no-target"), begun, begun.ok({"fault": "pause-2", "planned": 1})]
    (pause,) = find_suspects(plan, events)
    assert pause.planned.kind == "pause"
    assert pause.start_s == 1.0
