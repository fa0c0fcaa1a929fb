"""`--check` chooses the workload and the checkers, and each guarantee that it names gets one result row."""

import json
import shlex
from xml.etree import ElementTree

import pytest

from splitbrain.base.errors import UsageError
from splitbrain.harness.cli import main, plan_arguments
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.planning.plan_guarantees import find_checked, guarantees_of
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.runs.preparation import prepare_test
from tests.support.any_machine import pretend_docker_works
from tests.support.ground_truth import GUARANTEES, MAIN_JOB
from tests.support.synthetic_histories import Script

THREE = f"--check {','.join(GUARANTEES)}"
SHORT = "run --nodes 3 --nemesis none --time-limit 0.5 --quiet-period 0.2 --seed 1"
CUSTOM = "--on running --addresses 127.0.0.1:1,127.0.0.1:2 --client redis://{host}:{port} --nemesis none"


def parse(options):
    return plan_arguments.parse(shlex.split(options))[1]


@pytest.mark.parametrize(
    ("options", "workload", "checked", "level"),
    [
        (MAIN_JOB, "session", GUARANTEES, ""),
        (f"{CUSTOM} {THREE}", "session", GUARANTEES, ""),
        (f"{THREE} -w register", "register", GUARANTEES, ""),
        ("--check linearizability", "register", ["linearizability"], ""),
        ("--check sequential", "session", ["sequential"], ""),
        ("--check unique-ids", "ids", ["unique-ids"], ""),
        ("--check snapshot-isolation", "txn", ["transactions"], "snapshot-isolation"),
    ],
)
def test_it_chooses_the_workload_and_exactly_the_named_checkers(options, workload, checked, level):
    test = parse(options)
    assert (test.plan.workload, find_checked(test), test.plan.level) == (workload, set(checked), level)
    assert parse(repeat_command(test.plan).removeprefix("splitbrain run")).plan == test.plan


@pytest.mark.parametrize(
    ("options", "is_bug"),
    [
        (CUSTOM, True),
        ("etcd", True),
        ("etcd --read serializable", False),
        ("--read follower", False),
    ],
)
def test_checked_means_guaranteed_unless_a_table_decides(options, is_bug, monkeypatch):
    pretend_docker_works(monkeypatch)
    test = parse(f"{options} {THREE}")
    assert (
        guarantees_of(test.plan, test.system).explain_guarantee({"partition"}, "read-your-writes").guaranteed is is_bug
    )


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--check none", "needs at least one name"),
        ("--check durability,statistics", "statistics is not a guarantee"),
        ("--check monotonic-read", "Did you mean 'monotonic-reads'"),
        ("--check serializable,read-committed", "several isolation levels"),
        ("--check serializable --check read-committed", "several isolation levels"),
        ("--check monotonic-reads -w queue", "Use -w session"),
    ],
)
def test_an_uncheckable_guarantee_is_rejected(options, message):
    with pytest.raises(UsageError, match=message):
        parse(options)


@pytest.mark.parametrize("other", ["fenced-lock", "unique-ids", "at-least-once"])
def test_a_run_rejects_guarantees_that_need_different_workloads(other, capsys):
    assert main(["run", "--check", f"monotonic-reads,{other}", "--dry-run"]) == 254
    assert "cannot test monotonic-reads" in capsys.readouterr().err


def test_a_level_that_no_flag_implies_is_reproduced_from_the_plan_file():
    plan = prepare_test({"workload": "txn", "level": "read-committed"}).plan
    assert repeat_command(plan) == "splitbrain run plan.json"


def test_clock_is_the_old_name_of_clock_skew():
    assert parse("--nemesis partition,clock --seed 1").plan == parse("--nemesis partition,clock-skew --seed 1").plan


@pytest.mark.parametrize(
    ("options", "code", "outcomes"),
    [
        (THREE, 0, "valid valid valid"),
        (f"{THREE} --read leader", 0, "valid valid valid"),
        (f"{THREE} -w register", 2, "valid untested untested"),
        (f"{THREE} -w register --only-leader-answers true", 0, "valid valid valid"),
        (f"{THREE} --nodes 1", 0, "valid valid valid"),
        (f"{THREE} --rate 5", 2, "untested untested untested"),
        ("--check monotonic-reads,read-your-writes -w register", 2, "untested untested"),
        ("--check read-your-writes,durability --read follower", 1, "violation valid"),
        ("--check PL-SI,monotonic-reads -w txn", 2, "valid untested"),
        ("--check linearizability,monotonic-reads -w counter", 2, "valid untested"),
    ],
)
def test_a_row_is_valid_only_if_its_guarantee_was_tested(options, code, outcomes, tmp_path, capsys):
    assert main([*f"{SHORT} --json {options}".split(), "--store", str(tmp_path)]) == code
    rows = [
        (row["guarantee"], row["outcome"])
        for row in json.loads(capsys.readouterr().out)["counterexample"]["guarantees"]
    ]
    names = options.split()[1].split(",")
    assert rows[: len(names)] == list(zip(names, outcomes.split(), strict=True))


def run_for_outcomes(options, store, capsys):
    main(["run", *options.split(), "--nodes", "3", "--seed", "1", "--json", "--store", str(store)])
    return {
        row["guarantee"]: row["outcome"] for row in json.loads(capsys.readouterr().out)["counterexample"]["guarantees"]
    }


def test_a_guarantee_that_is_not_checked_gets_a_row(tmp_path, capsys):
    options = "-w counter --check linearizability,causal --nemesis none --time-limit 0.5"
    assert run_for_outcomes(options, tmp_path, capsys)["causal"] == "untested"


def test_the_session_workload_finds_lost_writes_that_later_writes_would_hide(tmp_path, capsys):
    options = "--check durability,monotonic-writes --replication async --nemesis partition --target leader"
    assert run_for_outcomes(f"{options} --time-limit 10 --rate 60", tmp_path, capsys)["durability"] == "violation"


@pytest.mark.parametrize("name", ["pram", "sessions", "causal-convergent", "sequential"])
def test_no_report_passes_the_parts_of_an_untested_guarantee(name, tmp_path, capsys):
    main([*f"{SHORT} --check linearizability,{name} -w register --json".split(), "--store", str(tmp_path)])
    assert json.loads(capsys.readouterr().out)["outcome"] == "untested"
    cases = {case.get("name"): case for case in ElementTree.parse(tmp_path / "latest/junit.xml").iter("testcase")}
    assert cases[name].find("error").get("type") == "untested"
    passed = {name for name, case in cases.items() if all(child.tag == "system-out" for child in case)}
    assert passed.intersection(GUARANTEES) == {"linearizability"}


@pytest.mark.parametrize(("read", "may_read_replicas"), [("", True), ("--read primary", False)])
def test_the_default_of_a_url_does_not_declare_that_only_the_primary_serves_reads(read, may_read_replicas):
    plan = parse(f"{CUSTOM.replace('redis', 'postgres')} {THREE} {read}").plan
    assert RecordedRun(Script().history(), plan, None).may_read_replicas is may_read_replicas


@pytest.mark.parametrize(("options", "code", "untested"), [("-w queue", 2, ["monotonic-reads"]), ("", 0, [])])
def test_a_hunt_needs_each_guarantee_in_some_run_only(options, code, untested, tmp_path, capsys):
    hunt = f"hunt --check at-least-once,monotonic-reads --nodes 3 --rate 30 --runs 5 --jobs 1 --seed 1 {options}"
    assert main([*hunt.split(), "--json", "--store", str(tmp_path)]) == code
    report = json.loads(capsys.readouterr().out)
    assert report["untested"] == untested
    assert report["decided"] >= 4  # dense faults may leave a run too few operations
