"""Cleanup removes the leftovers of a killed harness, and cannot be tricked into removing anything else.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.cli import main


@pytest.fixture(autouse=True)
def undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give the test its own state directory and temporary directory. Returns the directory of undo logs."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr("tempfile.gettempdir", lambda: str(tmp_path / "tmp"))
    return tmp_path / "state" / "splitbrain"


KILLED = """
import signal, os
from splitbrain.base.undo_log import UndoLog, temporary_directory
with UndoLog("run-7") as undo_log, temporary_directory():
    (undo_log.make_directory() / "data").write_text("x")
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_leftovers_of_a_killed_harness_are_removed(
    tmp_path: Path, undo_logs: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    environment = {**os.environ, "TMPDIR": str(tmp_path / "tmp")}
    process = subprocess.run([sys.executable, "-c", KILLED], env=environment, timeout=300)
    assert process.returncode == -signal.SIGKILL
    assert len(list((tmp_path / "tmp").iterdir())) == 2
    assert main(["cleanup", "--on", "local", "--run", "run-8"]) == 0
    assert main(["cleanup", "--on", "local", "--run", "run-7"]) == 0
    assert main(["cleanup", "--on", "local"]) == 0
    printed = re.sub(r"/\S*/splitbrain-([\w-]+)-[0-9a-f]{8}", r"\1", capsys.readouterr().out)
    assert printed.splitlines() == [
        "Nothing was left behind under the run ID 'run-8'.",
        "directory run-7, of the run run-7",
        "1 removed.",
        "directory work",
        "1 removed.",
    ]
    assert list(undo_logs.iterdir()) == list((tmp_path / "tmp").iterdir()) == []
