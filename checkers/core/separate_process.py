"""Runs a checker or a verifier in another process, and kills that process if it exceeds its time or memory.

    check_isolated(history, MyChecker(), Budget(60.0, mebibytes=4096))

This is the hard limit for code that does not poll its budget, such as a plugin's checker or model, and for `--memory`.
After a kill, the verdict is "unknown", with the last progress that the checker reported.

The process serves one call after another until it is killed or its parent exits, so that thousands of small runs start
only one. A call consists of these messages:

    parent → child    (import path, working directory, files of the parent's modules, pickled function)
    child → parent    ("loaded", None)
    parent → child    (seconds of the budget, seconds elapsed, mebibytes)
    child → parent    any number of ("progress", text), then ("result", value) or ("error", text)

Limitations: the checker and the history are copied, so the checker's changes to them are lost. Only Linux rejects the
allocation that exceeds the memory. Elsewhere the excess is noticed afterwards, so it may be large.
"""

from __future__ import annotations

import atexit
import importlib.util
import math
import os
import pickle
import resource
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from importlib.machinery import ModuleSpec
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, Generic, TypeVar

import cloudpickle

from splitbrain.base import clock, output, plugin_files
from splitbrain.base.child_process import ChildProcess
from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.base.memory import gc_paused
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
LOW_PRIORITY: Final = 10
_STATUS: Final = Path("/proc/self/status")

T = TypeVar("T")


class ProcessError(Exception):
    """The child process returned no result. The message gives the reason, as a clause."""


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
    process = _take_process()
    try:
        result: T = process.call(task, budget, factor)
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
        task: bytes = cloudpickle.dumps(function)
    except Exception as error:
        raise ProcessError(
            f"it cannot be pickled for another process ({error}): let it poll its budget, and set polls_budget"
        ) from error
    return task


class BackgroundCall(Generic[T]):
    """Calls a function in a separate process, at a low priority and without limits. The caller must `kill` it."""

    def __init__(self, function: Callable[[Budget], T]) -> None:
        task = _pickle_task(function)
        self._process = _CheckerProcess()
        self._result: T | None = None
        with suppress(OSError):  # `poll` reports a process that has exited
            os.setpriority(os.PRIO_PROCESS, self._process.process.pid, LOW_PRIORITY)
        with suppress(ConnectionError):
            self._process.send_task(task)
            self._process.send_limits(seconds=math.inf, elapsed_s=0.0, mebibytes=0)

    def poll(self) -> T | None:
        """Return the result, or None if the function is still running. This does not wait.

        Raises:
            ProcessError: The function has failed, or its process has exited.
        """
        connection = self._process.connection
        while self._result is None and connection.poll():
            try:
                kind, content = connection.recv()
            except (EOFError, ConnectionError):
                raise ProcessError("its process exited without a result") from None
            if kind == "error":
                raise ProcessError(content)
            if kind == "result":
                self._result = content
        return self._result

    def kill(self) -> None:
        """Terminate the process, whether or not it has a result."""
        self._process.kill()


class _CheckerProcess(ChildProcess):
    """A process that runs `serve`. It has the plugin files that were registered when it started."""

    def __init__(self) -> None:
        self.plugin_files = plugin_files.list_files()
        super().__init__(f"{__name__}:serve")

    def send_task(self, task: bytes) -> None:
        self.connection.send((sys.path, Path.cwd(), _list_source_files(), task))

    def send_limits(self, seconds: float, elapsed_s: float, mebibytes: int) -> None:
        self.connection.send((seconds, elapsed_s, mebibytes))

    def call(self, task: bytes, budget: Budget, factor: float) -> Any:
        """Send a task, and relay its progress until it has a result."""
        try:
            self.send_task(task)
            start_limit = Budget(seconds=max(START_TIMEOUT_S, budget.limit_s(factor)), now_ns=clock.monotonic_ns)
            self._receive(start_limit)  # "loaded"

            elapsed_s = budget.seconds - budget.left_s()
            self.send_limits(budget.seconds, elapsed_s, budget.mebibytes)
            limit = Budget(seconds=budget.limit_s(factor), now_ns=clock.monotonic_ns)
            while True:
                kind, content = self._receive(limit)
                if kind == "result":
                    return content
                budget.report(content)
        except (EOFError, ConnectionError):
            self.kill()
            raise ProcessError(f"its process exited with status {self.process.returncode} without a verdict") from None

    def _receive(self, limit: Budget) -> tuple[str, Any]:
        # `poll` rejects a very long time, and a budget may be infinite.
        while not limit.spent():
            if self.connection.poll(min(limit.left_s(), START_TIMEOUT_S)):
                kind, content = self.connection.recv()
                if kind == "error":
                    raise ProcessError(content)
                return kind, content
        raise DeadlineExceeded


_is_serving = False
"""Whether this is the child process."""
_idle: list[_CheckerProcess] = []
os.register_at_fork(after_in_child=_idle.clear)  # they belong to the parent


def _take_process() -> _CheckerProcess:
    """Take an idle process that is still alive and has the same plugins, or else start a new one."""
    while True:
        try:
            process = _idle.pop()
        except IndexError:
            return _CheckerProcess()
        if process.is_alive() and process.plugin_files == plugin_files.list_files():
            return process
        process.kill()


@atexit.register
def terminate_idle_processes() -> None:
    """Terminate the idle child processes."""
    while _idle:
        _idle.pop().kill()


def _list_source_files() -> dict[str, str]:
    """Map the name of each imported module to its file."""
    files = {}
    for name, module in list(sys.modules.items()):
        # Not `getattr(module, "__file__")`: that would trigger a module's lazy imports.
        file = getattr(module, "__dict__", {}).get("__file__")
        if isinstance(file, str):
            files[name] = file
    return files


# ── in the child process ─────────────────────────────────────────────────────────────────────────────────────────────


class _ParentsModules:
    """An import finder of last resort, for modules that the parent loaded from a path, such as `./my_store.py`."""

    def __init__(self) -> None:
        self.files: dict[str, str] = {}

    def find_spec(self, name: str, _path: Sequence[str] | None = None, _target: object = None) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        if name not in self.files:
            return None
        return importlib.util.spec_from_file_location(name, self.files[name])


def serve(connection: Connection, _argument: str) -> None:
    """Run one task after another."""
    global _is_serving
    _is_serving = True
    output.guard_streams()
    modules = _ParentsModules()
    sys.meta_path.append(modules)
    while True:
        try:
            import_path, directory, module_files, task = connection.recv()
        except EOFError:
            return
        sys.path[:] = import_path
        modules.files = module_files
        os.chdir(directory)
        try:
            connection.send(_run_task(task, connection))
        except Exception as error:
            connection.send(("error", f"it failed in its process with {type(error).__name__}: {error}"))


def _run_task(task: bytes, connection: Connection) -> tuple[str, Any]:
    with gc_paused():
        function = pickle.loads(task)  # noqa: S301 - from our parent
    connection.send(("loaded", None))
    seconds, elapsed_s, mebibytes = connection.recv()
    budget = Budget(
        seconds,
        started_ns=max(0, clock.monotonic_ns() - int(elapsed_s * 1e9)),
        listener=lambda progress: connection.send(("progress", progress)),
    )
    try:
        with _limit_memory(mebibytes):
            return "result", function(budget)
    except MemoryError:
        if mebibytes:
            return "error", f"it needed more than its {mebibytes:,} MiB"
        return "error", "it ran out of memory"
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
