"""On real nodes, `--stop-on-violation` checks in another process."""

import json

from splitbrain.harness.cli import main
from splitbrain.system_under_test.leader_follower.system import LeaderFollower


def test_a_weak_store_of_local_processes_is_stopped_long_before_its_time_limit(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(LeaderFollower, "guarantees", None)  # so that --check declares its guarantees
    weak = ["--on", "local", "--replication", "async", "--read", "follower", "--check", "read-your-writes"]
    limits = ["--nemesis", "none", "--time-limit", "120", "--quiet-period", "0.5", "--stop-on-violation"]
    assert main(["run", *weak, *limits, "--json", "--store", str(tmp_path)]) == 1
    result = json.loads(capsys.readouterr().out)
    assert result["truncated"].endswith(" was violated.")
    assert result["duration_ns"] < 120e9
