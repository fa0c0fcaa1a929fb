"""The store's guarantees on the simulated environment, whole runs from command to verdict.

The guarantees of `quorum` and `sync` must hold under every fault; what `async` and reads from followers do not
guarantee must be *observed* to fail. A handful of seeds here, many under the mark `torture`.
"""

import json

import pytest

from splitbrain.formats.files import read_content
from splitbrain.harness.cli import main
from tests.support.torture import gate_or_torture, many

FAST = ("--nodes", "3", "--interval", "1", "--fault-duration", "1.5")
QUORUM = ("--replication", "quorum", "--read", "leader")
SAFE = {
    "all one by one": (*QUORUM, "--nemesis", "partition,kill,pause,power"),
    "power loss of all nodes": (*QUORUM, "--nemesis", "power", "--target", "all"),
    "the leader paused": (*QUORUM, "--nemesis", "pause", "--target", "leader"),
    "the leader cut off": (*QUORUM, "--nemesis", "partition", "--target", "leader"),
    "one-way cuts": (*QUORUM, "--nemesis", "partition", "--partition", "one-way"),
    "majorities ring": (*QUORUM, "--nemesis", "partition", "--partition", "majorities-ring", "--nodes", "5"),
    "few values": (*QUORUM, "--nemesis", "partition,kill", "--values", "4"),
    "sync": ("--replication", "sync", "--nemesis", "partition,kill", "--target", "one"),
    "a fixed leader": (*QUORUM, "--election", "none", "--nemesis", "partition,kill"),
    "tokens": ("--read", "session", "--workload", "session", "--nemesis", "partition,kill"),
}
ASYNC = ("--replication", "async", "--nemesis", "partition", "--target", "leader")
STALE = ("--read", "follower", "--workload", "session", "--nemesis", "partition")


@pytest.fixture
def run_json(tmp_path, capsys):
    """Run the command, and return its exit code and what it printed as JSON."""

    def run(*words, seed, seconds=6):
        capsys.readouterr()
        store = str(tmp_path / "store")
        limits = ("--seed", str(seed), "--time-limit", str(seconds), "--quiet-period", "2")
        code = main(["run", *FAST, *words, *limits, "--store", store, "--json"])
        return code, json.loads(capsys.readouterr().out)

    return run


def describe(result):
    """Return the message for a failed assertion."""
    sentences = []
    for verdict in result["verdicts"]:
        sentences += [anomaly["sentence"] for anomaly in verdict["anomalies"]]
    return (result["repeat"], result["headline"], sentences)


def failed_checkers(result):
    """Return the names of the checkers, and of their parts, that found a violation."""
    parts = []
    for verdict in result["verdicts"]:
        parts += [verdict, *verdict.get("parts", ())]
    return {part["checker"] for part in parts if part["answer"] == "invalid"}


@pytest.mark.extended
@pytest.mark.parametrize("seed", gate_or_torture(range(1, 11), in_gate=(1, 2, 3)))
def test_quorum_and_leader_reads_are_linearizable_under_partitions_and_kills(seed, run_json):
    code, result = run_json(*QUORUM, "--nemesis", "partition,kill", seed=seed)
    assert (code, result["outcome"]) == (0, "valid"), describe(result)
    assert result["faults"]


@pytest.mark.extended
@pytest.mark.parametrize("name", SAFE)
def test_declared_guarantees_hold(name, run_json):
    code, result = run_json(*SAFE[name], seed=1)
    assert (code, result["outcome"]) == (0, "valid"), describe(result)


@pytest.mark.extended
def test_async_loses_acknowledged_writes_when_the_leader_is_isolated(run_json):
    results = [run_json(*ASYNC, seed=seed) for seed in range(1, 7)]
    lost = [
        result for code, result in results if code == 1 and {"durability", "linearizability"} <= failed_checkers(result)
    ]
    assert len(lost) >= 5, [describe(result) for _, result in results]
    for result in lost:
        assert all(fault["proven"] for fault in result["faults"])


@pytest.mark.extended
def test_a_log_that_is_not_synced_loses_acknowledged_writes_when_all_power_fails(run_json):
    words = (*QUORUM, "--fsync", "never", "--nemesis", "power", "--target", "all")
    results = [run_json(*words, seed=seed) for seed in range(3, 11)]
    lost = [result for _, result in results if "durability" in failed_checkers(result)]
    assert len(lost) >= 2, [describe(result) for _, result in results]


@pytest.mark.extended
def test_reads_from_followers_violate_both_session_guarantees(run_json):
    results = [run_json(*STALE, seed=seed) for seed in range(1, 4)]
    broken = [result for code, result in results if {"read-your-writes", "monotonic-reads"} <= failed_checkers(result)]
    assert len(broken) >= 2, [describe(result) for _, result in results]


def test_equal_seeds_give_equal_histories(tmp_path, capsys):
    histories = []
    for name in "ab":
        store = tmp_path / name
        words = ("--nemesis", "partition,kill,pause", "--time-limit", "5", "--seed", "5", "--store", str(store))
        main(["run", *FAST, *words, "--json"])
        histories.append([read_content(path) for path in sorted(store.glob("*/*/history.jsonl.gz"))])
    capsys.readouterr()
    assert histories[0] == histories[1]
    assert len(histories[0][0]) > 10_000


@many(least=2)
@pytest.mark.parametrize("name", SAFE)
def test_declared_guarantees_hold_for_many_seeds(name, run_json, seeds):
    for seed in seeds:
        code, result = run_json(*SAFE[name], seed=seed, seconds=30)
        assert (code, result["outcome"]) == (0, "valid"), describe(result)


@pytest.mark.torture
@pytest.mark.parametrize(
    ("words", "broken"),
    [(ASYNC, {"durability", "linearizability"}), (STALE, {"read-your-writes", "monotonic-reads"})],
)
def test_properties_without_a_guarantee_are_violated_on_nearly_all_seeds(words, broken, run_json):
    seen = 0
    for seed in range(100, 120):
        _, result = run_json(*words, seed=seed, seconds=30)
        if broken <= failed_checkers(result):
            seen += 1
    assert seen >= 18
