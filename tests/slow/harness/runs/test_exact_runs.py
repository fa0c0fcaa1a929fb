"""Exact plans: a recorded run reproduces exactly, and removing one fault leaves the others unchanged."""

from collections import namedtuple

import msgspec
import pytest

from splitbrain import run_plan
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, Trigger
from tests.support.seeded_bugs import build_plan

SHORT = ("partitions and kills", "power loss", "locks", "sessions", "leases, clocks")
EventSummary = namedtuple("EventSummary", "time process type f key node error")


def list_events(history):
    return [EventSummary(op.time, op.process, op.type, op.f, op.key, op.node, op.error) for op in history.events]


def short_plan(setting, seed):
    return msgspec.structs.replace(build_plan(setting, "", seed), time_limit_s=1.5, quiet_s=0.5)


@pytest.mark.extended
@pytest.mark.parametrize("setting", SHORT)
def test_a_run_is_reproduced_from_its_exact_plan(setting):
    drawn = run_plan(short_plan(setting, 3))
    assert drawn.exact is not None
    assert drawn.exact.operations
    again = run_plan(msgspec.json.decode(drawn.exact.to_json(), type=Plan))
    assert list_events(again.history) == list_events(drawn.history)
    third = run_plan(again.exact)
    assert (third.history_digest, third.digest) == (again.history_digest, again.digest)


@pytest.mark.parametrize("workload", ["session", "register"])
def test_a_run_of_the_failover_schedule_is_reproduced_from_its_exact_plan(workload):
    plan = {"nemesis": ["partition", "clock-skew"], "concurrency": 4, "rate": 60.0, "time_limit_s": 8.0, "seed": 1}
    drawn = run_plan(plan | {"workload": workload})
    assert drawn.result.failovers
    assert list_events(run_plan(drawn.exact).history) == list_events(drawn.history)


def test_a_run_with_readers_and_named_faults_heals_at_the_same_time_from_its_exact_plan():
    drawn = run_plan(msgspec.structs.replace(short_plan("partitions and kills", 3), concurrency=7, rate=20.0))
    assert list_events(run_plan(drawn.exact).history) == list_events(drawn.history)


def test_a_default_run_is_reproduced_from_its_exact_plan():
    drawn = run_plan({"options": {"replication": "async"}, "nodes": 3, "rate": 60.0, "time_limit_s": 6.0, "seed": 1})
    assert len({fault.scenario for fault in drawn.exact.faults}) > 2
    again = run_plan(msgspec.json.decode(drawn.exact.to_json(), type=Plan))
    assert list_events(again.history) == list_events(drawn.history)


def test_removing_one_fault_leaves_the_others_unchanged():
    exact = run_plan(short_plan("partitions and kills", 5)).exact
    assert len(exact.faults) > 3
    fewer = msgspec.structs.replace(exact, faults=exact.faults[1:])
    after = run_plan(fewer).exact
    partitions = [(fault.draw, fault.hit) for fault in exact.faults[1:] if fault.kind == "partition"]
    assert partitions
    assert [(fault.draw, fault.hit) for fault in after.faults if fault.kind == "partition"] == partitions


def test_a_kill_at_a_sync_occurs_between_an_append_and_its_sync():
    plan = short_plan("power loss", 1)
    fault = PlannedFault(kind="power", after=Trigger("sync", "leader", count=3), target="there", duration_s=0.2)
    checked = run_plan(msgspec.structs.replace(plan, faults=(fault,), nemesis=("power",)))
    (window,) = checked.result.faults
    lost = int(window.evidence[0].rpartition(":")[2])
    assert window.proven
    assert lost > 0
    power_lines = [line for lines in checked.logs.values() for line in lines if line.endswith("power lost")]
    assert len(power_lines) == 1


def run_overlapping(*faults):
    kinds = tuple(dict.fromkeys(fault.kind for fault in faults))
    plan = short_plan("partitions and kills", 1)
    return run_plan(msgspec.structs.replace(plan, faults=faults, nemesis=kinds, combine=True, time_limit_s=4.0)).result


@pytest.mark.parametrize("target", ["there", "all"])
@pytest.mark.parametrize("freeze_s", [0.5, None])
def test_a_node_that_reaches_a_crash_point_while_another_is_frozen_is_restarted(target, freeze_s):
    result = run_overlapping(
        PlannedFault(kind="kill", at_s=0.1, target="follower-1", duration_s=0.1),
        PlannedFault(kind="freeze", at_s=2.5, target="follower-1", duration_s=freeze_s),
        PlannedFault(kind="kill", at_s=2.6, after=Trigger("sync", "leader"), target=target, duration_s=0.1),
    )
    assert [fault.kind for fault in result.faults if fault.proven] == ["kill", "freeze", "kill"]
    assert result.outcome == "valid"


def test_a_fault_after_an_election_targets_the_new_leader():
    kill = PlannedFault(kind="kill", at_s=0.2, target="leader", duration_s=0.5)
    cut = PlannedFault(
        kind="partition", after=Trigger("elected", delay_s=0.01), target="there", partition="isolate", duration_s=0.3
    )
    plan = msgspec.structs.replace(
        short_plan("partitions and kills", 1), faults=(kill, cut), nemesis=("kill", "partition"), combine=True
    )
    checked = run_plan(plan)
    by_kind = {fault.kind: fault for fault in checked.result.faults}
    elected = by_kind["partition"].nodes[0]
    assert elected != by_kind["kill"].nodes[0]
    assert any("leader of generation" in line for line in checked.logs[elected])


def logs_before(logs, time_s):
    """The log lines before `time_s`, without those about the fault itself."""
    fault_lines = ("killed", "power lost")
    earlier = {}
    for node, lines in logs.items():
        earlier[node] = [line for line in lines if float(line.split()[0]) < time_s and not line.endswith(fault_lines)]
    return earlier


def fault_at(kind, event, count):
    return PlannedFault(kind=kind, after=Trigger(event, count=count), duration_s=0.2, target="there")


def test_a_run_with_a_single_fault_equals_the_fault_free_run_until_the_fault():
    plan = msgspec.structs.replace(short_plan("partitions and kills", 2), time_limit_s=0.1)
    reference_logs = run_plan(msgspec.structs.replace(plan, faults=(fault_at("kill", "sent", 10**9),))).logs
    for fault in (fault_at(kind, event, 2) for kind in ("kill", "power") for event in ("sync", "send", "sent")):
        checked = run_plan(msgspec.structs.replace(plan, faults=(fault,)))
        (window,) = checked.result.faults
        assert window.proven, fault
        assert window.kind == fault.kind, fault
        struck_s = (checked.started_ns + window.start_ns) / 1e9
        assert logs_before(checked.logs, struck_s) == logs_before(reference_logs, struck_s)


def test_a_fault_that_outlasts_the_main_phase_is_recorded_and_healed():
    plan = msgspec.structs.replace(short_plan("partitions and kills", 2), time_limit_s=0.1)
    last = fault_at("kill", "sent", 20)
    checked = run_plan(msgspec.structs.replace(plan, faults=(last,)))
    (window,) = checked.result.faults
    assert window.proven
    assert all("now running" in lines[-1] for lines in checked.logs.values())
    again = run_plan(checked.exact)
    assert list_events(again.history) == list_events(checked.history)
