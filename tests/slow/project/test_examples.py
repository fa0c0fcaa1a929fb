"""The examples run as they stand. The commands of examples/README.md are run with those of the other documents."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from splitbrain.formats.reader import read_history
from splitbrain.plan import Plan, read_plan
from tests.support import ROOT

PROGRAMS = sorted(path for path in (ROOT / "examples").glob("*.py") if "__main__" in path.read_text())


def test_there_are_programs() -> None:
    assert PROGRAMS


def output_of(path: Path, directory: Path) -> list[str]:
    words = [sys.executable, "-W", "error", str(path)]
    done = subprocess.run(words, cwd=directory, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("path", PROGRAMS, ids=lambda path: path.name)
def test_a_program_runs_and_prints_the_same_each_time(path: Path, tmp_path: Path) -> None:
    first = output_of(path, tmp_path)
    assert first
    assert output_of(path, tmp_path) == first


def test_the_simulated_generator_shows_what_its_docstring_describes(tmp_path: Path) -> None:
    lines = output_of(ROOT / "examples" / "simulate_a_generator.py", tmp_path)
    (timed_out,) = [number for number, line in enumerate(lines) if "timeout" in line]
    assert "process 1  info    write" in lines[timed_out]
    assert not [line for line in lines[timed_out + 1 :] if "process 1 " in line]
    assert [line for line in lines[timed_out + 1 :] if "process 4 " in line]


def test_the_example_plan_differs_from_the_defaults() -> None:
    plan = read_plan(ROOT / "examples" / "plan.toml")
    default = Plan()
    differs = {name for name in Plan.__struct_fields__ if getattr(plan, name) != getattr(default, name)}
    assert differs >= {"target", "seed", "options"}


def test_the_plan_of_all_faults_combines_them_and_limits_recovery_time() -> None:
    plan = read_plan(ROOT / "examples" / "all-faults.toml")
    assert len(plan.nemesis) >= 4
    assert plan.combine
    assert plan.options["recovery_limit"]
    assert (plan.options["replication"], plan.options["fsync"]) == ("quorum", "always")


def test_the_indices_and_processes_of_the_histories_are_in_order() -> None:
    """They are models for others to copy, so they are stricter than the reader."""
    for path in sorted((ROOT / "examples" / "histories").glob("*.jsonl")):
        if path.name in ("broken-line.jsonl", "cart.jsonl"):  # the second is an application's log
            continue
        lines = path.read_bytes().splitlines()
        events = read_history(path).events
        assert [msgspec.json.decode(line)["index"] for line in lines[1:]] == list(range(len(events)))
        times = [event.time for event in events]
        assert times == sorted(times)
