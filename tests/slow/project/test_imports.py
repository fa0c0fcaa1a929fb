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
    directory = tmp_path_factory.mktemp("imports")
    shutil.copytree(ROOT / "splitbrain", directory / "splitbrain", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", directory)
    return directory


@pytest.mark.extended
@pytest.mark.parametrize(
    ("module", "imported", "contract"),
    [
        ("history/op.py", "splitbrain.harness.cli", "Imports go down"),
        ("reports/text.py", "splitbrain.workloads.register", "Imports go down"),
        ("harness/clients/http.py", "splitbrain.harness.products.tls", "Inside the harness"),
        ("harness/environments/linux/host.py", "docker", "Environments without containers"),
        ("checkers/core/compose.py", "splitbrain.generator", "Checkers know histories"),
        ("system_under_test/etcd.py", "splitbrain.checkers.core.compose", "A system under test"),
        ("harness/analysis/analyze.py", "splitbrain.reports.text", "The analysis decides"),
        ("reports/text.py", "splitbrain.checkers.sessions", "Reports show verdicts"),
        ("checkers/certificates/sessions.py", "splitbrain.checkers.sessions.arrange", "A verifier"),
        ("checkers/certificates/sessions.py", "numpy", "A verifier"),
        ("history/op.py", "redis", "Only the systems under test"),
        ("reports/text.py", "harness.runs", "Modules are imported as"),
        ("history/op.py", "splitbrain.history.history", "Imports form no cycle"),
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


USE_CHECKERS = """
import sys
from importlib.metadata import entry_points
from pathlib import Path

from splitbrain import Budget, Linearizability
from splitbrain.formats.reader import read_history

for point in (*entry_points(group="splitbrain.checkers"), *entry_points(group="splitbrain.models")):
    if point.module.startswith("splitbrain.checkers"):
        point.load()
history = read_history(Path("history.jsonl"))
checker = Linearizability()
verdict = checker.check(history, Budget(60))
checker.verify(history, verdict)
print(verdict.answer, [name for name in sys.modules if name.startswith("splitbrain.harness")])
"""


def test_using_the_checkers_loads_nothing_of_the_harness(tmp_path: Path) -> None:
    """import-linter does not see what is loaded by name, such as entry points."""
    (tmp_path / "history.jsonl").write_text(
        '{"process": 0, "type": "invoke", "f": "write", "value": 1}\n'
        '{"process": 0, "type": "ok", "f": "write", "value": 1}\n'
        '{"process": "nemesis", "type": "info", "f": "kill", "value": ["n1"]}\n'
        '{"process": 0, "type": "invoke", "f": "read", "value": null}\n'
        '{"process": 0, "type": "ok", "f": "read", "value": 2}\n'
    )
    done = subprocess.run(
        [sys.executable, "-c", USE_CHECKERS], cwd=tmp_path, capture_output=True, text=True, timeout=300
    )
    assert done.stdout == "invalid []\n", done.stderr
