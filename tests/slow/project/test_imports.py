"""The contracts for import-linter catch what they are meant to catch; `make lint` applies them to the project."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("imports")
    shutil.copytree(ROOT / "splitbrain", folder / "splitbrain", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", folder)
    return folder


@pytest.mark.parametrize(
    ("module", "imported", "contract"),
    [
        ("splitbrain/history/op.py", "splitbrain.harness.cli", "Imports go down"),
        ("reports/text.py", "splitbrain.workloads.register", "Imports go down"),
        ("checkers/core/compose.py", "splitbrain.harness.faults", "Checkers know histories"),
        ("system_under_test/etcd.py", "splitbrain.checkers.core.compose", "A system under test"),
        ("harness/judging/judge.py", "splitbrain.reports.text", "The judge decides"),
        ("reports/text.py", "splitbrain.checkers.sessions", "Reports show verdicts"),
        ("checkers/certificates/sessions.py", "splitbrain.checkers.sessions.arrange", "A verifier"),
        ("checkers/certificates/sessions.py", "numpy", "A verifier"),
        ("splitbrain/history/op.py", "redis", "Only the systems under test"),
        ("reports/text.py", "harness.runs", "Modules are imported as"),
        ("splitbrain/history/op.py", "splitbrain.history.reader", "Imports form no cycle"),
    ],
)
def test_a_forbidden_import_is_caught_even_in_a_function(copy: Path, module: str, imported: str, contract: str) -> None:
    path = copy / "splitbrain" / module
    original = path.read_text(encoding="utf-8")
    path.write_text(f"{original}\n\ndef hidden():\n    import {imported}\n", encoding="utf-8")
    try:
        words = [Path(sys.executable).with_name("lint-imports"), "--no-cache"]
        environment = os.environ | {"COLUMNS": "200"}
        done = subprocess.run(words, cwd=copy, env=environment, capture_output=True, text=True, timeout=300)
    finally:
        path.write_text(original, encoding="utf-8")
    assert done.returncode == 1
    assert any(line.startswith(contract) and "BROKEN" in line for line in done.stdout.splitlines()), done.stdout
