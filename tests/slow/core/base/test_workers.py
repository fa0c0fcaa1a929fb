"""Workers exit with their parent. `test_hunt_termination.py` covers a whole search."""

import os
import signal
import subprocess
import sys
import time
from functools import partial
from multiprocessing import active_children
from pathlib import Path

import pytest

from splitbrain.base.workers import end_with_parent, open_pool


def exit_code_with_parent(parent: int) -> int:
    """The exit code of a child process that expects this parent."""
    return subprocess.run(
        [sys.executable, "-c", ""], preexec_fn=partial(end_with_parent, parent), check=False
    ).returncode


def test_a_process_starts_only_if_its_parent_is_alive() -> None:
    # A parent that was killed between fork and prctl gives no signal any more: seen on a busy machine.
    assert exit_code_with_parent(os.getpid()) == 0
    expected_code = 1 if sys.platform == "linux" else 0
    assert exit_code_with_parent(1) == expected_code


def test_leaving_a_pool_cancels_the_queued_tasks() -> None:
    with pytest.raises(KeyboardInterrupt), open_pool(1) as pool:
        first = pool.submit(pow, 2, 10)
        others = [pool.submit(time.sleep, 0.5) for _ in range(2000)]
        assert first.result() == 1024
        raise KeyboardInterrupt
    assert any(future.cancelled() for future in others)
    assert all(future.done() for future in others)


def test_ctrl_c_does_not_break_a_worker_that_is_starting(capfd: pytest.CaptureFixture[str]) -> None:
    earlier = set(active_children())
    with open_pool(1) as pool:
        future = pool.submit(pow, 2, 10)
        (worker,) = set(active_children()) - earlier
        os.kill(worker.pid, signal.SIGINT)
        assert isinstance(future.exception(), KeyboardInterrupt)
    assert "Traceback" not in capfd.readouterr().err


ABANDONS_POOL = """
import os, signal, sys, time
from pathlib import Path
from splitbrain.base.undo_log import temporary_directory
from splitbrain.base.workers import open_pool


class Deaf:
    def __del__(self):
        (Path(sys.argv[1]) / f"{os.getpid()}").touch()
        while time.sleep(0.01) is None:
            pass


def undone(directory):
    with temporary_directory(Path(directory)):
        Deaf()
        while True:  # a signal that comes just before a sleep does not end it
            time.sleep(0.01)


if __name__ == "__main__":
    with open_pool(2) as pool:
        tasks = [pool.submit(undone, sys.argv[1]) for _ in range(20)]
        while len([path for path in Path(sys.argv[1]).iterdir() if path.is_file()]) < 2:
            time.sleep(0.01)
        raise SystemExit(3)
"""


def test_interrupted_workers_clean_up(tmp_path: Path) -> None:
    """Even where the interrupt falls into a finalizer, in which Python drops it."""
    program = tmp_path / "left.py"
    directory = tmp_path / "directory"
    program.write_text(ABANDONS_POOL)
    directory.mkdir()
    process = subprocess.run([sys.executable, program, directory], capture_output=True, timeout=300, check=False)
    assert process.returncode == 3
    assert process.stdout == b""
    assert process.stderr == b""
    assert all(path.is_file() for path in directory.iterdir()), "a temporary directory was left"
