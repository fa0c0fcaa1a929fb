"""Which crashes the runs of a hunt get, and which states they reach."""

from dataclasses import replace

import pytest

from splitbrain.harness.campaigns.hunt.balancer import Balancer
from splitbrain.harness.campaigns.hunt.crash_points import CrashPointCatalog
from splitbrain.harness.campaigns.hunt.crashes import CrashSampler
from splitbrain.harness.campaigns.hunt.faults import choose_kinds
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRunFacts, Sample, ViolatedGuarantee
from splitbrain.harness.campaigns.hunt.states import LAGGED, SENT_SNAPSHOT, ReachedStates, find_states, name_crash
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.faults.schedule.scenarios import LAG_WRITES, find_scenario, sample_scenarios
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.resolve import resolve
from splitbrain.history.profile import Profile
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan
from splitbrain.plan.script import FileOperation
from splitbrain.randomness.streams import Streams

KINDS = ("kill", "power")
SCENARIOS = ("partition-leader", "kill-all", "kill-in-catch-up", "stop", "etcd-defragment")


def sample_runs(operations, count):
    """Return the crashes and the scenarios of the first runs of a single node, after one has seen `operations`."""
    samples = CrashSampler(KINDS, Balancer())
    if operations:
        samples.catalog.learn(operations, ())
    return [samples.choose(number, KINDS, SCENARIOS, [], nodes=1) for number in range(1, count + 1)]


def test_the_first_runs_cause_every_phase_and_crash_at_any_file_in_it():
    phases = set()
    for crashes, scenarios in sample_runs((), 4):
        awaited = {crash.trigger.phase for crash in crashes} - {""}
        assert awaited == {find_scenario(name).causes for name in scenarios} - {""}
        assert {crash.trigger.file for crash in crashes} == {""}
        phases |= awaited
    assert phases == {"start", "catch-up", "stop", "etcd-defragment"}


def test_real_servers_crash_just_after_each_name_appears_before_they_crash_twice_at_one():
    names = [FileOperation("create", f"file-{letter}", 500 if letter == "a" else 1) for letter in "abcdefghijklmnop"]
    others = [FileOperation("truncate", f"other-{letter}", 1) for letter in "abcdefgh"]
    triggers = [crash.trigger for crashes, _ in sample_runs([*names, *others], 2) for crash in crashes]
    created = {trigger.file for trigger in triggers if (trigger.event, trigger.when) == ("create", "after")}
    assert created >= {name.file for name in names}


@pytest.mark.parametrize(("scenarios", "first_s"), [(SCENARIOS[:-1], 0), (SCENARIOS, 9)])
def test_a_crash_waits_for_a_name_that_no_run_has_seen_as_soon_as_maintenance_has_had_its_time(scenarios, first_s):
    samples = CrashSampler(KINDS, Balancer())
    samples.catalog.learn([FileOperation("create", "log.#", 50)], ())
    crashes, _ = samples.choose(2, KINDS, scenarios, [], nodes=3)
    faults = samples.plan(crashes, 30.0, Streams(1).stream("crashes"))
    trigger, at_rename = [fault.after for fault in faults if fault.at_s <= first_s and not fault.after.phase]
    assert at_rename.event == "rename"
    assert min(fault.at_s for fault in faults if not fault.after.phase) == first_s
    assert trigger.describe() == "just after a file of a new name is created"
    assert trigger.matches_file("topic-7")
    assert not trigger.matches_file("log.1f")


@pytest.mark.parametrize("seed", range(3))
def test_the_first_real_crashes_meet_the_plain_workload_and_all_maintenance_and_then_a_single_node(seed):
    swarm = Swarm({"system": "etcd"})
    runs = []
    for number in range(4):
        plan, sample = swarm.sample(10 * seed + number, 30.0)
        swarm.learn(plan, sample, HuntRunFacts(), is_decided=True)
        runs.append(plan)
    _, second, _, fourth = runs
    assert [(plan.workload, plan.nodes) for plan in (second, fourth)] == [("register", 3), ("register", 1)]
    assert {fault.after.phase for fault in second.faults if fault.after} >= {"etcd-compact", "etcd-defragment"}


@pytest.mark.parametrize("system", ["kafka", "mysql", "kubernetes"])
def test_a_system_whose_defaults_slow_faults_down_gets_scenarios_and_crash_points(system):
    swarm = Swarm({"system": system})
    faults = [fault for seed in range(2) for fault in swarm.sample(seed, 30.0)[0].faults]
    assert any(fault.scenario for fault in faults)
    assert any(fault.after for fault in faults)


@pytest.mark.parametrize("system", ["galera", "mysql-group"])
def test_a_system_that_must_keep_its_majority_crashes_one_node_at_a_time(system):
    swarm = Swarm({"system": system})
    first, second = [swarm.sample(seed, 30.0)[0] for seed in range(2)]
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
    kinds = choose_kinds(resolve({"system": "etcd"}), (), uses_scenarios=True)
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


def test_the_sync_of_the_log_is_tried_immediately_however_many_calls_are_rarer():
    rare = [FileOperation("rename", f"file-{letter}", 1) for letter in "abcdefghijklmnopqrstuvwxyz"]
    [(crashes, _)] = sample_runs([*rare, FileOperation("sync", "log", 5000)], 1)
    assert "power loss of all nodes just before `log` is synced" in [crash.describe() for crash in crashes]


def test_calls_specific_to_a_phase_come_before_routine_calls():
    catalog = CrashPointCatalog()
    everywhere = [FileOperation("rename", "state", 1, phase) for phase in ("serving", "stop")]
    catalog.learn([*everywhere, FileOperation("remove", "lock", 3, "stop")], ())
    weights = catalog.weigh_rare("stop")
    assert max(weights, key=weights.get).file == "lock"
    assert not catalog.is_ordinary("stop")
    catalog.learn([FileOperation("rename", "state", 1, "start")], ())
    assert catalog.is_ordinary("start")


def test_a_token_that_differs_in_every_run_becomes_a_wildcard():
    catalog = CrashPointCatalog()
    for word in ("qwxzkv", "plmokn", "zzyqwe", "hgfdsa"):
        files = (f"groups/{word}/vote", "first", "other", "third")
        catalog.learn([FileOperation("rename", file, 1) for file in files], ())
    assert {point.file for point in catalog.weigh_rare("serving")} == {"groups/*/vote", "first", "other", "third"}


def test_a_lagging_follower_is_seen_to_get_a_snapshot_only_if_the_store_takes_them():
    def find(snapshot_entries):
        faults = sample_scenarios(["snapshot-successor"], Profile(), 1.0, Streams(1).stream("schedule"), lag_writes=30)
        fields = {"nodes": 3, "seed": 1, "time_limit_s": 3.0, "rate": 100.0, "quiet_s": 0.2, "combine": True}
        options = {"snapshot_entries": snapshot_entries}
        return find_states(execute_in_scratch(resolve(fields | {"faults": faults, "options": options})))

    assert find(10) & {LAGGED, SENT_SNAPSHOT} == {LAGGED, SENT_SNAPSHOT}
    assert find(0) & {LAGGED, SENT_SNAPSHOT} == {LAGGED}


def test_followers_lag_further_until_a_snapshot_is_seen():
    states = ReachedStates()
    lags = []
    for reached in ({LAGGED}, set(), {LAGGED, SENT_SNAPSHOT}, set()):
        lags.append(states.choose_lag_writes(System(), Plan()) / LAG_WRITES)
        states.learn(frozenset(reached))
    assert lags == [1, 2, 2, 2]


def test_the_states_that_no_run_reached_are_named():
    states = ReachedStates()
    states.learn(frozenset({SENT_SNAPSHOT, name_crash("start")}))
    assert states.describe_unreached(["start", "stop"], has_followers=True) == (
        "No run reached these states: a server crashed during catch-up; a server crashed during stop."
    )
    assert not states.describe_unreached(["start"], has_followers=False)


def test_a_single_node_crashes_where_its_start_empties_a_file_although_a_cluster_has_crashed_there():
    samples = CrashSampler(KINDS, Balancer(), usual_nodes=3)
    calls = [FileOperation("truncate", "log", 3, "start"), FileOperation("truncate", "log", 2)]
    samples.catalog.learn([*calls, FileOperation("sync", "log", 500)], ())
    for nodes in (3, 1):
        crashes, _ = samples.choose(2, KINDS, ["kill-all"], [], nodes=nodes)
        faults = samples.plan(crashes, 30.0, Streams(1).stream("crashes"))
        took_effect = frozenset(fault.after.describe() for fault in faults)
        assert "just after `log` is truncated during a start" in took_effect
        samples.learn(Plan(nodes=nodes, faults=tuple(faults)), Sample(), HuntRunFacts(took_effect=took_effect))


@pytest.mark.parametrize(("calls", "expected"), [([], ["power-all"]), ([FileOperation("sync", "log", 5000)], [])])
def test_a_single_node_that_may_reach_no_crash_point_also_gets_a_scenario(calls, expected):
    samples = CrashSampler(["power"], Balancer())
    samples.catalog.learn(calls, ())
    _, scenarios = samples.choose(1, ["power"], ["pause", "power-all"], [], nodes=1)
    assert scenarios == expected
