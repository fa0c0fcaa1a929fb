"""Commands with worker processes, in a directory that holds untrusted files."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.extended

SHORT_RUN = ["--nodes", "3", "--nemesis", "none", "--time-limit", "0.5", "--quiet-period", "0.2", "--seed", "1"]
POOL = """from splitbrain.base.workers import open_pool
with open_pool(1) as pool:
    assert pool.submit(abs, -1).result() == 1
"""
FULL_DISK = """from splitbrain.base.errors import StoreError
from splitbrain.harness.publishing import saving
from splitbrain.system_under_test.leader_follower.system import SYSTEM
def fail(*_):
    raise StoreError("No space left on device.")
saving.write_reports = fail
"""


def run_python(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, timeout=120)


def test_no_process_imports_from_the_working_directory(tmp_path):
    for module in ("multiprocessing", "msgspec", "argparse"):
        (tmp_path / f"{module}.py").write_text("open('executed', 'w').close()")
    assert run_python(tmp_path, "-E", "-m", "splitbrain", "run", *SHORT_RUN, "--runs", "1").returncode == 0
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "__main__.py").write_text(POOL)
    assert run_python(tmp_path, "-E", "bin").returncode == 0
    assert not (tmp_path / "executed").exists()


def test_many_runs_do_not_pass_without_their_reports(tmp_path):
    (tmp_path / "full.py").write_text(FULL_DISK)
    process = run_python(tmp_path, "-m", "splitbrain", "run", "full.py", *SHORT_RUN, "--runs", "1")
    assert process.returncode == 255
    assert "its reports are missing" in process.stderr


def test_a_nightly_run_only_warns_about_a_foreign_index_page(tmp_path):
    (tmp_path / "index.html").write_text("mine")
    (tmp_path / "nightly.toml").write_text("runs = 1\n[[configurations]]\n")
    process = run_python(tmp_path, "-m", "splitbrain", "nightly", "nightly.toml", *SHORT_RUN, "--store", ".")
    assert process.returncode == 0, process.stderr
    assert "was not written by splitbrain" in process.stderr
    assert (tmp_path / "index.html").read_text() == "mine"
