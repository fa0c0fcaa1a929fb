"""A process pool whose workers exit with their parent, even if the parent is killed.

The workers of a standard pool hold both ends of their task pipe, so they never see it close. After a SIGKILL of the
harness they would wait forever.

    with workers(jobs) as pool:
        futures = [pool.submit(check, history) for history in histories]

Workers are spawned, not forked, so that the parent's open files do not leak into a run.

If an exception such as Ctrl-C leaves the block, running tasks get a KeyboardInterrupt and clean up after themselves.
Queued tasks do not start.

Limitations: only Linux kills the workers of a killed harness. Their unfinished work is lost.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import active_children, get_context, util
from typing import Any, Final, ParamSpec, TypeVar

from splitbrain.base import output, shutdown

_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None)
_PYTHON_FLAGS: Final = (*util._args_from_interpreter_flags(), "-P")  # type: ignore[attr-defined]  # it has no stub


P = ParamSpec("P")
T = TypeVar("T")


class _InterruptiblePool(ProcessPoolExecutor):
    """A pool whose tasks can be interrupted."""

    def submit(self, task: Callable[P, T], /, *args: P.args, **settings: P.kwargs) -> Future[T]:
        # This may start a worker, which inherits the mask. So Ctrl-C waits until the worker has its handler.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
        try:
            return super().submit(_run_task, task, *args, **settings)  # type: ignore[arg-type]  # the task's arguments
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)


@contextmanager
def open_pool(count: int) -> Iterator[ProcessPoolExecutor]:
    """Open a pool of `count` processes. Leaving the block cancels the tasks that have not started.

    Submit tasks from the thread that entered the block, because a worker dies with the thread that started it.
    """
    earlier_children = set(active_children())
    # Workers and the resource tracker start with `python -c`, which imports from the working directory without -P.
    # There is no public way to add a flag. PYTHONSAFEPATH is ignored under -E, and users' programs would inherit it.
    util._args_from_interpreter_flags = lambda: list(_PYTHON_FLAGS)  # type: ignore[attr-defined]  # as above
    context = get_context("spawn")
    with _InterruptiblePool(count, mp_context=context, initializer=_initialize, initargs=(os.getpid(),)) as pool:
        try:
            yield pool
        except BaseException:
            for process in set(active_children()) - earlier_children:
                process.terminate()
            raise
        finally:
            pool.shutdown(wait=True, cancel_futures=True)


# ── in a worker ──────────────────────────────────────────────────────────────────────────────────────────────────────

_is_working = False
_is_ended = False


def _run_task(task: Callable[..., T], *args: Any, **settings: Any) -> T:
    """Run a task, unless the worker is shutting down: the pool cannot cancel tasks that it has already queued."""
    global _is_working, _is_ended
    if _is_ended:
        raise KeyboardInterrupt
    _is_working = True
    try:
        return task(*args, **settings)
    except KeyboardInterrupt:  # a run has its own signal handlers, so `_handle_signal` may not have seen this
        _is_ended = True
        raise
    finally:
        _is_working = False


def _handle_signal(number: int, _frame: object) -> None:
    """Interrupt the task, but not its cleanup. An idle worker waits for the pool to shut it down."""
    global _is_ended
    is_first_signal = not _is_ended
    is_repetition = number == signal.SIGALRM  # of an interrupt that was lost; see `shutdown.repeat_lost_interrupts`
    _is_ended = True
    if _is_working and (is_first_signal or is_repetition):
        raise KeyboardInterrupt


def _initialize(parent: int) -> None:
    """Initialize a worker process: tie it to its parent, escape its output, and handle signals."""
    end_with_parent(parent)
    output.guard_streams()
    shutdown.repeat_lost_interrupts(_handle_signal)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _handle_signal)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})  # see `submit`


def end_with_parent(parent: int) -> None:
    """Ask Linux to kill this process when the thread that started it exits.

    So start such processes only from a thread that lives as long as the harness.

    Args:
        parent: The parent's process id. If the parent is gone already, this process exits immediately.
    """
    if sys.platform == "linux":
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(1)
