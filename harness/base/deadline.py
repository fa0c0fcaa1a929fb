"""Interrupts a computation at a deadline, without its cooperation.

    try:
        problems = call_within(3.0, verify, history, verdict)
    except TimeIsUp:
        ...

A second thread waits for the deadline and raises `TimeIsUp` in the caller's thread, between two bytecode instructions.
So loops need not poll the clock. Unlike signals, this works on any thread.

Limits: a call into C, such as sorting a large array or waiting for a lock, finishes first. `TimeIsUp` can be raised
anywhere, so use this only for functions that compute a value and keep no state.
"""

from __future__ import annotations

import ctypes
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any, Final, ParamSpec, TypeVar

from splitbrain.harness.base import clock

now_ns: Callable[[], int] = clock.monotonic_ns
"""The clock of deadlines and of the checkers' budgets. Tests replace it with processor time."""
AGAIN_S: Final = 0.25
"""Pause before `TimeIsUp` is raised again; something may have swallowed the first one, as `__del__` does."""

P = ParamSpec("P")
T = TypeVar("T")


class TimeIsUp(BaseException):
    """The deadline passed. It is a BaseException, so that `except Exception` does not swallow it."""


def call_within(seconds: float, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function with a time limit, and return its result.

    Args:
        seconds: Wall time from now. If it is not positive, the function is not called.

    Raises:
        TimeIsUp: it took longer.
    """
    if seconds <= 0:
        raise TimeIsUp
    _UnraisableFilter.install()
    alarm = _Alarm(seconds, sys._getframe())
    alarm.start()
    try:
        return function(*args, **kwargs)
    finally:
        alarm.stop()


class _UnraisableFilter:
    """Wraps `sys.unraisablehook` to ignore `TimeIsUp`.

    A `__del__` that is interrupted swallows it. It is raised again soon, so there is nothing to report.
    """

    def __init__(self, hook: Callable[[Any], object]) -> None:
        self.hook = hook

    def __call__(self, unraisable: Any) -> None:
        if unraisable.exc_type is not TimeIsUp:
            self.hook(unraisable)

    @classmethod
    def install(cls) -> None:
        if not isinstance(sys.unraisablehook, cls):
            sys.unraisablehook = cls(sys.unraisablehook)


class _Alarm(threading.Thread):
    """Raises `TimeIsUp` repeatedly in the thread that created it, until it is stopped or the frame returns."""

    def __init__(self, seconds: float, frame: FrameType) -> None:
        super().__init__(name="deadline", daemon=True)
        self.seconds, self.frame, self.began_ns = seconds, frame, now_ns()
        self.caller = threading.get_ident()
        # Not an Event: `TimeIsUp` could interrupt its `set` while that holds a lock, and block this thread forever.
        self.over, self.rang = threading.Lock(), False
        self.over.acquire()

    def run(self) -> None:
        wait = self.seconds
        while not self.over.acquire(timeout=wait) and self._is_running():
            wait = self.seconds - (now_ns() - self.began_ns) / 1e9
            if wait <= 0:
                self.rang = True
                _raise_in(self.caller)
                wait = AGAIN_S

    def stop(self) -> None:
        """Return only when nothing will be raised any more."""
        self.over.release()
        self.join()
        if self.rang:
            self._catch_last()
        del self.frame  # which refers to this thread

    def _catch_last(self) -> None:
        """Consume a `TimeIsUp` that may still be pending.

        We cannot ask whether one is pending, so we raise another: a thread has only one slot for it. Cancelling it with
        NULL instead leaves CPython 3.11 looking for it forever, which hangs under a profiler.
        """
        try:
            _raise_in(self.caller)
            while True:
                pass
        except TimeIsUp:
            return

    def _is_running(self) -> bool:
        """Whether the call is still on the caller's stack. `TimeIsUp` may have interrupted `stop` itself."""
        frame: Any = sys._current_frames().get(self.caller)
        while frame is not None and frame is not self.frame:
            frame = frame.f_back
        return frame is not None


def _raise_in(thread: int) -> None:
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(TimeIsUp))
