"""The command on plain processes of this machine, end to end."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.environments.local import environment
from splitbrain.plan import read_plan
from tests.support.fault_evidence import assert_faults_are_proven

SHORT = ("--time-limit", "3", "--quiet-period", "0.3", "--interval", "0.5", "--fault-duration", "0.5", "--nodes", "3")
SHAPE = ("--nemesis", "kill,pause", "--target", "follower-1", "--seed", "5", "--json")
"""The leader is spared: on a slow machine, elections would leave so short a run too few successes."""


@pytest.fixture(autouse=True)
def own_undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def test_a_plan_file_runs_on_processes_with_faults_and_leaves_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(environment, "why_no_disks", lambda: "no disks; run as root")
    plan = tmp_path / "a plan; with 'signs'.toml"
    plan.write_text('on = "docker"\nnemesis = ["kill"]\n[options]\ndisk = "image"\n')
    code = main(["run", str(plan), "--on", "local", *SHORT, *SHAPE, "--store", str(tmp_path / "run s")])
    result = json.loads(capsys.readouterr().out)
    assert code == 0, result
    assert {fault["kind"] for fault in result["faults"]} <= {"kill", "pause"}
    assert "A missing fsync cannot be found here: no disks; run as root." in result["limitations"]
    assert_faults_are_proven(result)
    assert read_plan(Path(result["run"]) / "plan.json").on == "local"
    assert not list((tmp_path / "splitbrain").glob("*"))
    assert main(["cleanup", "--on", "local"]) == 0
    assert capsys.readouterr().out == "Nothing was left behind.\n"
