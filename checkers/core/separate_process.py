"""Runs a checker or a verifier in another process, and kills that process if it exceeds its time or memory.

    check_isolated(history, MyChecker(), Budget(60.0, mebibytes=4096))

This is the hard limit for code that does not poll its budget, such as a plugin's checker or model, and for `--memory`.
After a kill, the verdict is "unknown", with the last progress that the checker reported.

The process serves one call after another until it is killed or its parent exits, so that thousands of small runs start
only one. During a call (`splitbrain/base/workers.py`), they exchange these messages:

    child → parent    ("loaded", None)
    parent → child    (seconds of the budget, seconds elapsed, mebibytes)
    child → parent    any number of ("progress", text)

Limitations: the checker and the history are copied, so the checker's changes to them are lost. Only Linux rejects the
allocation that exceeds the memory. Elsewhere the excess is noticed afterwards, so it may be large.
"""

from __future__ import annotations

import atexit
import os
import resource
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, TypeVar

import cloudpickle

from splitbrain.base import clock
from splitbrain.base.child_process import ProcessError, take_idle
from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.base.workers import TaskProcess
from splitbrain.checkers.core.protocol import CHECKER_HARD_LIMIT, SEARCH_HARD_LIMIT, Budget, Checker, CheckerInfo
from splitbrain.checkers.core.proven_anomalies import collecting_proven
from splitbrain.checkers.core.verdict_facts import (
    accept_verdict,
    build_failure_verdict,
    build_unknown_verdict,
    with_proven,
)
from splitbrain.history import History
from splitbrain.verdicts.verdict import Verdict

START_TIMEOUT_S: Final = 30.0
"""The time allowed for the process to start and import the checker, regardless of the remaining budget."""
MEMORY_POLL_S: Final = 0.01
_STATUS: Final = Path("/proc/self/status")

T = TypeVar("T")


@dataclass(frozen=True)
class Isolated:
    """Runs `checker` in a separate process even if it polls its budget, so that its memory can be limited."""

    checker: Checker

    @property
    def info(self) -> CheckerInfo:
        return replace(self.checker.info, polls_budget=False)

    def check(self, history: History, budget: Budget) -> Verdict:
        return self.checker.check(history, budget)


def check_isolated(history: History, checker: Checker, budget: Budget) -> Verdict:
    """Run a checker in the child process. Errors become an "unknown" verdict."""
    progress = "nothing was decided"

    def report(text: str) -> None:
        nonlocal progress
        progress = text
        budget.report(text)

    try:
        return call_isolated(
            partial(_check_in_child, history, checker), replace(budget, listener=report), CHECKER_HARD_LIMIT
        )
    except DeadlineExceeded:
        why = f"it did not finish within its time limit of {budget.seconds:g} s and was killed"
    except ProcessError as error:
        why = str(error)
    return build_unknown_verdict(checker.info, f"{why}; {progress}.")


def _check_in_child(history: History, checker: Checker, budget: Budget) -> Verdict:
    info = checker.info
    with collecting_proven() as anomalies:
        try:
            with deadline_after(budget.limit_s(SEARCH_HARD_LIMIT)):  # before the process is killed
                return accept_verdict(checker.check(history, budget), info)
        except MemoryError:
            if not anomalies:
                raise
            return with_proven(build_unknown_verdict(info, "it ran out of memory."), info, anomalies)
        except DeadlineExceeded:
            reason = f"its time limit of {budget.seconds:g} s was reached."
            return with_proven(build_unknown_verdict(info, reason), info, anomalies)
        except Exception as error:
            return build_failure_verdict(info, error)


def call_isolated(function: Callable[[Budget], T], budget: Budget, factor: float) -> T:
    """Call a function in the child process, with the remaining budget.

    Args:
        factor: The hard limit, as in `Budget.limit_s`.

    Raises:
        DeadlineExceeded: The process was killed at the hard limit.
        ProcessError: The function cannot be copied, needs too much memory, or terminates the process.
    """
    if _is_serving:  # the limits of the outer call hold, and a new process would have to start within them
        return function(budget)
    task = _pickle_task(function)
    process = take_idle(_idle) or TaskProcess()
    try:
        process.start_task(task)
        _wait_for("loaded", process, budget, max(START_TIMEOUT_S, budget.limit_s(factor)))
        process.send((budget.seconds, budget.seconds - budget.left_s(), budget.mebibytes))
        result: T = _wait_for("result", process, budget, budget.limit_s(factor))
    except BaseException:
        process.kill()
        raise
    if budget.mebibytes and not _can_reject_allocations():
        process.kill()  # its peak would be added to the limit of the next call
    else:
        _idle.append(process)
    return result


def _pickle_task(function: Callable[[Budget], Any]) -> bytes:
    try:
        task: bytes = cloudpickle.dumps(partial(_run_task, function))
    except Exception as error:
        raise ProcessError(
            f"it cannot be pickled for another process ({error}): let it poll its budget, and set polls_budget"
        ) from error
    return task


def _wait_for(wanted: str, process: TaskProcess, budget: Budget, timeout_s: float) -> Any:
    """Relay the progress until a message of this type arrives, and return its content."""
    limit = Budget(seconds=timeout_s, now_ns=clock.monotonic_ns)
    while not limit.spent():
        try:
            kind, content = process.poll(min(limit.left_s(), START_TIMEOUT_S))  # a budget may be infinite
        except ProcessError:
            raise
        except Exception as error:
            raise ProcessError(f"it failed in its process with {type(error).__name__}: {error}") from error
        if kind == wanted:
            return content
        if kind == "progress":
            budget.report(content)
    raise DeadlineExceeded


_is_serving = False
"""Whether this is the child process."""
_idle: list[TaskProcess] = []
os.register_at_fork(after_in_child=_idle.clear)  # they belong to the parent


@atexit.register
def terminate_idle_processes() -> None:
    """Terminate the idle child processes."""
    while _idle:
        _idle.pop().kill()


# ── in the child process ─────────────────────────────────────────────────────────────────────────────────────────────


def _run_task(function: Callable[[Budget], T], connection: Connection) -> T:
    global _is_serving
    _is_serving = True
    connection.send(("loaded", None))
    seconds, elapsed_s, mebibytes = connection.recv()
    budget = Budget(
        seconds,
        started_ns=max(0, clock.monotonic_ns() - int(elapsed_s * 1e9)),
        listener=lambda progress: connection.send(("progress", progress)),
    )
    try:
        with _limit_memory(mebibytes):
            return function(budget)
    except MemoryError:
        reason = f"it needed more than its {mebibytes:,} MiB" if mebibytes else "it ran out of memory"
        raise ProcessError(reason) from None
    finally:
        sys.stdout.flush()  # the parent kills this process


def _limit_memory(mebibytes: int) -> AbstractContextManager[None]:
    """Raise MemoryError in a block that makes this process grow by more than `mebibytes`; 0 means no limit."""
    if not mebibytes:
        return nullcontext()
    growth_bytes = mebibytes * 1024 * 1024
    if _can_reject_allocations():
        return _reject_allocations(growth_bytes)
    return _watch_peak(growth_bytes)


def _can_reject_allocations() -> bool:
    return sys.platform == "linux" and _STATUS.exists()


@contextmanager
def _reject_allocations(growth_bytes: int) -> Iterator[None]:
    [line] = [line for line in _STATUS.read_text().splitlines() if line.startswith("VmData:")]
    data_bytes = int(line.split()[1]) * 1024  # "VmData:   51234 kB"
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (data_bytes + growth_bytes, hard_limit))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, (soft_limit, hard_limit))


@contextmanager
def _watch_peak(growth_bytes: int) -> Iterator[None]:
    """Check the peak resident memory after every MEMORY_POLL_S of CPU time."""
    start_bytes = _read_peak_bytes()

    def check_peak(_number: int, _frame: object) -> None:
        nonlocal start_bytes
        if _read_peak_bytes() > start_bytes + growth_bytes:
            start_bytes = _read_peak_bytes()  # a peak never falls, and the checker must still report its anomalies
            raise MemoryError

    signal.signal(signal.SIGPROF, check_peak)
    signal.setitimer(signal.ITIMER_PROF, MEMORY_POLL_S, MEMORY_POLL_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def _read_peak_bytes() -> int:
    unit_bytes = 1 if os.uname().sysname == "Darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes
