"""Every summary gives the number of failovers, and the caveats of valid runs."""

import re
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from tests.support.campaigns import execute_runs_here

PLAN = "nodes = 3\nseed = 1\nrate = 40\ntime_limit_s = 5\nquiet_s = 0.5\n"
FAULT = '[[faults]]\nkind = "kill"\ntarget = "{}"\nat_s = 1\nduration_s = {}\n'


@pytest.fixture(autouse=True)
def write_plans(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SPLITBRAIN_STORE", "store")
    execute_runs_here(monkeypatch)
    Path("leader.toml").write_text(PLAN + FAULT.format("leader", 3))
    Path("followers.toml").write_text(PLAN + FAULT.format("followers", 0.05))


@pytest.mark.parametrize(("plan", "text"), [("leader", "1 kill; 1 failover"), ("followers", "1 kill; no failover")])
def test_every_report_of_a_run_counts_its_failovers(plan, text, capsys):
    assert main(["run", f"{plan}.toml"]) == 0
    assert f"{text}\n" in capsys.readouterr().out
    main(["show", "--format", "markdown"])
    assert text in capsys.readouterr().out
    for name in ("report.html", "junit.xml"):
        assert text in Path("store/latest", name).read_text()


def test_a_single_node_has_no_count_of_failovers(capsys):
    main(["run", "leader.toml", "--nodes", "1"])
    assert "1 kill\n" in capsys.readouterr().out


def test_many_runs_add_up_their_failovers_and_keep_their_caveats(capsys):
    main(["run", "leader.toml", "--runs", "2"])
    assert "2 runs: 2 valid; 2 failovers." in capsys.readouterr().out
    main(["run", "followers.toml", "--runs", "1"])
    assert "1 valid; no failover.\nIn 1/1 runs, no failover was tested." in capsys.readouterr().out


def test_a_nightly_run_gives_the_failovers_and_caveats_of_valid_configurations(capsys):
    Path("nightly.toml").write_text('configurations = [{ plan = "leader.toml" }, { plan = "followers.toml" }]')
    assert main(["nightly", "nightly.toml"]) == 0
    files = [Path(f"store/nights/latest.{suffix}").read_text() for suffix in ("html", "md", "xml")]
    for text in (capsys.readouterr().out, *files):
        assert "1 run, 1 failover." in text
        assert "1 run, no failover. In 1/1 runs, no failover was tested." in text


def test_a_hunt_counts_its_failovers(capsys):
    main(["hunt", "leader.toml", "--runs", "2", "-w", "register"])
    for text in (capsys.readouterr().out, Path("store/hunt/latest/hunt.html").read_text()):
        assert re.search(r"\d\s+failover", text)


def test_a_history_that_was_not_read_in_time_has_no_counts(capsys):
    assert main(["run", "leader.toml", "--check-timeout", "0.000001"]) == 2
    assert not re.search("faults +none", capsys.readouterr().out)
    assert not re.search(r"\b0 operations", Path("store/latest/report.html").read_text())
