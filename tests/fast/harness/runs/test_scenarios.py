"""The five example scenarios end as they expect, and a wrong expectation is reported with its line."""

import json
from pathlib import Path

import pytest

from splitbrain.harness.archive.store import open_run
from splitbrain.harness.cli import main
from tests.support import ROOT
from tests.support.campaigns import make_cases_here

SCENARIOS = sorted((ROOT / "examples" / "scenarios").glob("*.txt"))


@pytest.fixture(autouse=True)
def in_this_process(monkeypatch):
    make_cases_here(monkeypatch)


def test_there_are_five_scenarios():
    assert len(SCENARIOS) == 5


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_an_example_scenario_meets_its_expectations(path, tmp_path, capsys):
    assert main(["run", str(path), "--store", str(tmp_path), "--json"]) == 0
    (report,) = json.loads(capsys.readouterr().out)
    assert report["as_told"]
    assert report["surprises"] == []
    assert len(report["steps"]) >= 10
    assert report["run"]
    assert open_run(Path(report["run"])).result().outcome in ("violation", "valid")


def run_edited(tmp_path, capsys, old, new):
    path = tmp_path / "story.txt"
    text = next(scenario for scenario in SCENARIOS if scenario.stem == "stale-read").read_text()
    assert old in text
    path.write_text(text.replace(old, new))
    code = main(["run", str(path), "--store", str(tmp_path / "store"), "--json"])
    return code, json.loads(capsys.readouterr().out)[0]


def test_a_wrong_expectation_is_reported_with_its_line(tmp_path, capsys):
    code, report = run_edited(tmp_path, capsys, "-> 1 ", "-> 2 ")
    assert code == 1
    assert "came out as 1" in report["surprises"][0]
    assert "line 10" in report["surprises"][0]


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
    assert "There is no file" in capsys.readouterr().err


def play(tmp_path, capsys, text):
    path = tmp_path / "story.txt"
    path.write_text(text)
    code = main(["run", str(path), "--store", str(tmp_path / "store")])
    printed = capsys.readouterr()
    return code, printed.out + printed.err


DEAD_CLUSTER = """Every node is dead, and no operation succeeds
nodes 3
call the leader A
call a follower B
call another follower C
kill A
kill B
kill C
write x=1 by alice on A
expect nothing broken
"""


def test_a_scenario_in_which_nothing_succeeds_proves_nothing(tmp_path, capsys):
    code, printed = play(tmp_path, capsys, DEAD_CLUSTER)
    assert code == 2
    assert "✓" not in printed
    assert "No write succeeded" in printed
    assert open_run(tmp_path / "store" / "latest").result().outcome == "untested"


LOST_UNSEEN = """No step reads the lost write
with replication async
call the leader A
cut A from all
write x=2 by alice on A -> done
elect
call the leader L
write y=1 by carol on L -> done
kill A
expect lost-write
"""


def test_a_scenario_is_healed_and_read_like_any_run_and_can_be_replayed_and_checked(tmp_path, capsys):
    assert play(tmp_path, capsys, LOST_UNSEEN)[0] == 0
    run = open_run(tmp_path / "store" / "latest")
    assert [fault.stop_ns is not None for fault in run.result().faults] == [True, True]
    assert main(["replay", str(run.path)]) == 0
    verdict = run.file("verdict.json").read_bytes()
    assert main(["check", str(run.path)]) == 1
    assert run.file("verdict.json").read_bytes() == verdict


def test_a_client_sends_one_operation_at_a_time(tmp_path, capsys):
    steps = "meanwhile write x=1 by alice -> done\nwait 1 ms\nread x by alice -> 1\n"
    code, printed = play(tmp_path, capsys, f"One by one\n{steps}expect nothing broken\n")
    assert code == 0, printed


def test_a_client_goes_on_after_an_unknown_outcome(tmp_path, capsys):
    steps = "write x=1 by alice on A -> done\npause A\nwrite x=2 by alice on A -> unknown\nresume A\nwait 2000 ms\n"
    text = f"Unknown\ntimeout 200 ms\ncall the leader A\n{steps}write x=3 by alice -> done\nexpect nothing broken\n"
    code, printed = play(tmp_path, capsys, text)
    assert code == 0, printed


@pytest.mark.parametrize(
    ("steps", "complaint"),
    [
        ("kill Z", "line 2: there is no node 'Z'"),
        ("workload counter\nwrite x=1 by alice", "line 3: the counter workload has no operation write"),
    ],
)
def test_a_step_that_cannot_be_played_is_refused_with_its_line(tmp_path, capsys, steps, complaint):
    code, printed = play(tmp_path, capsys, f"Wrong\n{steps}\nexpect nothing broken\n")
    assert code == 254
    assert complaint in printed
