"""Forks a simulated run in an interesting state, so that each child process continues it with different random choices.

That saves repeating the beginning, which is most of the cost of a long run. A branch is described by a `Turn` of its
world: the nanosecond after which random choices differ, and the name that they are derived from. The same plan with
that turn repeats the branch from its beginning, in any process (`world.py`, `Streams.reseed`).

    def promising():                              # called from a callback of the run
        loop.at_turn(loop.virtual_ns, split)

    def split():                                  # between two instants
        outcome = fork_each(loop, ("b1", "b2"), patience_s=60)
        if isinstance(outcome, Child):            # in each child, which later calls outcome.send(data) and exits
            ...
        else:                                     # in the parent, after all children have exited
            print([report.data for report in outcome])

A child is a copy of the whole process, so it must not touch what it shares with its parent: open files, and folders
that are removed on the way out. The caller takes care of that, and lets a child end with `send` or `leave` only. The
parent waits for each child in turn, and kills one that sends nothing in time.

Limits: needs `os.fork`; a process with threads must not fork. Timers of the process (`signal.setitimer`) are not
inherited.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import signal
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NoReturn

from splitbrain.harness.base import clock
from splitbrain.harness.environments.simulation.world import Turn

if TYPE_CHECKING:
    from splitbrain.harness.environments.simulation.loop import SimLoop

CAN_BRANCH: Final = hasattr(os, "fork")
CHUNK_BYTES: Final = 1 << 16


@dataclass(frozen=True)
class Child:
    """Returned by `fork_each` in a child process; `turn` identifies the branch."""

    turn: Turn
    _pipe: int

    def send(self, data: bytes) -> NoReturn:
        """Send the result to the parent, and exit."""
        try:
            rest = memoryview(data)
            while rest:
                rest = rest[os.write(self._pipe, rest) :]
        except OSError:  # the parent is gone
            leave(1)
        leave(0)


@dataclass(frozen=True)
class BranchReport:
    """The result of one branch.

    Attributes:
        turn: Which branch.
        data: What it sent; None if it failed.
        why: A sentence that says why it failed, else "".
    """

    turn: Turn
    data: bytes | None
    why: str = ""


def leave(status: int = 1) -> NoReturn:
    """End a child at once: no `finally`, no exit handler, no flushing of what the parent has buffered as well."""
    os._exit(status)


def fork_each(loop: SimLoop, salts: Sequence[str], patience_s: float) -> Child | list[BranchReport]:
    """Fork a child for each name, one after the other. From here on, each makes different random choices.

    Args:
        loop: The loop of the simulated run.
        salts: A name for each child, from which its random choices are derived.
        patience_s: Seconds of real time after which a child is killed.

    Returns:
        In each child a `Child`; in the parent the reports of all children, after they have exited.
    """
    reports: list[BranchReport] = []
    for salt in salts:
        turn = Turn(loop.virtual_ns - 1, salt)
        reading, writing = os.pipe()
        pid = os.fork()
        if pid == 0:
            os.close(reading)
            asyncio._set_running_loop(loop)  # asyncio forgets it in a child
            loop.streams.reseed(salt)
            return Child(turn, writing)
        os.close(writing)
        reports.append(_receive(turn, pid, reading, patience_s))
    return reports


def _receive(turn: Turn, pid: int, reading: int, patience_s: float) -> BranchReport:
    """Read everything that a child sends, and reap it on every way out."""
    status = -1
    try:
        data = _read(reading, clock.monotonic_ns() + round(patience_s * 1e9))
    finally:
        os.close(reading)
        # It has sent everything or is too late: nothing that it still does matters.
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        _, status = os.waitpid(pid, 0)
    if data is None:
        return BranchReport(turn, None, f"The branch {turn.salt} sent nothing for {patience_s:g} s, and was killed.")
    if not data:
        return BranchReport(turn, None, f"The branch {turn.salt} ended without a report (status {status}).")
    return BranchReport(turn, data)


def _read(reading: int, until_ns: int) -> bytes | None:
    """Everything up to the end of the pipe; None if that takes too long."""
    parts: list[bytes] = []
    while True:
        left_s = (until_ns - clock.monotonic_ns()) / 1e9
        if left_s <= 0 or not select.select([reading], [], [], left_s)[0]:
            return None
        part = os.read(reading, CHUNK_BYTES)
        if not part:
            return b"".join(parts)
        parts.append(part)
