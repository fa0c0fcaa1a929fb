"""Simulated runs with retried and forwarded requests: each increment counts exactly once.

With `--exactly-once` an increment whose leader was killed is retried, so none stays indeterminate: each counter equals
its acknowledged increments. Without deduplication in the nodes, the same runs must show a violation.
"""

import json
from collections import Counter

import pytest

from splitbrain.formats.files import read_content
from splitbrain.harness.cli import main
from splitbrain.system_under_test.leader_follower.core.sessions import SessionTable
from tests.support.torture import many

KILLS = ("--nemesis", "kill", "--target", "leader", "--interval", "0.6", "--fault-duration", "0.6")
CUTS = ("--nemesis", "partition", "--target", "leader", "--interval", "0.6", "--fault-duration", "1.2")
ONCE = ("--exactly-once", "true")
FORWARD = ("--forward", "true")
SNAPSHOTS = ("--snapshot-entries", "40")


@pytest.fixture
def run_counter(tmp_path, capsys):
    """Run the counter workload; returns the exit code, the result, and the events of its history."""

    def run(*words, seed, seconds=6):
        store = tmp_path / f"store-{len(list(tmp_path.iterdir()))}"
        limits = ("--seed", str(seed), "--time-limit", str(seconds), "--quiet-period", "2", "--nodes", "3")
        capsys.readouterr()
        code = main(["run", "--workload", "counter", *words, *limits, "--store", str(store), "--json"])
        (path,) = store.glob("*/[0-9]*/history.jsonl.gz")
        result = json.loads(capsys.readouterr().out)
        _header, *lines = read_content(path).decode().splitlines()
        return code, result, [json.loads(line) for line in lines]

    return run


def count_acknowledged(events):
    """The number of acknowledged increments of each counter."""
    return Counter(event["key"] for event in events if event.get("f") == "increment" and event.get("type") == "ok")


def final_values(events):
    """The last value read from each counter."""
    reads = [event for event in events if event.get("f") == "read" and event.get("type") == "ok"]
    return {event["key"]: event["value"] for event in reads if event.get("value")}


def count_indeterminate(events):
    return sum(event.get("f") == "increment" and event.get("type") == "info" for event in events)


@pytest.mark.extended
def test_increments_are_counted_exactly_though_leaders_are_killed(run_counter):
    indeterminate = 0
    for seed in range(1, 4):
        code, result, events = run_counter(*KILLS, *ONCE, seed=seed)
        assert (code, result["outcome"]) == (0, "valid"), result["headline"]
        assert result["faults"]
        assert count_indeterminate(events) == 0
        assert final_values(events) == count_acknowledged(events)
        _, _, events_without_retries = run_counter(*KILLS, seed=seed)
        indeterminate += count_indeterminate(events_without_retries)
    assert indeterminate >= 5, "the same kills left too few indeterminate increments without retries"


@pytest.mark.extended
@pytest.mark.parametrize(
    "words",
    [CUTS, (*CUTS, *FORWARD), (*KILLS, *FORWARD), (*KILLS, *SNAPSHOTS)],
    ids=["cuts", "cuts, passed on", "kills, passed on", "kills, snapshots"],
)
def test_no_increment_is_counted_twice_or_not_at_all(words, run_counter):
    for seed in range(1, 3):
        code, result, events = run_counter(*words, *ONCE, seed=seed)
        assert (code, result["outcome"]) == (0, "valid"), result["headline"]
        assert result["faults"]
        finals = final_values(events)
        increments = count_acknowledged(events)
        assert sum(increments.values()) > 100
        assert all(increments[key] <= finals[key] for key in increments)
        assert sum(finals.values()) <= sum(increments.values()) + count_indeterminate(events)


@pytest.mark.extended
def test_retries_without_deduplication_are_a_violation(run_counter, monkeypatch):
    monkeypatch.setattr(SessionTable, "recall", lambda *asked: None)
    violations = 0
    for seed in range(1, 5):
        code, result, _ = run_counter(*KILLS, *ONCE, seed=seed)
        if code == 1 and result["outcome"] == "violation":
            violations += 1
        if violations == 2:
            break
    assert violations == 2


@many(least=2)
@pytest.mark.parametrize("forward", ["true", "false"])
def test_increments_are_counted_once_for_many_seeds_and_all_faults(forward, run_counter, seeds):
    for seed in seeds:
        words = (
            "--nemesis",
            "partition,kill,pause,power",
            "--interval",
            "1",
            "--fault-duration",
            "1",
            "--forward",
            forward,
        )
        code, result, events = run_counter(*words, *ONCE, seed=seed, seconds=20)
        assert (code, result["outcome"]) == (0, "valid"), (result["repeat"], result["headline"])
        finals = final_values(events)
        increments = count_acknowledged(events)
        assert all(increments[key] <= finals[key] for key in increments)
        assert sum(finals.values()) <= sum(increments.values()) + count_indeterminate(events)
