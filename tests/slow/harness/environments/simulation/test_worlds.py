"""Whole runs of the store in non-default worlds: chosen on the command line, and checked twice."""

import json

import pytest

from splitbrain import run_plan
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRun
from splitbrain.harness.cli import main
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.observations.faults import fault_windows
from splitbrain.system_under_test.leader_follower.server import server
from tests.support.campaigns import make_here
from tests.support.torture import many

HARD = (  # in alphabetical order, as a repeated command has it
    "delay=heavy-tail,loss=0.02,names=subset,offset_ms=500,recovery_crashes=0.3,scheduler=random,"
    "survivors=subset,torn=sector"
)
FAST = ("--nodes", "3", "--time-limit", "4", "--interval", "1", "--fault-duration", "1", "--quiet-period", "3")
FAULTS = ("--nemesis", "partition,kill,power,pause,clock-skew", "--combine")


@pytest.fixture
def run_command(tmp_path, capsys):
    """Run the command, and return its exit code and what it printed as JSON."""

    def run(*words):
        capsys.readouterr()
        code = main(["run", "--on", "sim", *FAST, *words, "--store", str(tmp_path / "store"), "--json"])
        return code, json.loads(capsys.readouterr().out)

    return run


@pytest.mark.extended
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_the_store_satisfies_its_guarantees_in_a_hard_world(seed, run_command):
    rare = (
        "--time-limit",
        "12",
        "--interval",
        "2",
        "--fault-duration",
        "0.5",
    )  # more often, and the cluster is mostly down
    code, result = run_command("--world", HARD, *FAULTS, *rare, "--seed", str(seed))
    assert (code, result["outcome"]) == (0, "valid"), (result["repeat"], result["reason"])
    assert f"--world {HARD}" in result["repeat"]


@pytest.mark.extended
def test_a_seed_injects_the_same_faults_whatever_the_scheduler(run_command):
    faults = []
    for scheduler in ("fifo", "random", "pct"):
        _, result = run_command("--world", f"scheduler={scheduler}", "--nemesis", "kill,partition,pause", "--seed", "3")
        faults.append([(fault["kind"], fault["start_ns"]) for fault in result["faults"]])
    assert len(faults[0]) > 1
    assert faults[0] == faults[1] == faults[2]


@many(least=2, each=3)
def test_the_store_satisfies_its_guarantees_in_hard_worlds_for_many_seeds(run_command, seeds):
    for seed in seeds:
        for scheduler in ("fifo", "random", "pct"):
            words = ("--world", HARD.replace("scheduler=random", f"scheduler={scheduler}"), *FAULTS)
            code, result = run_command(*words, "--seed", str(seed))
            assert result["outcome"] not in ("violation", "harness"), (result["repeat"], result["reason"])
            assert code in (0, 2)


@pytest.mark.extended
def test_guarantees_are_violated_outside_the_fault_model(run_command):
    """Disks that lie about syncs lose acknowledged writes when the power fails."""
    words = ("--world", "lying_syncs=1", "--nemesis", "power", "--target", "all")
    results = [run_command(*words, "--seed", str(seed))[1] for seed in range(1, 5)]
    broken = set()
    for result in results:
        broken.update(verdict["checker"] for verdict in result["verdicts"] if verdict["answer"] == "invalid")
    assert broken & {"linearizability", "durability"}


def test_a_hunt_names_the_first_step_that_differs_though_no_client_saw_it(monkeypatch):
    count = [0]
    real = server.NodeServer._reply

    def leaking(self, connection, answer):
        count[0] += 1
        real(self, connection, {**answer, "leak": "x" * (count[0] // 100)})

    monkeypatch.setattr(server.NodeServer, "_reply", leaking)
    plan = prepare_test(
        {"nodes": 3, "concurrency": 3, "rate": 60.0, "time_limit_s": 3.0, "quiet_s": 0.2, "seed": 3}
    ).plan
    finding = make_here(HuntRun(name="leak", plan=plan, checks_determinism=True)).facts
    assert finding.difference.startswith("At event ")
    assert "first run" in finding.difference
    assert "n" in finding.difference


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--world", "schedular=random"), "A simulated world has no 'schedular'. Did you mean 'scheduler'?"),
        (("--world", "loss=1.5"), "The simulated world's loss must be from 0 to 1, found 1.5."),
        (("--world", "loss"), "must be comma-separated name=value pairs, not 'loss'"),
    ],
)
def test_an_invalid_world_is_rejected_before_anything_starts(words, message, tmp_path, capsys):
    assert main(["run", *words, "--store", str(tmp_path)]) == 254
    assert message in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


LEASE = {
    "nodes": 3,
    "concurrency": 6,
    "rate": 200.0,
    "time_limit_s": 4.0,
    "quiet_s": 0.3,
    "nemesis": ("partition",),
    "target": "leader",
    "interval_s": 0.3,
    "duration_s": 1.2,
    "seed": 9,
    "options": {
        "heartbeat_ms": 20,
        "election_timeout_ms": 100,
        "wait_ms": 300,
        "read": "lease",
        "lease": "monotonic",
        "lease_ms": 400,
        "drift_ppm": 1000,
    },
}


def test_a_lease_holds_while_monotonic_clocks_drift_as_it_assumes_and_is_violated_if_they_drift_more():
    assert run_plan({**LEASE, "world": {"drift_ppm": 1000.0}}).anomalies() == []
    anomalies = run_plan({**LEASE, "world": {"drift_ppm": 300_000.0}}).anomalies()
    broken = {(anomaly.guarantee, anomaly.name) for anomaly in anomalies}
    assert ("linearizability", "stale-read") in broken


@pytest.mark.extended
def test_partitions_that_are_healed_on_slow_links_are_known_to_be_healed():
    plan = {"nodes": 3, "concurrency": 4, "rate": 60.0, "time_limit_s": 4.0, "quiet_s": 0.5, "combine": True}
    kinds = {"nemesis": ("partition", "packet"), "interval_s": 0.4, "duration_s": 0.7}
    options = {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300}
    healed = []
    for seed in range(12):
        checked = run_plan({**plan, **kinds, "seed": seed, "options": options})
        windows = fault_windows(checked.history.events)
        assert not checked.anomalies(), seed
        assert all(window.healed_proven for window in windows), seed
        shaped = [window for window in windows if window.kind == "packet" and "delay" in window.detail]
        partitions = [window for window in windows if window.kind == "partition"]
        for partition in partitions:
            if any(slow.start_ns < partition.stop_ns < slow.stop_ns for slow in shaped):
                healed.append(partition)
    assert healed
    assert all("all pass again" in " ".join(window.evidence) for window in healed)
