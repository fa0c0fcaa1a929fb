"""Runs a checker in a process of its own, and kills it if it exceeds its time or memory.

Checkers ask `Budget.spent` now and then. One that is deep in a library call, or whose state grows fast, does not, and
here the operating system enforces the budget.

    check_isolated(partial(read_history, path), Linearizability("register"), Budget(60.0, mebibytes=4096))

The verdict is then "unknown", with the last progress that the checker reported. The process starts fresh and reads the
history itself, so it shares no state or threads with the caller.

Limits: starting it costs a few tenths of a second, and the history is read again. Memory is limited by RLIMIT_DATA,
which only Linux respects.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import resource
from collections.abc import Callable
from dataclasses import dataclass
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.checkers.compose import failed
from splitbrain.checkers.protocol import SEARCH_ENDS, Budget, Checker
from splitbrain.harness.base.workers import begin
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Verdict

POLL_S: Final = 0.1
_STATUS: Final = Path("/proc/self/status")


@dataclass(frozen=True)
class Isolated:
    """Runs `checker` in a separate process, where `load` reads the history again."""

    checker: Checker
    load: Callable[[], History]

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge the history that `load` returns, which must equal `history`."""
        return check_isolated(self.load, self.checker, budget)


def check_isolated(load: Callable[[], History], checker: Checker, budget: Budget) -> Verdict:
    """Run a checker in a process of its own. Never raises: errors become an "unknown" verdict.

    Args:
        load: Reads the history in that process; must be picklable.
        checker: The checker to run; must be picklable.
        budget: Its time and memory.
    """
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    arguments = (os.getpid(), sender, load, checker, budget.left_s(), budget.mebibytes)
    process = context.Process(target=_work, args=arguments, daemon=True)
    process.start()
    try:
        sender.close()
        return _await_verdict(receiver, process, checker.name, budget)
    finally:
        process.kill()
        process.join()


def _await_verdict(receiver: Connection, process: BaseProcess, name: str, budget: Budget) -> Verdict:
    """Relay the process's progress until it sends a verdict, dies, or runs out of time."""
    deadline = Budget(budget.limit_s(SEARCH_ENDS))
    progress = "nothing was decided"
    while not deadline.spent():
        if not receiver.poll(POLL_S):
            continue
        try:
            kind, content = receiver.recv()
        except EOFError:
            process.join(deadline.left_s())
            return _unknown(name, f"its process ended with status {process.exitcode} before it had a verdict", progress)
        if kind == "verdict":
            return msgspec.json.decode(content, type=Verdict)
        progress = content
        budget.report(content)
    return _unknown(name, f"it did not end within its budget of {budget.seconds:g} s and was ended", progress)


def _unknown(name: str, why: str, progress: str) -> Verdict:
    return Verdict(name, "unknown", f"{name} could not be decided.", reason=f"{why}; {progress}.")


# ── in the other process ─────────────────────────────────────────────────────────────────────────────────────────────


def _work(
    parent: int, sender: Connection, load: Callable[[], History], checker: Checker, seconds: float, mebibytes: int
) -> None:
    """Run the checker, and send its progress and then its verdict to the parent."""

    so_far = "nothing was decided"

    def report(progress: str) -> None:
        nonlocal so_far
        so_far = progress
        with contextlib.suppress(OSError):
            sender.send(("progress", progress))

    begin(parent)
    _limit_memory(mebibytes)
    budget = Budget(seconds, listener=report)  # reading the history is part of it
    try:
        verdict = checker.check(load(), budget)
    except MemoryError:
        _limit_memory(0)
        verdict = _unknown(checker.name, f"it needed more than its {mebibytes:,} MiB", so_far)
    except Exception as error:
        verdict = failed(checker.name, error)
    sender.send(("verdict", msgspec.json.encode(verdict)))
    sender.close()


def _limit_memory(mebibytes: int) -> None:
    """Limit this process to its current memory plus `mebibytes`; 0 lifts the limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (_data_bytes() + mebibytes * 1024 * 1024 if mebibytes else hard, hard))


def _data_bytes() -> int:
    """Private writable memory of this process; 0 if the system does not report it."""
    if not _STATUS.exists():
        return 0
    [line] = [line for line in _STATUS.read_text().splitlines() if line.startswith("VmData:")]
    return int(line.split()[1]) * 1024
