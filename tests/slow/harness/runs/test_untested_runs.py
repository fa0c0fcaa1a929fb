"""A valid verdict needs evidence: a run without faults says so, and a dead cluster is not valid."""

import json
import os
import signal
from pathlib import Path

import pytest

from splitbrain.archive.store import Run
from splitbrain.harness.cli import main
from splitbrain.reports.terminal.live import LivePanel


@pytest.fixture
def run(tmp_path, capsys):
    def run_json(*words):
        code = main(["run", "--seed", "1", "--json", "--store", str(tmp_path), *words])
        return code, json.loads(capsys.readouterr().out)

    return run_json


@pytest.mark.extended
@pytest.mark.parametrize("words", [["--seed", "3"], ["--seed", "5", "--nodes", "3", "--rate", "50"]])
def test_options_leave_the_default_faults_on(run, words):
    code, result = run("--time-limit", "8", *words)
    assert code == 0
    assert {fault["kind"] for fault in result["faults"]} >= {"partition", "kill"}
    assert Run(Path(result["run"])).plan().scenarios
    assert result["headline"].startswith("Linearizability and durability held under ")


def test_a_run_without_faults_says_so(run):
    code, result = run("--time-limit", "2", "--seed", "1", "--nemesis", "none")
    assert code == 0
    assert result["headline"] == "Linearizability and durability held. No faults were injected."


DEAD = ("--nemesis", "kill", "--target", "all", "--interval", "0.1", "--fault-duration", "60", "--time-limit", "20")


@pytest.mark.extended
def test_a_cluster_that_is_dead_all_the_time_is_not_valid(run):
    code, result = run(*DEAD, "--seed", "1")
    assert code == 2
    assert result["outcome"] == "untested"
    assert "No operation succeeded in the last 19.9 of the 20.0 s" in result["reason"]


@pytest.mark.extended
@pytest.mark.parametrize("words", [[], ["--check", "linearizability"], ["--model", "cas-register"]])
def test_a_run_that_is_untested_stays_so_however_it_is_checked_again(run, tmp_path, capsys, words):
    run(*DEAD, "--seed", "1")
    assert main(["check", str(tmp_path / "latest"), *words]) == 2
    assert capsys.readouterr().out.startswith("UNTESTED")


def test_faults_without_a_target_test_nothing(run):
    code, result = run("--time-limit", "3", "--seed", "1", "--nemesis", "kill", "--target", "none")
    assert code == 2
    assert result["reason"].startswith("No kill was injected.")


@pytest.mark.extended
def test_a_cluster_that_is_dead_all_the_time_violates_a_guarantee_of_availability(run):
    code, result = run(*DEAD, "--seed", "1", "--unavailable-max", "10")
    assert code == 1
    assert result["headline"] == "Availability was violated under 1 kill."


EVENTUAL = ("--workload", "set", "--replication", "async", "--read", "follower", "--nemesis", "none", "--seed", "1")


@pytest.mark.extended
def test_an_eventually_consistent_system_passes_a_weaker_check_and_the_headline_says_so(run):
    assert run(*EVENTUAL, "--time-limit", "5")[0] == 1
    code, result = run(*EVENTUAL, "--time-limit", "5", "--check", "set-final")
    assert code == 0
    assert result["headline"] == "Set final held. No faults were injected. Set full was not checked."
    assert "--check set-final" in result["repeat"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("words", "outcome", "code"),
    [([], "valid", 130), (["--workload", "session", "--read", "follower", "--replication", "async"], "violation", 1)],
)
def test_an_interrupted_run_exits_130_unless_it_shows_a_violation(run, monkeypatch, words, outcome, code):
    """Ctrl-C at the 800th event."""
    event = LivePanel.event

    def interrupting(panel, op):
        event(panel, op)
        if op.index == 800:
            os.kill(os.getpid(), signal.SIGINT)

    monkeypatch.setattr(LivePanel, "event", interrupting)
    exit_code, result = run("--seed", "1", "--nemesis", "none", *words)
    assert exit_code == code
    assert result["outcome"] == outcome
    assert result["exit_code"] == code
    assert result["interrupted"]
    assert result["truncated"].startswith("The run was interrupted after ")
    assert main(["check", result["run"], "--json"]) == code, "checked again, it is the same"


def test_a_run_that_is_interrupted_before_it_recorded_anything_exits_130(tmp_path, monkeypatch, capsys):
    phase = LivePanel.phase

    def interrupting(panel, name):
        phase(panel, name)
        if name == "set up":
            os.kill(os.getpid(), signal.SIGINT)
            os.kill(os.getpid(), signal.SIGINT)

    monkeypatch.setattr(LivePanel, "phase", interrupting)
    assert main(["run", "--seed", "1", "--store", str(tmp_path)]) == 130
    assert capsys.readouterr().err.endswith("splitbrain: Interrupted.\n")
