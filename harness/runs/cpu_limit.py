"""Limits the CPU time of a simulated run, because a buggy store may exchange messages forever.

The limit is a multiple of the run's estimated cost, which grows with the plan's virtual time, nodes and operations.

>>> short = Plan(nodes=3, time_limit_s=1, quiet_s=0)
>>> round(estimate_cost_s(short), 3), round(choose_limit_s(short), 2)
(0.128, 5.12)

When the time is over, a signal stops the event loop, which ends the run between two callbacks. Code that never returns
to the loop cannot be interrupted safely, so after a grace period the whole process exits. In a campaign, that is a
worker.

Limitations: only the main thread of a process can handle signals. The same run is aborted at different points on
different machines.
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

from splitbrain.base import clock, output
from splitbrain.plan import Plan
from splitbrain.workloads.convergence import find_convergence_timeout_s

SAFETY_FACTOR: Final = 40.0
"""A run may take this many times as long as expected, which leaves room for a very slow machine."""
GRACE_S: Final = 10.0
"""CPU seconds that one callback gets after the limit. A slow import or a garbage collection must fit in."""
SIGNAL_INTERVAL_S: Final = 0.1
STUCK_EXIT_CODE: Final = 255
error_output = 2
"""The file descriptor to which a stuck process explains its exit. Pytest captures stderr, so our plugin changes it."""


def estimate_cost_s(plan: Plan, wait_s: float = 0.0) -> float:
    """Estimate the CPU seconds of a run that waits `wait_s` for its cluster. It is the same on every machine."""
    if plan.operations is None:
        operations = plan.rate * plan.time_limit_s
    else:
        operations = len(plan.operations)
    virtual_s = plan.time_limit_s + plan.quiet_s + wait_s
    # A fixed cost, a cost per operation, and a cost per node and virtual second.
    return 0.012 + 0.0004 * operations + 0.012 * plan.nodes * virtual_s


def choose_limit_s(plan: Plan) -> float:
    """Return the CPU seconds after which a run is aborted. Its final reads may be repeated while it waits."""
    wait_s = float(plan.options.get("recovery_limit") or find_convergence_timeout_s(plan))
    return SAFETY_FACTOR * estimate_cost_s(plan, wait_s)


@dataclass
class CpuLimit:
    """Tells the caller of `limit_cpu_time` whether the limit was reached."""

    is_over: bool = False


@contextmanager
def limit_cpu_time(seconds: float | None) -> Iterator[CpuLimit]:
    """Stop the running event loop after `seconds` of CPU time; None sets no limit."""
    limit = CpuLimit()
    if seconds is None:
        yield limit
        return
    stuck_ns = clock.cpu_ns() + round((seconds + GRACE_S) * 1e9)

    def stop_loop(_number: int, frame: FrameType | None) -> None:
        limit.is_over = True
        if clock.cpu_ns() > stuck_ns:
            _exit_stuck(frame)
        with suppress(RuntimeError):  # no loop runs now, so the next signal tries again
            asyncio.get_running_loop().stop()

    # A run that is stopped doesn't restore its signal handlers, and they would keep all of it alive.
    handlers = {number: signal.getsignal(number) for number in (signal.SIGPROF, signal.SIGINT, signal.SIGTERM)}
    signal.signal(signal.SIGPROF, stop_loop)
    signal.setitimer(signal.ITIMER_PROF, seconds, SIGNAL_INTERVAL_S)
    try:
        yield limit
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _exit_stuck(frame: FrameType | None) -> None:
    stack = "".join(traceback.format_stack(frame, limit=5))
    message = f"splitbrain: A simulated run is stuck in code that never awaits, so this process exits:\n{stack}"
    os.write(error_output, output.escape_multiline(message).encode() + b"\n")
    os._exit(STUCK_EXIT_CODE)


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
