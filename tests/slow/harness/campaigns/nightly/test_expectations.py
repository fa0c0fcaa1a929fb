"""`expect` and `finds` of a nightly run's configuration decide what its summary accepts."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.archive import index
from splitbrain.base.errors import StoreError
from splitbrain.checkers.durability.checker import Durability
from splitbrain.harness.campaigns.nightly.file import (
    NightlyFile,
    WrittenConfiguration,
    list_configurations,
    resolve_configurations,
)
from splitbrain.harness.cli import main
from splitbrain.harness.planning.spec import Spec
from splitbrain.verdicts.verdict import Verdict
from tests.support.campaigns import execute_runs_here

PLAN = "plan = { seed = 1, nodes = 3, time_limit_s = 0.5, quiet_s = 0.2, nemesis = [] }"
SAFE = 'workload = "session"\noptions = { read = "session" }'
WEAK = 'workload = "session"\noptions = { replication = "async", read = "follower" }'
BUGGY = 'workload = "session"\noptions = { read = "session", bug = "token-ignored" }'
SHOWS = 'expect = "shows"\nfinds = ["read-your-writes", "monotonic-reads"]'
SHOWS_LOSS = 'expect = "shows"\nfinds = ["lost-write"]'


@pytest.fixture(autouse=True)
def work_in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SPLITBRAIN_STORE", "store")
    execute_runs_here(monkeypatch)


def run_nightly(configuration, expectation, runs=1):
    Path("nightly.toml").write_text(f"runs = {runs}\n{PLAN}\n[[configurations]]\n{configuration}\n{expectation}\n")
    return main(["nightly", "nightly.toml"])


@pytest.mark.parametrize(
    ("configuration", "expectation", "code", "said"),
    [
        (WEAK, "", 0, "1 expected"),
        (WEAK, 'expect = "holds"', 1, "1 new failure"),
        (SAFE, 'expect = "holds"', 0, "PASSED ✓  1 configuration: 1 valid"),
        (BUGGY, SHOWS, 0, "1 expected"),
        (SAFE, SHOWS, 2, "No run showed read-your-writes or monotonic-reads"),
        (WEAK, SHOWS_LOSS, 2, "No run showed lost-write."),
        (BUGGY, SHOWS_LOSS, 1, "1 new failure"),
    ],
    ids=["weak", "weak holds", "safe holds", "bug shows", "safe shows", "weak shows another", "bug shows another"],
)
def test_a_nightly_and_the_summary_of_its_store_follow_the_expectation(configuration, expectation, code, said, capsys):
    assert run_nightly(configuration, expectation) == code
    assert said in capsys.readouterr().out
    assert main(["runs", "summary", "store", "--store", "merged"]) == code


def test_the_first_run_that_shows_the_anomaly_is_the_last():
    assert run_nightly(WEAK, SHOWS, runs=5) == 0
    assert len(index.read(Path("store"))) == 1


def test_a_run_that_is_checked_again_keeps_the_expectation_of_its_nightly():
    assert run_nightly(WEAK, 'expect = "holds"') == 1
    assert main(["check", "store/latest", "--json"]) == 1
    assert main(["runs", "summary", "store", "--store", "merged"]) == 1


def test_the_expectations_of_another_command_do_not_fail_a_summary():
    words = "run -w session --replication async --read follower --nemesis none --time-limit 0.5 --seed 1 --runs 1"
    assert main(words.split()) == 1
    assert main(["runs", "summary", "store", "--store", "merged"]) == 0


def test_finds_may_name_an_anomaly_that_only_the_check_reports():
    written = WrittenConfiguration({"options": {}}, "shows", ("conflicting-updates",), Spec({}))
    assert written.resolve(runs=1).planned_run.finds == ("conflicting-updates",)


def test_a_run_that_may_stop_continues_after_an_allowed_anomaly_and_is_evidence():
    assert run_nightly(WEAK, "stop_on_violation = true") == 0


@pytest.mark.parametrize("how", ["raises", "names no anomaly"])
def test_an_allowed_anomaly_does_not_hide_a_checker_that_fails(how, monkeypatch):
    def check(self, history, budget):
        if how == "raises":
            raise RuntimeError("a mistake")
        return Verdict(checker="durability", answer="invalid", summary="Something is wrong.")

    checkers = 'check = ["read-your-writes", "durability"]'
    monkeypatch.setattr(Durability, "check", check)
    assert run_nightly(WEAK, checkers) == 2


def test_configurations_that_differ_only_in_their_listed_faults_are_kept_apart():
    written = tuple({"faults": [{"kind": "kill", "at_s": 1, "target": target}]} for target in ("leader", "all"))
    first, second = resolve_configurations(list_configurations(NightlyFile(written), 1, lambda name: {}), runs=1)
    assert first.planned_run.combination != second.planned_run.combination


def test_an_added_variant_leaves_the_findings_of_the_first_configuration_alone():
    def identify_first(*written):
        configurations = list_configurations(NightlyFile(written), 1, lambda name: {})
        return resolve_configurations(configurations, runs=1)[0].planned_run.combination

    assert identify_first({}) == identify_first({}, {"rate": 50})


def test_hunts_that_differ_only_in_their_load_are_kept_apart():
    hunts = [f"[[hunts]]\nruns = 1\nplan = {{ rate = {rate}, time_limit_s = 1 }}\n" for rate in (50, 60)]
    Path("nightly.toml").write_text("".join(hunts))
    main(["nightly", "nightly.toml"])
    first, second = index.read(Path("store"))
    assert first.combination != second.combination


def test_an_allowed_anomaly_does_not_pass_if_the_check_without_reads_is_undecided(monkeypatch):
    checkers = 'check = ["linearizability"]'
    assert run_nightly(WEAK, checkers) == 0
    unknown = Verdict(checker="linearizability", answer="unknown", reason="it ran out of memory.")
    monkeypatch.setattr("splitbrain.harness.analysis.without_reads.run_checker", lambda *_: unknown)
    assert run_nightly(WEAK, checkers) == 2


def test_a_nightly_run_does_not_pass_without_its_reports(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.publishing.saving.write_reports", Mock(side_effect=StoreError("Full.")))
    assert run_nightly(SAFE, "") == 255


def test_a_nul_in_the_name_of_a_plan_file_is_rejected():
    assert run_nightly(r'plan = "a\u0000.toml"', "") == 254
