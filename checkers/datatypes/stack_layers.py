"""Counts how many spans cover each position of a line, for `stack`. Spans can only be removed.

Removing a span returns the positions that become free. Spans are of three kinds:

    short           counted position by position; most spans are short
    to the end      only the first of these matters: it covers everything behind it
    others          counted in blocks of BLOCK positions, with one number per block for spans that cover all of it.
                    Removing one touches two blocks and the row of blocks: O(sqrt n) in NumPy

    >>> layers = Layers(6, [(1, 3), (2, 5)])
    >>> layers.free().tolist(), layers.lift(1, 3), layers.lift(2, 5)
    ([0, 5], [1], [2, 3, 4])
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

BLOCK: Final = 512
SHORT: Final = 40


class Layers:
    """A line of `length` positions. A span covers the half-open range from `begin` to `end`, with `end` < `length`."""

    def __init__(self, length: int, spans: Sequence[tuple[int, int]]) -> None:
        self._last = length - 1
        ends = np.array(spans, dtype=np.int64).reshape(-1, 2)
        to_the_end = ends[:, 1] == self._last
        short = ~to_the_end & (ends[:, 1] - ends[:, 0] <= SHORT)
        self._short_counts: list[int] = _counts(length, ends[short]).tolist()
        blocks = length // BLOCK + 1
        counts = _counts(blocks * BLOCK, ends[~to_the_end & ~short])
        self._no_long_span = bytearray((counts[:length] == 0).tobytes())
        counts[length:] = len(spans) + 1  # beyond the line: never free
        self._counts: NDArray[np.int64] = counts.reshape(blocks, BLOCK)
        self._block_offset = np.zeros(blocks, dtype=np.int64)
        self._block_min = self._counts.min(axis=1)
        self._begins: list[int] = np.sort(ends[to_the_end, 0]).tolist()
        self._lifted: dict[int, int] = {}
        self._edge = self._begins[0] if self._begins else self._last
        self._next_begin = 0

    def free(self) -> NDArray[np.int64]:
        """Positions without a span."""
        return np.array(self._filter_free(range(self._last + 1)), dtype=np.int64)

    def lift(self, begin: int, end: int) -> list[int]:
        """Remove a span, and return the positions that become free."""
        if end == self._last:
            return self._lift_to_the_end(begin)
        if end - begin > SHORT:
            freed = self._lift_long(begin, end)
            for position in freed:
                self._no_long_span[position] = 1
            return self._filter_free(freed)
        short_counts = self._short_counts
        freed = []
        for position in range(begin, end):
            short_counts[position] -= 1
            if not short_counts[position]:
                freed.append(position)
        return self._filter_free(freed) if freed else freed

    def _filter_free(self, positions: Iterable[int]) -> list[int]:
        """Keep the positions that no span of any kind covers."""
        short_counts = self._short_counts
        no_long_span = self._no_long_span
        edge = self._edge
        last = self._last
        return [p for p in positions if no_long_span[p] and not short_counts[p] and (p < edge or p == last)]

    def _lift_to_the_end(self, begin: int) -> list[int]:
        lifted = self._lifted
        begins = self._begins
        edge = self._edge
        lifted[begin] = lifted.get(begin, 0) + 1
        if begin != edge:
            return []
        while self._next_begin < len(begins) and lifted.get(begins[self._next_begin]):
            lifted[begins[self._next_begin]] -= 1
            self._next_begin += 1
        self._edge = begins[self._next_begin] if self._next_begin < len(begins) else self._last
        return self._filter_free(range(edge, self._edge))

    def _lift_long(self, begin: int, end: int) -> list[int]:
        first = begin // BLOCK
        last = (end - 1) // BLOCK
        if first == last:
            return self._lift_within(first, begin - first * BLOCK, end - first * BLOCK)
        freed = self._lift_within(first, begin - first * BLOCK, BLOCK)
        if last - first > 1:
            self._block_offset[first + 1 : last] -= 1
            whole = self._block_min[first + 1 : last] + self._block_offset[first + 1 : last]
            for block in (np.flatnonzero(whole == 0) + first + 1).tolist():
                freed += self._free_in(block, 0, BLOCK)
        return freed + self._lift_within(last, 0, end - last * BLOCK)

    def _lift_within(self, block: int, begin: int, end: int) -> list[int]:
        row = self._counts[block]
        row[begin:end] -= 1
        self._block_min[block] = row.min()
        if self._block_min[block] + self._block_offset[block]:
            return []
        return self._free_in(block, begin, end)

    def _free_in(self, block: int, begin: int, end: int) -> list[int]:
        free = np.flatnonzero(self._counts[block, begin:end] + self._block_offset[block] == 0)
        freed: list[int] = (free + (block * BLOCK + begin)).tolist()
        return freed


def _counts(length: int, ends: NDArray[np.int64]) -> NDArray[np.int64]:
    """How many spans cover each position."""
    steps = np.bincount(ends[:, 0], minlength=length + 1) - np.bincount(ends[:, 1], minlength=length + 1)
    return np.asarray(np.cumsum(steps[:length]), np.int64)
