"""The first Ctrl-C ends the main phase or cancels the set-up. A second, or SIGTERM, cancels all but the teardown."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager


class Interrupts:
    """The signals that one run has received.

    Attributes:
        count: How many SIGINTs and SIGTERMs arrived.
        stop: Set when the main phase is to end early.
        is_starting: Whether the main phase is yet to begin. Until then, the first Ctrl-C cancels the run too.
        is_abandoned: Whether the run has to end immediately.
        is_cancelled: Whether its task was cancelled for that reason.
    """

    def __init__(self) -> None:
        self.count = 0
        self.stop = asyncio.Event()
        self.is_starting = True
        self.is_abandoned = False
        self.is_cancelled = False

    @contextmanager
    def handling(self) -> Iterator[None]:
        """Handle the signals for the current task. If they cancel it, the block ends without an error."""
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        assert task is not None

        def cancel_run() -> None:
            self.is_cancelled = True
            self.stop.set()
            task.cancel()

        def handle_signal(number: int, _frame: object) -> None:
            self.count += 1
            if number == signal.SIGINT and self.count == 1 and not self.is_starting:
                loop.call_soon_threadsafe(self.stop.set)
            elif not self.is_abandoned:
                self.is_abandoned = True
                loop.call_soon_threadsafe(cancel_run)

        previous_handlers = {}
        if threading.current_thread() is threading.main_thread():  # else the driver gets the signals
            for number in (signal.SIGINT, signal.SIGTERM):
                previous_handlers[number] = signal.signal(number, handle_signal)
        try:
            yield
        except asyncio.CancelledError:
            if not self.is_abandoned:
                raise
        finally:
            for number, handler in previous_handlers.items():
                signal.signal(number, handler)
