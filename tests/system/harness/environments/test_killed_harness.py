"""The harness is killed at any point of a run: its leftovers are removed, and its history is readable.

The kill time is sampled between the start of the command and the end of its main phase: in the middle of an image, of a
network, of a fault, of an injection. The sample is small here; `make torture` samples a hundred times.
"""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

from splitbrain.archive.store import Run
from splitbrain.base.undo_log import UndoEntry
from splitbrain.formats.reader import read_history
from tests.support.containers import made_by

pytestmark = pytest.mark.extended

SPLITBRAIN = [sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())"]
FAULTS = "kill,pause,partition"
SHORT = [
    "--nodes",
    "3",
    "--time-limit",
    "5",
    "--interval",
    "0.3",
    "--fault-duration",
    "0.5",
    "--combine",
    "--nemesis",
    FAULTS,
]
AT_A_TIME = 3
CLEANUP_S = 60


@pytest.fixture(autouse=True)
def own_undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def killed_run(store: Path, after_s: float, *words: str) -> Path | None:
    """The directory of a run whose harness was killed; None when it had made none yet."""
    with subprocess.Popen(
        [*SPLITBRAIN, "run", *SHORT, "--seed", "1", "--store", str(store), *words],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    ) as harness:
        time.sleep(after_s)
        harness.send_signal(signal.SIGKILL)
    return next(iter(store.glob("*/2*")), None)


def clean_run(run_id: str, environment: str) -> str:
    done = subprocess.run(
        [*SPLITBRAIN, "cleanup", "--on", environment, "--run", run_id],
        capture_output=True,
        text=True,
        timeout=CLEANUP_S,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def clean_all() -> str:
    done = subprocess.run([*SPLITBRAIN, "cleanup", "--on", "local"], capture_output=True, text=True, timeout=CLEANUP_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


def wait_for(happened: Callable[[], bool]) -> None:
    deadline = time.monotonic() + CLEANUP_S
    while not happened():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def count_events(run: Path) -> int:
    """The number of events in the history; 0 if there is no history yet."""
    history = Run(run).history_path
    return len(read_history(history).events) if history.exists() and history.stat().st_size else 0


def traces(run_id: str) -> list[str]:
    """The processes, mounts, loop devices, namespaces and files that still belong to a run."""
    leftovers = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            command = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
        except OSError:
            continue
        if run_id in command and f"cleanup {run_id}" not in command:
            leftovers.append(f"process {process.name} {command}")
    leftovers += [line for line in Path("/proc/mounts").read_text().splitlines() if run_id in line]
    for loop in Path("/sys/block").glob("loop*/loop/backing_file"):
        try:
            leftovers += [f"{loop.parts[3]} {loop.read_text().strip()}"] if run_id in loop.read_text() else []
        except OSError:
            continue
    leftovers += [str(path) for path in Path("/run/netns").glob(f"*{run_id}*")]
    for directory in ("/tmp", "/var/tmp", "/dev/shm"):
        leftovers += [str(path) for path in Path(directory).glob(f"splitbrain-{run_id}*")]
    return leftovers


def undo_log_entries(run_id: str = "") -> list[UndoEntry]:
    """The entries of one run's undo logs, or of all. Those of a concurrent run could vanish while they are read."""
    undo_logs = Path(os.environ["XDG_STATE_HOME"], "splitbrain").glob(f"{run_id}*.jsonl")
    return [msgspec.json.decode(line, type=UndoEntry) for path in undo_logs for line in path.read_bytes().splitlines()]


def kill_at(store: Path, after_s: float, environment: str, *words: str) -> int:
    """Kill one harness, clean up after it, and look; returns how many events it had recorded."""
    run = killed_run(store, after_s, "--on", environment, *words)
    if run is None:
        return 0
    links = [entry.name for entry in undo_log_entries(run.name) if entry.kind == "link"]
    clean_run(run.name, environment)
    assert clean_run(run.name, environment) == f"Nothing was left behind under the run ID {run.name!r}.\n"
    assert traces(run.name) == [], f"killed after {after_s:.2f} s"
    assert undo_log_entries(run.name) == []
    assert [link for link in links if Path("/sys/class/net", link).exists()] == []
    if environment == "docker":
        assert made_by(run.name) == [], f"killed after {after_s:.2f} s"
    return count_events(run)


def kill_at_moments(directory: Path, count: int, longest_s: float, seed: int, *words: str) -> None:
    rng = random.Random(seed)
    moments = [longest_s * (index + rng.random()) / count for index in range(count)]  # one in each part of the run
    recorded: list[int] = []
    for slowness in (1, 2, 4):  # how much longer a busy machine takes to begin
        with ThreadPoolExecutor(AT_A_TIME) as threads:
            stores = [directory / f"store {slowness} {index}" for index in range(count)]
            later = [slowness * after_s for after_s in moments]
            recorded += threads.map(lambda store, after_s: kill_at(store, after_s, *words), stores, later)
        if any(recorded):
            break
    assert any(recorded), "no run was killed after it had recorded something"
    assert not all(recorded), "no run was killed before it recorded anything"


@pytest.mark.namespaces
@pytest.mark.real_time
def test_a_harness_on_local_that_is_killed_leaves_nothing_behind(tmp_path: Path) -> None:
    kill_at_moments(tmp_path, 6, 6.0, 11, "local")


SIMULATIONS = {
    "hunt": ["--nodes", "3", "--run-time", "0.3", "--nemesis", "kill", "--jobs", "2"],
    "run, matrix": ["leader-follower", "--matrix", "--only", "replication=async", "--jobs", "2"],
}


@pytest.mark.parametrize("name", SIMULATIONS)
def test_simulations_that_are_killed_leave_nothing_behind(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    words = [*SPLITBRAIN, name.partition(",")[0], *SIMULATIONS[name], "--store", str(tmp_path / "store")]
    rng = random.Random(name)
    leftovers = 0
    for _ in range(2):
        with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as harness:
            wait_for(lambda: any(temporary.iterdir()))
            time.sleep(rng.random())
            harness.kill()
        leftovers += len(list(temporary.iterdir()))
        wait_for(lambda: clean_all() and not any(temporary.iterdir()))  # workers die a moment later
    assert leftovers > 0, "nothing was there to be removed"
    assert undo_log_entries() == []


@pytest.mark.docker
@pytest.mark.real_time
def test_a_harness_on_docker_that_is_killed_leaves_nothing_behind(tmp_path: Path) -> None:
    kill_at_moments(tmp_path, 4, 16.0, 12, "docker")


@pytest.mark.docker
@pytest.mark.loop
@pytest.mark.real_time
def test_a_harness_on_docker_with_disks_that_is_killed_leaves_no_loop_device(tmp_path: Path) -> None:
    kill_at_moments(tmp_path, 3, 18.0, 13, "docker", "--disk", "loop")


@pytest.mark.torture
@pytest.mark.docker
@pytest.mark.namespaces
@pytest.mark.parametrize("environment", ["local", "docker"])
def test_a_hundred_kill_times(tmp_path: Path, environment: str) -> None:
    kill_at_moments(tmp_path, 100, 16.0, 14, environment)
