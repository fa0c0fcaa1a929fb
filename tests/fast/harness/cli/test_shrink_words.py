"""`splitbrain shrink` says so if it did not keep the anomaly of the headline."""

from pathlib import Path

from splitbrain import run_plan
from splitbrain.harness.cli.shrink import _tell_if_other_kind
from splitbrain.harness.history.verdict import Anomaly

LOSES_WRITES = {
    "nodes": 3,
    "nemesis": ["partition"],
    "target": "leader",
    "time_limit_s": 1.5,
    "quiet_s": 0.3,
    "interval_s": 0.2,
    "duration_s": 0.5,
    "seed": 1,
    "options": {"replication": "async", "election_timeout_ms": 100, "heartbeat_ms": 20, "wait_ms": 300},
}


def test_a_less_serious_anomaly_comes_with_the_command_that_keeps_the_worst() -> None:
    failing = run_plan(LOSES_WRITES)
    by_name: dict[str, Anomaly] = {anomaly.name: anomaly for anomaly in failing.anomalies()}
    assert _tell_if_other_kind(failing, by_name.pop("lost-write"), Path("my run")) == ""
    assert by_name
    for other in by_name.values():
        told = _tell_if_other_kind(failing, other, Path("my run"))
        assert f"another of the run's anomalies: {other.name}." in told
        assert "splitbrain shrink 'my run' --anomaly lost-write" in told
