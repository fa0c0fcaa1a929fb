"""The durability checker against what the servers of the leader-follower store really dropped."""

import pytest

from splitbrain.harness.testing.plans import run_plan
from splitbrain.system_under_test.leader_follower.core.log import Log
from splitbrain.workloads.read_back import WRITE_ONCE

pytestmark = pytest.mark.extended

QUICK = {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300}
SHORT = {
    "nodes": 3,
    "concurrency": 6,
    "rate": 120.0,
    "time_limit_s": 3.0,
    "interval_s": 0.3,
    "duration_s": 0.6,
    "quiet_s": 1.0,
    "nemesis": ["partition"],
    "target": "leader",
}


def durability_of(run):
    return next(verdict for verdict in run.result.verdicts if verdict.checker == "durability")


def test_the_checker_reports_exactly_the_acknowledged_writes_that_the_servers_dropped(monkeypatch):
    dropped = set()
    truncate_after = Log.truncate_after

    def note_dropped(log, index):
        dropped.update(entry.version() for entry in log._entries if entry.index > index)
        truncate_after(log, index)

    monkeypatch.setattr(Log, "truncate_after", note_dropped)
    runs_with_losses = 0
    for seed in range(1, 21):
        dropped.clear()
        run = run_plan(SHORT | {"seed": seed, "options": QUICK | {"replication": "async"}})
        events = run.history.events
        # Only keys that are written once can be matched with the entries that the servers dropped.
        acknowledged = [op for op in events if (op.f, op.type) == ("write", "ok") and op.key.startswith(WRITE_ONCE)]
        dropped_keys = {op.key for op in acknowledged if op.version in dropped}
        verdict = durability_of(run)
        lost = [events[index].key for index in verdict.certificate.get("lost", ())]
        assert sorted(key for key in lost if key.startswith(WRITE_ONCE)) == sorted(dropped_keys), seed
        assert verdict.counts["lost_writes"] == len(lost)
        assert verdict.counts["verified_writes"] >= len(acknowledged) - len(dropped_keys)
        runs_with_losses += bool(dropped_keys)
    assert runs_with_losses >= 15


@pytest.mark.parametrize(("workload", "read"), [("register", "follower"), ("session", "session")])
def test_durability_is_shown_for_a_store_whose_followers_lag(workload, read):
    for seed in range(1, 4):
        faults = {"nemesis": ["partition", "kill"], "target": "random"}
        run = run_plan(SHORT | faults | {"seed": seed, "workload": workload, "options": QUICK | {"read": read}})
        assert durability_of(run).answer == "valid", seed
