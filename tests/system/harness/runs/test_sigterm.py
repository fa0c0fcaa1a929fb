"""SIGTERM ends a run within ten seconds in every phase. What was recorded is kept and checked; nothing else is left."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from splitbrain.formats.reader import read_history

pytestmark = [pytest.mark.real_time, pytest.mark.extended]

RUN = [
    sys.executable,
    "-c",
    "import sys; from splitbrain.harness.cli import main; sys.exit(main())",
    "run",
    "--time-limit",
    "300",
]
KILLS = ("--nodes", "3", "--nemesis", "kill", "--seed", "1")
EXIT_TIMEOUT_S = 10.0


@contextmanager
def terminated_run(store: Path, at: str, *words: str) -> Iterator[subprocess.Popen[str]]:
    """Send SIGTERM to a run once a line of its stderr matches `at`, and yield the finished process."""
    with subprocess.Popen(
        [*RUN, *words, "--store", str(store)], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as run:
        assert run.stderr is not None
        lines = iter(run.stderr.readline, "")
        assert any(re.search(at, line) for line in lines), "it ended before"
        run.send_signal(signal.SIGTERM)
        signalled_at = time.monotonic()
        run.wait(timeout=6 * EXIT_TIMEOUT_S)
        assert time.monotonic() - signalled_at < EXIT_TIMEOUT_S
        yield run


@pytest.fixture(autouse=True)
def own_undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    yield
    assert not list((tmp_path / "splitbrain").glob("*")), "something was left"


@pytest.mark.parametrize("phase", ["provision", "set up", "main"])
def test_a_run_on_processes_ends_in_every_phase(phase: str, tmp_path: Path) -> None:
    with terminated_run(tmp_path / "store", f" {phase}", "--on", "local", *KILLS) as run:
        assert run.returncode == 130
    for history in tmp_path.glob("store/*/2*/history.jsonl*"):
        *_, interruption, end = read_history(history).events
        assert (interruption.value, end.f) == ("the run was told to end at once", "end")


@pytest.mark.docker
@pytest.mark.parametrize("phase", ["building|provision", "set up", "main"])
def test_a_run_on_containers_ends_in_every_phase(phase: str, tmp_path: Path) -> None:
    with terminated_run(tmp_path / "store", phase, "--on", "docker", *KILLS) as run:
        assert run.returncode == 130


def test_a_recorded_violation_is_still_reported(tmp_path: Path) -> None:
    losing = ["--nemesis", "partition", "--target", "leader", "--replication", "async", "--seed", "11", "--rate", "50"]
    with terminated_run(tmp_path / "store", r"^ +\d{2,}\.\d s  main .*ops", *losing) as run:
        assert run.stdout is not None
        assert (run.returncode, run.stdout.readline()[:9]) == (1, "VIOLATION")
