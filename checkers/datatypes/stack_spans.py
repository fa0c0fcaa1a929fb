"""Tracks which positions of a line no span covers, while `stack` removes the spans one by one.

    >>> cover = SpanCover(6, [(1, 3), (2, 5)])
    >>> cover.list_free(), cover.remove(1, 3), cover.remove(2, 5)
    ([0, 5], [1], [2, 3, 4])

Counting every span at every position is too slow. So there are three types of spans, each with its own structure:

    short     Counted position by position. Most spans are short.
    endless   They reach the end of the line. Only the earliest one matters, as it covers all the others.
    long      Counted in blocks (square-root decomposition). Removing one updates the positions of its first and last
              block, and one number for each block in between. NumPy does that in
              O(BLOCK_SIZE + n / BLOCK_SIZE).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

BLOCK_SIZE: Final = 512
SHORT_MAX: Final = 40
"""The length of the longest short span."""


class SpanCover:
    """A line of `length` positions. A span (start, end) covers start … end - 1, and `end` is less than `length`."""

    def __init__(self, length: int, spans: Sequence[tuple[int, int]]) -> None:
        self._last_position = length - 1
        bounds = np.array(spans, dtype=np.int64).reshape(-1, 2)  # shape (spans, 2); a row is [start, end]
        starts = bounds[:, 0]
        ends = bounds[:, 1]
        is_endless = ends == self._last_position
        is_short = ~is_endless & (ends - starts <= SHORT_MAX)
        is_long = ~is_endless & ~is_short

        self._short_counts: list[int] = _count_covering(length, bounds[is_short]).tolist()

        # The number of long spans at a position is _long_counts[block, position in block] + _block_offset[block].
        #   _long_counts    int64, shape (blocks, BLOCK_SIZE)   [0, 1, 2, 2, 1, …]
        #   _block_offset   int64, shape (blocks,)              -1 for each removed span that passed over the block
        #   _block_min      int64, shape (blocks,)              the minimum of each row of _long_counts
        block_count = length // BLOCK_SIZE + 1
        long_counts = _count_covering(block_count * BLOCK_SIZE, bounds[is_long])
        long_counts[length:] = len(spans) + 1  # the padding of the last block must never become free
        self._long_counts = long_counts.reshape(block_count, BLOCK_SIZE)
        self._block_offset = np.zeros(block_count, dtype=np.int64)
        self._block_min = self._long_counts.min(axis=1)
        self._has_no_long_span = bytearray((long_counts[:length] == 0).tobytes())

        # Endless spans cover everything from `_endless_from` on, which is `_endless_starts[_next_endless]`. The last
        # position ends that list, and stands for "no endless span".
        self._endless_starts: list[int] = [*np.sort(starts[is_endless]).tolist(), self._last_position]
        self._next_endless = 0
        self._endless_from = self._endless_starts[0]
        self._removed_endless: dict[int, int] = {}  # start → removed spans that `_next_endless` has not passed yet

    def list_free(self) -> list[int]:
        """List the positions that no span covers, ascending."""
        return self._keep_free(range(self._last_position + 1))

    def remove(self, start: int, end: int) -> list[int]:
        """Remove a span, and return the positions that become free, ascending."""
        if end == self._last_position:
            return self._keep_free(self._remove_endless(start))
        if end - start > SHORT_MAX:
            uncovered = self._remove_long(start, end)
            for position in uncovered:
                self._has_no_long_span[position] = True
            return self._keep_free(uncovered)

        short_counts = self._short_counts
        uncovered = []
        for position in range(start, end):
            short_counts[position] -= 1
            if not short_counts[position]:
                uncovered.append(position)
        return self._keep_free(uncovered) if uncovered else []

    def _keep_free(self, positions: Iterable[int]) -> list[int]:
        """Keep the positions that no span of any type covers."""
        short_counts = self._short_counts
        has_no_long_span = self._has_no_long_span
        endless_from = self._endless_from
        last_position = self._last_position
        return [
            position
            for position in positions
            if has_no_long_span[position]
            and not short_counts[position]
            and (position < endless_from or position == last_position)
        ]

    def _remove_endless(self, start: int) -> range:
        """Return the positions that no endless span covers any more."""
        removed = self._removed_endless
        removed[start] = removed.get(start, 0) + 1
        covered_from = self._endless_from
        while removed.get(self._endless_from):
            removed[self._endless_from] -= 1
            self._next_endless += 1
            self._endless_from = self._endless_starts[self._next_endless]
        return range(covered_from, self._endless_from)

    def _remove_long(self, start: int, end: int) -> list[int]:
        """Return the positions that no long span covers any more."""
        first_block = start // BLOCK_SIZE
        last_block = (end - 1) // BLOCK_SIZE
        start_in_block = start - first_block * BLOCK_SIZE
        end_in_block = end - last_block * BLOCK_SIZE
        if first_block == last_block:
            return self._remove_within(first_block, start_in_block, end_in_block)

        uncovered = self._remove_within(first_block, start_in_block, BLOCK_SIZE)
        if last_block - first_block > 1:
            between = slice(first_block + 1, last_block)
            self._block_offset[between] -= 1
            has_zero = self._block_min[between] + self._block_offset[between] == 0
            for block in (np.flatnonzero(has_zero) + between.start).tolist():
                uncovered += self._find_uncovered(block, 0, BLOCK_SIZE)
        return uncovered + self._remove_within(last_block, 0, end_in_block)

    def _remove_within(self, block: int, start: int, end: int) -> list[int]:
        """Remove the part of a long span that lies in one block. `start` and `end` count from the block's start."""
        row = self._long_counts[block]
        row[start:end] -= 1
        self._block_min[block] = row.min()
        if self._block_min[block] + self._block_offset[block] > 0:
            return []
        return self._find_uncovered(block, start, end)

    def _find_uncovered(self, block: int, start: int, end: int) -> list[int]:
        counts = self._long_counts[block, start:end] + self._block_offset[block]
        first_position = block * BLOCK_SIZE + start
        positions: list[int] = (np.flatnonzero(counts == 0) + first_position).tolist()
        return positions


def _count_covering(length: int, bounds: NDArray[np.int64]) -> NDArray[np.int64]:
    """Count the spans at each position. With length 5, the bounds [[1, 3], [2, 4]] give [0, 1, 2, 1, 0]."""
    starting = np.bincount(bounds[:, 0], minlength=length + 1)
    ending = np.bincount(bounds[:, 1], minlength=length + 1)
    return np.asarray(np.cumsum((starting - ending)[:length]), np.int64)
