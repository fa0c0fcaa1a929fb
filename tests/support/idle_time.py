"""An event loop with real sockets, whose clock advances only while the loop has nothing to do.

A timeout on this loop expires because nothing responds, never because the process got no CPU or the disk was slow.
That holds if clients and servers all run on the loop. A test that waits for a thread or another process needs a
generous limit, or the mark `real_time`.
"""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Coroutine
from typing import Any, TypeVar

TURN_S = 1e-6
"""What each turn of the loop costs, so that no two turns have the same time."""

T = TypeVar("T")


class _TimingSelector(selectors.DefaultSelector):
    """Adds up the waits that ended without an event."""

    idle_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        events = super().select(timeout)
        self.idle_s += TURN_S + (timeout if timeout and not events else 0.0)
        return events


class IdleTimeLoop(asyncio.SelectorEventLoop):
    """See the module docstring."""

    def __init__(self) -> None:
        self._timing = _TimingSelector()
        super().__init__(self._timing)

    def time(self) -> float:
        return self._timing.idle_s


def run(work: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`."""
    with asyncio.Runner(loop_factory=IdleTimeLoop) as runner:
        return runner.run(work)


def now_ns() -> int:
    """The time of the running loop."""
    return round(asyncio.get_running_loop().time() * 1e9)
