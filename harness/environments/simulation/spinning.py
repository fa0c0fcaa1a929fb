"""Aborts a run whose servers spin without letting virtual time advance.

The cause is a loop that never awaits, or a message storm. An OS timer interrupts the
simulation every TICK_S of CPU time, and checks whose code is running. Only the servers' time counts, because
the harness may take long to process a long history.

Limitations: only the main thread can handle signals, and not while it is inside C code. A server that catches
BaseException and continues cannot be interrupted.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

from splitbrain.harness.environments.simulation.process import CURRENT, Killed
from splitbrain.harness.environments.simulation.rejections import RejectingLoop, SimulationError, find_caller

SPIN_S: Final = 10.0
"""CPU seconds that the servers may use before the clock has advanced by PROGRESS_NS."""
PROGRESS_NS: Final = 10_000_000
TICK_S: Final = 0.1


@contextmanager
def interrupt_spins(loop: RejectingLoop, now_ns: Callable[[], int]) -> Iterator[None]:
    """Within the block, interrupt a server that spins, and stop `loop` with an error that names the line."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    since_ns = now_ns()
    spent_s = 0.0

    def tick(_number: int, frame: FrameType | None) -> None:
        nonlocal since_ns, spent_s
        if now_ns() - since_ns >= PROGRESS_NS:
            since_ns = now_ns()
            spent_s = 0.0
        process = CURRENT.get()
        if process is None:
            return
        spent_s += TICK_S
        # After the first spin, interrupt the other servers immediately, so that the cleanup doesn't wait for each.
        if spent_s < SPIN_S and not isinstance(loop.rejection, SpinError):
            return
        if loop.rejection is None:
            line, _ = find_caller(frame)
            loop.rejection = SpinError(process.host, line, now_ns())
            loop.stop()
        raise Killed

    previous = signal.signal(signal.SIGVTALRM, tick)
    signal.setitimer(signal.ITIMER_VIRTUAL, TICK_S, TICK_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)


class SpinError(SimulationError):
    """The servers keep the virtual clock from advancing."""

    def __init__(self, node: str, line: str, now_ns: int) -> None:
        super().__init__(
            f"The server of {node} spins ({line}): at {now_ns / 1e9:.3f} s, the simulated clock has hardly moved for"
            f" {SPIN_S:g} CPU seconds. Look for a loop that never sleeps."
        )
