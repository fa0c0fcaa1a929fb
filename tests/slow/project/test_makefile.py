"""The Makefile's help lists its targets, and `make demo` behaves as documented."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.archive.store import Run, find_runs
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
    parts = {"test-clusters", "test-browser", "test-simulations"}
    assert shown == TARGETS - {"develop", "slow-beside-system", "simulations-beside-real-time", *parts}


def test_every_target_is_phony() -> None:
    phony = re.findall(r"^\.PHONY: (.*)$", MAKEFILE, re.MULTILINE)
    assert set(" ".join(phony).split()) == TARGETS


@pytest.mark.parametrize("target", ["test-core", pytest.param("test-all", marks=pytest.mark.extended)])
def test_ci_runs_each_of_its_tests_once(target: str, tmp_path: Path) -> None:
    """Each call of pytest that make would make, on a project with one test for each tier and combination of marks."""
    tests = {
        "fast": ["plain"],
        "slow": ["plain", "real_time", "extended", "extended_and_real_time"],
        "slow/workloads": ["plain", "real_time"],
        "system": ["plain", "real_time", "browser", "browser_and_real_time", "extended", "extended_and_browser"],
    }
    expected = []
    for tier, names in tests.items():
        source = "import pytest\n"
        for name in names:
            source += "".join(f"@pytest.mark.{mark}\n" for mark in name.split("_and_"))
            source += f"def test_{name}(): pass\n"
            if target == "test-all" or "extended" not in name:
                expected.append(f"tests/{tier}/test_{Path(tier).name}.py::test_{name}")
        (tmp_path / "tests" / tier).mkdir(parents=True)
        (tmp_path / "tests" / tier / f"test_{Path(tier).name}.py").write_text(source)

    in_container = make("--dry-run", "test")
    on_host = make("--dry-run", "--assume-old=test", target)
    collected = []
    for arguments in re.findall(r"-m pytest ([^;&\n]*)", in_container + on_host):
        words = [sys.executable, "-m", "pytest", *shlex.split(arguments), "--collect-only", "-q", "-W", "ignore"]
        done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=True)
        collected += [line for line in done.stdout.splitlines() if "::" in line]
    assert sorted(collected) == sorted(expected)


def list_readme_output() -> list[str]:
    """The lines of both runs that README.md quotes."""
    blocks = re.findall(
        r"^    (?:VALID|VIOLATION) .*\n(?:(?:    .*)?\n)+?(?=\S)", text(Path("README.md")), re.MULTILINE
    )
    assert len(blocks) == 2
    return [line.removeprefix("    ") for block in blocks for line in block.splitlines()]


@pytest.mark.extended
def test_the_demo_satisfies_one_guarantee_and_violates_one_as_documented(tmp_path: Path) -> None:
    (command,) = [line for line in make("--dry-run", "demo").splitlines() if "bin/splitbrain" in line]
    words = [*SPLITBRAIN, *shlex.split(command)[1:]]
    environment = {**os.environ, "COLUMNS": "80"}
    done = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=DEMO_S)
    assert done.returncode == 0, done.stdout + done.stderr
    runs = [Run(directory) for directory in find_runs(tmp_path / "store")]
    outcomes = {run.plan().options["replication"]: run.result().outcome for run in runs}
    assert outcomes == {"quorum": "valid", "async": "violation"}
    for run in runs:
        assert run.result().faults and all(fault.proven for fault in run.result().faults)
        assert run.report_path.stat().st_size > 0
        assert {fault.kind for fault in run.result().faults} == {"partition", "clock-skew"}
    assert [line for line in list_readme_output() if line not in done.stdout.splitlines()] == [], done.stdout
