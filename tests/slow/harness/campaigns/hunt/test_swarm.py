"""What the runs of a hunt sample, in which order, and what they learn from their results."""

from __future__ import annotations

import pytest

from splitbrain.harness.campaigns.hunt.hunt_run import HuntRunFacts
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.environments.docker import availability
from splitbrain.harness.faults.catalogue import available_faults, find_fault
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.protocols import CRASH_POINTS

LENGTH_S = 20.0
OWN = {"seed": 1, "nemesis": ("kill", "pause"), "options": {"server": "db {data}", "client": "ask"}}


@pytest.fixture(autouse=True)
def _with_strace(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.environments.local.environment.why_no_tracing", lambda: "")


def sample(swarm, count, first_seed=1):
    return [swarm.sample(seed, LENGTH_S) for seed in range(first_seed, first_seed + count)]


@pytest.fixture(scope="module")
def open_hunt():
    """A swarm for which the user has set nothing, and its first runs."""
    swarm = Swarm({"seed": 1})
    return swarm, sample(swarm, 100)


def test_every_fault_type_of_the_environment_and_of_the_system_is_sampled(open_hunt):
    swarm, runs = open_hunt
    available = available_faults(swarm.test.build_environment(), swarm.plan.options) - {CRASH_POINTS}
    assert set(swarm.plan.nemesis) >= available
    sampled = {fault.kind for plan, _ in runs for fault in plan.faults}
    assert sampled >= {kind for kind in swarm.plan.nemesis if not find_fault(kind).facts.voids_guarantees}


def test_runs_have_every_workload_size_and_load_and_can_all_run(open_hunt):
    swarm, runs = open_hunt
    plans = [plan for plan, _ in runs]
    assert {plan.nodes for plan in plans} == {1, 3, 5}
    assert {plan.workload for plan in plans} >= {"register", "append", "txn", "queue", "lock", "set-remove", "ids"}
    assert min(plan.rate for plan in plans) <= swarm.plan.rate / 10
    assert max(plan.rate for plan in plans) >= swarm.plan.rate * 10
    assert len({plan.concurrency for plan in plans}) > 1
    assert {plan.options["keys"] for plan in plans if plan.workload == "register"} == {1, 4, 32}
    for plan in plans:
        prepare_test(plan)


def test_the_first_run_is_plain_but_the_seed_varies_its_scenarios():
    scenarios = set()
    for seed in range(4):
        swarm = Swarm({"seed": seed, "workload": "register"})
        plan, first = swarm.sample(seed, LENGTH_S)
        assert (plan.nodes, plan.options, first.conditions) == (5, swarm.plan.options | {"snapshot_entries": 20}, ())
        scenarios.add(first.faults)
    assert len(scenarios) == 4


def test_the_seed_decides_which_options_the_second_run_changes():
    changed = set()
    for seed in (10, 20, 30):
        _, (_, second) = sample(Swarm({"seed": seed, "workload": "register"}), 2, first_seed=seed)
        changed.add(frozenset(column for column in second.columns if column.workload) - second.usual)
    assert len(changed) == 3


def test_lasting_damage_spares_the_first_half_of_a_run_and_a_majority(open_hunt):
    damaged = []
    for plan, run_sample in open_hunt[1]:
        conditions = [fault for fault in plan.faults if fault.is_timed]
        assert tuple(fault.kind for fault in conditions) == run_sample.conditions
        lasting = [fault for fault in plan.faults if find_fault(fault.kind).damage == "permanent"]
        assert len(lasting) <= 1
        assert all(fault.at_s >= plan.time_limit_s / 2 for fault in lasting)
        damaged += [fault.target for fault in lasting if plan.nodes > 1]
    assert damaged
    assert set(damaged) <= {"n1", "n2", "n3", "n4", "n5"}


def test_a_single_node_does_not_wait_for_a_successor(open_hunt):
    assert {fault.until for plan, _ in open_hunt[1] if plan.nodes == 1 for fault in plan.faults} == {""}


def test_the_strongest_guarantees_come_first_and_get_most_runs_and_the_defaults_get_some():
    swarm = Swarm({"system": "postgres", "workload": "txn", "nodes": 3, "nemesis": ("kill",)})
    plans = [prepare_test(plan).plan for plan, _ in sample(swarm, 12)]
    isolations = [plan.options["isolation"] for plan in plans]
    assert isolations[0] == "serializable"
    assert isolations.count("serializable") > len(plans) / 2
    default = next(plan for plan in plans if plan.options["isolation"] == "read-committed")
    assert "read-committed" in default.level
    assert plans[0].level == ""  # the strongest


@pytest.mark.parametrize("fields", [{"options": {"isolation": "read-committed"}}, {"check": ("read-committed",)}])
def test_a_setting_stays_if_the_user_has_set_it_or_has_named_the_guarantees_to_check(fields):
    swarm = Swarm({"system": "postgres", "workload": "txn", "nodes": 3, "nemesis": ("kill",), **fields})
    assert {plan.options["isolation"] for plan, _ in sample(swarm, 6)} == {"read-committed"}


def test_an_option_is_sampled_only_if_the_user_has_not_set_it_and_the_client_offers_what_it_needs():
    swarm = Swarm({**OWN, "workload": "register", "options": {**OWN["options"], "keys": 2}})
    before = sample(swarm, 6)
    swarm.learn(*before[0], HuntRunFacts(supported=frozenset({"read", "write", "delete"})), is_decided=True)
    after = sample(swarm, 6)
    assert {plan.options["keys"] for plan, _ in before + after} == {2}
    assert not any(plan.options.get("value-bytes") for plan, _ in before + after)
    assert any(plan.options.get("deletes") for plan, _ in after)
    assert "--value-bytes" in " ".join(swarm.describe_undetectable_bugs())


def test_a_number_of_nodes_with_which_the_system_serves_no_client_is_no_longer_sampled():
    swarm = Swarm(OWN)
    for seed in range(8):
        plan, usual = swarm.sample(seed, 20.0)
        swarm.learn(plan, usual, HuntRunFacts(), is_decided=False)
        assert plan.nodes == 3, "no size has worked yet"
    swarm.learn(plan, usual, HuntRunFacts(has_served=True), is_decided=False)
    plan, single = next((plan, run_sample) for plan, run_sample in sample(swarm, 8) if plan.nodes == 1)
    assert single.has_other_size
    swarm.learn(plan, single, HuntRunFacts(rejects_size=True), is_decided=False)
    assert {plan.nodes for plan, _ in sample(swarm, 20)} == {3, 5}
    assert "nodes 1, because no operation succeeded" in " ".join(swarm.describe_undetectable_bugs())


def test_a_system_that_guarantees_nothing_under_faults_is_hunted_for_crashes():
    swarm = Swarm({"system": "redis"})
    assert all(run_sample.faults for _, run_sample in sample(swarm, 3))
    assert "guarantees nothing" in " ".join(swarm.describe_undetectable_bugs())


@pytest.mark.parametrize(
    ("system", "options", "can_loop", "has_power"),
    [
        ("etcd", {}, True, True),
        ("etcd", {"disk": "image"}, True, False),
        ("etcd", {}, False, False),
        ("mongodb", {}, True, True),
    ],
)
def test_a_hunt_in_containers_uses_faultable_disks_where_available(system, options, can_loop, has_power, monkeypatch):
    monkeypatch.setattr(availability, "why_no_host_access", lambda: None)
    monkeypatch.setattr(availability, "why_no_loop_device", lambda: None if can_loop else "there is no loop device")
    monkeypatch.setattr("shutil.which", lambda program, **_: program if program == "nsenter" else None)
    swarm = Swarm({"system": system, "on": "docker", "options": options})
    plan, _ = swarm.sample(seed=1, length_s=30.0)
    assert (plan.options["disk"] == "loop") == has_power
    assert ("power" in swarm.plan.nemesis) == has_power
