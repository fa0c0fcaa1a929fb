"""The reduction of a real run, from the command to the stored plan. A simulated cluster stands in for a real one."""

import json
from types import SimpleNamespace

import pytest

from splitbrain.archive.store import open_run
from splitbrain.harness.cli import main

PLAN = """
nodes = 3
concurrency = 6
rate = 60
time_limit_s = 6
quiet_s = 0.3
combine = true
options = { bug = "read-without-confirmation", keys = 1, heartbeat_ms = 20, election_timeout_ms = 100, wait_ms = 300 }
faults = [
    { kind = "kill", at_s = 0.5, duration_s = 0.2, target = "follower-1" },
    { kind = "partition", at_s = 2.5, duration_s = 1.5, target = "leader" },
    { kind = "kill", at_s = 5, duration_s = 0.2, target = "follower-1" },
]
"""


@pytest.fixture
def finding(tmp_path, monkeypatch, capsys):
    as_real = SimpleNamespace(is_simulated=False, attaches=True)
    monkeypatch.setattr("splitbrain.harness.campaigns.shrinking.environment_traits", lambda _on: as_real)
    monkeypatch.setenv("SPLITBRAIN_STORE", str(tmp_path / "store"))
    (tmp_path / "plan.toml").write_text(PLAN)
    assert main(["run", str(tmp_path / "plan.toml"), "--seed", "1"]) == 1
    capsys.readouterr()
    return open_run(tmp_path / "store" / "latest")


@pytest.mark.extended
def test_a_finding_is_reduced_to_its_fault_and_both_runs_say_what_was_tried(finding, capsys):
    assert main(["shrink", "--json"]) == 1
    printed = json.loads(capsys.readouterr().out)
    assert printed["counterexample"]["tried"] == [
        "With 1 of 3 faults, it fails again in 5 of 5 runs.",
        "Needs a partition that isolates the leader; 0 of 4 runs fail without it.",
    ]
    assert printed["run"] != str(finding.path)
    assert "0 of 4 runs fail without it" in finding.report_path.read_text()
    assert main(["run", f"{printed['run']}/plan.json"]) == 1


def test_a_finding_that_has_no_time_to_reproduce_is_still_a_finding(finding, capsys):
    assert main(["shrink", "--time-limit", "0.001", "--json"]) == 1
    printed = json.loads(capsys.readouterr().out)
    assert (printed["run"], printed["outcome"]) == (str(finding.path), "violation")
    assert printed["counterexample"]["tried"] == ["It was not rerun. It is still a violation."]
