"""On real nodes, sampled faults wait for a failover, and for the cluster to be ready."""

import asyncio
from types import SimpleNamespace

import pytest

from splitbrain.generator.context import ThreadContext
from splitbrain.harness.faults.schedule.sampling import sample_faults
from splitbrain.harness.faults.schedule.script import CLUSTER_READY, FaultScript
from splitbrain.harness.runs.monitors import readiness
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Streams

SECOND_NS = 10**9
KINDS = ("clock-skew", "partition")
ISOLATION = PlannedFault(kind="partition", target="leader", at_s=1, duration_s=2, until="served")


def build(faults, **lifecycle):
    return FaultScript.of(faults, Lifecycle(**lifecycle), 30, keeps_pauses=True, is_real=True)


def perform(script, at_s):
    """Let the script start or stop its next fault, on the leader n1."""
    op, script = script.op(ThreadContext.start(1, Streams(0).stream("generator")).at(at_s * SECOND_NS))
    return tell(script, at_s, op.f, op.value | {"nodes": ["n1"], "roles": ["leader"]}, type="ok")


def tell(script, at_s, f, value, process=NEMESIS, type="info"):
    return script.update(None, Op(process=process, type=type, f=f, value=value, time=at_s * SECOND_NS))


def write(script, at_s):
    return tell(tell(script, at_s, "write", 1, 0, "invoke"), at_s, "write", 1, 0, "ok")


def test_every_seed_begins_by_isolating_the_leader():
    for seed in range(20):
        first, *others = sample_faults(Plan(nemesis=KINDS), Streams(seed), is_real=True)
        assert (first.kind, first.target, first.until) == ("partition", "leader", "served")
        assert {(fault.target, fault.until) for fault in others} == {("random", "")}


@pytest.mark.parametrize("choice", [{"target": "random"}, {"target": "n2"}, {"partition": "bridge"}])
def test_an_explicit_target_or_shape_wins(choice):
    plan = Plan(nemesis=KINDS, **choice)
    assert sample_faults(plan, Streams(1), is_real=True) == sample_faults(plan, Streams(1))


def test_the_leader_stays_isolated_until_a_successor_serves():
    script = write(perform(build([ISOLATION]), 1), 2)  # the old leader may still acknowledge writes
    script = tell(script, 12, LEADER_SEEN, {"node": "n2"})
    assert script.next_stop.at_ns == (1 + 20 + 2) * SECOND_NS
    assert write(script, 13).next_stop.at_ns == 15 * SECOND_NS


def test_a_system_without_failover_is_not_waited_for():
    assert perform(build([ISOLATION], elects=False), 1).next_stop.at_ns == 3 * SECOND_NS


def test_the_pause_between_faults_begins_when_the_cluster_is_ready():
    script = build([PlannedFault(kind="kill", at_s=at_s, duration_s=1) for at_s in (1, 4, 7)])
    script = perform(perform(script, 1), 2)
    assert tell(script, 7, CLUSTER_READY, {}).next_start.at_ns == 9 * SECOND_NS
    # If it never is, only one fault waits.
    assert script.next_start.at_ns == 12 * SECOND_NS
    assert perform(perform(script, 12), 13).next_start.at_ns == 15 * SECOND_NS


@pytest.mark.parametrize(("kind", "starts"), [("kill", False), ("pause", True)])
def test_only_the_first_fault_of_a_type_starts_in_the_last_second(kind, starts):
    last = PlannedFault(kind=kind, at_s=build([]).end_ns / SECOND_NS - 1, duration_s=1)
    script = perform(perform(build([PlannedFault(kind="kill", at_s=1, duration_s=1), last]), 1), 2)
    assert (script.next_start is not None) == starts


def test_readiness_is_awaited_between_scenarios_but_not_within_one():
    script = build([PlannedFault(kind="kill", scenario=name, cue="healed", duration_s=1) for name in "aab"])
    script = perform(perform(script, 10), 11)
    assert script.next_start.at_ns == 11 * SECOND_NS
    script = write(perform(perform(script, 11), 12), 12)
    assert tell(script, 13, CLUSTER_READY, {}).next_start.at_ns < script.next_start.at_ns == 22 * SECOND_NS


@pytest.mark.parametrize(
    ("active", "outcome", "reason", "count"),
    [([], "ok", "", 1), (["pause"], "ok", "", 0), ([], "fail", "", 0), ([], "ok", "n1 is starting", 0)],
)
def test_ready_means_healed_written_and_healthy(monkeypatch, active, outcome, reason, count):
    monkeypatch.setattr(readiness, "POLL_S", 0)
    announced = []
    system = SimpleNamespace(reports_readiness=True, explain_not_ready=lambda _: asyncio.sleep(0, reason))
    run = SimpleNamespace(
        script=build([]),
        recorder=SimpleNamespace(listeners=[], elapsed_ns=int),
        nemesis=SimpleNamespace(healing_ops=lambda: active),
        test=SimpleNamespace(system=system),
        cluster=None,
        announce=announced.append,
    )

    async def recover():
        async with readiness.ReadinessMonitor(run).during_main():
            [listener] = run.recorder.listeners
            listener(Op(process=NEMESIS, type="ok", f="stop-kill"))
            for _ in range(10):
                listener(Op(process=0, type=outcome, f="write"))
                await asyncio.sleep(0)

    asyncio.run(recover())
    assert len(announced) == count
