"""A system's file in other processes: the workers of a campaign, and later commands."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT

pytestmark = pytest.mark.extended

HONEST = "from my_store import MyStore\n\nSYSTEM = MyStore(honest=True)\n"
SHORT = ("--time-limit", "1", "--quiet-period", "0", "--nemesis", "none")


@pytest.mark.parametrize("has_state", [True, False], ids=["with a directory for state", "without one"])
def test_workers_load_the_file_and_the_modules_beside_it(has_state: bool, tmp_path: Path) -> None:
    (tmp_path / "mine").mkdir()
    shutil.copy(ROOT / "examples/my_store/my_store.py", tmp_path / "mine")
    (tmp_path / "mine/honest.py").write_text(HONEST)
    if has_state:
        state = tmp_path / "state"
    else:
        state = tmp_path / "mine/honest.py/state"  # below a file, so it cannot be created
    environment = {**os.environ, "XDG_STATE_HOME": str(state), "SPLITBRAIN_STORE": "store"}

    def splitbrain(*words: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "splitbrain", *words]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=300)

    done = splitbrain("run", "mine/honest.py", "--runs", "2", "--jobs", "2", "--seed", "1", "--json", *SHORT)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["outcomes"] == {"valid": 2}
    replayed = splitbrain("replay")
    expected_code = 0 if has_state else 254
    assert replayed.returncode == expected_code, replayed.stderr
