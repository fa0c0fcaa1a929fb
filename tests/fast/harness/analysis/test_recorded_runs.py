"""Recorded runs of correct and buggy servers, with the outcomes in: `tests/support/recordings/table.txt`."""

import gzip
import re

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.analysis import without_reads
from splitbrain.harness.cli import main
from splitbrain.reports.ci.markdown import render_markdown
from splitbrain.verdicts.verdict import Verdict
from tests.support.recorded_runs import RECORDINGS, analyze, copy_recording, format_findings, read_table

TABLE = read_table()


@pytest.mark.parametrize("name", TABLE)
def test_a_recorded_run_has_the_outcomes_and_findings_of_its_row(name, tmp_path):
    result = analyze(copy_recording(name, tmp_path))
    assert [result.outcome, result.for_campaigns.outcome, *format_findings(result)] == TABLE[name]


def test_no_report_calls_an_unclear_anomaly_a_violation_or_expected(tmp_path, capsys):
    run = copy_recording("loss-seen-after-slow-stop", tmp_path)
    assert main(["check", str(run.path)]) == 2
    terminal = " ".join(capsys.readouterr().out.split())
    assert "Unclear: Lost write" in terminal
    assert "neither a bug nor a pass: n2 was killed" in terminal
    assert "Raise --stop-limit" in terminal
    assert "<failure" not in (run.path / "junit.xml").read_text()
    assert "Expected with" not in run.report_path.read_text()
    assert "**durability** (unclear)" in render_markdown(run.result())


def test_the_row_of_an_unclear_anomaly_is_inconclusive_beside_a_violation(tmp_path):
    result = analyze(copy_recording("loss-seen-before-slow-stop", tmp_path))
    rows = {row.guarantee: row.outcome for row in result.guarantees}
    assert rows == {"linearizability": "violation", "durability": "inconclusive"}
    assert result.headline.startswith("Linearizability was violated")


def test_every_recording_has_a_row():
    assert {path.name for path in RECORDINGS.iterdir() if path.is_dir()} == set(TABLE)


@pytest.mark.parametrize("name", ["local-read-before-partition", "follower-read-hides-conflicting-updates"])
@pytest.mark.parametrize("obstacle", ["budget", "verifier"])
def test_a_campaign_does_not_pass_if_a_further_check_is_undecided(tmp_path, monkeypatch, name, obstacle):
    def run_out(*_arguments):
        monkeypatch.setattr(Budget, "spent", lambda _self: True)
        return Verdict(checker="linearizability", answer="unknown")

    if obstacle == "budget":
        monkeypatch.setattr(without_reads, "run_checker", run_out)
    else:
        monkeypatch.setattr(without_reads, "recheck", lambda *_arguments: ("it is wrong", ""))
    result = analyze(copy_recording(name, tmp_path))
    assert result.for_campaigns.outcome == "inconclusive"


def test_a_run_with_a_truncated_archive_names_the_damage(tmp_path, capsys):
    run = copy_recording("healthy", tmp_path)
    history = run.path / "history.jsonl"
    history.with_suffix(".jsonl.gz").write_bytes(gzip.compress(history.read_bytes())[:-40])
    history.unlink()
    assert main(["check", str(run.path)]) not in (0, 1)
    assert "compressed data is corrupt" in " ".join("".join(capsys.readouterr()).split())


def test_a_run_without_its_plan_is_not_checked_as_a_plain_history(tmp_path, capsys):
    run = copy_recording("exit", tmp_path)
    run.log("phase", name="main")
    (run.path / "plan.json").unlink()
    assert main(["check", str(run.path)]) == 254
    assert "no plan.json" in " ".join(capsys.readouterr().err.split())


@pytest.mark.parametrize("value", ["[]", "1e308"])
def test_a_malformed_exit_is_named_as_damage(tmp_path, value):
    run = copy_recording("exit", tmp_path)
    run.history_path.write_text(re.sub(r'"noticed_s":[\d.]+', f'"noticed_s":{value}', run.history_path.read_text()))
    result = analyze(run)
    assert result.outcome == "untested"
    assert "malformed" in result.reason
