"""`splitbrain shrink`, from the command to the regression test that it writes."""

import gc
import json
import signal
import tomllib
from pathlib import Path

import pytest

from splitbrain.archive.store import open_run
from splitbrain.harness.campaigns.reproducing import list_plans
from splitbrain.harness.cli import main
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.experiments import SIMULATED

PLAN = """
seed = 1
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
    { kind = "power", at_s = 2.6, duration_s = 0.1, target = "follower-1" },
    { kind = "kill", at_s = 5, duration_s = 0.2, target = "follower-1" },
]
"""


@pytest.fixture
def plan_file(tmp_path, monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_STORE", str(tmp_path / "store"))
    (tmp_path / "plan.toml").write_text(PLAN)
    return tmp_path / "plan.toml"


@pytest.fixture
def finding(plan_file, capsys):
    assert main(["run", str(plan_file)]) == 1
    capsys.readouterr()
    return open_run((plan_file.parent / "store" / "latest").resolve())


def shrink(capsys, *words):
    assert main(["shrink", "--json", "--jobs", "1", *map(str, words)]) == 1
    return json.loads(capsys.readouterr().out)


def test_a_finding_becomes_a_short_plan_that_fails_until_the_bug_is_fixed(finding, capsys):
    printed = shrink(capsys, "--time-limit", "600")
    outcome, controls = printed["counterexample"]["tried"]
    assert outcome.startswith("Reduced from 4 faults to 1: a partition that isolates the leader. Repeated, that fails")
    assert "0/4 without the partition" in controls
    assert controls in finding.report_path.read_text()

    plan_path = Path(printed["plan_file"])
    assert plan_path.read_text().startswith("# A regression test for stale-read")
    assert [fault["kind"] for fault in tomllib.loads(plan_path.read_text())["faults"]] == ["partition"]
    shrunk = open_run(Path(printed["run"]))
    assert shrunk.result().duration_ns < finding.result().duration_ns
    assert main(["replay", str(shrunk.path)]) == 0
    assert main(["run", str(plan_path)]) == 1
    assert open_run(finding.path.parents[1] / "latest").plan().faults == shrunk.plan().faults
    assert main(["run", str(plan_path), "--bug", ""]) == 0


@pytest.mark.extended
def test_a_plan_file_for_the_simulation_is_run_and_shrunk(plan_file, capsys):
    assert Path(shrink(capsys, plan_file, "--time-limit", "600")["plan_file"]).name == "shrunk.toml"


def test_a_finding_that_has_no_time_to_reproduce_is_still_a_finding(finding, capsys):
    printed = shrink(capsys, "--time-limit", "0.001")
    assert (printed["run"], printed["outcome"], printed["trials"]) == (str(finding.path), "violation", 0)
    assert printed["plan_file"] is None
    assert printed["counterexample"]["tried"] == [
        "It was not shrunk, because no trial finished. A longer --time-limit may help."
    ]


def test_a_simulated_finding_that_no_trial_reproduces_keeps_its_plan_as_the_test(finding, capsys, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.shrink.trials.guess_causes", lambda *_: [()])
    monkeypatch.setattr("splitbrain.harness.shrink.experiments.LENGTH_S_MAX", 0.0)
    monkeypatch.setattr("splitbrain.harness.shrink.trials.SIMULATED", SIMULATED._replace(runs_max=1))
    printed = shrink(capsys, "--time-limit", "600")
    assert printed["counterexample"]["tried"][0].startswith("No smaller plan failed in")
    assert printed["plan_file"] == str(finding.path / "shrunk.toml")
    assert main(["run", printed["plan_file"]]) == 1


def test_replay_alternates_between_the_plan_and_its_repeated_faults(finding):
    original, repeating, *others = list_plans(finding, prepare_test(finding.plan()))
    assert original == others[0] == finding.plan()
    assert repeating.nemesis == ("partition", "power")
    assert len(repeating.faults) > 4


def test_a_trial_omits_the_monitors_of_other_guarantees(tmp_path):
    def list_probes(name, only_for):
        test = prepare_test({"nodes": 3, "time_limit_s": 1.0, "nemesis": []})
        return {result.probe for result in execute(test, tmp_path / name, only_for=only_for).servers.probes}

    everything = list_probes("all", None)
    assert everything - list_probes("reads", {"linearizability"}) == {"agrees", "reads", "writes"}
    assert everything - list_probes("recovery", {"liveness"}) == {"agrees"}


def test_a_run_over_its_time_limit_reports_that_and_cleans_up(capfd, tmp_path):
    plan = prepare_test({"nodes": 3, "time_limit_s": 30.0}).plan
    handlers = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGPROF)]
    result = execute(prepare_test(plan), tmp_path, cpu_limit_s=0.1).result
    assert result.outcome == "harness"
    assert result.reason == "The run exceeded its limit of 0.1 CPU seconds."
    assert [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGPROF)] == handlers
    gc.collect()
    assert capfd.readouterr() == ("", "")


def test_a_run_without_a_violation_is_rejected(tmp_path, capsys):
    words = "run --seed 2 --time-limit 0.3 --nodes 3 --nemesis none"
    main([*words.split(), "--store", str(tmp_path), "--json"])
    assert main(["shrink", str(tmp_path / "latest"), "--store", str(tmp_path)]) == 254
    assert "Nothing to shrink: the run is valid, and shows no anomaly." in capsys.readouterr().err
    assert main(["shrink", "--store", str(tmp_path)]) == 254
    assert "Nothing to shrink" in capsys.readouterr().err, "without a run, it takes the latest"
