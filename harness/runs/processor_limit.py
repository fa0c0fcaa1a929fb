"""Limits the processor time of a simulated run. A buggy store may exchange messages forever.

When the time is over, a signal stops the event loop, which ends the run between two callbacks. Code that never returns
to the loop cannot be ended safely, so after a grace period the whole process exits. In a campaign, that is a worker.

Limits: only the main thread of a process can handle signals.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import sys
import traceback
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import FrameType
from typing import Final

from splitbrain.harness.base import clock, output

GRACE_S: Final = 10.0
"""Processor seconds that one callback gets after the limit. A slow import or a garbage collection must fit in."""
REPEAT_S: Final = 0.1
STUCK_CODE: Final = 255
error_output = 2
"""The file descriptor that says why the process exits. Pytest captures the usual one, so its plug-in sets another."""


@dataclass
class ProcessorLimit:
    """Says whether the time is over."""

    is_over: bool = False


@contextmanager
def limit_processor_time(seconds: float | None) -> Iterator[ProcessorLimit]:
    """Stop the running event loop after `seconds` of processor time; None sets no limit."""
    limit = ProcessorLimit()
    if seconds is None:
        yield limit
        return
    stuck_ns = clock.processor_ns() + round((seconds + GRACE_S) * 1e9)

    def stop_loop(_number: int, frame: FrameType | None) -> None:
        limit.is_over = True
        if clock.processor_ns() > stuck_ns:
            _exit_stuck(frame)
        with suppress(RuntimeError):  # no loop runs now, so the next signal tries again
            asyncio.get_running_loop().stop()

    # A run that is stopped doesn't restore its signal handlers, and they would keep all of it alive.
    handlers = {number: signal.getsignal(number) for number in (signal.SIGPROF, signal.SIGINT, signal.SIGTERM)}
    signal.signal(signal.SIGPROF, stop_loop)
    signal.setitimer(signal.ITIMER_PROF, seconds, REPEAT_S)
    try:
        yield limit
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _exit_stuck(frame: FrameType | None) -> None:
    place = "".join(traceback.format_stack(frame, limit=5))
    message = f"splitbrain: A simulated run is stuck in code that never awaits, so this process ends:\n{place}"
    os.write(error_output, output.lines(message).encode() + b"\n")
    os._exit(STUCK_CODE)


@contextmanager
def discard_quietly() -> Iterator[None]:
    """Free the remains of an aborted run without a warning for each of its tasks and sockets."""
    logger = logging.getLogger("asyncio")
    hook = sys.unraisablehook
    was_disabled = logger.disabled
    sys.unraisablehook = lambda _unraisable: None
    logger.disabled = True
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
            gc.collect()
    finally:
        sys.unraisablehook = hook
        logger.disabled = was_disabled
