"""`make demo` behaves as documented."""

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

SPLITBRAIN = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
DEMO_S = 300


def make(*words: str) -> str:
    return subprocess.run(["make", *words], cwd=ROOT, capture_output=True, text=True, timeout=300, check=True).stdout


def list_readme_output() -> list[str]:
    """The lines of the valid run that README.md quotes."""
    blocks = re.findall(r"^    VALID .*\n(?:(?:    .*)?\n)+?(?=\S)", text(Path("README.md")), re.MULTILINE)
    assert len(blocks) == 1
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
