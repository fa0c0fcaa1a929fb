"""The search space of a hunt: every permitted pair is sampled, and no excluded one."""

from itertools import combinations, groupby, islice, pairwise, takewhile

import pytest
from msgspec.structs import replace

from splitbrain.harness.campaigns.hunt.crash_points import CrashPointCatalog
from splitbrain.harness.campaigns.hunt.dimensions import BURST_FAULTS
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRun, HuntRunFacts, count_faults
from splitbrain.harness.campaigns.hunt.sampler import Sampler
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.campaigns.planned_runs import InvalidPlanError
from splitbrain.harness.clients.programs import WrongClientError
from splitbrain.harness.environments.docker import availability
from splitbrain.harness.planning.plan_guarantees import find_guaranteed
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan.script import FileOperation
from splitbrain.randomness.streams import Streams

pytestmark = pytest.mark.usefixtures("bare_host")


@pytest.fixture(autouse=True)
def loop_disks(monkeypatch):
    monkeypatch.setattr(availability, "why_no_host_access", lambda: None)
    monkeypatch.setattr(availability, "why_no_loop_device", lambda: None)
    monkeypatch.setattr("shutil.which", lambda program, **_: program if program == "nsenter" else None)
    monkeypatch.setattr("splitbrain.harness.environments.local.environment.why_no_tracing", lambda: "")


def sample_plans(fields, runs):
    swarm = Swarm(fields)
    plans = []
    for seed in range(1, runs + 1):
        plan, sample = swarm.sample(seed, 20.0)
        swarm.learn(plan, sample, HuntRunFacts(operations=1, took_effect=frozenset(sample.faults)), is_decided=True)
        plans.append(plan)
    return plans


OPERATIONS = frozenset({"read", "write", "append", "delete", "large-value"})
HTTP = {"http_read": "GET /{key}", "http_write": "PUT /{key} {value}", "http_append": "POST /{key} {value}"}
CLIENTS = {
    "program": {"client": "true"},
    "url": {"client": "etcd://{host}:{port}"},
    "http": {"client": "http://{host}:{port}", **HTTP},
}
ENVIRONMENTS = {
    "local": {"server": "true {data}"},
    "docker": {"server": "true {data}", "image": "db", "disk": "loop"},
    "running": {"addresses": "127.0.0.1:1"},
}
FAULTS = {"local": ("kill", "pause"), "docker": ("kill", "disk-full"), "running": ("lost-response", "client-reset")}
SUBJECTS = {
    f"{on}, {client}": {"on": on, "nemesis": FAULTS[on], "options": ENVIRONMENTS[on] | CLIENTS[client]}
    for on in ENVIRONMENTS
    for client in CLIENTS
} | {
    "sim": {"nemesis": ("power", "latency"), "workload": "append", "check": ("linearizability", "durability")},
    "one node": {"system": "etcd", "nodes": 1, "nemesis": ("kill", "disk-full"), "options": {"disk": "loop"}},
}


def sample_choices(fields):
    """Yield points of the space, once the usual size has served."""
    swarm = Swarm(fields)
    swarm.subject.served_sizes.add(swarm.plan.nodes)
    swarm.subject.supported = OPERATIONS
    sampler, random = Sampler(), Streams(1).stream("test")
    while True:
        yield swarm.space.sample(sampler, random)


@pytest.mark.parametrize("name", SUBJECTS)
def test_every_permitted_pair_is_sampled(name):
    main = {"nodes", "workload", "scenarios", "background", "crash", "crash-phase", "value-bytes"}
    permitted, sampled = set(), set()
    for number, (_, draws) in enumerate(sample_choices(SUBJECTS[name])):
        for first, second in combinations([draw for draw in draws if draw.value.name in main], 2):
            sampled.add(frozenset({first.value, second.value}))
            permitted.update(frozenset({first.value, candidate}) for candidate in second.shares)
        if number >= 20_000 or (number >= 50 and sampled == permitted):
            break
    assert len(sampled) > 5
    assert permitted - sampled == set()


@pytest.mark.parametrize("name", SUBJECTS)
def test_a_worker_runs_the_plan_that_is_stored(name):
    for plan in sample_plans(SUBJECTS[name], 8):
        assert prepare_test(plan).plan == plan


def test_a_single_node_gets_disk_errors_with_large_values_and_is_restarted_after_each():
    fields = {"system": "etcd", "workload": "register", "nemesis": ("kill", "disk-full"), "options": {"disk": "loop"}}
    plans = [plan for plan in sample_plans(fields, 60) if "disk-full" in plan.nemesis]
    assert any(plan.nodes == 1 and plan.options.get("value-bytes") for plan in plans)
    following = [second for plan in plans for first, second in pairwise(plan.faults) if first.kind == "disk-full"]
    assert {(fault.kind, fault.cue) for fault in following} == {("kill", "recovered")}


def test_any_fault_gets_every_target_duration_and_follow_up():
    plans = sample_plans({"system": "etcd", "nodes": 3, "workload": "append", "nemesis": ("kill", "pause")}, 40)
    faults = [fault for plan in plans for fault in plan.faults if fault.scenario.startswith("pause#")]
    pauses = [fault for fault in faults if fault.kind == "pause"]
    assert {fault.target for fault in pauses} == {"leader", "voter", "all", "followers", "majority"}
    assert max(fault.duration_s for fault in pauses) > 10 * min(fault.duration_s for fault in pauses)
    assert {fault.target for fault in faults if fault.cue == "recovered"} >= {"all", "spared"}


def test_a_single_fault_may_last_until_its_node_is_left_behind():
    plans = sample_plans({"system": "etcd", "nodes": 3, "workload": "append", "nemesis": ("pause",)}, 12)
    faults = [fault for plan in plans for fault in plan.faults if fault.scenario.startswith("pause#")]
    assert {(fault.target, fault.until) for fault in faults if fault.until} == {
        ("leader", "served"),
        ("leader", "lagged"),
        ("voter", "lagged"),
    }


@pytest.mark.parametrize(
    ("kind", "other"), [("pause", "partition"), ("partition", "clock-skew"), ("partition", "latency")]
)
def test_a_second_fault_may_overlap_a_single_one_on_the_same_node(kind, other):
    plans = sample_plans({"system": "etcd", "nodes": 3, "workload": "append", "nemesis": (kind, other)}, 20)
    faults = [fault for plan in plans for fault in plan.faults if fault.scenario.startswith(f"{kind}#")]
    pairs = [(first, second) for first, second in pairwise(faults) if (second.kind, second.target) == (other, "there")]
    assert {first.target for first, _ in pairs} == {"leader", "voter"}
    for first, second in pairs:
        assert (second.target, second.cue, second.until) == ("there", "started", first.until)
        assert second.duration_s > first.duration_s
        assert second.offset_ms < -1000 if other == "clock-skew" else second.offset_ms is None


@pytest.mark.parametrize(
    ("kind", "is_simulated", "waits"), [("power", False, True), ("kill", False, False), ("power", True, False)]
)
def test_only_real_power_losses_wait_for_the_sync_after_a_call(kind, is_simulated, waits):
    catalog = CrashPointCatalog(is_simulated=is_simulated)
    catalog.learn([FileOperation("truncate", "db", 10)])
    faults = catalog.sample(kind, "serving", ["all"], 10, 20.0, Streams(1).stream("test"))
    assert any(fault.after.when == "next-sync" for fault in faults) == waits


def test_a_value_whose_runs_send_many_operations_gets_fewer_runs():
    def count_high_rates(busy_s):
        swarm = Swarm(SUBJECTS["running, http"])
        high_rates = 0
        for seed in range(60):
            plan, sample = swarm.sample(seed, 5.0)
            facts = HuntRunFacts(operations=round(plan.rate * busy_s), time_use={"pauses": 5.0})
            swarm.learn(plan, sample, facts, is_decided=True)
            high_rates += plan.rate > swarm.plan.rate
        return high_rates

    assert 0 < count_high_rates(busy_s=20) < count_high_rates(busy_s=0)


def test_a_fault_counts_only_if_a_write_was_acknowledged_since_the_previous_one():
    write = Op(process=0, f="write", key="k", value=1)
    events = []
    for number, completion in enumerate([write.fail("refused"), Op(process=0, f="read").ok(), write.ok(), write.ok()]):
        for f in ("start-kill", "stop-kill"):
            fault = Op(process=NEMESIS, f=f, value={"fault": f"kill-{number}", "nodes": ["n1"], "proven": True})
            events += [fault, replace(fault, type="ok")]
        events.append(completion)
    assert count_faults([replace(op, index=index, time=index) for index, op in enumerate(events)]) == 2


@pytest.mark.parametrize(("targets", "delayed"), [(["all", "there"], {("create", "log-#")}), (["there"], set())])
def test_some_crashes_come_a_while_after_a_file_gets_its_name_unless_a_majority_must_survive(targets, delayed):
    catalog = CrashPointCatalog()
    calls = [("create", "log-#"), ("sync", "log-#"), ("create", "vote.tmp")]
    catalog.learn([FileOperation(event, file, 10) for event, file in calls])
    faults = catalog.sample("power", "serving", targets, 30, 20.0, Streams(1).stream("test"))
    assert {(fault.after.event, fault.after.file) for fault in faults if fault.after.delay_s} == delayed


def test_bursts_overlap_or_follow_at_a_heal_and_some_followers_lag_until_they_need_a_snapshot():
    plans = sample_plans({"system": "etcd", "nodes": 3, "workload": "append"}, 12)
    bursts = []
    for plan in plans:
        for name, trial in groupby(plan.faults, key=lambda fault: fault.scenario):
            if name.partition("#")[0] in BURST_FAULTS:
                bursts.append(list(takewhile(lambda fault: fault.cue != "recovered", trial)))
    assert set(map(len, bursts)) == {1, 2, 3, 4}
    assert {fault.cue for burst in bursts for fault in burst[1:]} == {"started", "healed", "lagged"}
    assert {fault.kind for burst in bursts for fault in burst} >= BURST_FAULTS.keys()
    assert any(burst[0].writes >= 200 for burst in bursts)
    disk_errors = [burst[0].target for burst in bursts if burst[0].kind == "disk-failed-write"]
    assert disk_errors.count("all") > len(disk_errors) / 2


def test_bursts_have_only_the_fault_types_that_the_user_allows():
    plans = sample_plans({"system": "etcd", "nodes": 3, "nemesis": ("power", "clog"), "options": {"disk": "loop"}}, 8)
    assert {fault.kind for plan in plans for fault in plan.faults} == {"power", "clog"}


def test_a_traced_run_has_no_clock_faults_and_no_second_tracer():
    traced = [plan for plan in sample_plans({"system": "etcd", "workload": "append"}, 20) if plan.traces_files]
    kinds = {fault.kind for plan in traced for fault in plan.faults}
    assert "kill" in kinds
    assert not [kind for kind in kinds if kind.startswith(("clock", "disk-failed"))]


@pytest.mark.parametrize(("nodes", "kills_all"), [(1, True), (3, False)])
def test_eventual_consistency_is_tested_under_kills_where_no_replica_could_restore_the_data(nodes, kills_all):
    options = {"server": "true", "client": "true"}
    plans = sample_plans({"nodes": nodes, "check": ("eventual",), "nemesis": ("kill", "pause"), "options": options}, 4)
    assert any((fault.kind, fault.target) == ("kill", "all") for plan in plans for fault in plan.faults) == kills_all


def test_a_cluster_without_disks_is_not_reduced_to_a_single_node_for_its_eventual_consistency():
    fields = {"check": ("eventual",), "nemesis": ("kill", "pause"), "options": {"server": "true", "client": "true"}}
    assert Swarm(fields).subject.sizes == [3, 5]


def test_running_servers_get_no_large_values_although_their_client_takes_them():
    fields = SUBJECTS["running, url"]
    assert not any(plan.options.get("value-bytes") for plan in sample_plans(fields, 12))
    assert "--value-bytes, because the servers may have other" in " ".join(Swarm(fields).describe_undetectable_bugs())


def test_the_summary_names_the_data_that_no_run_can_send():
    swarm = Swarm(SUBJECTS["local, program"])
    swarm.subject.served_sizes.add(3)
    assert {"large values", "deletes"} <= set(swarm.space.list_not_tested())
    swarm.subject.supported = OPERATIONS
    assert {"large values", "deletes"}.isdisjoint(swarm.space.list_not_tested())


def test_only_a_size_that_has_never_served_must_serve_soon():
    swarm = Swarm(SUBJECTS["local, program"])
    limits = {}
    for seed in range(30):
        plan, sample = swarm.sample(seed, 10.0)
        swarm.learn(plan, sample, HuntRunFacts(), is_decided=True)
        limits.setdefault(plan.nodes, []).append(sample.service_limit_s)
    assert limits[1][:2] == [5.0, None]
    assert set(limits[3]) == {None}


def test_transactions_often_race_on_fresh_keys_under_the_strongest_guarantees():
    plans = sample_plans({"system": "postgres", "workload": "txn", "nodes": 3}, 8)
    wanted = {"ops-per-key": 6, "slow_request_ms": 20, "isolation": "serializable"}
    assert sum(wanted.items() <= plan.options.items() for plan in plans) >= 3


def test_a_race_leaves_the_options_of_the_user_alone():
    plans = sample_plans({"system": "postgres", "workload": "txn", "options": {"ops-per-key": 50}}, 3)
    assert {plan.options["ops-per-key"] for plan in plans} == {50}


def test_redis_guarantees_durability_only_on_one_node_and_is_killed_as_a_whole_only_there():
    def guaranteed(nodes, fsync, kind):
        test = prepare_test({"system": "redis", "nodes": nodes, "nemesis": (), "options": {"fsync": fsync}})
        return find_guaranteed(test, [kind])

    assert "durability" in guaranteed(1, "always", "power")
    assert not guaranteed(1, "everysec", "kill")
    assert not guaranteed(3, "always", "power")
    plans = sample_plans({"system": "redis"}, 16)
    killed = [plan for plan in plans if any((fault.kind, fault.target) == ("kill", "all") for fault in plan.faults)]
    assert killed
    assert all("durability" in guaranteed(plan.nodes, plan.options["fsync"], "kill") for plan in killed)


@pytest.mark.parametrize("offered", [{"txn"}, {"txn", "range-read"}])
def test_a_client_program_gets_ranges_only_if_it_says_that_it_reads_them(offered):
    swarm = Swarm({"nemesis": ("kill",), "options": {"server": "true {data}", "client": "true"}})
    swarm.learn(*swarm.sample(1, 20.0), HuntRunFacts(operations=1, supported=frozenset(offered)), is_decided=True)
    workloads = {column.value for column in swarm.space.list_values(["workload"])}
    assert "txn" in workloads
    assert ("ranges" in workloads) == ("range-read" in offered)


@pytest.mark.parametrize(("other", "warns"), [("partition", True), ("kill", False)])
def test_disk_errors_without_kills_get_a_warning(other, warns):
    swarm = Swarm({"system": "etcd", "nemesis": (other, "disk-full"), "options": {"disk": "loop"}})
    assert any("add kill to --nemesis" in sentence for sentence in swarm.describe_undetectable_bugs()) == warns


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


def test_background_faults_leave_the_cluster_time_to_serve():
    plans = sample_plans(
        {"system": "etcd", "nodes": 3, "workload": "append", "nemesis": ("kill", "latency", "cpu")}, 16
    )
    backgrounds = [(plan, fault) for plan in plans for fault in plan.faults if fault.is_timed]
    assert {fault.kind for _, fault in backgrounds} == {"latency", "cpu"}
    for plan, fault in backgrounds:
        if fault.kind == "latency":
            assert 10 <= fault.delay_ms <= 25  # an election is assumed to take 500 ms
        else:
            assert fault.duration_s <= plan.time_limit_s / 2


def test_session_guarantees_are_hunted_with_clients_that_move_between_nodes():
    fields = SUBJECTS["local, program"] | {"nodes": 3, "check": ("read-your-writes", "monotonic-reads")}
    workloads = [choice.workload for choice, _ in islice(sample_choices(fields), 20)]
    assert workloads.count("session") >= 17


@pytest.mark.parametrize(("length_s", "is_watched"), [(10.0, False), (40.0, True)])
def test_after_the_first_result_only_long_runs_are_checked_while_they_execute(length_s, is_watched):
    swarm = Swarm(SUBJECTS["running, http"] | {"workload": "register", "time_limit_s": length_s})
    first, sample = swarm.sample(1, length_s)
    swarm.learn(first, sample, HuntRunFacts(has_served=True), is_decided=True)
    second, _ = swarm.sample(2, length_s)
    assert (first.stop_on_violation, second.stop_on_violation) == (True, is_watched)


def test_no_run_both_removes_a_node_and_damages_one_permanently():
    choices = islice(sample_choices({"nemesis": ("membership", "pause", "corrupt"), "workload": "append"}), 200)
    combinations_seen = {("membership" in choice.faults, "corrupt" in choice.faults) for choice, _ in choices}
    assert combinations_seen == {(False, False), (True, False), (False, True)}
