"""Seeded bugs are found on the simulated environment, and nothing is found where none is seeded.

A few here, by the first seeds that show them; all of them, and more of the correct store, under the mark `torture`.
"""

import os
import subprocess
import sys

import msgspec
import pytest

from benchmarks.runs._bug_cases import CASES, SETTINGS
from splitbrain import run_plan
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.system_under_test.leader_follower.bugs import BUGS
from splitbrain.verdicts.verdict import flatten_verdicts
from tests.support import ROOT
from tests.support.seeded_bugs import build_plan
from tests.support.torture import many

QUICK = {
    "token-ignored": "read-your-writes",
    "read-without-confirmation": "linearizability",
    "ack-before-fsync": "durability",
    "cas-outside-log": "linearizability",
    "increment-outside-log": "counter",
    "dequeue-outside-log": "exactly-once",
    "lock-released-by-other": "fenced-lock",
    "lease-not-honoured": "linearizability",
    "vote-not-persisted": "replicas",
    "old-generation-counted": "linearizability",
    "snapshot-wrong-generation": "monotonic-reads",
    "changes-overlap": "linearizability",
}


def search(bug, limit):
    """The result of the first run that shows a violation, from seed 1 on; None if none does."""
    for seed in range(1, limit + 1):
        result = execute_in_scratch(prepare_test(build_plan(CASES[bug].setting, bug, seed))).result
        if result.outcome == "violation":
            return result
    return None


def run_correct(setting, seed):
    return execute_in_scratch(prepare_test(build_plan(setting, "", seed))).result


@pytest.mark.extended
@pytest.mark.parametrize("bug", QUICK)
def test_a_seeded_bug_is_found_by_the_expected_checker(bug):
    result = search(bug, 10)
    assert result is not None, BUGS[bug]
    checkers = {verdict.checker for verdict in flatten_verdicts(result.verdicts) if verdict.answer == "invalid"}
    assert QUICK[bug] in checkers
    assert f"--bug {bug}" in result.repeat


@pytest.mark.extended
@pytest.mark.parametrize("setting", SETTINGS)
def test_nothing_is_found_where_nothing_is_seeded(setting):
    result = run_correct(setting, 1)
    assert result.outcome in _expected(setting), result


def _expected(setting):
    """With corrupt reads, nodes refuse to start: so it is not verified that the fault was healed."""
    return {"untested", "valid"} if "corrupt reads" in setting else {"valid"}


def test_runs_use_the_world_of_their_setting():
    plan = build_plan("sets, corrupt reads", "", 1)
    assert run_plan(plan).digest != run_plan(msgspec.structs.replace(plan, world={})).digest


@pytest.mark.extended
def test_the_benchmark_says_what_it_found():
    command = [sys.executable, ROOT / "benchmarks/runs/seeded_bugs.py", "cas-outside-log", "--searches", "2"]
    command += ["--correct", "2", "--jobs", "1"]
    done = subprocess.run(command, capture_output=True, text=True, env={**os.environ, "PYTHONHASHSEED": "0"})
    assert done.returncode == 0, done.stdout + done.stderr
    assert "| register | linearizability | 1 (1–1) | 2 |" in done.stdout
    assert "The correct store: 2 valid." in done.stdout


@pytest.mark.torture
@pytest.mark.parametrize("bug", BUGS)
def test_every_seeded_bug_is_found(bug):
    assert search(bug, 100) is not None, BUGS[bug]


@many(least=2)
@pytest.mark.parametrize("setting", SETTINGS)
def test_nothing_is_found_on_many_seeds_where_nothing_is_seeded(setting, seeds):
    for seed in seeds:
        result = run_correct(setting, seed)
        assert result.outcome in _expected(setting), result
