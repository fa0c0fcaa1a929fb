"""Cooperative cancellation: stops a long computation at the first check after a deadline.

    try:
        with deadline_after(3.0):
            problems = verify(history, verdict)      # its long loops call check_deadline()
    except DeadlineExceeded:
        ...

The limit belongs to the current thread or task, so it need not be passed down. Nothing is interrupted: code between two
checks, such as an import, always finishes. Code without such checks runs in a process that can be killed; see
`checkers.core.separate_process`.

Source: the cancel scopes and checkpoints of Trio.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import chain, islice
from typing import Final, TypeVar

from splitbrain.base import clock

now_ns: Callable[[], int] = clock.monotonic_ns
"""The clock of deadlines and of the checkers' time limits. Tests replace it with CPU time."""
ITEMS_PER_CHECK: Final = 1024
OVERTIME_S: Final = 1.0

T = TypeVar("T")
_deadline_ns: ContextVar[float | None] = ContextVar("deadline_ns", default=None)


class DeadlineExceeded(BaseException):
    """The deadline passed. It is a BaseException, so that `except Exception` does not catch it."""


@contextmanager
def deadline_after(seconds: float | None) -> Iterator[None]:
    """Make `check_deadline` in the block raise `DeadlineExceeded` after `seconds`; None adds no limit.

    If an enclosing block has an earlier deadline, that one stays.
    """
    deadline_ns = _deadline_ns.get()
    if seconds is not None:
        new_deadline_ns = now_ns() + seconds * 1e9
        if deadline_ns is None or new_deadline_ns < deadline_ns:
            deadline_ns = new_deadline_ns
    token = _deadline_ns.set(deadline_ns)
    try:
        yield
    finally:
        _deadline_ns.reset(token)


@contextmanager
def overtime() -> Iterator[None]:
    """Give the block at least OVERTIME_S, even after the deadline, so that it can finish a proof it has found."""
    deadline_ns = _deadline_ns.get()
    if deadline_ns is not None:
        deadline_ns = max(deadline_ns, now_ns() + OVERTIME_S * 1e9)
    token = _deadline_ns.set(deadline_ns)
    try:
        yield
    finally:
        _deadline_ns.reset(token)


def check_deadline() -> None:
    """Raise `DeadlineExceeded` if the deadline has passed."""
    deadline_ns = _deadline_ns.get()
    if deadline_ns is not None and now_ns() >= deadline_ns:
        raise DeadlineExceeded


def require_time(seconds: float) -> None:
    """Raise `DeadlineExceeded` now if less time than this is left."""
    deadline_ns = _deadline_ns.get()
    if deadline_ns is not None and now_ns() + seconds * 1e9 >= deadline_ns:
        raise DeadlineExceeded


def with_deadline_checks(items: Iterable[T]) -> Iterator[T]:
    """Iterate, and check the deadline periodically. Use it in tight loops, where a check per item is too slow.

    It reads ahead, so the loop must not change `items`.
    """
    return chain.from_iterable(read_batches(iter(items)))


def read_batches(items: Iterator[T]) -> Iterator[list[T]]:
    """Yield ITEMS_PER_CHECK items at a time, and check the deadline in between."""
    while batch := list(islice(items, ITEMS_PER_CHECK)):
        check_deadline()
        yield batch
