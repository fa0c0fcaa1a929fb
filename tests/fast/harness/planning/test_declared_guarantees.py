"""A weak setting exempts only the anomalies that it explains, and a run is checked against its guarantees."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.archive.store import create_run
from splitbrain.base.errors import PlanError
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.anomaly_types import list_anomaly_types
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.planning.plan_guarantees import (
    choose_checkers,
    find_guaranteed,
    guarantees_of,
    list_uncheckable,
    may_kill_all,
)
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing import counterexamples
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.verdicts.hierarchy import format_options_to_test

OWN = "--on running --addresses 127.0.0.1:1 --client ask --nemesis none"


def parse(arguments: str) -> Test:
    return plan_arguments.parse([*shlex.split(arguments), "--seed", "1"])[1]


@pytest.mark.parametrize(
    ("arguments", "anomaly", "broken", "guaranteed"),
    [
        ("--read follower", "stale-read", "linearizability", False),
        ("--read follower", "lost-update", "linearizability", True),
        ("--read follower", "lost-write", "durability", True),
        ("--read follower -w set", "lost-element", "set-full", None),  # the last read may have been stale
        ("--replication async", "lost-update", "linearizability", False),
        ("--replication async", "garbage-read", "linearizability", True),
        ("--replication async", "log-line", "log-pattern", None),
        ("etcd --read serializable", "stale-read", "linearizability", False),
        ("etcd --read serializable", "aborted-read", "linearizability", True),
        ("postgres", "G1a", "snapshot-isolation transactions", True),
        ("postgres", "lost-update", "parallel-snapshot-isolation transactions", False),
        ("postgres", "causality-violation", "causal transactions", False),
        ("postgres --isolation repeatable-read", "G-single", "parallel-snapshot-isolation transactions", True),
        ("postgres --isolation repeatable-read", "G2-item", "serializable transactions", False),
        ("postgres --isolation repeatable-read", "long-fork", "long-fork", True),
        ("postgres --isolation repeatable-read --read replica", "long-fork", "long-fork", False),
        ("postgres --isolation repeatable-read --read replica", "lost-update", "snapshot-isolation transactions", True),
        ("kafka --isolation read-uncommitted", "aborted-read", "log-consistency", False),
        ("kafka --isolation read-uncommitted", "lost-write", "durability log-consistency", True),
        (OWN, "stale-read", "linearizability", None),
        (f"{OWN} --check linearizability", "stale-read", "linearizability", True),
        (f"{OWN} --check linearizability", "lost-write", "durability", None),
    ],
)
def test_a_setting_exempts_only_the_anomalies_that_it_explains(
    arguments: str, anomaly: str, broken: str, guaranteed: bool | None
) -> None:
    test = parse(arguments)
    guarantees = guarantees_of(test.plan, test.system)
    [kind] = [kind for kind in list_anomaly_types() if kind.name == anomaly]
    explanation = guarantees.explain_anomaly(["partition"], kind, broken.split()) if guarantees else None
    assert (explanation.guaranteed if explanation else None) is guaranteed


@pytest.mark.parametrize(
    ("guarantees", "changes", "guaranteed"),
    [
        ("linearizability", {}, False),
        ("linearizability", {"nodes": 3}, True),
        ("linearizability", {"options": {"server": "serve {data}"}}, True),
        ("linearizability,durability", {}, True),
    ],
)
def test_without_durability_a_kill_may_lose_the_only_copy(
    guarantees: str, changes: dict[str, Any], guaranteed: bool
) -> None:
    test = parse(f"{OWN} -w append --check {guarantees}")
    plan = msgspec.structs.replace(test.plan, on="local", **changes)
    declared = guarantees_of(plan, test.system)
    assert declared is not None
    [kind] = [kind for kind in list_anomaly_types() if kind.name == "lost-element"]
    explanation = declared.explain_anomaly(["kill"], kind, ["append-only"])
    assert explanation is not None
    assert explanation.guaranteed is guaranteed


@pytest.mark.parametrize(
    ("arguments", "level"),
    [
        ("postgres -w txn", "monotonic-read-committed"),
        ("postgres -w txn --isolation repeatable-read", "snapshot-isolation"),
        ("postgres -w txn --isolation serializable", ""),
        ("postgres --isolation repeatable-read --check serializable", "serializable"),
        ("--check snapshot-isolation", "snapshot-isolation"),
        (f"{OWN} --check snapshot-isolation", "snapshot-isolation"),
    ],
)
def test_transactions_are_checked_by_the_requested_or_else_the_guaranteed_level(arguments: str, level: str) -> None:
    test = parse(arguments)
    assert test.workload.header(test.plan).level == level
    repeated = plan_arguments.parse(shlex.split(repeat_command(test.plan))[2:])[1]  # without "splitbrain run"
    assert repeated.plan == test.plan


@pytest.mark.parametrize(
    ("arguments", "guaranteed"),
    [
        ("", "linearizability durability"),
        ("--read follower", "durability"),
        ("--replication async", ""),
        ("--replication async --nemesis none", "linearizability durability"),
        ("postgres -w txn", "transactions"),
        ("postgres --check serializable", ""),
        (OWN, "linearizability durability"),
        (f"{OWN} --check linearizability", "linearizability"),
        (f"{OWN} --check read-your-writes,monotonic-reads", "read-your-writes monotonic-reads"),
        (f"{OWN} -w register --check monotonic-reads,durability", "monotonic-reads durability"),
    ],
)
def test_a_plan_says_which_checked_properties_are_guaranteed(arguments: str, guaranteed: str) -> None:
    assert find_guaranteed(parse(arguments)) == set(guaranteed.split())


@pytest.mark.parametrize(
    ("server", "guarantees", "expected"),
    [
        ("serve", (), False),
        ("serve {data}", (), True),
        ("serve", ("durability",), True),
        ("{data}", ("pram",), True),
        ("serve", ("pram",), False),
    ],
)
def test_all_nodes_are_killed_only_where_data_must_survive(
    server: str, guarantees: tuple[str, ...], expected: bool
) -> None:
    test = parse(OWN)
    plan = msgspec.structs.replace(test.plan, check=guarantees, options={"server": server})
    assert may_kill_all(Test(plan, test.system, test.clients, test.workload, test.environment, ())) is expected


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--check linearisability", "no guarantee 'linearisability'"),
        ("--check snapshot", "no guarantee 'snapshot'"),
        ("-w register --check serializable", "Use -w txn"),
        ("-w queue --check monotonic-reads", "tests none of"),
        ("-w jobs --check read-your-writes", "tests none of"),
    ],
)
def test_guarantees_that_cannot_be_tested_are_rejected(arguments: str, message: str) -> None:
    with pytest.raises(PlanError, match=message):
        parse(arguments)


@pytest.mark.parametrize(("expected_old", "is_bug"), [(3, False), (1, True)])
def test_a_stale_read_does_not_hide_a_bad_update_of_the_same_key(
    tmp_path: Path, expected_old: int, is_bug: bool
) -> None:
    test = parse("--read follower --nemesis none")
    operations: list[tuple[str, Any]] = [("write", 1), ("write", 2), ("read", 1), ("write", 3)]
    operations += [("cas", [expected_old, 4]), ("read", 4)]
    lines: list[Any] = [test.workload.header(test.plan)]
    for f, value in operations:
        lines += [{"process": 0, "type": kind, "f": f, "key": "k", "value": value} for kind in ("invoke", "ok")]
    run = create_run(tmp_path, test.plan)
    run.history_path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
    _, result = read_and_check(test, run.path)
    assert any(finding.guaranteed for finding in result.findings) is is_bug
    assert ("does not guarantee" in result.headline) is not is_bug
    why = counterexamples.build_run_counterexample(run, result).why
    assert why is not None
    assert why.guaranteed is is_bug


@pytest.mark.parametrize(
    ("arguments", "is_bug"), [("mysql-group --nemesis none", False), ("--read follower --nemesis none", True)]
)
def test_a_stale_mismatch_is_a_stale_read_if_the_client_compares_by_reading(
    tmp_path: Path, arguments: str, is_bug: bool
) -> None:
    test = parse(arguments)
    lines: list[Any] = [test.workload.header(test.plan)]
    for value in (1, 2):
        lines += [{"process": 0, "type": kind, "f": "write", "key": "k", "value": value} for kind in ("invoke", "ok")]
    cas = {"process": 0, "f": "cas", "key": "k"}
    lines.append({**cas, "type": "invoke", "value": [2, 3]})
    lines.append({**cas, "type": "fail", "value": [2, 3, 1], "error": "mismatch"})
    run = create_run(tmp_path, test.plan)
    run.history_path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
    _, result = read_and_check(test, run.path)
    assert result.outcome == "violation"
    assert any(finding.guaranteed for finding in result.findings) is is_bug


@pytest.mark.parametrize(
    ("arguments", "untested"),
    [
        ("--check linearizability,durability,monotonic-reads,causal", {}),
        ("--check read-committed,durability", {}),
        ("--check causal,durability", {}),
        ("--check strict-serializable,linearizability", {}),
        ("-w counter --check linearizability,durability", {}),
        ("--check read-committed,durability --values 3", {"durability": "register"}),
        ("--check linearizability,serializable", {"linearizability": "register"}),
        ("-w register --check linearizability,serializable", {"serializable": "txn"}),
        ("--check read-committed,monotonic-reads", {}),
        ("--check exactly-once,monotonic-reads", {"monotonic-reads": "session"}),
    ],
)
def test_a_guarantee_that_a_run_cannot_test_is_named_with_the_way_to_test_it(
    arguments: str, untested: dict[str, str]
) -> None:
    ways = {name: format_options_to_test(name) for name in list_uncheckable(parse(f"{OWN} {arguments}"))}
    assert ways == {name: f"-w {workload} --check {name}" for name, workload in untested.items()}
    for way in ways.values():
        assert not list_uncheckable(parse(f"{OWN} {way}"))


@pytest.mark.parametrize(("finals", "answer"), [([None, []], "invalid"), ([[], [1]], "valid"), ([], "unknown")])
def test_a_committed_append_must_be_in_a_final_read_if_durability_is_guaranteed(
    tmp_path: Path, finals: list[Any], answer: str
) -> None:
    test = parse(f"{OWN} --check read-committed,durability")
    lines: list[Any] = [test.workload.header(test.plan)]
    for element, end in ((1, "ok"), (2, "fail"), (3, "info")):
        append = {"process": element, "f": "txn", "value": [["append", "x", element]]}
        lines += [append | {"type": "invoke"}, append | {"type": end}]
    lines.append({"process": "nemesis", "type": "info", "f": "final-reads"})
    for final in finals:
        lines.append({"process": 0, "type": "invoke", "f": "txn", "value": [["r", "x", None]]})
        lines.append({"process": 0, "type": "ok", "f": "txn", "value": [["r", "x", final]]})
    run = create_run(tmp_path, test.plan)
    run.history_path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
    _, result = read_and_check(test, run.path)
    assert [verdict.answer for verdict in result.verdicts[:2]] == ["valid", answer]
    expected = {"lost-commit": True} if answer == "invalid" else {}
    assert {finding.kind.name: finding.guaranteed for finding in result.findings} == expected


@pytest.mark.parametrize("guarantee", ["linearizability", "monotonic-reads", "snapshot-isolation", "eventual"])
def test_only_durability_guarantees_anything_under_a_power_failure(guarantee: str) -> None:
    test = parse(f"{OWN} --check {guarantee}")
    assert find_guaranteed(test, ["kill", "clock-skew"])
    assert not find_guaranteed(test, ["kill", "power"])
    assert find_guaranteed(parse(f"{OWN} --check {guarantee},durability"), ["power"])


def test_a_declared_guarantee_holds_under_a_fault_that_no_table_mentions() -> None:
    test = parse(f"{OWN} --check linearizability")
    assert guarantees_of(test.plan, test.system).explain_guarantee({"clock-skew"}, "linearizability").guaranteed


def test_an_error_suggests_no_workload_that_the_clients_cannot_run():
    with pytest.raises(PlanError, match=r"cannot run -w session\. Leave out --check"):
        prepare_test({"system": "kafka", "nemesis": [], "check": ["read-your-writes"]})


def test_a_guarantee_that_a_workload_cannot_test_falls_back_to_those_that_it_implies(monkeypatch) -> None:
    test = parse("-w set")
    offered = suites.create_checkers(["read-your-writes", "durability"])
    monkeypatch.setattr(type(test.workload), "checkers", lambda _workload, _plan: offered)  # as a plugin may
    plan = msgspec.structs.replace(test.plan, check=("sequential",))
    assert [checker.info.name for checker in choose_checkers(plan, test.workload)] == ["read-your-writes"]
