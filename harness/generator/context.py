"""Implements the `Context` of generators: the time, the threads, and which of them are free.

A set of threads is a bit mask, so restricting a context is one `&`, and marking a thread busy or free changes one bit.
The highest bit is the nemesis: with three workers, 0b1010 is worker 1 and the nemesis.
A context is never changed; `busy`, `freed`, `retired` and `at` give the next one.

Free threads are offered in rotation, beginning after the one used last, so that no worker is favoured.

    >>> from splitbrain.harness.randomness.streams import Streams
    >>> ctx = ThreadContext.start(3, Streams(7).stream("generator"))
    >>> ctx.busy(0, time_ns=5).free
    (1, 2, 'nemesis')

Limits: a worker's processes are thread, thread + concurrency, thread + 2 * concurrency, ..., which is what lets
`thread` be a remainder rather than a table.
"""

from __future__ import annotations

from typing import Final

import msgspec

from splitbrain.harness.generator.protocol import Allowed
from splitbrain.harness.history.op import NEMESIS
from splitbrain.harness.randomness.streams import Random

Thread = int | str


class ThreadTable:
    """What all contexts of a run share: the number of workers, and a cache of thread masks."""

    __slots__ = ("_masks", "concurrency", "full")

    def __init__(self, concurrency: int, nemesis: bool) -> None:
        self.concurrency: Final = concurrency
        self.full: Final = (1 << (concurrency + 1)) - 1 if nemesis else (1 << concurrency) - 1
        self._masks: dict[Allowed, int] = {}

    def mask(self, allowed: Allowed) -> int:
        """Return the bit mask of the allowed threads."""
        mask = self._masks.get(allowed)
        if mask is None:
            accepts = allowed if callable(allowed) else allowed.__contains__
            mask = self._masks[allowed] = sum(1 << bit for bit in bits(self.full) if accepts(self.name(bit)))
        return mask

    def name(self, bit: int) -> Thread:
        """The thread of a bit."""
        return NEMESIS if bit == self.concurrency else bit


class ThreadContext(msgspec.Struct, eq=False, gc=False):  # a Struct because several are made for every operation
    """One moment, as a generator sees it. Build the first with `start`.

    Attributes:
        time_ns: nanoseconds since the start of the run.
        random: the seeded stream for all random choices.
        table: what the contexts of one run share.
        free_mask, allowed: masks of the free threads and of all threads that this generator may use.
        processes: the process that each worker runs now.
        cursor: the bit at which the search for a free thread starts.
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
        """Create the context at time 0, where all threads are free and worker n runs process n.

        Args:
            concurrency: The number of workers.
            random: The stream for all random choices of generators.
            nemesis: Whether there is a nemesis thread.
        """
        table = ThreadTable(concurrency, nemesis)
        return cls(0, random, table, table.full, table.full, tuple(range(concurrency)), 0)

    # ── for generators ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def free(self) -> tuple[Thread, ...]:
        """Threads that could take an operation now, beginning after the one used last."""
        later = self.free_mask >> self.cursor << self.cursor
        return self._names(later) + self._names(self.free_mask ^ later)

    @property
    def threads(self) -> tuple[Thread, ...]:
        return self._names(self.allowed)

    def _names(self, mask: int) -> tuple[Thread, ...]:
        return tuple(self.table.name(bit) for bit in bits(mask))

    def process(self, thread: Thread) -> Thread:
        return self.processes[thread] if isinstance(thread, int) else thread

    def thread(self, process: Thread) -> Thread:
        return process % self.table.concurrency if isinstance(process, int) else process

    def is_free(self, thread: Thread) -> bool:
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return self.free_mask >> bit & 1 == 1

    def has(self, thread: Thread) -> bool:
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return self.allowed >> bit & 1 == 1

    def free_thread(self) -> Thread | None:
        mask = self.free_mask
        if not mask:
            return None
        cursor = self.cursor
        later = mask >> cursor
        # x & -x isolates the lowest set bit. Mask 0b1001 and cursor 1 give later = 0b100, so bit 2 + 1 = 3.
        bit = (later & -later).bit_length() - 1 + cursor if later else (mask & -mask).bit_length() - 1
        return NEMESIS if bit == self.table.concurrency else bit

    def all_free(self) -> bool:
        return self.free_mask == self.allowed

    def restrict(self, allowed: Allowed) -> ThreadContext:
        mask = self.table.mask(allowed)
        free = self.free_mask & mask
        threads = self.allowed & mask
        return ThreadContext(self.time_ns, self.random, self.table, free, threads, self.processes, self.cursor)

    # ── for the interpreter ──────────────────────────────────────────────────────────────────────────────────────────

    def at(self, time_ns: int) -> ThreadContext:
        """The same threads at another time."""
        return self._with(time_ns, self.free_mask, self.processes, self.cursor)

    def busy(self, thread: Thread, time_ns: int) -> ThreadContext:
        """Return the context after a thread has started an operation."""
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return self._with(time_ns, self.free_mask & ~(1 << bit), self.processes, bit + 1)

    def freed(self, thread: Thread, time_ns: int) -> ThreadContext:
        """Return the context after a thread has completed its operation."""
        bit = thread if isinstance(thread, int) else self.table.concurrency
        return self._with(time_ns, self.free_mask | 1 << bit, self.processes, self.cursor)

    def retired(self, thread: int) -> ThreadContext:
        """The context after an operation ended `info`: its worker continues as a process with a new number."""
        processes = list(self.processes)
        processes[thread] += self.table.concurrency
        return self._with(self.time_ns, self.free_mask, tuple(processes), self.cursor)

    def _with(self, time_ns: int, free_mask: int, processes: tuple[int, ...], cursor: int) -> ThreadContext:
        return ThreadContext(time_ns, self.random, self.table, free_mask, self.allowed, processes, cursor)


def bits(mask: int) -> list[int]:
    """The numbers of the bits that are set, ascending."""
    positions = []
    while mask:
        lowest = mask & -mask
        positions.append(lowest.bit_length() - 1)
        mask ^= lowest
    return positions
