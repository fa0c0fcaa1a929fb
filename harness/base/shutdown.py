"""Ends the program within ten seconds of SIGTERM, whatever it is doing.

Signal handlers start the graceful shutdown: they raise KeyboardInterrupt or cancel the run, which is then torn down,
judged and reported. But handlers run only between two instructions of the main thread, and the shutdown can hang in a
library call, an image build or an unreachable machine. So a watchdog thread, woken by `signal.set_wakeup_fd`, exits the
process after ENDS_S. By then the history is on disk, and any leftover resource is in the ledger
(`harness.environments.ledger`) or carries our label.

The second Ctrl-C starts the same countdown. So does SIGHUP, from a terminal that closes, unless it is ignored.
"""

from __future__ import annotations

import math
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, Final

from splitbrain.harness.base import clock

ENDS_S: Final = 9.0
REPEATED_S: Final = 0.001
exit_code = 130
"""The exit code of an interrupted process. It becomes 1 once a violation is known."""
_ends_ns: int | None = None


def left_s() -> float:
    """Seconds until the watchdog exits this process; infinite until a signal starts the countdown."""
    return math.inf if _ends_ns is None else max(0.0, (_ends_ns - clock.monotonic_ns()) / 1e9)


def insist(handler: Callable[[int, FrameType | None], object]) -> None:
    """Repeat, through SIGALRM, a KeyboardInterrupt that Python dropped because it hit a finalizer.

    Call it once, on the main thread of a process that we own. The signal `handler` raises the interrupt.
    """
    previous_hook = sys.unraisablehook

    def repeat(dropped: Any) -> None:
        if issubclass(dropped.exc_type, KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, REPEATED_S)  # here it would only be dropped again
        else:
            previous_hook(dropped)

    def on_alarm(number: int, frame: FrameType | None) -> None:
        caller = frame
        while caller is not None and caller.f_code is not repeat.__code__:
            caller = caller.f_back
        if caller is None:
            handler(number, frame)
        else:  # on a busy machine, the timer can expire before `repeat` has returned
            signal.setitimer(signal.ITIMER_REAL, REPEATED_S)

    signal.signal(signal.SIGALRM, on_alarm)
    sys.unraisablehook = repeat


def watch() -> None:
    """Start the watchdog thread. Call it once, on the main thread of a process that we own."""
    insist(signal.default_int_handler)
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    signal.set_wakeup_fd(writing, warn_on_full_buffer=False)
    os.register_at_fork(after_in_child=lambda: signal.set_wakeup_fd(-1))  # ignore signals to children
    threading.Thread(target=_wait, args=(reading,), name="ending", daemon=True).start()


def _wait(signals: int) -> None:
    global _ends_ns
    interrupts = 0
    while interrupts < 2:
        numbers = os.read(signals, 64)
        interrupts += numbers.count(signal.SIGINT)
        if signal.SIGTERM in numbers or signal.SIGHUP in numbers:
            break
    _ends_ns = clock.monotonic_ns() + int(ENDS_S * 1e9)
    clock.sleep_s(ENDS_S)
    with suppress(OSError):  # the terminal may be gone
        os.write(2, f"splitbrain: Ended, since it was not over {ENDS_S:g} s after it was told to end.\n".encode())
    os._exit(exit_code)


@contextmanager
def sigterm_as_ctrl_c() -> Iterator[None]:
    """Forward SIGTERM and SIGHUP to the current Ctrl-C handler, so that the run is torn down and reported."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def interrupt(number: int, frame: FrameType | None) -> None:
        handler = signal.getsignal(signal.SIGINT)
        # A shell lets its background jobs ignore Ctrl-C. They must not ignore SIGTERM.
        (handler if callable(handler) else signal.default_int_handler)(number, frame)

    def hang_up(_number: int, _frame: FrameType | None) -> None:
        # Both the shell and the kernel send one, and the second must not interrupt the teardown.
        signal.signal(signal.SIGHUP, lambda _number, _frame: None)
        signal.raise_signal(signal.SIGTERM)

    before = {signal.SIGTERM: signal.signal(signal.SIGTERM, interrupt)}
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # as it is under nohup
        before[signal.SIGHUP] = signal.signal(signal.SIGHUP, hang_up)
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
