"""The Makefile's help lists its targets, and `make demo` behaves as documented."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.archive.store import Run
from tests.support import ROOT
from tests.support.documents import text

MAKEFILE = (ROOT / "Makefile").read_text(encoding="utf-8")
TARGETS = set(re.findall(r"^([a-z-]+):", MAKEFILE, re.MULTILINE))
SPLITBRAIN = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
DEMO_S = 300


def make(*words: str) -> str:
    return subprocess.run(["make", *words], cwd=ROOT, capture_output=True, text=True, timeout=300, check=True).stdout


def test_help_names_every_target_that_people_use() -> None:
    shown = set(re.findall(r"^make ([a-z-]+)", make("help"), re.MULTILINE))
    assert shown == TARGETS - {"develop", "slow-beside-system"}


def test_every_target_is_phony() -> None:
    phony = re.findall(r"^\.PHONY: (.*)$", MAKEFILE, re.MULTILINE)
    assert set(" ".join(phony).split()) == TARGETS


def test_the_gate_runs_every_test_once(tmp_path: Path) -> None:
    """Each call of pytest that make would make, on a project with one test for each tier and combination of marks."""
    tests = {
        "fast": ["plain"],
        "slow": ["plain", "real_time"],
        "system": ["plain", "real_time", "browser", "browser_and_real_time"],
    }
    expected = []
    for tier, names in tests.items():
        source = "import pytest\n"
        for name in names:
            source += "".join(f"@pytest.mark.{mark}\n" for mark in name.split("_and_"))
            source += f"def test_{name}(): pass\n"
            expected.append(f"tests/{tier}/test_{tier}.py::test_{name}")
        (tmp_path / "tests" / tier).mkdir(parents=True)
        (tmp_path / "tests" / tier / f"test_{tier}.py").write_text(source)

    collected = []
    for arguments in re.findall(r"-m pytest ([^;&\n]*)", make("--dry-run", "test", "test-all")):
        words = [sys.executable, "-m", "pytest", *shlex.split(arguments), "--collect-only", "-q", "-W", "ignore"]
        done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=True)
        collected += [line for line in done.stdout.splitlines() if "::" in line]
    assert sorted(collected) == sorted(expected)


def demo_arguments() -> list[list[str]]:
    """Arguments of each `splitbrain run` of the demonstration, as make would run it."""
    lines = [line.partition(";")[0] for line in make("--dry-run", "demo").splitlines() if "splitbrain run" in line]
    return [shlex.split(line)[1:] for line in lines]


def test_the_demonstration_has_a_promise_kept_and_a_promise_broken() -> None:
    assert [words[-1] for words in demo_arguments()] == ["quorum", "async"]


def readme_output() -> str:
    """The output of the second run, as README.md quotes it."""
    block = re.search(r"^    VIOLATION .*\n(?:(?:    .*)?\n)+?(?=\S)", text(Path("README.md")), re.MULTILINE)
    assert block, "README.md shows no verdict"
    return re.sub(r"^    ", "", block[0], flags=re.MULTILINE).strip()


@pytest.mark.parametrize(("index", "code", "outcome"), [(0, 0, "valid"), (1, 1, "violation")], ids=["kept", "broken"])
def test_the_demo_has_the_documented_outcome(index: int, code: int, outcome: str, tmp_path: Path) -> None:
    words = [*SPLITBRAIN, *demo_arguments()[index]]
    environment = {**os.environ, "COLUMNS": "80"}
    done = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=DEMO_S)
    run = Run(tmp_path / "store" / "latest")
    assert (done.returncode, run.result().outcome) == (code, outcome), done.stdout + done.stderr
    assert run.result().faults and all(fault.proven for fault in run.result().faults)
    assert run.report_path.stat().st_size > 0
    if outcome == "violation":
        assert readme_output() == done.stdout.strip(), f"README.md shows another end than:\n{done.stdout}"
