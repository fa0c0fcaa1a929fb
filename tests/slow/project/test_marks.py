"""A test that needs Docker, a browser or a corpus is skipped by name, or fails where it is required: never lost."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support import ROOT

TESTS = """
import pytest

@pytest.mark.docker
def test_containers(): pass

@pytest.mark.corpus
def test_recorded(): pass

@pytest.mark.torture
def test_for_minutes(): pass

@pytest.mark.browser
def test_that_skips_itself(): pytest.skip("no mood")

@pytest.mark.docker
@pytest.mark.xfail(reason="known")
def test_known_to_fail(): assert False

def test_plain(): pass
"""


def copy_hooks(directory: Path) -> None:
    """Make the directory a project with our settings and hooks, and no tests."""
    (directory / "tests" / "support").mkdir(parents=True, exist_ok=True)
    for name in ("__init__.py", "conftest.py", "support/__init__.py", "support/bare_host.py", "support/torture.py"):
        shutil.copy(ROOT / "tests" / name, directory / "tests" / name)
    shutil.copy(ROOT / "pyproject.toml", directory)


def run_pytest(directory: Path, **variables: str) -> tuple[int, str]:
    """Exit code and output of a session with our conftest, on a machine that has a browser and nothing else."""
    copy_hooks(directory)
    (directory / "tests" / "test_needs.py").write_text(TESTS)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SPLITBRAIN_")}
    missing = {"DOCKER_HOST": f"unix://{directory}/none", "SPLITBRAIN_CORPUS": f"{directory}/none"}
    environment |= missing | {"SPLITBRAIN_CHROMIUM": sys.executable} | variables
    words = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--no-fold-skipped"]
    done = subprocess.run(words, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)
    return done.returncode, done.stdout


def test_a_test_without_its_resource_is_skipped_by_name_with_the_reason(tmp_path: Path) -> None:
    code, printed = run_pytest(tmp_path)
    assert code == 0
    assert "1 passed, 4 skipped, 1 deselected" in printed
    for name, reason in {
        "test_containers": "no Docker engine answers",
        "test_recorded": "no recorded histories at",
        "test_that_skips_itself": "no mood",
    }.items():
        assert any(name in line and reason in line for line in printed.splitlines()), printed


def test_a_skip_is_a_failure_where_none_is_allowed_except_for_the_corpus(tmp_path: Path) -> None:
    code, printed = run_pytest(tmp_path, SPLITBRAIN_NO_SKIPS="1")
    assert code == 1
    assert "no test may be skipped here" in printed
    outcomes = {"test_containers": "ERROR", "test_that_skips_itself": "FAILED", "test_recorded": "SKIPPED"}
    for name, outcome in outcomes.items():
        assert any(line.startswith(outcome) and name in line for line in printed.splitlines()), printed
