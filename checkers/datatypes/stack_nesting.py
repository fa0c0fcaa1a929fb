"""Builds a properly nested order of pushes and pops from the outside in, for `stack`.

The order is a linked list of entries, each with a point. A new value's push and pop are inserted side by side, between
two neighbouring entries. They never enclose an older entry, so the order stays properly nested:

    >>> nesting = Nesting(10, [])
    >>> nesting.add(0, push=1, pop=9, pop_from=9)
    >>> nesting.add(1, push=3, pop=5, pop_from=4)
    >>> nesting.list_entries()      # push 0 at 1, push 1 at 3, pop 1 at 5, pop 0 at 9
    [(0, 1), (2, 3), (3, 5), (1, 9)]

To insert a value, one must find the latest point in use before its pop begins. A two-level bit set does that with a
few operations on integers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

PUSH: Final = 0
POP: Final = 1

_WORD_BITS: Final = 1024
_HEAD: Final = 0
"""The node before the first entry."""
_NONE: Final = -1


class Nesting:
    """Pushes and pops at points from 0 to `length`. The stack is empty at the ascending `empty_points`.

    An entry is 2 * value + PUSH, 2 * value + POP, or -1 - i for the ith empty point.
    """

    def __init__(self, length: int, empty_points: Sequence[int]) -> None:
        self._length = length
        # The linked list, as parallel lists that are indexed by node.
        self._entries = [0]
        self._points = [_NONE]
        self._next = [_NONE]
        self._last_node_at: dict[int, int] = {}  # by point
        # The points in use: one bit for each in `_words`, and one bit in `_used_words` for each word that is not 0.
        self._words = [0] * (length // _WORD_BITS + 1)
        self._used_words = 0

        node = _HEAD
        for index, point in enumerate(empty_points):
            node = self._insert_after(node, -1 - index, point)
            self._set_last_node(point, node)

    def add(self, value: int, push: int, pop: int, pop_from: int) -> None:
        """Insert a value after all entries whose point is before `pop_from`, the start of its pop.

        `push` and `pop` are points at which its calls can happen. They are moved into the gap between the neighbours.
        """
        gap_start = self._find_point_before(pop_from)
        previous = _HEAD if gap_start == _NONE else self._last_node_at[gap_start]
        following = self._next[previous]
        gap_end = self._length if following == _NONE else self._points[following]
        pop = min(max(pop, gap_start), gap_end)
        push = min(max(push, gap_start), pop)

        # A new node is the last one at its point, unless that point is the end of the gap and has older entries.
        push_node = self._insert_after(previous, 2 * value + PUSH, push)
        if push == gap_start or push not in self._last_node_at:
            self._set_last_node(push, push_node)
        pop_node = self._insert_after(push_node, 2 * value + POP, pop)
        if pop == gap_start or self._last_node_at.get(pop, push_node) == push_node:
            self._set_last_node(pop, pop_node)

    def list_entries(self) -> list[tuple[int, int]]:
        """List (entry, point) in order."""
        entries = []
        node = self._next[_HEAD]
        while node != _NONE:
            entries.append((self._entries[node], self._points[node]))
            node = self._next[node]
        return entries

    def _insert_after(self, previous: int, entry: int, point: int) -> int:
        node = len(self._entries)
        self._entries.append(entry)
        self._points.append(point)
        self._next.append(self._next[previous])
        self._next[previous] = node
        return node

    def _set_last_node(self, point: int, node: int) -> None:
        self._last_node_at[point] = node
        word = point // _WORD_BITS
        self._words[word] |= 1 << (point % _WORD_BITS)
        self._used_words |= 1 << word

    def _find_point_before(self, point: int) -> int:
        """Find the latest point in use before this one, or _NONE."""
        if point <= 0:
            return _NONE
        word, bit = divmod(point - 1, _WORD_BITS)
        earlier_bits = self._words[word] & ((2 << bit) - 1)  # bits 0 … bit
        if not earlier_bits:
            earlier_words = self._used_words & ((1 << word) - 1)
            if not earlier_words:
                return _NONE
            word = earlier_words.bit_length() - 1
            earlier_bits = self._words[word]
        return word * _WORD_BITS + earlier_bits.bit_length() - 1
