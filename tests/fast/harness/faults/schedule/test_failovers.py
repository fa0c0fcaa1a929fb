"""Which plans get the failover schedule, and what it contains."""

from itertools import pairwise

import msgspec
import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.schedule.failovers import sample_failovers
from splitbrain.harness.faults.schedule.validation import check_lists
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.planning.spec import Spec, reject_unused
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.system import System
from splitbrain.observations.clock_readings import list_clock_readings
from splitbrain.plan import Plan
from splitbrain.plan.plan import merge_fields
from splitbrain.randomness.streams import Streams
from splitbrain.reports.coverage import summarize_untested

JOB = {"nemesis": ("partition", "clock-skew")}
SHORT = JOB | {"nodes": 3, "rate": 30, "time_limit_s": 8, "quiet_s": 0.3, "seed": 1}


def sample(plan, **lifecycle):
    return sample_failovers(plan, Lifecycle(**lifecycle), Streams(1).stream("schedule"), keeps_data=True)


@pytest.mark.parametrize(
    ("fields", "has_failovers", "grows"),
    [
        ({}, True, True),
        (JOB, True, True),
        ({"nemesis": ["kill"]}, True, True),
        (JOB | {"time_limit_s": 30}, True, False),
        (JOB | {"target": "leader"}, False, False),
        (JOB | {"interval_s": 3}, False, False),
        (JOB | {"options": {"elects": False}}, True, False),
        (JOB | {"system": "postgres"}, True, False),
        ({"nemesis": ["clock-skew"]}, False, False),
    ],
)
def test_a_plan_and_its_stored_form_get_the_schedule_unless_it_is_tuned(fields, has_failovers, grows):
    plan = prepare_test(fields).plan
    assert (bool(plan.failovers), bool(plan.failover_wait_s)) == (has_failovers, grows)
    stored = msgspec.json.decode(plan.to_json())
    assert prepare_test(stored).plan == plan
    assert not prepare_test(merge_fields(stored, {"target": "one"})).plan.failovers
    assert not prepare_test(merge_fields(stored, {"time_limit_s": 20})).plan.failover_wait_s


@pytest.mark.parametrize(("field", "flag"), [("time_limit_s", "--time-limit"), ("interval_s", "--interval")])
def test_the_command_repeats_a_default_value_that_changes_the_schedule(field, flag):
    assert flag in repeat_command(prepare_test(JOB | {field: getattr(Plan(), field)}).plan)
    assert flag not in repeat_command(prepare_test(JOB).plan)


def test_a_default_run_has_the_same_faults_as_one_that_names_their_types():
    default = prepare_test({}).plan
    assert sample(default) == sample(prepare_test({"nemesis": default.nemesis}).plan)


@pytest.mark.parametrize("nodes", [2, 3, 4, 5, 7])
@pytest.mark.parametrize("kinds", ["partition clock-skew", "kill clock-skew", "pause latency", "partition power stop"])
def test_the_first_scenarios_have_every_fault_type_and_no_other_comes(nodes, kinds):
    kinds = kinds.split()
    faults = sample(Plan(nodes=nodes, nemesis=tuple(kinds)))
    check_lists(Plan(nodes=nodes, faults=faults), System(), (), observed=False)
    first = [fault for fault in faults if int(fault.scenario.partition("#")[2]) <= len(kinds) + 1]
    assert {fault.kind for fault in first} == {fault.kind for fault in faults} == set(kinds)


def test_clocks_are_skewed_in_both_directions_on_both_sides():
    skews = {(fault.target, fault.offset_ms > 0) for fault in sample(Plan(**JOB)) if fault.offset_ms}
    assert len(skews) == 4


@pytest.mark.parametrize("nodes", [3, 5])
def test_the_followers_clocks_soon_jump_forward_while_the_leader_is_cut_off(nodes):
    for seed in range(200):
        faults = sample_failovers(Plan(nodes=nodes, **JOB), Lifecycle(), Streams(seed).stream("s"), keeps_data=True)
        numbers = [
            int(jump.scenario.partition("#")[2])
            for partition, jump in pairwise(faults)
            if jump.target == "followers" and jump.offset_ms > 0 and partition.partition == "auto"
        ]
        assert numbers[0] <= 10, seed


@pytest.mark.parametrize("misfit", [{"nodes": 1}, {"nemesis": ["clock-skew"]}, {"time_limit_s": 2}])
def test_a_plan_that_the_schedule_does_not_suit_cannot_ask_for_it(misfit):
    fields = {"nemesis": ["kill"], "failovers": True}
    assert reject_unused([(Spec(fields), prepare_test(fields))]) == []
    with pytest.raises(PlanError, match="`failovers` does not apply"):
        reject_unused([(Spec(fields | misfit), prepare_test(fields | misfit))])


@pytest.mark.parametrize(("elects", "targets"), [(True, {"leader", "one"}), (False, {"leader", "one", "voter"})])
def test_a_system_that_needs_its_majority_loses_one_node_at_a_time(elects, targets):
    plan = Plan(nemesis=("partition", "kill", "pause", "power"), time_limit_s=300)
    faults = sample(plan, may_lose_majority=False, elects=elects)
    assert {fault.target for fault in faults} <= targets
    assert len({fault.scenario for fault in faults}) == len(faults)


@pytest.mark.parametrize(("target", "is_qualified"), [("n2", True), ("leader", False)])
def test_the_durability_row_says_if_a_fixed_leader_was_never_killed(target, is_qualified, tmp_path):
    fields = {"nemesis": ["kill"], "target": target, "options": {"election": "none"}}
    result = execute(prepare_test(SHORT | fields), tmp_path).result
    [row] = [row for row in result.guarantees if row.guarantee == "durability"]
    assert (row.outcome, "never killed" in row.detail) == ("valid", is_qualified)
    assert "election" not in summarize_untested(result)


@pytest.mark.parametrize("nodes", [2, 3])
def test_a_fixed_leader_gets_a_long_isolation_and_each_named_fault(nodes, tmp_path):
    fields = {"nemesis": ["partition", "clock-skew", "kill"], "options": {"election": "none"}}
    result = execute(prepare_test(SHORT | fields | {"nodes": nodes, "time_limit_s": 30}), tmp_path).result
    assert result.outcome == "valid"
    assert [(fault.kind, fault.roles) for fault in result.faults[:3]] == [
        (kind, ("leader",)) for kind in fields["nemesis"]
    ]
    assert result.faults[0].stop_ns - result.faults[0].start_ns >= 12e9


@pytest.mark.parametrize("keeps_data", [False, True])
def test_no_fault_waits_for_the_successor_of_a_fixed_leader(keeps_data):
    plan = Plan(nemesis=("partition", "kill", "pause"), time_limit_s=300)
    faults = sample_failovers(plan, Lifecycle(elects=False), Streams(1).stream("schedule"), keeps_data=keeps_data)
    assert not [fault for fault in faults if fault.cue == "replaced" or fault.is_first_failover]
    assert not [fault for fault in faults if fault.until in ("served", "elected")]
    assert [fault.target for fault in faults if fault.kind == "kill"][:2] == ["leader", "voter"]


def test_a_lagging_follower_returns_only_once_the_leader_is_isolated(tmp_path):
    faults = execute(prepare_test(SHORT), tmp_path).result.faults
    first, lag, isolation, *_ = [fault for fault in faults if fault.kind == "partition"]
    role = "old-leader" if lag.nodes == first.nodes else "follower"
    assert (lag.roles, isolation.roles) == ((role,), ("leader",))
    assert isolation.start_ns < lag.stop_ns < isolation.stop_ns
    assert lag.proven
    assert isolation.proven


@pytest.mark.parametrize(
    "fields", [{}, {"nemesis": ["clock-skew", "clock-strobe"], "target": "all", "interval_s": 0.5}]
)
def test_no_two_clocks_differ_by_more_than_the_bound(fields, tmp_path):
    run = execute(prepare_test(SHORT | fields | {"options": {"max_clock_skew": 0.05}}), tmp_path)
    readings = list_clock_readings(run.history.fault_events)
    for fault in run.result.faults:
        offsets_ms = [
            0,
            *(ms for each in readings if each.fault == fault.fault for ms in (each.first_ms, each.last_ms)),
        ]
        assert max(offsets_ms) - min(offsets_ms) < 51
    assert max(fault.offset_ms for fault in run.result.faults) > 20


def test_a_drifting_clock_cannot_be_bounded():
    with pytest.raises(PlanError, match="would exceed --max-clock-skew"):
        prepare_test({"nemesis": ["clock-drift"], "options": {"max_clock_skew": 1}})
