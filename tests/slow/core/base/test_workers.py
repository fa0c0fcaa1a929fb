"""Workers exit with their parent. `test_hunt_termination.py` covers a whole search."""

import os
import subprocess
import sys
import time
from functools import partial

import pytest

from splitbrain.base.child_process import ProcessError, end_with_parent
from splitbrain.base.workers import open_pool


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


def test_a_worker_that_dies_fails_only_its_own_task() -> None:
    with open_pool(1) as pool:
        assert isinstance(pool.submit(os._exit, 3).exception(), ProcessError)
        assert isinstance(pool.submit(int, "x").exception(), ValueError)
        assert pool.submit(pow, 2, 10).result() == 1024


def test_leaving_a_pool_kills_a_busy_worker() -> None:
    with open_pool(1) as pool:
        pid = pool.submit(os.getpid).result()
        future = pool.submit(time.sleep, 600)
        while not future.running():
            time.sleep(0.01)
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)
