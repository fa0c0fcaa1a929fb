"""The five example scenarios end as they expect, and a wrong expectation is reported with its line."""

import json
from pathlib import Path

import pytest

from splitbrain.harness.archive.store import open_run
from splitbrain.harness.cli import main
from tests.support import ROOT

SCENARIOS = sorted((ROOT / "examples" / "scenarios").glob("*.txt"))


def test_there_are_five_scenarios():
    assert len(SCENARIOS) == 5


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_an_example_scenario_meets_its_expectations(path, tmp_path, capsys):
    assert main(["run", str(path), "--store", str(tmp_path), "--json"]) == 0
    (report,) = json.loads(capsys.readouterr().out)
    assert report["as_told"] and report["surprises"] == []
    assert len(report["steps"]) >= 10
    assert open_run(report["run"] and Path(report["run"])).result().outcome in ("violation", "valid")


def run_edited(tmp_path, capsys, old, new):
    path = tmp_path / "story.txt"
    text = next(scenario for scenario in SCENARIOS if scenario.stem == "stale-read").read_text()
    assert old in text
    path.write_text(text.replace(old, new))
    code = main(["run", str(path), "--store", str(tmp_path / "store"), "--json"])
    return code, json.loads(capsys.readouterr().out)[0]


def test_a_wrong_expectation_is_reported_with_its_line(tmp_path, capsys):
    code, report = run_edited(tmp_path, capsys, "-> 1 ", "-> 2 ")
    assert code == 1 and "came out as 1" in report["surprises"][0] and "line 10" in report["surprises"][0]


def test_without_the_bug_the_scenario_fails(tmp_path, capsys):
    code, report = run_edited(tmp_path, capsys, "with bug read-without-confirmation", "")
    assert code == 1
    assert any("came out as refused" in surprise for surprise in report["surprises"])
    assert any("expected stale-read, but found no violation" in surprise for surprise in report["surprises"])


def test_a_step_waits_for_an_acknowledgement(tmp_path, capsys):
    path = tmp_path / "story.txt"
    path.write_text(
        "Cut once it has acknowledged\ntimeout 800 ms\ncall the leader A\n"
        "meanwhile write x=1 by alice on A -> done\nwhen A has acknowledged, cut A from all\n"
        "read x by bob on A -> refused\nexpect nothing broken\n"
    )
    assert main(["run", str(path), "--store", str(tmp_path), "--json"]) == 0, capsys.readouterr().out


def test_an_unreadable_scenario_is_refused(tmp_path, capsys):
    assert main(["run", str(tmp_path / "no.txt")]) == 254
    assert "cannot be read" in capsys.readouterr().err
