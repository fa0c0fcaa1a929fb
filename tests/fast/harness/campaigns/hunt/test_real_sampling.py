"""A hunt on real nodes has few runs, so it samples some combinations on purpose."""

import pytest

from splitbrain.harness.campaigns.hunt.balancer import Balancer
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRun, HuntRunFacts
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.campaigns.planned_runs import InvalidPlanError
from splitbrain.harness.clients.programs import WrongClientError
from splitbrain.harness.environments.docker import availability
from splitbrain.harness.runs.guarantees import find_guaranteed
from splitbrain.harness.runs.resolve import resolve


@pytest.fixture(autouse=True)
def loop_disks(monkeypatch):
    monkeypatch.setattr(availability, "why_no_host_access", lambda: None)
    monkeypatch.setattr(availability, "why_no_loop_device", lambda: None)
    monkeypatch.setattr("shutil.which", lambda program, **_: program if program == "nsenter" else None)


def sample_plans(fields, runs):
    swarm = Swarm(fields)
    plans = []
    for seed in range(1, runs + 1):
        plan, sample = swarm.sample(seed, 20.0)
        swarm.learn(plan, sample, HuntRunFacts(operations=1, took_effect=frozenset(sample.faults)), is_decided=True)
        plans.append(plan)
    return plans


def test_the_first_transactions_race_on_fresh_keys_under_the_strongest_guarantees():
    plans = [plan for plan in sample_plans({"system": "postgres"}, 8) if plan.workload == "txn"]
    options = plans[0].options
    assert (options["ops-per-key"], options["slow_request_ms"], options["isolation"]) == (6, 20, "serializable")
    assert plans[0].rate > resolve({"system": "postgres"}).plan.rate


def test_a_race_leaves_the_options_of_the_user_alone():
    plans = sample_plans({"system": "postgres", "workload": "txn", "options": {"ops-per-key": 50}}, 3)
    assert {plan.options["ops-per-key"] for plan in plans} == {50}


def test_some_runs_begin_with_a_crash_of_all_nodes():
    fields = {"system": "etcd", "nemesis": ("partition", "kill", "pause"), "nodes": 3}
    openings = [plan.faults[0].scenario for plan in sample_plans(fields, 10)]
    assert 3 <= openings.count("kill-all#1") < 10


def test_redis_guarantees_durability_only_on_one_node_and_is_killed_as_a_whole_only_there():
    def guaranteed(nodes, fsync, kind):
        test = resolve({"system": "redis", "nodes": nodes, "nemesis": (), "options": {"fsync": fsync}})
        return find_guaranteed(test, [kind])

    assert "durability" in guaranteed(1, "always", "power")
    assert not guaranteed(1, "everysec", "kill")
    assert not guaranteed(3, "always", "power")
    plans = sample_plans({"system": "redis"}, 8)
    killed = [plan for plan in plans if any(fault.scenario.startswith("kill-all") for fault in plan.faults)]
    assert {(plan.nodes, plan.options["fsync"]) for plan in killed} == {(1, "always")}


def test_a_system_that_is_durable_only_alone_loses_power_there_after_its_maintenance():
    _, second = sample_plans({"system": "redis"}, 2)
    scenarios = [fault.scenario.partition("#")[0] for fault in second.faults if fault.scenario]
    assert second.nodes == 1
    assert scenarios[:3] == ["redis-rewrite-log", "redis-rewrite-log", "power-all"]


@pytest.mark.parametrize("offered", [{"txn"}, {"txn", "range-read"}])
def test_a_client_program_gets_ranges_only_if_it_says_that_it_reads_them(offered):
    swarm = Swarm({"nemesis": ("kill",), "options": {"server": "true {data}", "client": "true"}})
    swarm.learn(*swarm.sample(1, 20.0), HuntRunFacts(operations=1, supported=frozenset(offered)), is_decided=True)
    workloads = {column.value for column in swarm.list_columns() if column.name == "workload"}
    assert "txn" in workloads
    assert ("ranges" in workloads) == ("range-read" in offered)


def test_a_single_node_crashes_with_deletes_and_large_values_but_without_slow_requests():
    *_, fourth = sample_plans({"system": "etcd"}, 4)
    assert fourth.nodes == 1
    assert (fourth.options["deletes"], fourth.options["value-bytes"]) == (0.5, 1_000_000)
    assert not fourth.options.get("slow_request_ms")


@pytest.mark.parametrize(("condition", "restarts"), [("disk-full", ["kill"]), ("latency", [])])
def test_all_nodes_restart_after_a_full_disk_but_not_after_a_slow_link(condition, restarts):
    plans = sample_plans({"system": "etcd", "nemesis": ("kill", condition), "options": {"disk": "loop"}}, 12)
    timed_kinds = {tuple(fault.kind for fault in plan.faults if fault.is_timed) for plan in plans}
    assert timed_kinds == {(), (condition, *restarts)}


@pytest.mark.parametrize("system", ["etcd", "zookeeper"])
def test_crashes_leave_runs_for_repeatedly_partitioning_the_leader_of_registers(system):
    plans = sample_plans({"system": system}, 20)
    cuts = {"partition-leader", "clock-in-partition", "deaf-leader", "partition-successors"}
    scenarios = [{fault.scenario.partition("#")[0] for fault in plan.faults} for plan in plans]
    runs = [plan for plan, names in zip(plans, scenarios, strict=True) if plan.workload == "register" and names & cuts]
    assert len(runs) >= 3


@pytest.mark.parametrize(("other", "warns"), [("partition", True), ("kill", False)])
def test_disk_errors_without_kills_get_a_warning(other, warns):
    swarm = Swarm({"system": "etcd", "nemesis": (other, "disk-full"), "options": {"disk": "loop"}})
    assert any("add kill to --nemesis" in sentence for sentence in swarm.describe_undetectable_bugs()) == warns


def test_the_scenario_that_a_run_interrupted_gets_its_turn_back(monkeypatch):
    given_back = []
    monkeypatch.setattr(Balancer, "refund_turn", lambda _, name: given_back.append(name))
    swarm = Swarm({"system": "etcd", "nemesis": ("partition", "kill")})
    plan, sample = swarm.sample(1, 20.0)
    swarm.learn(
        plan, sample, HuntRunFacts(took_effect=frozenset(sample.faults), unfinished=sample.faults[-1]), is_decided=True
    )
    assert given_back == [sample.faults[-1]]


def test_a_wrong_client_ends_a_hunt_only_until_a_run_was_served():
    class Context:
        def execute(self, *_, **__):
            raise InvalidPlanError("wrong response") from WrongClientError("wrong response")

    swarm = Swarm({"nemesis": ("kill",), "options": {"server": "true {data}", "client": "true"}})
    plan, sample = swarm.sample(1, 20.0)
    with pytest.raises(InvalidPlanError):
        HuntRun(name="run", plan=plan, sample=sample, may_be_unsupported=True).make(Context())
    swarm.learn(plan, sample, HuntRunFacts(operations=1, has_served=True), is_decided=True)
    plan, sample = swarm.sample(2, 20.0)
    assert HuntRun(name="run", plan=plan, sample=sample, may_be_unsupported=True).make(Context()).outcome == "untested"
