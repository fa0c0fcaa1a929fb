"""Every way to elect and every way to read, in whole runs on the simulated environment, under all faults together."""

import json

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.environments.builtin import simulated
from splitbrain.system_under_test.leader_follower.connection import request_once
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support.torture import many

ALL_FAULTS = ("--nemesis", "partition,kill,pause,power,clock-skew", "--combine")
LEASE = ("--lease", "monotonic", "--read", "lease")
SAFE = {
    "paxos": ("--election", "paxos"),
    "paxos and lease reads": ("--election", "paxos", *LEASE),
    "raft and lease reads": LEASE,
    "a long lease": (*LEASE, "--lease-ms", "1500"),
    "a lease nobody reads by": ("--lease", "monotonic"),
    "paxos and sync": ("--election", "paxos", "--replication", "sync", *LEASE),
    "paxos and tokens": ("--election", "paxos", "--read", "session", "--workload", "session"),
}
WALL = ("--lease", "wall", "--read", "lease", "--lease-ms", "3000", "--nemesis", "partition,clock-skew", "--combine")
LOCAL = ("--read", "leader-local", "--nemesis", "partition", "--target", "leader")
BOUNDED = ("--read", "bounded", "--workload", "session", "--nemesis", "partition,pause")


@pytest.fixture
def run_json(tmp_path, capsys):
    """Run the command, and return its exit code and what it printed as JSON."""

    def run(*words, seed, seconds=6, timing=("--interval", "0.5", "--fault-duration", "1.5")):
        capsys.readouterr()
        limits = ("--nodes", "3", "--seed", str(seed), "--time-limit", str(seconds), "--quiet-period", "2")
        code = main(["run", *timing, *words, *limits, "--store", str(tmp_path / "store"), "--json"])
        return code, json.loads(capsys.readouterr().out)

    return run


def describe(result):
    """Return the message for a failed assertion."""
    sentences = []
    for verdict in result["verdicts"]:
        sentences += [anomaly["sentence"] for anomaly in verdict.get("anomalies", ())]
    return (result["repeat"], result["headline"], sentences)


def failed_checkers(result):
    """Return the names of the checkers, and of their parts, that found a violation."""
    parts = []
    for verdict in result["verdicts"]:
        parts += [verdict, *verdict.get("parts", ())]
    return {part["checker"] for part in parts if part["answer"] == "invalid"}


@pytest.mark.extended
@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.torture)])
@pytest.mark.parametrize("name", SAFE)
def test_declared_guarantees_hold_under_all_faults(name, seed, run_json):
    rare = ("--interval", "2", "--fault-duration", "0.5")  # with more faults, three nodes would hardly ever serve
    code, result = run_json(*SAFE[name], *ALL_FAULTS, seed=seed, seconds=12, timing=rare)
    assert (code, result["outcome"]) == (0, "valid"), describe(result)
    assert {fault["kind"] for fault in result["faults"]} & {"clock-skew", "partition", "pause", "kill", "power"}


@pytest.mark.extended
def test_a_wall_clock_lease_is_violated_by_clock_jumps(run_json):
    timing = ("--interval", "0.3", "--fault-duration", "3")
    runs = (run_json(*WALL, seed=seed, seconds=15, timing=timing) for seed in range(1, 31))
    assert any(code == 1 and failed_checkers(result) == {"linearizability"} for code, result in runs)


def test_unconfirmed_reads_of_a_leader_that_was_isolated_are_stale(run_json):
    runs = (run_json(*LOCAL, seed=seed) for seed in range(1, 31))
    assert any(code == 1 and failed_checkers(result) == {"linearizability"} for code, result in runs)


def test_bounded_reads_violate_the_session_guarantees(run_json):
    runs = (run_json(*BOUNDED, "--max-lag-ms", "300", seed=seed) for seed in range(1, 7))
    assert any(code == 1 and "read-your-writes" in failed_checkers(result) for code, result in runs)


@pytest.mark.parametrize("election", ["raft", "paxos"])
def test_nodes_are_added_and_removed(election):
    environment = simulated(7, None)
    options = {option.name: option.default for option in SYSTEM.options}
    options |= {"members": "n1,n2,n3", "election": election, "lease": "monotonic"}

    async def scenario():
        async with environment.cluster(SYSTEM, ("n1", "n2", "n3", "n4"), options, "run") as cluster:

            async def ask(f, key=None, value=None):
                """Send a request to the leader. Returns the leader, and the error or status of its response."""
                leader = await SYSTEM.leader(cluster)
                request = {"f": f, "key": key, "value": value}
                answer = await request_once(cluster.address(leader), request, 3)
                return leader, answer.get("error", answer["status"])

            await SYSTEM.wait_ready(cluster, options, 10)
            assert (await ask("write", "x", 5))[1] == "ok"
            leader, answer = await ask("add-node", "n4")
            assert answer == "ok"
            removed = min({"n1", "n2", "n3"} - {leader})
            assert await ask("remove-node", removed) == (leader, "ok")
            status = (await request_once(cluster.address(leader), {"f": "status"}, 1))["value"]
            assert set(status["members"]) == {"n1", "n2", "n3", "n4"} - {removed}
            assert set(status["followers"]) == set(status["members"]) - {leader}
            assert await ask("write", "x", 6) == (leader, "ok")

    loop = environment.new_event_loop()
    try:
        loop.run_until_complete(scenario())
    finally:
        loop.close()


@many(least=2)
@pytest.mark.parametrize("name", SAFE)
def test_declared_guarantees_hold_for_many_seeds(name, run_json, seeds):
    for seed in seeds:
        code, result = run_json(*SAFE[name], *ALL_FAULTS, seed=seed, seconds=30)
        assert (code, result["outcome"]) == (0, "valid"), describe(result)
