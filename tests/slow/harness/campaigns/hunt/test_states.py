"""Which crashes the runs of a hunt get, and which states they reach."""

from dataclasses import replace

import pytest

from splitbrain.harness.campaigns.hunt.crash_points import CrashPointCatalog
from splitbrain.harness.campaigns.hunt.faults import choose_kinds
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRunFacts, ViolatedGuarantee
from splitbrain.harness.campaigns.hunt.states import (
    SENT_SNAPSHOT,
    describe_unreached,
    find_states,
    name_crash,
)
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.faults.schedule.scenarios import find_scenario
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan.script import FileOperation, PlannedFault
from splitbrain.randomness.streams import Streams

pytestmark = pytest.mark.usefixtures("bare_host")


def sample_crashes(operations, count, crash_s=0.0):
    catalog = CrashPointCatalog()
    catalog.learn(operations)
    return catalog.sample("power", "serving", ["all"], count, 30.0, Streams(1).stream("crashes"), crash_s=crash_s)


def test_every_phase_gets_crash_points_together_with_the_scenarios_that_cause_it():
    swarm = Swarm({"system": "etcd", "workload": "append", "nodes": 3})
    phases = set()
    for seed in range(40):
        plan, sample = swarm.sample(seed, 10.0)
        if awaited := {fault.after.phase for fault in plan.faults if fault.after} - {""}:
            causes = {find_scenario(name).causes for name in sample.faults}
            assert awaited == causes or (awaited == {"start", "catch-up"} and "kill" in sample.faults)
            phases |= awaited
    assert phases == {"start", "catch-up", "stop", "etcd-compact", "etcd-defragment"}


def test_servers_crash_at_each_name_before_they_crash_twice_at_one():
    names = [FileOperation("create", f"file-{letter}", 1) for letter in "abcdefghijklmnop"]
    assert {fault.after.file for fault in sample_crashes(names, len(names))} >= {name.file for name in names}


def test_a_crash_waits_from_the_start_for_a_name_that_no_run_has_seen():
    faults = sample_crashes([FileOperation("create", "log.#", 50)], 3)
    trigger, at_rename = [fault.after for fault in faults if not fault.at_s]
    assert at_rename.event == "rename"
    assert trigger.describe() == "just after a file of a new name is created"
    assert trigger.matches_file("topic-7")
    assert not trigger.matches_file("log.1f")


def test_where_crashes_are_slow_frequent_calls_leave_most_of_the_time_to_rare_ones():
    def count_at_syncs(crash_s):
        faults = sample_crashes([FileOperation("create", "log", 9), FileOperation("sync", "log", 5000)], 30, crash_s)
        return sum(fault.after.event == "sync" for fault in faults)

    assert count_at_syncs(0.0) > 5
    assert count_at_syncs(5.0) == 1


def test_the_sync_of_the_log_is_tried_in_the_first_run_however_many_calls_are_rarer():
    rare = [FileOperation("rename", f"file-{letter}", 1) for letter in "abcdefghijklmnopqrstuvwxyz"]
    faults = sample_crashes([*rare, FileOperation("sync", "log", 5000)], 12)
    assert "just before `log` is synced" in [fault.after.describe() for fault in faults]


@pytest.mark.parametrize("system", ["kafka", "mysql", "kubernetes"])
def test_a_system_whose_defaults_slow_faults_down_gets_scenarios_and_crash_points(system):
    swarm = Swarm({"system": system})
    faults = [fault for seed in range(5) for fault in swarm.sample(seed, 30.0)[0].faults]
    assert any(fault.scenario for fault in faults)
    assert any(fault.after for fault in faults)


@pytest.mark.parametrize("system", ["galera", "mysql-group"])
def test_a_system_that_must_keep_its_majority_crashes_one_node_at_a_time(system):
    swarm = Swarm({"system": system})
    first, *later = [swarm.sample(seed, 30.0)[0] for seed in range(6)]
    second = next(plan for plan in later if plan.faults)
    assert first.faults is None
    assert first.target == swarm.test.system.defaults["target"]
    assert {(fault.target, fault.scenario, fault.after.phase) for fault in second.faults} == {("there", "", "")}


def test_a_hunt_defers_crashes_that_lead_to_an_existing_finding():
    def count_runs(facts):
        swarm = Swarm({"system": "etcd"})
        runs = 0
        for seed in range(30):
            plan, sample = swarm.sample(seed, 10.0)
            runs += plan.workload == "watch"
            swarm.learn(plan, sample, facts if plan.workload == "watch" else HuntRunFacts(), is_decided=True)
        return runs

    gap = ViolatedGuarantee(anomaly="resume-gap", guarantee="", headline="", sentence="")
    assert count_runs(HuntRunFacts(violations=(gap,))) < count_runs(HuntRunFacts())


def test_a_loss_on_a_single_node_is_another_finding_but_an_exit_with_the_same_reason_is_not():
    loss = ViolatedGuarantee(anomaly="lost-write", guarantee="", headline="", sentence="")
    server_exit = replace(loss, anomaly="server-exit", signature="panic")
    assert replace(loss, is_of_single_node=True).identity != loss.identity
    assert replace(server_exit, is_of_single_node=True).identity == server_exit.identity


def test_a_fault_that_was_written_for_a_known_bug_is_not_sampled():
    kinds = choose_kinds(prepare_test({"system": "etcd"}), (), uses_scenarios=True)
    assert "etcd-defragment" in kinds
    assert "etcd-defragment-crash" not in kinds
    assert "etcd-defragment-crash" not in " ".join(Swarm({"system": "etcd"}).describe_undetectable_bugs())


def test_no_run_has_both_crash_points_and_a_member_that_starts_empty():
    swarm = Swarm({"nodes": 3, "seed": 1, "nemesis": ("kill", "membership")})
    plans = [swarm.sample(seed, 20.0)[0] for seed in range(9)]
    mixes = {
        ("membership" in {fault.kind for fault in plan.faults}, any(fault.after for fault in plan.faults))
        for plan in plans
    }
    assert {(True, False), (False, True)} <= mixes
    assert (True, True) not in mixes


def test_calls_specific_to_a_phase_come_before_routine_calls():
    catalog = CrashPointCatalog()
    everywhere = [FileOperation("rename", "state", 1, phase) for phase in ("serving", "stop")]
    catalog.learn([*everywhere, FileOperation("remove", "lock", 3, "stop")])
    weights = catalog.weigh("stop")
    assert max(weights, key=weights.get).file == "lock"


def test_a_token_that_differs_in_every_run_becomes_a_wildcard():
    catalog = CrashPointCatalog()
    for word in ("qwxzkv", "plmokn", "zzyqwe", "hgfdsa"):
        files = (f"groups/{word}/vote", "first", "other", "third")
        catalog.learn([FileOperation("rename", file, 1) for file in files])
    assert {point.file for point in catalog.weigh("serving")} == {"groups/*/vote", "first", "other", "third"}


def test_a_lagging_follower_is_seen_to_get_a_snapshot_only_if_the_store_takes_them():
    def find(snapshot_entries):
        faults = [
            PlannedFault(kind="kill", target="follower-1", duration_s=0, scenario="lag", until="lagged", writes=30)
        ]
        fields = {"nodes": 3, "seed": 1, "time_limit_s": 3.0, "rate": 100.0, "quiet_s": 0.2, "combine": True}
        options = {"snapshot_entries": snapshot_entries}
        return find_states(execute_in_scratch(prepare_test(fields | {"faults": faults, "options": options})))

    assert SENT_SNAPSHOT in find(10)
    assert SENT_SNAPSHOT not in find(0)


def test_the_states_that_no_run_reached_are_named():
    reached = {SENT_SNAPSHOT, name_crash("start")}
    assert describe_unreached(reached, ["start", "stop"], has_followers=True) == (
        "No run reached these states: a server crashed during catch-up; a server crashed during stop."
    )
    assert not describe_unreached(reached, ["start"], has_followers=False)
