"""The only module that reads real time. All other code receives a clock."""

from __future__ import annotations

import datetime
import time


def monotonic_ns() -> int:
    """Return nanoseconds on a clock that never jumps. Only differences are meaningful."""
    return time.monotonic_ns()


def wall_ns() -> int:
    """Return nanoseconds since 1970. The wall clock may jump, so never use it to order events."""
    return time.time_ns()


def utc_now() -> datetime.datetime:
    """Return the wall clock in UTC, for run names and for display."""
    return datetime.datetime.now(datetime.UTC)


def sleep_s(seconds: float) -> None:
    """Block this thread. Never call it on an event loop."""
    time.sleep(seconds)


def cpu_ns() -> int:
    """Return the CPU time of this process in nanoseconds. It does not depend on the load of the machine."""
    return time.process_time_ns()
