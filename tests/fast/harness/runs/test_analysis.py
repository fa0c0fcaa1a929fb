"""Checking a run directory: which checkers run, and which logs they read."""

import json

import pytest

from splitbrain.archive.store import MISSING_LOG, NO_ACCESS_TO_LOGS, create_run
from splitbrain.base import registry
from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.analysis.run_facts import Failure, find_log_checkers, read_failure
from splitbrain.harness.publishing import counterexamples, saving
from splitbrain.harness.runs.preparation import prepare_test, resolve_stored
from splitbrain.harness.runs.read_back import find_unchecked, read_and_check
from splitbrain.history import Header, History
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan

EMPTY = History(Header(), ())


@pytest.fixture
def run(tmp_path):
    return create_run(tmp_path, Plan())


def test_a_node_without_a_log_is_named(run):
    for node, file in (("n1", "server.log"), ("n2", MISSING_LOG), ("n3", "server.log"), ("n3", MISSING_LOG)):
        (run.path / "nodes" / node).mkdir(parents=True, exist_ok=True)
        (run.path / "nodes" / node / file).write_text("hello\n")
    checkers, unread = find_log_checkers(run, Plan(nodes=4), System(), EMPTY)
    assert len(checkers) == 1
    assert unread == ["n2", "n3", "n4"]


def test_logs_that_the_environment_never_has_are_neither_checked_nor_missing(run):
    (run.path / "nodes" / "n1").mkdir(parents=True)
    (run.path / "nodes" / "n1" / NO_ACCESS_TO_LOGS).touch()
    assert find_log_checkers(run, Plan(nodes=1), System(), EMPTY) == ([], [])


def test_a_run_whose_logs_were_not_collected_has_no_checker_for_them(run):
    assert find_log_checkers(run, Plan(nodes=2), System(), EMPTY) == ([], ["n1", "n2"])


@pytest.mark.parametrize(
    ("system", "lines"),
    [
        ({}, [3]),
        ({"crash_log": "terminated by signal"}, [2, 3]),
        ({"harmless_log": "etcd is away"}, []),
        ({"crash_log": "terminated by signal", "harmless_log": "etcd is away"}, [2]),
    ],
)
def test_the_system_of_a_run_says_which_log_lines_mean_a_crash(run, system, lines):
    (run.path / "nodes" / "n1").mkdir(parents=True)
    (run.path / "nodes" / "n1" / "server.log").write_text(
        "Traceback (most recent call last):\nterminated by signal 6\npanic: runtime error: etcd is away\n"
    )
    system_class = type("Logging", (System,), {"lifecycle": Lifecycle(**system)})
    [checker], _ = find_log_checkers(run, Plan(), system_class(), EMPTY)
    verdict = checker.check(History(Header(), ()), Budget(10))
    assert [anomaly.certificate["line"] for anomaly in verdict.anomalies] == lines


def test_a_directory_of_data_is_not_searched_for_crashes(run):
    for name in ("n1/rollback/rows.bson", "n1/rollback.log"):
        path = run.path / "nodes" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("panic: runtime error: index out of range\n")
    system = System()
    system.saved_directories = ("rollback",)
    [checker], _ = find_log_checkers(run, Plan(), system, EMPTY)
    verdict = checker.check(EMPTY, Budget(10))
    assert [anomaly.certificate["file"] for anomaly in verdict.anomalies] == ["n1/rollback.log"]


def test_a_plan_chooses_other_checkers_than_its_workload():
    test = prepare_test(Plan(workload="session"))
    defaults = test.checkers
    left_out = find_unchecked(test)
    assert [checker.info.name for checker in defaults[:2]] == ["sessions", "durability"]
    assert left_out == []
    plan = Plan(workload="session", check=("durability", "writes-follow-reads"))
    test = prepare_test(plan)
    chosen = test.checkers
    left_out = find_unchecked(test)
    assert [checker.info.name for checker in chosen] == ["durability", "staleness", "writes-follow-reads"]
    assert left_out == ["read-your-writes", "monotonic-reads"], "staleness only measures"


STALE = """{"splitbrain":1,"model":"register"}
{"index":0,"time":0,"process":0,"f":"write","key":"k","value":1}
{"index":1,"time":10,"process":0,"type":"ok","f":"write","key":"k","value":1}
{"index":2,"time":20,"process":1,"f":"read","key":"k"}
{"index":3,"time":30,"process":1,"type":"ok","f":"read","key":"k","value":null}
"""


@pytest.mark.parametrize(
    ("failure", "outcome"),
    [
        (None, "violation"),
        (Failure("infrastructure", "n1 is gone."), "violation"),
        (Failure("harness", "Oh."), "harness"),
    ],
)
def test_a_failure_of_the_infrastructure_does_not_undo_a_violation(run, failure, outcome):
    run.history_path.write_text(STALE)
    _, result = read_and_check(resolve_stored(run), run.path, failure=failure)
    saving.write_result(run, result)
    assert result.outcome == outcome
    if failure is not None and outcome == "violation":
        assert result.headline.endswith(" Then the run failed.")
        assert result.reason == "n1 is gone."
    assert read_failure(run) == failure, "checked again, it is the same"


def test_a_failure_of_the_infrastructure_is_not_a_verdict_where_nothing_was_violated(run):
    run.history_path.write_text(STALE.replace("null", "1"))
    failure = Failure("infrastructure", "n1 is gone.")
    _, result = read_and_check(resolve_stored(run), run.path, failure=failure)
    assert result.outcome == "infrastructure"
    assert result.exit_code == 255
    assert result.reason == "n1 is gone."


@pytest.mark.parametrize(
    ("options", "hint"),
    [
        (
            {"read": "serializable"},
            " etcd with --read serializable does not guarantee linearizability; --read linearizable does.",
        ),
        ({"read": "linearizable"}, ""),
    ],
)
def test_an_expected_violation_names_the_option_that_provides_the_guarantee(tmp_path, options, hint):
    run = create_run(tmp_path, Plan(system="etcd", options=options))
    later_read = """{"index":4,"time":40,"process":1,"f":"read","key":"k"}
{"index":5,"time":50,"process":1,"type":"ok","f":"read","key":"k","value":1}
"""
    run.history_path.write_text(STALE + later_read)  # so the write is not lost
    _, result = read_and_check(resolve_stored(run), run.path)
    assert result.outcome == "violation"
    assert result.headline.partition("injected.")[2] == hint


def test_the_counterexample_uses_the_option_of_the_system_if_the_workload_has_one_of_the_same_name(tmp_path):
    defaults = {option.name: option.default for option in registry.load("systems", "leader-follower").options}
    plan = Plan(options={**defaults, "read": 0.5, "leader-follower-read": "follower"})
    run = create_run(tmp_path, plan)
    events = []
    for process, f, value in ((0, "write", 1), (0, "write", 2), (1, "read", 1), (1, "read", 2)):
        for kind in ("invoke", "ok"):
            events.append({"process": process, "type": kind, "f": f, "key": "k", "value": value})
    run.history_path.write_text("\n".join([STALE.splitlines()[0], *map(json.dumps, events)]) + "\n")
    _, result = read_and_check(resolve_stored(run), run.path)
    why = counterexamples.build_run_counterexample(run, result).why
    assert why is not None
    assert why.option == "--read follower"
