"""Simulated runs of the object workloads: declared guarantees hold, and losses under `async` are detected."""

import json

import pytest

from splitbrain.harness.cli import main
from tests.support.torture import many

OBJECTS = ("counter", "ids", "queue", "lock", "append", "set", "set-remove", "txn", "ranges", "long-fork")
WORKLOADS = pytest.mark.parametrize("workload", OBJECTS)
FAST = ("--nodes", "3", "--quiet-period", "2")
PACE = ("--interval", "1", "--fault-duration", "1.5")


@pytest.fixture
def run_json(tmp_path, capsys):
    """Run the command, and return its exit code and what it printed as JSON."""

    def run(*arguments, seed, seconds=5):
        capsys.readouterr()
        limits = ("--seed", str(seed), "--time-limit", str(seconds), "--store", str(tmp_path / "store"), "--json")
        pace = () if "none" in arguments else PACE
        code = main(["run", *FAST, *pace, *arguments, *limits])
        return code, json.loads(capsys.readouterr().out)

    return run


def assert_valid(code, result):
    details = (result["repeat"], result["headline"], result["reason"])
    assert result["outcome"] == "valid", details
    assert code == 0, details


@pytest.mark.extended
@WORKLOADS
def test_objects_satisfy_their_guarantees_under_faults(workload, run_json):
    code, result = run_json("--workload", workload, "--nemesis", "partition,kill", seed=1)
    assert_valid(code, result)


@pytest.mark.extended
@WORKLOADS
def test_asynchronous_replication_is_caught_losing_acknowledged_writes(workload, run_json):
    arguments = ("--workload", workload, "--replication", "async", "--nemesis", "partition", "--target", "leader")
    exit_codes = (run_json(*arguments, seed=seed)[0] for seed in (1, 2))
    assert 1 in exit_codes


def test_a_register_among_lists_is_checked_by_its_versions(run_json):
    code, result = run_json("--workload", "txn", "--writes", "0.4", "--nemesis", "kill", seed=2)
    assert_valid(code, result)


@pytest.mark.extended
@WORKLOADS
def test_a_stored_history_is_checked_by_its_model(workload, run_json, tmp_path):
    run_json("--workload", workload, "--nemesis", "none", seed=1, seconds=1)
    [history] = {path.resolve() for path in tmp_path.glob("store/*/*/history.jsonl.gz")}
    assert main(["check", str(history)]) == 0


@many(least=2)
@WORKLOADS
def test_objects_satisfy_their_guarantees_for_many_seeds(workload, run_json, seeds):
    for seed in seeds:
        arguments = ("--workload", workload, "--nemesis", "partition,kill,pause,power")
        code, result = run_json(*arguments, seed=seed, seconds=20)
        assert_valid(code, result)
