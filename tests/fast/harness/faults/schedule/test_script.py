"""Scripted operations and faults: their start times, their order and their triggers."""

import pytest

from splitbrain import run_plan
from splitbrain.generator import any_, clients, nemesis, time_limit
from splitbrain.generator.simulate import quick, simulate
from splitbrain.harness.faults.schedule.operations import ClientScript
from splitbrain.harness.faults.schedule.sampling import sample_faults
from splitbrain.harness.faults.schedule.script import TRIGGERED, FaultScript
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, PlannedOp, Trigger
from splitbrain.randomness.streams import Streams


def build_script(faults, elect_s=5.0, **options):
    return FaultScript.of(faults, Lifecycle(elect_s=elect_s), time_limit_s=30, **options)


def invocations(generator, concurrency=2):
    """The (seconds, process, f) of each invocation."""
    history = quick(generator, concurrency=concurrency)
    return [(op.time / 1e9, op.process, op.f) for op in history if op.type == "invoke"]


def test_operations_begin_at_their_times_by_their_workers():
    ops = [PlannedOp(at_s=0.3, worker=1, f="read"), PlannedOp(at_s=0.1, worker=0, f="write", value=1)]
    assert invocations(clients(ClientScript.of(ops, 2))) == [(0.1, 0, "write"), (0.3, 1, "read")]


def test_operations_of_missing_workers_are_skipped():
    assert invocations(clients(ClientScript.of([PlannedOp(worker=7, f="read")], 2))) == []


def test_a_fault_is_healed_its_duration_after_it_took_effect():
    script = build_script([PlannedFault(kind="kill", at_s=1.0, duration_s=0.5)])
    assert invocations(nemesis(script)) == [(1.0, NEMESIS, "start-kill"), (1.5, NEMESIS, "stop-kill")]


def test_a_fault_without_duration_is_left_to_the_final_heal():
    script = build_script([PlannedFault(kind="kill", at_s=1.0)])
    assert invocations(nemesis(script)) == [(1.0, NEMESIS, "start-kill")]


OVERLAPPING_FAULTS = [
    PlannedFault(kind="kill", at_s=1.0, duration_s=1.0),
    PlannedFault(kind="pause", at_s=1.2, duration_s=0.1),
]


def test_a_fault_waits_for_the_one_before_unless_they_may_overlap():
    alone = [f for _, _, f in invocations(nemesis(build_script(OVERLAPPING_FAULTS)))]
    assert alone == ["start-kill", "stop-kill", "start-pause", "stop-pause"]
    together = [f for _, _, f in invocations(nemesis(build_script(OVERLAPPING_FAULTS, overlap=True)))]
    assert together == ["start-kill", "start-pause", "stop-pause", "stop-kill"]


def test_a_triggered_fault_begins_after_its_delay_at_the_node_where_it_happened():
    fault = PlannedFault(kind="kill", after=Trigger("elected", delay_s=0.25), target="there")
    script = build_script([fault])
    triggered = Op(process=NEMESIS, type="info", f=TRIGGERED, time=10**9, value={"planned": 0, "node": "n2"})
    script = script.update(None, triggered)
    (op,) = [op for op in quick(nemesis(script), concurrency=1) if op.type == "invoke"]
    assert (op.time, op.value) == (1_250_000_000, {"planned": 0, "node": "n2"})


def test_a_trigger_that_never_comes_ends_with_the_phase():
    fault = PlannedFault(kind="kill", after=Trigger("elected"))
    assert invocations(time_limit(2, any_(nemesis(build_script([fault])), clients(None)))) == []


def test_one_list_may_hold_faults_that_wait_for_a_time_a_trigger_and_the_fault_before():
    faults = [
        PlannedFault(kind="clock-skew", at_s=10.7, duration_s=0.1),
        PlannedFault(kind="restart", after=Trigger("elected", delay_s=1.0), duration_s=0.5),
        # No write is acknowledged, so the scenario begins after a third of the run.
        PlannedFault(kind="partition", scenario="cut, then kill", at_s=0.5, duration_s=1.0),
        PlannedFault(kind="kill", scenario="cut, then kill", cue="healed", at_s=0.25, duration_s=0.25),
    ]
    triggered = Op(process=NEMESIS, type="info", f=TRIGGERED, time=10**9, value={"planned": 1, "node": "n2"})
    script = build_script(faults).update(None, triggered)
    assert [(at_s, f) for at_s, _, f in invocations(time_limit(30, script))] == [
        (2.0, "start-restart"),
        (2.5, "stop-restart"),
        (10.5, "start-partition"),
        (10.7, "start-clock-skew"),
        (10.8, "stop-clock-skew"),
        (11.5, "stop-partition"),
        (11.75, "start-kill"),
        (12.0, "stop-kill"),
    ]


def test_sampled_faults_depend_only_on_the_seed():
    plan = Plan(nemesis=("kill", "partition"), time_limit_s=20)
    assert sample_faults(plan, Streams(3)) == sample_faults(plan, Streams(3)) != sample_faults(plan, Streams(4))


@pytest.mark.parametrize("combine", [False, True])
@pytest.mark.parametrize(
    ("time_limit_s", "interval_s", "duration_s"), [(30, 3, 3), (5, 3, 3), (0.5, 3, 3), (20, 1, 60)]
)
def test_every_fault_type_is_sampled_however_short_the_run(combine, time_limit_s, interval_s, duration_s):
    kinds = ("partition", "kill", "pause")
    times = {"time_limit_s": time_limit_s, "interval_s": interval_s, "duration_s": duration_s}
    for seed in range(50):
        faults = sample_faults(Plan(nemesis=kinds, combine=combine, **times), Streams(seed))
        assert {fault.kind for fault in faults} == {*kinds}
        assert all(0 < fault.at_s < time_limit_s for fault in faults)


@pytest.mark.parametrize(
    ("verb", "error"),
    [("start", "no-target: nobody is leader now"), ("stop", "not-now: every link of partition-1 has no power")],
)
def test_a_rejected_fault_operation_is_retried(verb, error):
    """A partition whose links have no power cannot be healed; it must not stay for the rest of the run."""
    script = build_script([PlannedFault(kind="partition", at_s=1.0, duration_s=1.0)], overlap=True)
    rejections = 2
    done = []

    def answer(op):
        nonlocal rejections
        if op.process == NEMESIS and op.f == f"{verb}-partition" and rejections:
            rejections -= 1
            return op.fail(error), 0
        done.append(op.f)
        return op.ok(), 0

    history = simulate(nemesis(script), answer)
    assert rejections == 0
    assert done == ["start-partition", "stop-partition"], history


def test_fault_types_that_may_overlap_keep_their_own_time():
    kills = [fault.at_s for fault in sample_faults(Plan(nemesis=("kill",), combine=True), Streams(3))]
    both = sample_faults(Plan(nemesis=("kill", "pause"), combine=True), Streams(3))
    assert [fault.at_s for fault in both if fault.kind == "kill"] == kills


def play(script, slow_s, rejections=None):
    """The (seconds, f) of each invocation. `slow_s` says how long an operation takes, `rejections` which ones fail."""
    rejections = list(rejections or ())

    def answer(op):
        if rejections and rejections[0] == op.value["planned"] and op.f.startswith("start-"):
            rejections.pop(0)
            return op.fail("no-target: the cluster has no leader"), 0
        return op.ok(), round(slow_s.get(op.f, 0) * 1e9)

    return [(op.time / 1e9, op.f) for op in simulate(nemesis(script), answer) if op.type == "invoke"]


def test_an_overdue_start_waits_for_a_stop_that_is_due():
    faults = [
        PlannedFault(kind="pause", at_s=0.0, duration_s=1.0),
        PlannedFault(kind="kill", at_s=0.1),
        PlannedFault(kind="clock-skew", at_s=0.2),
    ]
    order = [f for _, f in play(build_script(faults, overlap=True), {"start-kill": 2.0})]
    assert order == ["start-pause", "start-kill", "stop-pause", "start-clock-skew"]


KILLS = [PlannedFault(kind="kill", at_s=at_s, duration_s=1.0) for at_s in (1.0, 3.0, 5.0)]


def test_a_slow_fault_does_not_shorten_the_pause_after_it():
    starts = play(build_script(KILLS, keeps_pauses=True), {"start-kill": 4.0})[::2]
    assert starts == [(1.0, "start-kill"), (7.0, "start-kill"), (13.0, "start-kill")]


@pytest.mark.parametrize(("rejections", "stops"), [(2, 2), (3, 1)])
def test_a_fault_without_a_target_waits_as_long_as_an_election_may_take(rejections, stops):
    events = play(build_script(KILLS[:2], elect_s=1.0), {}, [1] * rejections)
    assert [at_s for at_s, f in events if f == "start-kill"] == [1.0, 3.0, 3.5, 4.0]
    assert sum(f == "stop-kill" for _, f in events) == stops


@pytest.mark.parametrize(
    "fields",
    [{}, {"workload": "session"}, {"faults": [{"kind": "kill", "at_s": 0.05, "duration_s": 0.01}]}],
    ids=["scenarios", "scenarios without readers", "an earlier fault"],
)
def test_a_run_sends_a_first_operation_that_is_scheduled_for_later(fields):
    write = {"at_s": 0.1, "f": "write", "key": "k", "value": 1}
    finished = run_plan({"nodes": 3, "seed": 1, "time_limit_s": 4, "quiet_s": 0.2, "operations": [write], **fields})
    finished.assert_no_violation()
    assert [op.time for op in finished.history.events if op.f == "write" and op.type == "invoke"] == [100_000_000]
    assert "--rate" not in finished.result.reason


def test_a_heal_that_ends_with_an_error_is_tried_three_times():
    script = build_script([PlannedFault(kind="partition", at_s=1.0, duration_s=1.0)], overlap=True)
    history = simulate(nemesis(script), lambda op: (op.info("not-healed: timeout") if op.stops else op.ok(), 0))
    assert sum(op.type == "info" for op in history) == 3
