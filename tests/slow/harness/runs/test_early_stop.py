"""On real nodes, `--stop-on-violation` checks in another process."""

import json

from splitbrain.harness.cli import main


def test_a_buggy_store_of_local_processes_is_stopped_long_before_its_time_limit(tmp_path, capsys):
    buggy = ["--on", "local", "--bug", "token-ignored", "--check", "read-your-writes"]
    limits = ["--nemesis", "none", "--time-limit", "120", "--quiet-period", "0.5", "--stop-on-violation"]
    assert main(["run", *buggy, *limits, "--json", "--store", str(tmp_path)]) == 1
    result = json.loads(capsys.readouterr().out)
    assert " was violated by the operation at event " in result["truncated"]
    assert result["duration_ns"] < 120e9
