"""The generator protocol. A generator is a pure value that yields the next operation, as in `jepsen.generator`.

A generator has two methods. `op` receives a context with the time and the free threads, and returns the next operation
and the generator that follows; it never blocks, sleeps or reads a clock. `update` receives every event (invocations and
completions) and returns the generator that follows. Nothing is changed in place, so a generator can be kept, compared,
run twice, and run without a cluster.

Threads are the workers: 0, 1, 2, ... and NEMESIS. A thread runs one process at a time. When an operation ends `info`,
its process is retired, and the thread continues as a new process.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol, TypeAlias

from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random


class Context(Protocol):
    """The time and the threads, as a generator sees them. The interpreter provides it, or `simulate` in a test."""

    time_ns: int
    """Nanoseconds since the start of the run."""
    random: Random
    """The seeded stream for all random choices."""

    @property
    def free(self) -> Sequence[int | str]:
        """Threads that could take an operation now, in a fair order."""

    @property
    def threads(self) -> Sequence[int | str]:
        """All threads that this generator may use."""

    def process(self, thread: int | str) -> int | str:
        """The process that a thread runs now."""

    def thread(self, process: int | str) -> int | str:
        """The thread that runs, or ran, a process."""

    def is_free(self, thread: int | str) -> bool:
        """Whether that thread could take an operation now."""

    def has(self, thread: int | str) -> bool:
        """Whether that thread is among those that this generator may use."""

    def free_thread(self) -> int | str | None:
        """Return the first of `free` without listing them all, or None if no thread is free."""

    def all_free(self) -> bool:
        """Whether every thread in `threads` is free."""

    def at(self, time_ns: int) -> Context:
        """Return the same context at another time, in nanoseconds since the start of the run."""

    def restrict(self, allowed: Allowed) -> Context:
        """Return the same context, restricted to a subset of the threads."""


Allowed: TypeAlias = Callable[[int | str], bool] | frozenset[int | str]
"""Selects threads: a set, or a pure predicate. Reuse the same predicate object, since its results are cached."""


class Pending:
    """Returned by a generator that has no operation yet. It is polled again after the next event, or at `until_ns`.

    Attributes:
        until_ns: The earliest time at which the result can change without an event, on the clock of `Context.time_ns`.
            If None, the generator is polled every millisecond.
    """

    __slots__ = ("until_ns",)

    def __init__(self, until_ns: int | None = None) -> None:
        self.until_ns = until_ns

    def __repr__(self) -> str:
        return "PENDING" if self.until_ns is None else f"PENDING until {self.until_ns}"


PENDING: Final = Pending()
BUSY: Final = Pending(2**63 - 1)
"""Pending until an event happens, such as a thread coming free; time alone changes nothing."""


class Step(Protocol):
    """The two methods of a generator."""

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """Return (the next operation, the generator after it), (`Pending`, the generator), or None when exhausted.

        The operation has the process of a free thread, and a `time` of at least `ctx.time_ns` at which it is to start.
        """

    def update(self, ctx: Context, event: Op) -> Generator:
        """Return the generator after an event."""


Generator: TypeAlias = Step | Op | Callable[["Context"], "Generator"] | Sequence["Generator"] | None
"""A `Step`, or plain data:

- An `Op` is a template. It is emitted once, with its process and time filled in.
- A function of the context returns a generator. It is called repeatedly, until it returns None.
- A sequence runs its generators one after another.
- None emits nothing.
"""
