"""The main phase ends with its time limit, or later, once each fault type has happened."""

import pytest

from splitbrain.generator import any_, clients, repeat, stagger, time_limit
from splitbrain.generator.simulate import simulate
from splitbrain.harness.faults.schedule.overtime import WithOvertime
from splitbrain.harness.faults.schedule.script import FaultScript
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan.script import PlannedFault

SECOND_NS = 1_000_000_000
FAULTS = [PlannedFault(kind="kill", at_s=1.0, duration_s=2.0), PlannedFault(kind="pause", at_s=5.0, duration_s=3.0)]


def invocations(slowness_s, kinds=("kill", "pause"), *, awaits_injection=False):
    """(seconds, name) of each invocation under a limit of 10 s, if each fault operation takes `slowness_s`."""
    work = any_(clients(stagger(1.0, repeat(Op(f="read")))), FaultScript.of(FAULTS, Lifecycle(), 10))

    def complete(op):
        latency_ns = int(slowness_s * SECOND_NS) if op.process == NEMESIS else 0
        return op.ok(), latency_ns

    limited = WithOvertime(time_limit(10, work), frozenset(kinds), awaits_injection=awaits_injection)
    return [(op.time / 1e9, op.f) for op in simulate(limited, complete) if op.type == "invoke"]


def last_invocation_s(events):
    at_s, _ = events[-1]
    return at_s


def test_faults_that_keep_their_times_need_no_overtime():
    events = invocations(0.1)
    assert last_invocation_s(events) < 10
    assert [f for _, f in events if f != "read"] == ["start-kill", "stop-kill", "start-pause", "stop-pause"]


def test_clients_continue_until_a_late_fault_type_was_healed():
    events = invocations(4.0)
    faults = [(at_s, f) for at_s, f in events if f != "read"]
    assert [f for _, f in faults] == ["start-kill", "stop-kill", "start-pause", "stop-pause"]
    _, _, (pause_s, _), (resume_s, _) = faults
    assert pause_s > 10
    during = [at_s for at_s, f in events if f == "read" and pause_s < at_s < resume_s]
    assert len(during) > 3, "clients went on"


@pytest.mark.parametrize("kinds", [("kill", "pause"), ("kill", "pause", "clock-skew")])
def test_overtime_is_as_long_as_the_main_phase_at_most(kinds):
    assert 19 < last_invocation_s(invocations(60.0, kinds)) < 20


def test_clients_continue_until_an_injection_has_ended():
    events = invocations(13.0, ("kill",), awaits_injection=True)
    assert [(at_s, f) for at_s, f in events if f != "read"] == [(1.0, "start-kill")]
    assert 12 < last_invocation_s(events) <= 14
    assert last_invocation_s(invocations(13.0, ("kill",))) < 10


def test_without_faults_there_is_no_overtime():
    assert last_invocation_s(invocations(5.0, ())) < 10


@pytest.mark.parametrize("kind", ["disk-full", "pause"])
@pytest.mark.parametrize(("cue", "is_restarted"), [("recovered", True), ("healed", False)])
def test_the_main_phase_lasts_until_a_scenario_has_had_its_follow_up(kind, cue, is_restarted):
    damage = PlannedFault(kind=kind, scenario="trial", duration_s=12.0)
    restart = PlannedFault(kind="kill", scenario="trial", cue=cue, duration_s=1.0)
    script = FaultScript.of([damage, restart], Lifecycle(), 10)
    work = any_(clients(stagger(0.1, repeat(Op(f="write")))), script)
    limited = WithOvertime(time_limit(10, work), frozenset(), before_follow_ups=script.find_before_follow_ups())
    events = list(simulate(limited, lambda op: (op.ok(op.value and {**op.value, "scenario": "trial"}), 0)))
    assert any(op.f == "start-kill" for op in events) == is_restarted
    assert events[-1].time < 14 * SECOND_NS


def test_a_fault_type_that_first_starts_just_before_the_limit_gets_its_duration():
    events = invocations(3.4, awaits_injection=True)
    assert (9.8, "start-pause") in events
    assert (16.2, "stop-pause") in events
