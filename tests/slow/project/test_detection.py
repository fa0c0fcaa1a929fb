"""A sample of the detection benchmark: the README's command catches the bugs that need a particular failover."""

import subprocess
import sys

import pytest

from tests.support import ROOT


@pytest.mark.parametrize("bug", ["minority-quorum", "no-up-to-date-check", "lease-on-wall-clock"])
def test_the_main_job_catches_the_bug(bug):
    command = [sys.executable, ROOT / "benchmarks/runs/detection.py", "--seeds", "1", "--only", bug]
    assert "1 of 1 runs" in subprocess.run(command, capture_output=True, text=True, check=True).stdout
