"""A forked branch of a run can be reproduced from its plan alone, in any process."""

import os
import subprocess
import sys

import msgspec
import pytest

from splitbrain.harness.campaigns.explore import branches
from splitbrain.harness.campaigns.explore.trial import Task, explore_whole
from splitbrain.harness.cli import main
from splitbrain.harness.runs import simulated as judged
from splitbrain.harness.runs.simulated import run_judged
from splitbrain.harness.shrink.keeping import keep_run
from splitbrain.harness.testing import plan_from

PLAN = plan_from(
    {
        "nodes": 3,
        "concurrency": 3,
        "rate": 60.0,
        "time_limit_s": 0.8,
        "quiet_s": 0.2,
        "seed": 3,
        "options": {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300},
    }
)


@pytest.fixture(scope="module")
def findings(tmp_path_factory):
    folder, fork, pids = tmp_path_factory.mktemp("memory"), os.fork, []

    def forked():
        pids.append(fork())
        return pids[-1]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fork", forked)
        for module in (judged, branches):
            patch.setattr(module, "in_memory", lambda: folder)
        results = explore_whole(Task(PLAN, ("partition", "kill"), "isolate-leader", twice=True, branches=2))
    assert not list(folder.iterdir()), "folders were left behind"
    assert len(pids) == len(results) - 1
    for pid in pids:
        with pytest.raises(ChildProcessError):  # nor was a process
            os.waitpid(pid, os.WNOHANG)
    return results


def test_a_run_and_its_branches_are_the_same_when_run_alone(findings):
    trunk, *others = findings
    assert trunk.branch == "" and trunk.differs == "" and 2 <= len(others) <= 6
    assert [finding.branch for finding in others] == [f"b{number}" for number in range(len(others))]
    assert all(finding.compared and finding.differs == "" and finding.outcome != "harness" for finding in others)
    assert len({finding.digests for finding in findings}) == len(findings)


def test_branches_are_equal_before_their_turn_and_differ_after(findings):
    trunk, first, *_ = findings
    runs = [run_judged(finding.plan) for finding in (trunk, first)]
    turn_ns = int(first.plan.world["turns"].split(":")[0]) - runs[0].started_ns
    before = [[op for op in run.history.events if op.time <= turn_ns] for run in runs]
    after = [[op for op in run.history.events if op.time > turn_ns] for run in runs]
    assert before[0] == before[1] and before[0]
    assert after[0] != after[1]


def test_a_kept_branch_is_replayed_in_another_process(findings, tmp_path):
    run = keep_run(tmp_path, findings[1].plan)
    command = [
        sys.executable,
        "-c",
        "import sys; from splitbrain.harness.cli import main; sys.exit(main())",
        "replay",
        str(run.path),
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0 and "the same run again" in done.stdout, done.stdout + done.stderr


def test_branches_are_counted_apart_from_the_runs(tmp_path, capsys):
    command = "hunt --nodes 3 --time-limit 1 --nemesis kill --heartbeat-ms 20 --election-timeout-ms 100"
    assert main([*command.split(), "--seeds", "1..2", "--branch", "1", "--json", "--store", str(tmp_path)]) == 0
    report = msgspec.json.decode(capsys.readouterr().out)
    assert report["runs"] == 2 and 1 <= report["branches"] <= 6 and report["branches_failed"] == 0
    assert sum(report["outcomes"].values()) == 2
