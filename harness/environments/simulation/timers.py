"""The timers of a loop: a heap ordered by deadline, then by creation.

Most timers are timeouts that get cancelled. They stay in the heap until they make up more than half of it.
"""

from __future__ import annotations

from array import array
from heapq import heapify, heappop, heappush
from typing import Final

from splitbrain.harness.environments.simulation.handles import SimTimer
from splitbrain.harness.environments.simulation.scheduling import ReadyQueue

SWEEP_MIN: Final = 100
"""Up to this many cancelled timers are not worth rebuilding the heap."""


class Timers:
    """A heap of (deadline in nanoseconds, sequence number, timer)."""

    __slots__ = ("_added", "_cancelled", "_heap")

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, SimTimer]] = []
        self._added = 0
        self._cancelled = 0

    def add(self, when_ns: int, timer: SimTimer) -> None:
        self._added += 1
        heappush(self._heap, (when_ns, self._added, timer))

    def count_cancellation(self) -> None:
        """Count a cancellation. The timer may have fired already, so the count is an upper bound."""
        self._cancelled += 1
        if self._cancelled > SWEEP_MIN and 2 * self._cancelled > len(self._heap):
            self._heap = [(when_ns, number, timer) for when_ns, number, timer in self._heap if not timer._cancelled]
            heapify(self._heap)
            self._cancelled = 0

    def fire_next(self, now_ns: int, ready: ReadyQueue, trace: array[int]) -> int | None:
        """Fire all timers of the next deadline.

        Args:
            now_ns: The current virtual time.
            ready: Receives the timers.
            trace: Receives the negated new time, then each timer's sequence number.

        Returns:
            The new virtual time; None if there are no timers.
        """
        heap = self._heap
        while heap:
            when_ns, number, timer = heappop(heap)
            if timer._cancelled:
                self._cancelled -= 1
                continue
            # The first live timer sets the new time. All timers that are due by then fire with it.
            if when_ns > now_ns:
                now_ns = when_ns
            trace.append(-now_ns)
            trace.append(number)
            ready.append(timer)
            while heap and heap[0][0] <= now_ns:
                _, number, timer = heappop(heap)
                if timer._cancelled:
                    self._cancelled -= 1
                else:
                    trace.append(number)
                    ready.append(timer)
            return now_ns
        return None

    def clear(self) -> None:
        self._heap.clear()
