"""Implements the `Context` of generators: the time, the threads, and which of them are free.

A set of threads is a bit mask, so restricting a context is one `&`, and marking a thread busy or free changes one bit.
The highest bit is the nemesis: with three workers, 0b1010 is worker 1 and the nemesis.
A context is never changed; `busy`, `freed`, `retired` and `at` give the next one.

Free threads are offered in rotation, beginning after the one used last, so that no worker is favoured.

    >>> from splitbrain.randomness.streams import Streams
    >>> ctx = ThreadContext.start(3, Streams(7).stream("generator"))
    >>> ctx.busy(0, time_ns=5).free
    (1, 2, 'nemesis')

Limitations: a worker's processes are thread, thread + concurrency, thread + 2 * concurrency, ..., which is what lets
`thread` be a remainder rather than a table.
"""

from __future__ import annotations

from typing import Final

import msgspec

from splitbrain.generator.protocol import Allowed
from splitbrain.history.op import NEMESIS
from splitbrain.randomness.streams import Random

Thread = int | str


class ThreadTable:
    """State shared by a run's contexts: the number of workers, the mask of all threads, and a cache of other masks."""

    __slots__ = ("_masks", "concurrency", "full")

    def __init__(self, concurrency: int, nemesis: bool) -> None:
        thread_count = concurrency + 1 if nemesis else concurrency
        self.concurrency: Final = concurrency
        self.full: Final = (1 << thread_count) - 1
        self._masks: dict[Allowed, int] = {}

    def to_mask(self, allowed: Allowed) -> int:
        """Return the bit mask of the allowed threads."""
        mask = self._masks.get(allowed)
        if mask is None:
            accepts = allowed if callable(allowed) else allowed.__contains__
            mask = sum(1 << bit for bit in _list_bits(self.full) if accepts(self.to_thread(bit)))
            self._masks[allowed] = mask
        return mask

    def to_thread(self, bit: int) -> Thread:
        """Return the thread that a bit stands for."""
        return NEMESIS if bit == self.concurrency else bit


class ThreadContext(msgspec.Struct, eq=False, gc=False):  # a Struct because several are made for every operation
    """An immutable `Context`. Build the first with `start`.

    Attributes:
        time_ns: Nanoseconds since the start of the run.
        free_mask, allowed: The masks of the free threads, and of all threads that this generator may use.
        processes: The process that each worker runs now.
        cursor: The bit at which the search for a free thread starts.
    """

    time_ns: int
    random: Random
    table: ThreadTable
    free_mask: int
    allowed: int
    processes: tuple[int, ...]
    cursor: int

    @classmethod
    def start(cls, concurrency: int, random: Random, *, nemesis: bool = True) -> ThreadContext:
        """Create the context at time 0, where all threads are free and worker n runs process n."""
        table = ThreadTable(concurrency, nemesis)
        return cls(
            time_ns=0,
            random=random,
            table=table,
            free_mask=table.full,
            allowed=table.full,
            processes=tuple(range(concurrency)),
            cursor=0,
        )

    # ── for generators ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def free(self) -> tuple[Thread, ...]:
        """Threads that could take an operation now, beginning after the one used last."""
        before_cursor = self.free_mask & ((1 << self.cursor) - 1)
        from_cursor = self.free_mask - before_cursor
        return self._list_threads(from_cursor) + self._list_threads(before_cursor)

    @property
    def threads(self) -> tuple[Thread, ...]:
        return self._list_threads(self.allowed)

    def _list_threads(self, mask: int) -> tuple[Thread, ...]:
        return tuple(self.table.to_thread(bit) for bit in _list_bits(mask))

    def process(self, thread: Thread) -> Thread:
        return self.processes[thread] if isinstance(thread, int) else thread

    def thread(self, process: Thread) -> Thread:
        return process % self.table.concurrency if isinstance(process, int) else process

    def is_free(self, thread: Thread) -> bool:
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return (self.free_mask >> bit) & 1 == 1

    def has(self, thread: Thread) -> bool:
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return (self.allowed >> bit) & 1 == 1

    def free_thread(self) -> Thread | None:
        mask = self.free_mask
        if not mask:
            return None
        from_cursor = (mask >> self.cursor) << self.cursor
        candidates = from_cursor or mask  # wrap around if no thread is free from the cursor on
        lowest = candidates & -candidates  # keeps only the lowest set bit: 0b1100 gives 0b0100
        bit = lowest.bit_length() - 1
        return NEMESIS if bit == self.table.concurrency else bit

    def all_free(self) -> bool:
        return self.free_mask == self.allowed

    def restrict(self, allowed: Allowed) -> ThreadContext:
        mask = self.table.to_mask(allowed)
        free = self.free_mask & mask
        threads = self.allowed & mask
        return ThreadContext(self.time_ns, self.random, self.table, free, threads, self.processes, self.cursor)

    # ── for the interpreter ──────────────────────────────────────────────────────────────────────────────────────────

    def at(self, time_ns: int) -> ThreadContext:
        """Return the context with the same threads at another time."""
        return self._with(time_ns, self.free_mask, self.processes, self.cursor)

    def busy(self, thread: Thread, time_ns: int) -> ThreadContext:
        """Return the context after a thread has started an operation."""
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return self._with(time_ns, self.free_mask & ~(1 << bit), self.processes, bit + 1)

    def freed(self, thread: Thread, time_ns: int) -> ThreadContext:
        """Return the context after a thread has completed its operation."""
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return self._with(time_ns, self.free_mask | (1 << bit), self.processes, self.cursor)

    def retired(self, thread: int) -> ThreadContext:
        """Return the context after an operation ended `info`: its worker continues as a new process."""
        processes = list(self.processes)
        processes[thread] += self.table.concurrency
        return self._with(self.time_ns, self.free_mask, tuple(processes), self.cursor)

    def _with(self, time_ns: int, free_mask: int, processes: tuple[int, ...], cursor: int) -> ThreadContext:
        return ThreadContext(time_ns, self.random, self.table, free_mask, self.allowed, processes, cursor)


def _list_bits(mask: int) -> list[int]:
    """List the positions of the bits that are set, ascending: 0b1010 gives [1, 3]."""
    positions = []
    while mask:
        lowest = mask & -mask
        positions.append(lowest.bit_length() - 1)
        mask ^= lowest
    return positions
