"""A parallel search leaves no process behind when it is terminated or killed."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain.harness.cli import main

pytestmark = [pytest.mark.real_time, pytest.mark.extended]

HUNT = [sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())", "hunt"]
HUNT += ["--nodes", "3", "--run-time", "0.3", "--nemesis", "kill", "--time-limit", "1h", "--jobs", "2"]
TIMEOUT_S = 60


def children(pid: int) -> set[int]:
    """The ids of a process's live children."""
    pids = set()
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:  # gone meanwhile
            continue
        state, parent = fields[:2]
        if int(parent) == pid and state != "Z":  # Z is a zombie
            pids.add(int(stat.parent.name))
    return pids


@pytest.mark.parametrize(("ending", "status"), [(signal.SIGTERM, 130), (signal.SIGKILL, -signal.SIGKILL)])
def test_no_worker_outlives_the_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ending: signal.Signals, status: int
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with subprocess.Popen(
        HUNT, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True
    ) as command:
        assert command.stderr is not None
        # It shows its progress, although this is a pipe.
        while re.search(rb"the first run|: [12] runs? done", command.stderr.readline()):
            pass
        workers = children(command.pid)
        command.send_signal(ending)
        stdout, stderr = command.communicate(timeout=TIMEOUT_S)
    assert command.returncode == status, stderr
    assert len(workers) >= 2
    if ending == signal.SIGTERM:
        assert stderr.decode().endswith("splitbrain: Interrupted.\n")
        (report,) = tmp_path.glob("store/hunt/2*/hunt.json")
        assert json.loads(report.read_text())["runs"] >= 1
        assert str(report.with_suffix(".html").relative_to(tmp_path)) in stdout.decode()
    deadline = time.monotonic() + TIMEOUT_S
    while any(map(_is_running, workers)) and time.monotonic() < deadline:
        time.sleep(0.05)
    assert not [pid for pid in workers if _is_running(pid)]
    if ending == signal.SIGTERM:
        assert not list((tmp_path / "state" / "splitbrain").iterdir()), "each worker undoes what it has made"
    assert main(["cleanup", "--on", "local"]) == 0


def _is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
