"""A hunt confirms a failure to recover by a control and a rerun. All of it happens in virtual time."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from splitbrain.archive.store import create_run, open_run
from splitbrain.base import shutdown
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.campaigns import worker
from splitbrain.harness.campaigns.hunt import hunt_run, liveness
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRun
from splitbrain.harness.campaigns.planned_runs import WorkerContext
from splitbrain.harness.campaigns.storing import store_run
from splitbrain.harness.publishing.records import read_counterexample
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.observations.faults import FaultWindow
from splitbrain.plan.plan import Service as ComposeService
from splitbrain.verdicts.hunt import NOT_RECOVERED
from tests.support.scripted_service import NEVER, Service, build_plan, build_test, now_s

PLAN = build_plan()


def read_only(until_s=NEVER):
    return {"error": lambda op, node, seconds: op.f != "read" and 0 <= seconds < until_s and "read-only"}


@pytest.fixture
def hunt(monkeypatch, tmp_path):
    """Run a hunt. Its runs get one script each, and must use them all."""

    def make_run(*scripts, lifecycle=None, **fields):
        remaining = list(scripts)

        def resolve_next(plan, base_image):
            script = dict(remaining.pop(0))
            declared = script.pop("lifecycle", lifecycle or Lifecycle())
            service = Service(lifecycle=declared.with_options(plan.options), **script)
            return build_test(plan, service)

        monkeypatch.setattr(hunt_run, "prepare_test", resolve_next)
        monkeypatch.setattr(liveness, "prepare_test", resolve_next)
        monkeypatch.setattr(WorkerContext, "repeat", lambda _self, finished, _record: finished)
        run = create_run(tmp_path, PLAN)
        result = HuntRun(name="hunt", plan=PLAN, **fields).make(WorkerContext(run, Observer()))
        assert not remaining
        return replace(result, run=run)

    return make_run


@pytest.mark.parametrize(
    ("script", "anomaly"), [(read_only(), "no-recovery"), ({"ready_s": {"n3": NEVER}}, "server-not-back")]
)
def test_a_hang_that_reproduces_is_kept_as_a_violation_of_a_declared_limit(hunt, tmp_path, script, anomaly):
    result = hunt(script, script, script)
    assert [(broken.anomaly, broken.guarantee) for broken in result.facts.violations] == [(anomaly, "liveness")]
    tried = " ".join(read_counterexample(result.run).tried)
    assert all(words in tried for words in ("chose --recovery-limit 225", "It reproduced", "without faults served"))
    _, checked = read_and_check(build_test(open_run(result.run.path).plan(), Service()), result.run.path)
    assert checked.outcome == result.outcome == "violation"
    stored = store_run(tmp_path / "client", HuntRun(name="hunt", plan=PLAN), replace(result, run=None))
    assert stored.plan().options["recovery_limit"] == 225


@pytest.mark.parametrize(
    ("scripts", "words"),
    [
        ([read_only(100)] * 3, "It may only be slow"),
        ([{"ready_s": {"n3": 200}}] * 3, "It may only be slow"),
        ([read_only(), {}, {}], "did not reproduce"),
        ([read_only(), {}, {"stalls_s": NEVER}], "did not reproduce"),  # another probe
        ([{"error": lambda op, node, seconds: now_s() > 6 and "quota"}] * 2, "a control run without faults did not"),
    ],
)
def test_an_unconfirmed_run_keeps_its_first_run(hunt, scripts, words):
    result = hunt(*scripts)
    assert (result.outcome, result.facts.problem.outcome, result.facts.violations) == ("untested", NOT_RECOVERED, ())
    assert words in result.reason
    assert result.run.result().outcome == "untested"
    assert "recovery_limit" not in result.run.plan().options


def test_a_rerun_that_recovers_is_kept_if_it_has_another_violation(hunt):
    result = hunt(read_only(), {}, {"lags_s": {"n2": 2}})
    assert "linearizability" in {broken.guarantee for broken in result.facts.violations}
    assert result.run.result().outcome == "violation"
    assert "Rerun 1 found this violation instead." in read_counterexample(result.run).tried


@pytest.mark.parametrize(
    ("runs", "error", "restarts", "words"),
    [
        (3, None, 2, "The hunt restarted n1 after each hang."),
        (1, InfrastructureError("It is gone."), 1, "tried to restart n1 after the hang, and that failed. It is gone."),
        (1, KeyboardInterrupt(), 1, "had not recovered"),
    ],
)
def test_each_hang_is_followed_by_a_restart_that_loses_no_run(hunt, monkeypatch, runs, error, restarts, words):
    restart = Mock(side_effect=error)
    monkeypatch.setattr(liveness, "_choose_restarts", lambda _test, may_kill: ["n1"])
    monkeypatch.setattr(liveness, "restart_servers", restart)
    result = hunt(*[read_only()] * runs)
    assert restart.call_count == restarts
    assert ("restart n1" in shutdown.describe_leftovers()) == isinstance(error, KeyboardInterrupt)
    assert words in " ".join([result.reason, *read_counterexample(result.run).tried])


def test_only_client_facing_services_are_restarted_and_only_if_the_faults_allow_it():
    def choose(*services, may_kill):
        plan = msgspec.structs.replace(PLAN, services=services)
        test = replace(build_test(plan, Service()), environment=environment_traits("compose"))
        return liveness._choose_restarts(test, may_kill=may_kill)

    app = ComposeService(name="app", is_called=True, is_hit=False)
    database = ComposeService(name="db", is_called=False, is_hit=True)
    assert choose(app, database, database, may_kill=False) == choose(app, database, database, may_kill=True) == ["n1"]
    assert choose(may_kill=True) == ["n1", "n2", "n3"]
    assert choose(may_kill=False) == []


def test_a_log_line_does_not_hide_the_hang(hunt):
    result = hunt(*[read_only()] * 3, lifecycle=Lifecycle(crash_log="ready"))
    assert {broken.anomaly for broken in result.facts.violations} == {"log-line", "no-recovery"}


@pytest.mark.parametrize(
    ("fields", "outcome"),
    [
        ({"known": frozenset({"no-recovery"})}, "untested"),
        ({"time_left_s": 0.0}, "untested"),
        ({"lifecycle": Lifecycle(elects=False)}, "untested"),
        ({"lifecycle": Lifecycle(recover_s=20)}, "violation"),
    ],
)
def test_runs_that_are_not_rerun(hunt, fields, outcome):
    assert hunt(read_only(), **fields).outcome == outcome


def list_obstacles(test, kind, *nodes, damaged=()):
    run = SimpleNamespace(plan=test.plan, faults=[FaultWindow("fault-1", kind, nodes)], may_stay_down=damaged)
    reasons = [reason for reason, applies in liveness.TEST_BLOCKERS.items() if applies(test)]
    return " ".join(reasons + [reason for reason, applies in liveness.RUN_BLOCKERS.items() if applies(test, run)])


def test_systems_that_may_need_an_operator_are_not_confirmed():
    store = prepare_test({"nodes": 3})
    assert not list_obstacles(store, "power", "n1", "n2", "n3")
    assert "damaged" in list_obstacles(store, "kill", "n1", damaged=["n1"])
    assert "restart" in list_obstacles(replace(store, environment=environment_traits("running")), "kill", "n1")
    assert not list_obstacles(replace(store, environment=environment_traits("compose")), "kill", "n1")
    assert "failover" in list_obstacles(prepare_test({"options": {"election": "none"}}), "kill", "n1")
    assert "lose data" in list_obstacles(prepare_test({"options": {"fsync": "never"}}), "power", "n1")

    diskless = build_test(PLAN, Service())
    assert "durable state" in list_obstacles(diskless, "kill", "n1", "n2")
    assert not list_obstacles(diskless, "pause", "n1", "n2")

    fragile = build_test(PLAN, Service(lifecycle=Lifecycle(may_lose_majority=False)))
    assert "majority" in list_obstacles(fragile, "pause", "n1", "n2")
    assert not list_obstacles(fragile, "pause", "n1")


def test_the_watchdog_allows_for_the_limit_of_a_rerun():
    limits = []
    planned_run = HuntRun(name="hunt", plan=msgspec.structs.replace(PLAN, on="local"))
    watchdog = worker._Watchdog(planned_run, SimpleNamespace(send=limits.append))
    watchdog.on_start(prepare_test(liveness.with_recovery_limit(PLAN, 900.0)).build_environment())
    watchdog.on_phase("recover")
    assert limits[0].seconds > 900


def test_a_rerun_that_recovers_is_kept_if_only_it_has_a_crash_report(hunt):
    result = hunt(read_only(), {}, {"lifecycle": Lifecycle(crash_log="ready")})
    assert [broken.anomaly for broken in result.facts.violations] == ["log-line"]


@pytest.mark.parametrize(("has_served", "outcome"), [(False, "untested"), (True, NOT_RECOVERED)])
def test_only_a_cluster_that_has_served_can_fail_to_recover(hunt, has_served, outcome):
    sample = hunt_run.Sample(cluster_has_served=has_served)
    result = hunt({"error": lambda op, node, seconds: "denied"}, time_left_s=0.0, sample=sample)
    assert result.facts.problem.outcome == outcome
    assert has_served or "--quiet-period" not in result.reason
