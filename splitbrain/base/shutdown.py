"""Terminates the process within ten seconds of SIGTERM, whatever it is doing.

Signal handlers start the graceful shutdown: they raise KeyboardInterrupt or cancel the run, which is then torn down,
checked and reported. But handlers run only between two instructions of the main thread, and the shutdown can hang in a
library call, an image build or an unreachable machine. So a watchdog thread, woken by `signal.set_wakeup_fd`, exits the
process after EXIT_TIMEOUT_S. By then the history is on disk, and any leftover resource is in the undo log
(`splitbrain.base.undo_log`) or carries our label.

The second Ctrl-C starts the same countdown. So does SIGHUP, from a terminal that closes, unless it is ignored.
"""

from __future__ import annotations

import math
import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, Final

from splitbrain.base import clock, output

EXIT_TIMEOUT_S: Final = 9.0
"""The time from the signal to the exit."""
REPEAT_DELAY_S: Final = 0.001
exit_code = 130
"""The exit code of an interrupted process. It becomes 1 once a violation is known."""
leftovers: dict[object, str] = {}
"""A message for each change to the user's system that this process has yet to undo. The undo log maintains it."""
manual_undos: dict[str, str] = {}
"""Manual undo instructions for each change that splitbrain cannot undo. Unlike `leftovers`, these are not a failure."""
_exit_deadline_ns: int | None = None


def describe_leftovers() -> str:
    """Return the lines to print if the process exits now; "" if nothing is left to undo."""
    messages = []
    for remedy in dict.fromkeys(manual_undos.values()):
        names = [name for name in list(manual_undos) if manual_undos[name] == remedy]
        if len(names) <= 2:
            messages.append(f"Left in place: {', '.join(names)}. To undo that, {remedy}.")
        else:  # list them all, because a campaign does not store the log of every run
            messages.append(f"Left in place: {len(names)} changes. To undo that, {remedy}:")
            messages += [f"  {name}" for name in sorted(names)]
    return "".join(f"{message}\n" for message in [*messages, *leftovers.values()])


def get_time_left_s() -> float:
    """Return the seconds until the watchdog exits this process; infinite until a signal starts the countdown."""
    if _exit_deadline_ns is None:
        return math.inf
    return max(0.0, (_exit_deadline_ns - clock.monotonic_ns()) / 1e9)


def _repeat_lost_interrupts() -> None:
    """Python drops a KeyboardInterrupt that hits a finalizer. Raise such an interrupt again, through SIGALRM."""
    previous_hook = sys.unraisablehook

    def repeat(dropped: Any) -> None:
        if issubclass(dropped.exc_type, KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, REPEAT_DELAY_S)  # raised here, it would only be dropped again
        else:
            previous_hook(dropped)

    def on_alarm(number: int, frame: FrameType | None) -> None:
        # Look for `repeat` on the stack.
        caller = frame
        while caller is not None and caller.f_code is not repeat.__code__:
            caller = caller.f_back
        if caller is None:
            signal.default_int_handler(number, frame)
        else:  # on a busy machine, the timer can expire before `repeat` has returned
            signal.setitimer(signal.ITIMER_REAL, REPEAT_DELAY_S)

    signal.signal(signal.SIGALRM, on_alarm)
    sys.unraisablehook = repeat


def start_watchdog() -> None:
    """Start the watchdog thread. Call it once, on the main thread of a process that we own."""
    _repeat_lost_interrupts()
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
    os.register_at_fork(after_in_child=lambda: signal.set_wakeup_fd(-1))  # ignore signals to children
    threading.Thread(target=_exit_after_signal, args=(read_end,), name="ending", daemon=True).start()


def _exit_after_signal(signal_pipe: int) -> None:
    global _exit_deadline_ns
    interrupts = 0
    while interrupts < 2:
        numbers = os.read(signal_pipe, 64)  # one byte for each signal
        interrupts += numbers.count(signal.SIGINT)
        if signal.SIGTERM in numbers or signal.SIGHUP in numbers:
            break
    _exit_deadline_ns = clock.monotonic_ns() + int(EXIT_TIMEOUT_S * 1e9)
    clock.sleep_s(EXIT_TIMEOUT_S)
    message = f"splitbrain: Forced to exit: still running {EXIT_TIMEOUT_S:g} s after the termination signal.\n"
    with suppress(OSError):  # the terminal may be gone
        os.write(2, output.escape_multiline(message + describe_leftovers()).encode())
    os._exit(exit_code)


@contextmanager
def sigterm_as_ctrl_c() -> Iterator[None]:
    """Forward SIGTERM and SIGHUP to the current Ctrl-C handler, so that the run is torn down and reported."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def interrupt(number: int, frame: FrameType | None) -> None:
        handler = signal.getsignal(signal.SIGINT)
        if not callable(handler):  # a shell lets its background jobs ignore Ctrl-C, but they must not ignore SIGTERM
            handler = signal.default_int_handler
        handler(number, frame)

    def hang_up(_number: int, _frame: FrameType | None) -> None:
        # Both the shell and the kernel send one, and the second must not interrupt the teardown.
        signal.signal(signal.SIGHUP, lambda _number, _frame: None)
        signal.raise_signal(signal.SIGTERM)

    previous_handlers = {signal.SIGTERM: signal.signal(signal.SIGTERM, interrupt)}
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # nohup ignores it
        previous_handlers[signal.SIGHUP] = signal.signal(signal.SIGHUP, hang_up)
    try:
        yield
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)


@contextmanager
def deferring_interrupt() -> Iterator[None]:
    """Raise the first Ctrl-C or SIGTERM only after the block. A second one, and the watchdog, still end it."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    was_interrupted = False

    def defer(_number: int, _frame: FrameType | None) -> None:
        nonlocal was_interrupted
        if was_interrupted:
            raise KeyboardInterrupt
        was_interrupted = True

    previous_handler = signal.signal(signal.SIGINT, defer)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    if was_interrupted:
        raise KeyboardInterrupt
