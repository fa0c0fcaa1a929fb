"""What `splitbrain` offers by itself, and that a project may have directories named like ours."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import splitbrain


def test_every_public_name_exists() -> None:
    assert {name for name in splitbrain.__all__ if getattr(splitbrain, name) is None} == set()


@pytest.mark.extended
def test_a_project_may_have_packages_with_the_same_names_as_ours(tmp_path: Path) -> None:
    for name in ("harness", "checkers", "reports", "workloads"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("mine = True\n", encoding="utf-8")
    (tmp_path / "test_mine.py").write_text(
        "import harness\nfrom splitbrain import simulate\n\n\n"
        "@simulate(nodes=3, time_limit_s=0.2, nemesis=(), seeds=1)\ndef test_both(checked):\n"
        "    assert harness.mine\n    checked.assert_valid()\n",
        encoding="utf-8",
    )
    run = "import sys; from splitbrain.harness.cli import main; sys.exit(main())"
    for words in (["-m", "pytest", "-q"], ["-c", run, "run", "--seed", "1", "--time-limit", "2", "--nemesis", "none"]):
        done = subprocess.run([sys.executable, *words], cwd=tmp_path, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
