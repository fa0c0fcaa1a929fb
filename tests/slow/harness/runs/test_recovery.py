"""Whole runs against a scripted service: which nodes recover, which are flagged, and how long the run waits."""

import asyncio
import random
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from splitbrain.generator import phases
from splitbrain.harness.health.recorded_run import CoverageRequirement
from splitbrain.harness.runs import controller
from splitbrain.harness.runs.monitors import catalogue
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.probe_loop import Probe
from splitbrain.harness.runs.probes import SILENCE_S
from splitbrain.harness.runs.server_watch import CRASH_LOOP_S
from splitbrain.harness.runs.unrecorded import FIRST_PROCESS
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Thresholds
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.verdicts.result import CoverageGap
from splitbrain.workloads.lock import WORKLOAD as LOCKS
from splitbrain.workloads.register import WORKLOAD
from tests.support.scripted_service import HANGS, NEVER, NODES, TIMES_OUT, Service, run_service

DEFAULT = Lifecycle()
ESTIMATED = Lifecycle(start_s=60, recover_s=15, are_estimates=True)
DECLARED = Lifecycle(recover_s=20)
WRITES = ("write", "cas")


def failing(functions=(*WRITES, "read"), nodes=NODES, *, share=1.0, from_s=0, until_s=NEVER, error="standby", seed=1):
    dice = random.Random(seed)

    def find_error(op, node, seconds):
        return op.f in functions and node in nodes and from_s <= seconds < until_s and dice.random() < share and error

    return find_error


def blamed(finished):
    return sorted((anomaly.name, anomaly.key or "") for anomaly in finished.anomalies())


def waited_s(finished, probe=None):
    return max(result.waited_s for result in finished.servers.probes if probe in (None, result.probe))


def recovery_requirement(finished):
    [requirement] = [requirement for requirement in finished.result.requirements if requirement.name == "recovery"]
    return requirement


@pytest.mark.parametrize("after_s", [0, 4])
def test_a_healthy_service_is_valid_immediately(tmp_path, after_s):
    finished = run_service(Service(), tmp_path, after_s=after_s)
    assert finished.result.outcome == "valid"
    assert recovery_requirement(finished).shown.startswith("The cluster was healthy at the end.")
    assert waited_s(finished) < after_s + 4


@pytest.mark.parametrize(
    ("habit", "after_s"),
    [
        ({"functions": WRITES}, 0),
        ({"functions": WRITES, "error": HANGS}, 4),
        ({"functions": WRITES, "share": 0.7}, 0),
        ({"functions": WRITES, "share": 0.5}, 4),
        ({"functions": WRITES, "nodes": ["n2"]}, 4),
        ({"functions": ["cas"]}, 4),
        ({"functions": ["cas"]}, 0.5),
        ({"functions": ["cas"]}, 0),
        ({"functions": ["cas"], "nodes": ["n3"]}, 0),
        ({"functions": WRITES, "error": "the queue is full"}, 4),
        ({"functions": ["write"], "error": "mismatch: cluster id"}, 4),
        ({"functions": WRITES, "error": "insufficient replicas"}, 4),
        ({"functions": WRITES, "error": "conflict: lock held"}, 0),
        ({"functions": WRITES, "error": "conflict: lock held"}, 4),
        ({"functions": WRITES, "error": "http-409: locked", "from_s": 2}, 6),
        ({"functions": WRITES, "error": "aborted: connection closed by server", "share": 0.8}, 4),
        ({"functions": ["read"], "share": 0.7}, 4),
        ({}, 4),
    ],
    ids=str,
)
@pytest.mark.parametrize(("lifecycle", "outcome"), [(DEFAULT, "untested"), (DECLARED, "violation")])
def test_a_service_below_its_baseline_is_never_valid(tmp_path, habit, after_s, lifecycle, outcome):
    finished = run_service(Service(failing(**habit), lifecycle), tmp_path, after_s=after_s)
    assert finished.result.outcome == outcome
    assert "had not recovered" in recovery_requirement(finished).gaps[0].detail
    assert {anomaly.guarantee for anomaly in finished.anomalies()} <= {"liveness"}
    assert ("Raise --recovery-limit" in finished.result.reason) == (outcome == "untested")


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("habit", ["always flaky", "a few errors", "another leader"])
def test_errors_without_a_large_throughput_drop_exceed_no_limit(tmp_path, habit, seed):
    dice = random.Random(seed)
    errors = {
        "always flaky": lambda op, node, seconds: op.f in WRITES and dice.random() < 0.4 and "busy",
        "a few errors": failing(WRITES, share=0.05, seed=seed),
        "another leader": lambda op, node, seconds: node != ("n1" if seconds < 0 else "n2") and "not-leader",
    }
    service = Service(errors[habit], Lifecycle(recover_s=2))
    limits = Thresholds(unavailable_s_max=2)
    run_service(service, tmp_path, seed=seed, concurrency=4, thresholds=limits).assert_valid()


@pytest.mark.parametrize("functions", [WRITES, ["read"]], ids=str)
@pytest.mark.parametrize(
    ("limits", "recover_s", "after_s", "expected"),
    [
        ({"unavailable_s_max": 6}, None, 11, {"long-outage"}),
        ({}, 6, 11, {"no-recovery"}),
        ({"unavailable_s_max": 9}, 9, 11, set()),
    ],
    ids=str,
)
def test_limits_apply_to_reads_and_writes_separately(tmp_path, functions, limits, recover_s, after_s, expected):
    service = Service(failing(functions, until_s=8), Lifecycle(recover_s=recover_s))
    finished = run_service(service, tmp_path, after_s=after_s, thresholds=Thresholds(**limits))
    assert {anomaly.name for anomaly in finished.anomalies()} == expected


def test_probes_continue_the_measurement_that_the_time_limit_interrupted(tmp_path):
    service = Service(failing(WRITES, until_s=8), Lifecycle(recover_s=6))
    assert ("no-recovery", "n1") in blamed(run_service(service, tmp_path, after_s=1))


def test_an_outage_of_all_nodes_after_the_workload_exceeds_a_limit(tmp_path):
    finished = run_service(Service(failing(until_s=12), Lifecycle(recover_s=5)), tmp_path, after_s=0, quiet_s=1)
    assert set(blamed(finished)) == {("no-recovery", node) for node in NODES}


@pytest.mark.parametrize("concurrency", [1, 3])
def test_waiting_for_a_lost_request_exceeds_no_limit(tmp_path, concurrency):
    service = Service(failing(until_s=0.5, error=HANGS), Lifecycle(recover_s=5))
    finished = run_service(service, tmp_path, after_s=17, concurrency=concurrency, op_timeout_s=10.0)
    finished.assert_valid()
    assert "met the recovery limit" in recovery_requirement(finished).shown


@pytest.mark.parametrize(("from_s", "concurrency", "outcome"), [(0, 2, "untested"), (-NEVER, 3, "valid")])
def test_a_node_must_serve_like_the_others_unless_it_rejected_requests_from_the_start(
    tmp_path, from_s, concurrency, outcome
):
    service = Service(failing(nodes=["n3"], from_s=from_s))
    assert run_service(service, tmp_path, concurrency=concurrency).result.outcome == outcome


@pytest.mark.parametrize("after_s", [0, 4])
@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (failing(()), []),
        (failing(["acquire"], ["n2", "n3"], from_s=-NEVER, error="not-leader"), []),
        (failing(["acquire", "release"]), ["no-recovery"]),
    ],
    ids=["healthy", "only the leader serves", "dead"],
)
def test_a_lock_service_must_recover(tmp_path, after_s, error, expected):
    service = Service(error, Lifecycle(recover_s=2), only_leader_answers=True)
    finished = run_service(service, tmp_path, workload=LOCKS, after_s=after_s)
    assert {name for name, _ in blamed(finished)} == set(expected)
    assert finished.result.outcome == ("violation" if expected else "valid")


@pytest.mark.parametrize(("concurrency", "seed"), [(2, 1), *((4, seed) for seed in range(6))])
def test_the_rejections_of_followers_exceed_no_limit(tmp_path, concurrency, seed):
    def find_error(op, node, seconds):
        return node != ("n1" if seconds < 0 else "n3") and "not-leader"

    service = Service(find_error, Lifecycle(recover_s=5), only_leader_answers=True)
    assert not blamed(run_service(service, tmp_path, after_s=15, concurrency=concurrency, rate=10.0, seed=seed))


@pytest.mark.parametrize("concurrency", [3, 4])
def test_a_late_election_exceeds_a_limit(tmp_path, concurrency):
    def find_error(op, node, seconds):
        return (node != "n1" or 0 <= seconds < 8) and "not-leader"

    service = Service(find_error, Lifecycle(recover_s=5), only_leader_answers=True)
    assert ("no-recovery", "") in blamed(run_service(service, tmp_path, after_s=15, concurrency=concurrency))


@pytest.mark.parametrize("habit", ["aborts", "flaky before", "one node reports only mismatches"])
def test_a_partial_outage_that_ends_late_exceeds_a_limit(tmp_path, habit):
    dice = random.Random(1)

    def is_read_only(op, node, seconds):
        would_mismatch = op.f == "cas" and service.values.get(op.key) != op.value[0]
        return node == "n3" and op.f in WRITES and 0 <= seconds < 10 and not would_mismatch and "read-only"

    def is_flaky(op, node, seconds):
        return op.f in WRITES and dice.random() < (0.9 if 0 <= seconds < 10 else 0.3) and "busy"

    errors = {"aborts": failing(WRITES, until_s=10, error="aborted"), "flaky before": is_flaky}
    service = Service(errors.get(habit, is_read_only), Lifecycle(recover_s=5))
    finished = run_service(service, tmp_path, after_s=14, rate=60.0)
    assert {name for name, _ in blamed(finished)} == {"no-recovery"}


def test_one_reconnect_of_each_client_exceeds_no_limit(tmp_path):
    reconnected = set()

    def find_error(op, node, seconds):
        if seconds < 0.7 or op.process in reconnected or op.process not in range(20):
            return None
        reconnected.add(op.process)
        return "connection reset"

    service = Service(find_error, Lifecycle(recover_s=2))
    assert not blamed(run_service(service, tmp_path, after_s=15, concurrency=20, rate=8.0))


@pytest.mark.parametrize("error", ["unavailable", "conflict: the row is locked"])
@pytest.mark.parametrize(("until_s", "outcome"), [(NEVER, "untested"), (9, "valid")])
def test_every_key_must_recover(tmp_path, until_s, outcome, error):
    def find_error(op, node, seconds):
        return op.f in WRITES and op.key == "k1" and 0 <= seconds < until_s and error

    finished = run_service(Service(find_error), tmp_path, after_s=8)
    assert finished.result.outcome == outcome
    assert ("probes on the key k1 failed" in finished.result.reason) == (outcome == "untested")


def test_a_fault_has_no_recovery_time_if_only_reads_recovered(tmp_path):
    [fault] = run_service(Service(failing(WRITES), DECLARED), tmp_path).result.faults
    assert fault.recovery_s is None


def test_the_first_interrupt_ends_the_wait_for_a_probe(tmp_path, monkeypatch):
    class Interrupted(Probe):
        name = "interrupted"

        async def check(self, node):
            self.run.stop.set()
            return "not yet"

    monkeypatch.setattr(controller, "PROBES", [Interrupted])
    result, *_ = run_service(Service(lifecycle=DECLARED), tmp_path).servers.probes
    assert result.ending == "abandoned"
    assert result.waited_s < 10


def test_the_result_gives_both_times_to_recover(tmp_path):
    finished = run_service(Service(failing(WRITES, share=0.8, until_s=5)), tmp_path, after_s=10)
    finished.assert_valid()
    assert finished.result.faults[0].recovery_s == pytest.approx(4.75, abs=0.3)
    assert "Time to recover: reads 0.00 s, writes 4." in recovery_requirement(finished).shown


def test_the_restarts_after_many_crashes_do_not_add_up_to_an_outage(tmp_path):
    service = Service(failing(until_s=2))
    run_service(service, tmp_path, kills_s=range(4, 100, 5), after_s=2).assert_valid()


def test_the_headline_names_the_nodes_that_recovered_after_the_workload(tmp_path):
    finished = run_service(Service(failing(WRITES, ("n1", "n2"), until_s=30)), tmp_path, after_s=8)
    assert "Writes at n1 and n2 recovered only after the workload" in finished.result.headline


def test_a_recovery_after_the_workload_is_valid_and_in_the_headline(tmp_path):
    finished = run_service(Service(failing(WRITES, until_s=30)), tmp_path)
    finished.assert_valid()
    assert "Writes recovered only after the workload" in finished.result.headline


@pytest.mark.parametrize(("after_s", "outcome"), [(3, "valid"), (20, "untested")])
@pytest.mark.parametrize("nodes", [NODES, ["n3"]], ids=str)
def test_without_further_writes_only_a_long_outage_counts(tmp_path, monkeypatch, nodes, after_s, outcome):
    monkeypatch.setattr(type(WORKLOAD), "allows_further_writes", False)
    finished = run_service(Service(failing(WRITES, nodes)), tmp_path, after_s=after_s)
    assert finished.result.outcome == outcome
    assert "healthy" not in recovery_requirement(finished).shown


def test_probes_write_values_like_those_of_the_workload(tmp_path):
    service = Service(lambda op, node, seconds: op.f == "write" and op.value > 1000 and "http-422", DECLARED)
    run_service(service, tmp_path, after_s=0).assert_valid()


def test_mismatches_alone_do_not_pass_the_probe(tmp_path):
    def find_error(op, node, seconds):
        return seconds >= 0 and op.f == "cas" and service.values.get(op.key) == op.value[0] and "read-only"

    service = Service(find_error)
    assert run_service(service, tmp_path, after_s=20).result.outcome == "untested"


@pytest.mark.parametrize(
    ("writes", "recover_s", "outcome"),
    [
        ("-" * 5, None, "untested"),
        ("+--" * 10, None, "untested"),
        pytest.param("++-" * 10, None, "untested", id="one node fails"),
        ("-" * 30 + "+++", None, "valid"),
        ("", None, "valid"),
        pytest.param("---" + "+" * 30, 0.5, "valid", id="idle connections broke"),
        ("-" * 120 + "+" * 30, 0.5, "untested"),
    ],
)
def test_without_probes_the_calls_of_a_driver_can_only_make_a_run_untested(tmp_path, writes, recover_s, outcome):
    class Calls:
        value = 0

        async def call(self, run, outcomes):
            for number, served in enumerate(outcomes):
                await asyncio.sleep(0.01)
                node = NODES[number % 3]
                write = run.recorder.record(Op(process=0, f="write", key="k", value=len(run.recorder.events)))
                run.recorder.record(write.ok(node=node) if served == "+" else write.fail("standby", node=node))
                self.value = write.value if served == "+" else self.value
                run.recorder.record(run.recorder.record(Op(process=0, f="read", key="k")).ok(self.value))

        async def run_main_phase(self, run):
            await self.call(run, "+" * 20)
            planned = run.nemesis.add(run.test.plan.faults[0])
            await run.interpreter.run(phases(Op(process=NEMESIS, f="start-kill", value={"planned": planned})))
            await self.call(run, "-")

        async def run_final_reads(self, run):
            await asyncio.sleep(2)
            await self.call(run, writes)
            run.recorder.record(run.recorder.record(Op(process=0, f="read", key="k")).ok(self.value))

        def describe(self, run):
            return None

    service = Service(lifecycle=Lifecycle(recover_s=recover_s))
    assert run_service(service, tmp_path, driver=Calls()).result.outcome == outcome
    assert service.values == {}


@pytest.mark.parametrize(
    ("lifecycle", "until_s", "error", "outcome"),
    [
        (ESTIMATED, NEVER, "unavailable", "violation"),
        (ESTIMATED, NEVER, HANGS, "violation"),
        (ESTIMATED, 40, "unavailable", "valid"),
        (ESTIMATED, NEVER, "client: the client program ended with status 1", "untested"),
        (ESTIMATED, 40, "client: the client program ended with status 1", "valid"),
        (DEFAULT, NEVER, "unavailable", "untested"),
        (DECLARED, 40, "unavailable", "violation"),
        (Lifecycle(recover_s=50), 40, "unavailable", "valid"),
    ],
)
def test_followers_that_served_must_serve_again(tmp_path, lifecycle, until_s, error, outcome):
    finished = run_service(Service(failing(nodes=["n2", "n3"], until_s=until_s, error=error), lifecycle), tmp_path)
    assert finished.result.outcome == outcome
    assert blamed(finished) == (
        [("server-not-back", "n2"), ("server-not-back", "n3")] if outcome == "violation" else []
    )


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        pytest.param(lambda op, node, s: node != "n1" and "not-leader", "valid", id="only the leader serves"),
        pytest.param(lambda op, node, s: node != "n1" and op.f == "read" and "no", "valid", id="forwarded writes"),
        pytest.param(lambda op, node, s: node != NODES[int(op.key[1:]) % 2] and "moved", "valid", id="shards"),
        pytest.param(lambda op, node, s: node != "n1" and (HANGS if s > 0 else "no"), "untested", id="followers hang"),
    ],
)
def test_nodes_that_never_served_may_reject_requests_but_must_respond(tmp_path, error, outcome):
    finished = run_service(Service(error, ESTIMATED, only_leader_answers=True), tmp_path)
    assert finished.result.outcome == outcome


@pytest.mark.parametrize(
    ("first_start_s", "ready_s", "is_blamed"), [(1, 70, False), (1, 100, True), (50, 190, False), (50, 230, True)]
)
def test_a_restart_may_take_longer_if_the_first_start_did(tmp_path, first_start_s, ready_s, is_blamed):
    service = Service(lifecycle=ESTIMATED, first_start_s=first_start_s, ready_s={"n3": ready_s})
    finished = run_service(service, tmp_path)
    assert blamed(finished) == ([("server-not-back", "n3")] if is_blamed else [])
    assert all("That followed a kill at 4.0 s." in anomaly.sentence for anomaly in finished.anomalies())


@pytest.mark.parametrize(("stalls_s", "outcome"), [(50, "valid"), (NEVER, "untested")])
def test_a_part_that_does_no_work_leaves_the_run_untested(tmp_path, stalls_s, outcome):
    assert run_service(Service(lifecycle=ESTIMATED, stalls_s=stalls_s), tmp_path).result.outcome == outcome


def test_a_server_that_misses_its_dead_peers_is_neither_waited_for_nor_flagged(tmp_path):
    finished = run_service(
        Service(lifecycle=ESTIMATED, crashed=("n1", "n2"), ready_s={"n3": NEVER}), tmp_path, quiet_s=0
    )
    assert blamed(finished) == [("server-exit", "n1"), ("server-exit", "n2")]
    assert waited_s(finished) < 4 + 7  # the main phase lasts 4 s longer than the fault


@pytest.mark.parametrize("lifecycle", [Lifecycle(start_s=120, recover_s=90, are_estimates=True), DEFAULT])
@pytest.mark.parametrize("exiting", [["n1"], NODES])
def test_a_server_in_a_crash_loop_is_abandoned_soon(tmp_path, exiting, lifecycle):
    finished = run_service(
        Service(lifecycle=lifecycle, exits_until_s=dict.fromkeys(exiting, NEVER)), tmp_path, quiet_s=0
    )
    assert blamed(finished) == [("server-not-back", node) for node in exiting]
    assert CRASH_LOOP_S <= waited_s(finished) - 3.9 < CRASH_LOOP_S + 10


@pytest.mark.parametrize(("lifecycle", "ready_s"), [(ESTIMATED, {"n2": 50}), (Lifecycle(recover_s=60), {})])
def test_a_server_may_exit_while_a_peer_starts_or_a_declared_limit_lasts(tmp_path, lifecycle, ready_s):
    run_service(Service(lifecycle=lifecycle, exits_until_s={"n1": 55}, ready_s=ready_s), tmp_path).assert_valid()


@pytest.mark.parametrize(
    ("silent", "silent_s", "lags_s", "expected_s"),
    [
        pytest.param([], 0, {}, 1, id="all have the write"),
        pytest.param(["n2", "n3"], NEVER, {}, 1, id="only the leader responds"),
        pytest.param([], 0, {"n2": 2}, 2, id="one lags"),
        pytest.param([], 0, dict.fromkeys(NODES, NEVER), 3, id="the write is lost"),
        pytest.param(["n1"], 14, {"n2": NEVER, "n3": NEVER}, 14, id="the only node with the write is loading"),
        pytest.param(["n1"], NEVER, {"n2": NEVER, "n3": NEVER}, 3 + 15, id="it never comes back"),
        pytest.param(NODES, 5, {}, 5, id="a slow election"),
        pytest.param(NODES, NEVER, {}, 3 + SILENCE_S, id="a dead cluster"),
    ],
)
def test_the_quiet_period_lasts_as_long_as_the_nodes_need(tmp_path, silent, silent_s, lags_s, expected_s):
    finished = run_service(Service(failing(nodes=silent, until_s=silent_s), lags_s=lags_s), tmp_path, after_s=0)
    assert expected_s - 0.1 <= waited_s(finished, "caught up") <= 1.11 * expected_s


def test_a_monitor_provides_its_own_events_probes_and_requirements(tmp_path, monkeypatch):
    class Drained(Probe):
        name = "drained"

        async def check(self, node):
            return "the outbox is not empty"

    def _need_two_samples(run):
        yield CoverageGap(f"Samples: {sum(op.f == 'sample' for op in run.history.fault_events)}.")

    class Outbox(Monitor):
        requirements = {"outbox": CoverageRequirement([_need_two_samples])}

        @asynccontextmanager
        async def during_main(self):
            self.run.recorder.record(Op(process=NEMESIS, type="info", f="sample"))
            yield

        def list_probes(self):
            return [Drained(self.run)]

    monkeypatch.setattr(catalogue, "MONITORS", [Outbox])
    result = run_service(Service(), tmp_path).result
    assert [gap.rule for gap in result.gaps if not gap.is_tolerated] == ["probe drained", "two_samples"]
    assert "Samples: 1." in result.reason


def test_a_set_limit_is_waited_for_only_once(tmp_path):
    finished = run_service(Service(failing(), DECLARED), tmp_path, after_s=0)
    assert 19 < waited_s(finished) < 40


@pytest.mark.parametrize(
    ("error", "exits_until_s", "expected"),
    [
        pytest.param(failing(WRITES), 4, [], id="the exits have ended"),
        pytest.param(failing(nodes=["n3"], share=0.7), NEVER, [], id="it serves between its exits"),
        pytest.param(failing(nodes=["n3"]), NEVER, [("server-not-back", "n3")], id="it only listens"),
    ],
)
def test_a_crash_loop_lasts_to_the_end_and_serves_nothing(tmp_path, error, exits_until_s, expected):
    service = Service(error, exits_until_s={"n3": exits_until_s})
    service.is_up = lambda node: True
    finished = run_service(service, tmp_path, after_s=0.1)
    assert blamed(finished) == expected
    assert finished.result.outcome != "valid"


@pytest.mark.parametrize("absent", [[], ["n2", "n3"]], ids=str)
def test_no_node_is_flagged_for_a_missing_quorum(tmp_path, absent):
    service = Service(failing(error="no quorum"), ESTIMATED, ready_s=dict.fromkeys(absent, NEVER))
    assert blamed(run_service(service, tmp_path)) == [("server-not-back", node) for node in absent]


@pytest.mark.parametrize(("until_s", "expected"), [(4, set()), (8, {("no-recovery", "n3")})])
@pytest.mark.parametrize("error", ["loading", TIMES_OUT])
def test_a_declared_limit_applies_to_each_node(tmp_path, until_s, error, expected):
    service = Service(failing(WRITES, ["n3"], until_s=until_s, error=error), Lifecycle(recover_s=5))
    assert set(blamed(run_service(service, tmp_path, after_s=10, concurrency=5))) == expected


@pytest.mark.parametrize("can_probe", [False, True])
def test_the_headline_says_if_a_limit_expired_without_probes(tmp_path, monkeypatch, can_probe):
    monkeypatch.setattr(type(WORKLOAD), "allows_further_writes", can_probe)
    finished = run_service(Service(lifecycle=Lifecycle(recover_s=3)), tmp_path, after_s=0, quiet_s=20)
    finished.assert_valid()
    assert ("was not tested for writes" not in finished.result.headline) == can_probe


def for_the_workload(find_error):
    return lambda op, node, seconds: op.process < FIRST_PROCESS and find_error(op, node, seconds)


@pytest.mark.parametrize(
    ("fields", "outcome"),
    [
        pytest.param({"latency_s": 1.2}, "valid", id="always slower than the limit"),
        pytest.param({"error": failing(nodes=["n2"], until_s=6)}, "violation", id="one node"),
        pytest.param({"error": failing(nodes=["n2"], until_s=8, share=0.6)}, "violation", id="one node, partly"),
        pytest.param({"error": failing(from_s=3, until_s=12)}, "violation", id="a relapse"),
        pytest.param({"error": failing(from_s=5, until_s=5.9)}, "untested", id="a brief relapse"),
        pytest.param({"error": failing(until_s=9, error="throttled")}, "untested", id="throttled"),
        pytest.param({"error": for_the_workload(failing(WRITES, share=0.8))}, "untested", id="only probes pass"),
        pytest.param({"error": lambda op, node, s: op.key == "k1" and 0 <= s < 9 and "no"}, "untested", id="one key"),
        pytest.param({"stalls_s": 18}, "violation", id="a component"),
    ],
)
def test_only_probes_show_that_a_limit_was_exceeded(tmp_path, fields, outcome):
    finished = run_service(Service(lifecycle=Lifecycle(recover_s=1), **fields), tmp_path, after_s=14, concurrency=9)
    assert finished.result.outcome == outcome


@pytest.mark.parametrize(("second_kill_s", "outcome"), [(7.0, "valid"), (12.0, "violation")])
def test_a_limit_applies_after_each_heal_that_leaves_enough_time(tmp_path, second_kill_s, outcome):
    def find_error(op, node, seconds):
        return op.f in WRITES and service.healed_s < 6 and "standby"

    service = Service(find_error, Lifecycle(recover_s=3))
    assert run_service(service, tmp_path, kills_s=(4.0, second_kill_s), after_s=8).result.outcome == outcome


@pytest.mark.parametrize(("error", "is_lost"), [("no-data", True), ("http-503: database credentials not found", False)])
def test_only_a_classified_error_shows_that_all_data_is_lost(tmp_path, error, is_lost):
    assert (("lost-data", "") in blamed(run_service(Service(failing(error=error)), tmp_path))) == is_lost


def test_probes_release_their_locks(tmp_path):
    service = Service(lifecycle=Lifecycle(recover_s=2))
    finished = run_service(service, tmp_path, workload=LOCKS)
    assert finished.servers.series
    assert service.values.keys() <= {op.key for op in finished.history.events}


@pytest.mark.parametrize(("f", "error", "outcome"), [("acquire", "held", "violation"), ("release", "down", "untested")])
def test_an_unused_lock_must_be_granted_and_released_again(tmp_path, f, error, outcome):
    assert (
        run_service(Service(failing([f], ["n3"], error=error), DECLARED), tmp_path, workload=LOCKS).result.outcome
        == outcome
    )


def test_probes_do_not_fill_a_key(tmp_path):
    writes = Counter()

    def find_error(op, node, seconds):
        writes[op.key] += op.f == "write" and op.process > FIRST_PROCESS
        return writes[op.key] > 30 and "full"

    run_service(Service(find_error, Lifecycle(recover_s=1)), tmp_path, after_s=20).assert_valid()


def test_a_limit_below_the_resolution_is_not_met_by_a_slower_workload(tmp_path):
    finished = run_service(Service(failing(until_s=0.4), Lifecycle(recover_s=0.1)), tmp_path, rate=100.0)
    assert finished.result.outcome == "untested"
    assert "choose a longer limit" in finished.result.reason


@pytest.mark.parametrize(
    ("error", "concurrency", "outcome"),
    [
        pytest.param(lambda op, node, s: (node, op.key) == ("n3", "k1") and s > 0 and "no", 3, "violation", id="key"),
        pytest.param(
            lambda op, node, s: op.f == "cas" and len(op.key) < 5 and s > 0 and "no", 3, "violation", id="cas"
        ),
        pytest.param(failing(WRITES, ["n3"]), 2, "violation", id="a node without a client"),
        pytest.param(lambda op, node, s: len(op.key) > 5 and "bad key", 3, "valid", id="only the workload's keys"),
    ],
)
def test_the_confirmation_of_a_limit_that_outlasts_the_workload(tmp_path, error, concurrency, outcome):
    assert run_service(Service(error, DECLARED), tmp_path, concurrency=concurrency).result.outcome == outcome


def test_a_brief_relapse_when_the_limit_expires_is_no_violation(tmp_path):
    service = Service(failing(from_s=7.5, until_s=10.5), Lifecycle(recover_s=8))
    assert run_service(service, tmp_path, after_s=14).result.outcome == "untested"


@pytest.mark.parametrize("until_s", [8, NEVER])
def test_the_counterexample_shows_a_failure_of_the_outage(tmp_path, until_s):
    service = Service(failing(WRITES, ["n2"], until_s=until_s), Lifecycle(recover_s=2))
    finished = run_service(service, tmp_path, after_s=10)
    counterexample = build_counterexample(finished.result, CounterexampleSources(history=finished.history))
    [step] = [step for step in counterexample.moments if step.decisive]
    assert counterexample.moments[0].fault == "kill-1"
    assert "standby" in step.text


def test_two_brief_relapses_are_not_one_long_outage(tmp_path):
    service = Service(lambda op, node, s: (6 < s < 8 or 10 < s < 12) and "down", Lifecycle(recover_s=5))
    assert run_service(service, tmp_path, after_s=15).result.outcome == "untested"


@pytest.mark.parametrize("seed", range(4))
def test_throttling_does_not_turn_a_steady_error_rate_into_a_violation(tmp_path, seed):
    steady = failing(from_s=-NEVER, share=0.05, seed=seed)
    throttled = failing(WRITES, until_s=20, share=0.95, error="throttled")
    service = Service(lambda *request: steady(*request) or throttled(*request), Lifecycle(recover_s=3))
    assert run_service(service, tmp_path, after_s=25).result.outcome == "untested"


@pytest.mark.parametrize("until_s", [8, NEVER])
@pytest.mark.parametrize("nodes", [["n2"], ["n2", "n3"]], ids=str)
def test_a_node_that_the_baseline_missed_cannot_pass_without_serving(tmp_path, nodes, until_s):
    service = Service(failing(WRITES, nodes, until_s=until_s), Lifecycle(recover_s=2))
    assert run_service(service, tmp_path, kills_s=(0.01,), after_s=12, concurrency=1).result.outcome == "untested"


def test_a_role_that_moves_to_another_node_is_no_violation(tmp_path):
    service = Service(lambda op, node, s: op.f == "read" and node == ("n1" if s < 0 else "n2") and "leader", DECLARED)
    assert run_service(service, tmp_path).result.outcome == "untested"


@pytest.mark.parametrize("limit_s", range(20, 26))
@pytest.mark.parametrize(("late_s", "outcomes"), [(-1, ["valid"]), (5, ["untested", "violation"])])
def test_a_hanging_probe_counts_by_when_it_was_sent(tmp_path, limit_s, late_s, outcomes):
    service = Service(failing(WRITES, until_s=limit_s + late_s, error=HANGS), Lifecycle(recover_s=limit_s))
    assert run_service(service, tmp_path, after_s=0, op_timeout_s=5.0).result.outcome in outcomes


def test_waiting_for_reads_hides_no_late_recovery_of_writes(tmp_path):
    reads, writes = failing(["read"], ["n3"], until_s=58), failing(WRITES, ["n3"], until_s=75)
    service = Service(lambda *request: reads(*request) or writes(*request), Lifecycle(recover_s=60))
    assert run_service(service, tmp_path, rate=3.0, kills_s=(20.0,)).result.outcome == "violation"


@pytest.mark.parametrize(("serving", "op_timeout_s"), [(["n1"], 2.0), (NODES, 5.0)], ids=str)
def test_probes_that_hang_until_the_next_fault_do_not_pass(tmp_path, serving, op_timeout_s):
    def find_error(op, node, seconds):
        return HANGS if service.healed_s < 12 else node not in serving and "not-leader"

    service = Service(find_error, Lifecycle(recover_s=2), only_leader_answers=len(serving) == 1)
    result = run_service(service, tmp_path, kills_s=(10.0, 18.0), after_s=15, op_timeout_s=op_timeout_s).result
    assert "after kill-1 ended" in result.reason


@pytest.mark.parametrize("seed", range(3))
def test_a_node_is_not_blamed_for_keys_that_it_never_held(tmp_path, seed):
    service = Service(lambda op, node, s: node == NODES[int(op.key[1:]) % 3] and "moved", Lifecycle(recover_s=2))
    assert not blamed(run_service(service, tmp_path, seed=seed, after_s=10))


@pytest.mark.parametrize(("error", "after_s"), [(HANGS, 30), ("read-only", 0)])
def test_each_node_must_accept_writes_to_existing_keys(tmp_path, error, after_s):
    service = Service(lambda op, node, s: node == "n3" and op.f in WRITES and len(op.key) < 6 and s > 0 and error)
    assert run_service(service, tmp_path, after_s=after_s).result.outcome == "untested"
