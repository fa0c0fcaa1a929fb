"""The plan files of examples/ in several environments: the same file, the same verdict, the same kinds of evidence."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from splitbrain.formats.reader import read_history
from splitbrain.harness.cli import main
from splitbrain.history.op import Op
from tests.support import ROOT
from tests.support.fault_evidence import assert_faults_are_proven
from tests.support.ssh_hosts import ssh_hosts

pytestmark = pytest.mark.extended

EXAMPLES = ROOT / "examples"
CONTAINERS = pytest.param("docker", marks=pytest.mark.docker)
Run = Callable[..., tuple[int, dict[str, Any], list[Op]]]


@pytest.fixture
def run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Iterator[Run]:
    """Runs a plan file; returns exit code, result and history."""

    def go(plan: str, *words: str) -> tuple[int, dict[str, Any], list[Op]]:
        capsys.readouterr()
        code = main(["run", str(EXAMPLES / plan), *words, "--json", "--store", str(tmp_path / "store")])
        result = json.loads(capsys.readouterr().out)
        return code, result, list(read_history(Path(result["run"])).events)

    yield go


@pytest.mark.parametrize("environment", ["sim", CONTAINERS, pytest.param("ssh", marks=pytest.mark.docker)])
def test_the_same_plan_runs_on_every_environment(environment: str, run: Run, tmp_path: Path) -> None:
    short = ("--time-limit", "10", "--quiet-period", "2")
    if environment == "ssh":
        with ssh_hosts(tmp_path, [f"n{number}" for number in range(1, 6)]) as machines:
            code, result, _ = run("plan.toml", "--on", "ssh", *short, *machines.flags())
    else:
        code, result, _ = run("plan.toml", "--on", environment, *short)
    assert (code, result["outcome"]) == (0, "valid"), (result["reason"], result["verdicts"])
    assert (result["plan"]["on"], result["plan"]["nodes"]) == (environment, 5)
    assert {fault["kind"] for fault in result["faults"]} == {"partition", "kill"}
    assert_faults_are_proven(result)
    for fault in result["faults"]:
        assert fault["roles"] == ["leader"]


def clocks(evidence: str) -> dict[str, int]:
    """Parse the clock offsets, in ms, from a fault's evidence."""
    return {node: int(ms) for node, ms in re.findall(r"(n\d) ([+-]\d+) ms", evidence)}


@pytest.mark.parametrize("environment", ["sim", CONTAINERS])
@pytest.mark.real_time
def test_one_clock_that_jumps_makes_lease_reads_stale_and_no_other_clock_moves(environment: str, run: Run) -> None:
    began = time.time() - time.monotonic()
    code, result, events = run("stale-lease.toml", "--on", environment)
    moved_s = time.time() - time.monotonic() - began
    assert (code, result["outcome"]) == (1, "violation"), (result["reason"], result["verdicts"])
    broken = [verdict["checker"] for verdict in result["verdicts"] if verdict["answer"] == "invalid"]
    assert broken == ["linearizability"]
    assert "election" in [moment["form"] for moment in result["counterexample"]["moments"]]
    assert_faults_are_proven(result)
    [jump, reset] = [op.value for op in events if op.type == "ok" and op.f in ("start-clock-skew", "stop-clock-skew")]
    (wrong,) = jump["nodes"]
    assert jump["roles"] == ["follower"]
    now, before, others = (clocks(part) for part in jump["evidence"].split(";"))
    assert now[wrong] == pytest.approx(10_000, abs=20)
    assert before[wrong] == pytest.approx(0, abs=20)
    assert set(others) == {"n1", "n2", "n3"} - {wrong}
    still, _, rest = (clocks(part) for part in reset["evidence"].split(";"))
    assert max(map(abs, [*others.values(), *still.values(), *rest.values()])) <= 20
    assert abs(moved_s) < 0.02


@pytest.mark.parametrize("words", [("--lease", "monotonic"), ("--read", "leader")])
def test_without_a_lease_on_a_wall_clock_the_same_plan_is_valid(words: tuple[str, str], run: Run) -> None:
    code, result, _ = run("stale-lease.toml", *words)
    assert (code, result["outcome"]) == (0, "valid")
    assert len(result["faults"]) == 3
