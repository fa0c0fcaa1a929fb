"""The updates that each read reflects: its appends, or the additions to its set or counter.

Most reads of an object extend earlier ones. So they share a *chain* of writes, and each reflects a prefix of it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np

from splitbrain.checkers.sessions.columns import Column


class Chain(NamedTuple):
    """Some writes, and the reads that reflect a prefix of them, each with the length of its prefix."""

    writes: list[int]
    reads: list[int]
    lengths: list[int]


@dataclass(frozen=True)
class Updates:
    """Read r reflects items[start[r]:stop[r]]. Reads of one chain have the same start, and some read has all of it.

    A read whose source is a write has its own chain.

    Attributes:
        items: The numbers of the writes in all chains.
        start, stop: Shape (accesses,). They are equal for a write, and for a read that reflects no update.
    """

    items: Column
    start: Column
    stop: Column

    @classmethod
    def none(cls, access_count: int) -> Updates:
        """Create the table for a history in which no read reflects an update."""
        zeros = np.zeros(access_count, np.int64)
        return cls(np.empty(0, np.int64), zeros, zeros)

    @classmethod
    def of_ranges(cls, access_count: int, items: Column, reads: Column, start: Column, stop: Column) -> Updates:
        """Let each of some reads reflect a range of the items. Those that none reflects are dropped."""
        size = len(items) + 1
        is_used = np.cumsum(np.bincount(start, minlength=size) - np.bincount(stop, minlength=size)) > 0
        position: Column = np.cumsum(is_used) - is_used
        updates = cls(items[is_used[:-1]], np.zeros(access_count, np.int64), np.zeros(access_count, np.int64))
        updates.start[reads] = position[start]
        updates.stop[reads] = position[stop]
        return updates

    def __bool__(self) -> bool:
        return len(self.items) > 0

    def add(self, chains: Sequence[Chain]) -> Updates:
        """Return a copy with more chains."""
        sizes = np.array([len(chain.writes) for chain in chains], np.int64)
        reads = np.array([read for chain in chains for read in chain.reads], np.int64)
        start = self.start.copy()
        stop = self.stop.copy()
        start[reads] = np.repeat(len(self.items) + np.cumsum(sizes) - sizes, [len(chain.reads) for chain in chains])
        stop[reads] = start[reads] + np.array([length for chain in chains for length in chain.lengths], np.int64)
        items = np.array([write for chain in chains for write in chain.writes], np.int64)
        return Updates(np.append(self.items, items), start, stop)

    def of(self, read: int) -> Column:
        """The updates that one read reflects."""
        return self.items[self.start[read] : self.stop[read]]

    @cached_property
    def readers(self) -> Column:
        """The reads that reflect any update."""
        return np.flatnonzero(self.stop > self.start)

    @cached_property
    def chain(self) -> Column:
        """Shape (items,): where the chain of each item starts."""
        starts = np.zeros(len(self.items), np.int64)
        starts[self.start[self.readers]] = self.start[self.readers]
        return np.maximum.accumulate(starts)

    def locate(self, reads: Column, writes: Column) -> Column:
        """Find each write in the chain of its read. Returns its position in `items`, or else their length."""
        sort_keys, order = self._index
        wanted = self.start[reads] * len(self.start) + writes
        found = np.minimum(np.searchsorted(sort_keys, wanted), len(order) - 1)
        return np.where(sort_keys[found] == wanted, order[found], len(order))

    @cached_property
    def _index(self) -> tuple[Column, Column]:
        sort_keys = self.chain * len(self.start) + self.items
        order = np.argsort(sort_keys, kind="stable")
        return sort_keys[order], order
