"""Every time, node, value and count in a counterexample can be derived from the files of its run."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from benchmarks.runs._bug_cases import CASES, BugSetting
from splitbrain.archive.store import Run
from splitbrain.harness.cli import main
from splitbrain.harness.publishing.saving import write_result
from splitbrain.harness.runs.cpu_limit import choose_limit_s
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan import Plan
from tests.support.counterexample_facts import find_false_claims
from tests.support.seeded_bugs import build_plan

WEAK = {
    "async, leader partitioned": ("register", {"replication": "async"}, ("partition",), "leader"),
    "async, leader killed": ("register", {"replication": "async"}, ("kill",), "leader"),
    "async, halves": ("register", {"replication": "async"}, ("partition",), "random"),
    "async sessions": ("session", {"replication": "async"}, ("partition", "pause"), "leader"),
    "async transactions": ("txn", {"replication": "async"}, ("partition",), "leader"),
    "async locks": ("lock", {"replication": "async"}, ("partition",), "leader"),
    "async queues": ("queue", {"replication": "async"}, ("partition",), "leader"),
    "async sets": ("set", {"replication": "async"}, ("partition",), "leader"),
    "async counters": ("counter", {"replication": "async"}, ("partition",), "leader"),
    "never synced": ("register", {"fsync": "never"}, ("power",), "majority"),
    "reads of followers": ("register", {"read": "follower"}, ("partition",), "leader"),
    "reads of old leaders": ("register", {"read": "leader-local"}, ("partition", "pause"), "leader"),
}
"""Configurations that do not guarantee what is checked: workload, options, faults, target."""


def weak_plans(seeds: range) -> Iterator[tuple[str, Plan]]:
    for name, (workload, options, nemesis, target) in WEAK.items():
        setting = BugSetting(workload, nemesis=nemesis, target=target, options=tuple(options.items()), time_limit_s=5.0)
        for seed in seeds:
            yield f"{name}, seed {seed}", prepare_test(setting.as_fields("", seed)).plan


def seeded_plans(seeds: range) -> Iterator[tuple[str, Plan]]:
    for name, case in CASES.items():
        for seed in seeds:
            yield f"{name}, seed {seed}", build_plan(case.setting, name, seed)


def check_counterexample(plan: Plan, directory: Path) -> tuple[Any, list[str]]:
    """Run a plan. Returns its outcome, and the false claims of its counterexample."""
    directory.mkdir()
    run = Run(directory)
    finished = execute(prepare_test(plan), directory, cpu_limit_s=choose_limit_s(plan))
    if finished.exact is None:  # a seeded bug may keep the cluster from starting
        return "failed", []
    result, _ = write_result(run, finished.result)
    if result.outcome != "violation":
        return result.outcome, []
    return result.outcome, find_false_claims(directory)


@pytest.mark.parametrize("name", WEAK)
def test_a_counterexample_says_only_what_the_files_show(name: str, tmp_path: Path) -> None:
    plan = next(plan for label, plan in weak_plans(range(3, 4)) if label.startswith(name))
    outcome, wrong = check_counterexample(plan, tmp_path / "run")
    assert not wrong, "\n".join(wrong)
    assert outcome in ("violation", "valid")
    if outcome == "violation" and name.startswith("async"):
        assert "Expected with --replication async" in (tmp_path / "run" / "counterexample.json").read_text(
            encoding="utf-8"
        )


@pytest.mark.parametrize(
    ("bug", "seed", "steps"),
    [
        ("longest-log-wins", 2, ("n1 is elected; its log lacks 254",)),
    ],
)
def test_a_counterexample_reaches_to_the_operation_that_shows_the_bug(
    bug: str, seed: int, steps: tuple[str, ...], tmp_path: Path
) -> None:
    """After a write without a response, that is a read of its value."""
    plan = build_plan(CASES[bug].setting, bug, seed)
    assert check_counterexample(plan, tmp_path / "run") == ("violation", [])
    counterexample = (tmp_path / "run" / "counterexample.json").read_text(encoding="utf-8")
    assert [step for step in steps if step not in counterexample] == []


@pytest.mark.torture
def test_the_counterexamples_of_more_than_a_hundred_failed_runs_are_true(tmp_path: Path) -> None:
    failed = 0
    problems = []
    for number, (name, plan) in enumerate([*weak_plans(range(1, 13)), *seeded_plans(range(1, 7))]):
        outcome, false_claims = check_counterexample(plan, tmp_path / str(number))
        if outcome == "violation":
            failed += 1
        problems += [f"{name}: {claim}" for claim in false_claims]
    assert not problems, "\n".join(problems)
    assert failed >= 100


def test_checking_a_run_again_gives_the_same_counterexample(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = shlex.split("--nemesis partition --target leader --time-limit 8 --seed 11 --replication async")
    assert main(["run", *words, "--store", str(tmp_path)]) == 1
    printed = capsys.readouterr().out
    run = (tmp_path / "latest").resolve()
    before = {name: (run / name).read_bytes() for name in ("counterexample.json", "verdict.json")}
    (run / "counterexample.json").unlink()
    assert main(["check", str(tmp_path / "latest")]) == 1
    assert capsys.readouterr().out == printed
    assert before == {name: (run / name).read_bytes() for name in before}
    assert 6 <= len(printed.splitlines()) <= 30
    assert "Lost writes" in printed
