"""Reports how far a long loop has come, to a listener that need not be passed down.

>>> with reporting_to(print):
...     report_progress("reading the history", 1, 4)
reading the history: 25%
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import chain
from typing import TypeVar

from splitbrain.base.deadline import ITEMS_PER_CHECK, read_batches

T = TypeVar("T")
_listener: ContextVar[Callable[[str], None] | None] = ContextVar("listener", default=None)
os.register_at_fork(after_in_child=lambda: _listener.set(None))  # another thread may have held the listener's lock


@contextmanager
def reporting_to(listener: Callable[[str], None]) -> Iterator[None]:
    """Send the reports of the current thread or task to `listener`."""
    token = _listener.set(listener)
    try:
        yield
    finally:
        _listener.reset(token)


def report_progress(step: str, done: int, total: int) -> None:
    """Report that `done` of about `total` units of a step are finished."""
    if listener := _listener.get():
        listener(f"{step}: {done / max(done, total, 1):.0%}")


def with_progress(step: str, items: Collection[T]) -> Iterator[T]:
    """Iterate like `with_deadline_checks`, and report the progress."""

    def report(number: int, batch: list[T]) -> list[T]:
        report_progress(step, number * ITEMS_PER_CHECK, len(items))
        return batch

    return chain.from_iterable(report(number, batch) for number, batch in enumerate(read_batches(iter(items))))
