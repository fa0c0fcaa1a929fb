"""Handles, tasks and futures whose identity is a number, not an address.

asyncio keeps tasks and futures in sets (TaskGroup, `wait`, `as_completed`, `all_tasks`). Their usual hash is their
address in memory, so the order in which those sets are iterated differs from one run to the next, and with it the order
of cancellations. Here the hash is a sequence number, which is the same in every run.

`asyncio.gather` uses its own future class. While a simulated loop runs, those futures get a number when they are first
hashed (`numbered_gathers`).

Limitations: a set that holds gathers must not outlive the run of the loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from contextvars import Context, copy_context
from typing import Any

from splitbrain.harness.environments.simulation.process import CURRENT, Process


class SimHandle(asyncio.Handle):
    """A callback that is due now. Leaner than asyncio's: no debugging, no lookups."""

    __slots__ = ()
    _callback: Any
    _args: Any
    _context: Context
    _cancelled: bool

    def __init__(self, callback: Callable[..., object], args: tuple[Any, ...], context: Context | None) -> None:
        self._callback = callback
        self._args = args
        self._context = copy_context() if context is None else context
        self._cancelled = False

    def cancel(self) -> None:
        self._cancelled = True
        self._callback = None
        self._args = None

    def __repr__(self) -> str:
        return f"<SimHandle {describe_callback(self._callback)}>"


class SimTimer(asyncio.TimerHandle):
    """A callback that is due at a virtual time, in nanoseconds."""

    __slots__ = ("_on_cancel", "when_ns")
    _callback: Any
    _args: Any
    _context: Context
    _cancelled: bool

    def __init__(
        self,
        when_ns: int,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        on_cancel: Callable[[], None],
        context: Context | None,
    ) -> None:
        self.when_ns = when_ns
        self._callback = callback
        self._args = args
        self._context = copy_context() if context is None else context
        self._cancelled = False
        self._on_cancel = on_cancel

    def cancel(self) -> None:
        if not self._cancelled:
            self._cancelled = True
            self._callback = None
            self._args = None
            self._on_cancel()

    def when(self) -> float:
        """The deadline in seconds, on the clock of the timer's process."""
        process = self._context.get(CURRENT)
        if process is None:
            return self.when_ns / 1e9
        return process.monotonic.reading_at(self.when_ns) / 1e9

    def __hash__(self) -> int:
        return self.when_ns

    def __repr__(self) -> str:
        return f"<SimTimer {describe_callback(self._callback)} at {self.when_ns} ns>"


ReadyHandle = SimHandle | SimTimer
"""A callback in the ready queue."""


class SimTask(asyncio.Task[Any]):
    """A task that hashes by sequence number and knows its process."""

    sequence: int
    process: Process | None

    def __init__(
        self,
        coro: Coroutine[Any, Any, Any],
        *,
        loop: asyncio.AbstractEventLoop,
        sequence: int,
        name: str | None = None,
        context: Context | None = None,
        **options: Any,
    ) -> None:
        self.sequence = sequence  # must be set before asyncio puts the task into its first set
        self.process = CURRENT.get() if context is None else context.get(CURRENT)
        super().__init__(coro, loop=loop, name=name or f"Task-{self.sequence}", context=context, **options)

    def forget(self) -> None:
        """Suppress the warning about an unfinished task: its process was killed."""
        self._log_destroy_pending = False

    def __hash__(self) -> int:
        return self.sequence

    def __eq__(self, other: object) -> bool:
        return self is other


class SimFuture(asyncio.Future[Any]):
    """A future that hashes by the sequence number that `BaseLoop.create_future` assigns."""

    sequence: int

    def __hash__(self) -> int:
        return self.sequence

    def __eq__(self, other: object) -> bool:
        return self is other


@contextmanager
def numbered_gathers(next_sequence: Callable[[], int]) -> Iterator[None]:
    """Make the futures of `asyncio.gather` hash by sequence number, too."""
    gather_class: Any = asyncio.tasks._GatheringFuture  # type: ignore[attr-defined]  # it has no public name
    real_hash = gather_class.__hash__

    def hash_by_sequence(gather: Any) -> int:
        if not hasattr(gather, "sequence"):
            gather.sequence = next_sequence()
        sequence: int = gather.sequence
        return sequence

    gather_class.__hash__ = hash_by_sequence
    try:
        yield
    finally:
        gather_class.__hash__ = real_hash


def describe_callback(callback: object) -> str:
    """A callback's name, without memory addresses."""
    return str(getattr(callback, "__qualname__", None) or type(callback).__qualname__)
