"""A campaign on containers leaves none behind: not after a worker was killed, and not after Ctrl-C."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.campaigns import is_running
from tests.support.containers import made_by

pytestmark = [pytest.mark.docker, pytest.mark.real_time, pytest.mark.extended]

PATIENCE_S = 600
COMMAND = [sys.executable, "-m", "splitbrain", "run", "--on", "docker", "--nodes", "3", "--runs", "2"]
COMMAND += ["--nemesis", "none", "--time-limit", "300", "--rate", "20"]


def wait_for_run(campaign: subprocess.Popen[str], store: Path, number: int) -> tuple[str, int]:
    """Wait until this many runs have begun their histories. Returns the id of the last, and its worker's."""
    deadline = time.monotonic() + PATIENCE_S
    while len(histories := sorted(store.glob("*/2*/history.jsonl"))) < number:
        assert campaign.poll() is None, campaign.communicate()
        assert time.monotonic() < deadline
        time.sleep(0.1)
    threads = Path(f"/proc/{campaign.pid}/task").iterdir()
    (worker,) = [int(pid) for thread in threads for pid in (thread / "children").read_text().split()]
    return histories[-1].parent.name, worker


def test_a_killed_worker_s_run_is_removed_and_rerun_and_ctrl_c_removes_that(tmp_path: Path) -> None:
    words = [*COMMAND, "--store", str(tmp_path)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as campaign:
        try:
            first, worker = wait_for_run(campaign, tmp_path, 1)
            assert made_by(first)
            os.kill(worker, signal.SIGKILL)
            second, worker = wait_for_run(campaign, tmp_path, 2)
            assert made_by(first) == []
            assert made_by(second)
        finally:
            campaign.send_signal(signal.SIGINT)
            _, errors = campaign.communicate(timeout=PATIENCE_S)
    assert campaign.returncode == 130, errors
    assert made_by(second) == []
    assert not is_running(worker)
    plans = {path.read_bytes() for path in tmp_path.glob("*/2*/plan.json")}
    assert len(plans) == 1, "the second run is the same run, and the next seed never began"
