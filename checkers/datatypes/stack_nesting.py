"""Builds an order of pushes and pops from the outside in, for `stack`.

Each element gets a moment for its push and one for its pop. An element that is added later lies between two neighboring
moments, or between two entries at the same moment, and never across one, so everything stays properly nested. The
preceding moment is found in a two-level bit set.

    >>> order = Nesting(10, [])
    >>> order.put(0, 1, 9, 9); order.put(1, 3, 5, 4)
    >>> order.sequence()
    [(0, 1), (2, 3), (3, 5), (1, 9)]
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

_BITS: Final = 10
_WORD: Final = 1 << _BITS


class Nesting:
    """A linked list of pushes and pops at moments from 0 to `length`. The stack is empty at the sorted moments `fixed`.

    An entry is 2v for the push of value v, 2v + 1 for its pop, and -1 - i for the ith fixed moment.
    """

    def __init__(self, length: int, fixed: Sequence[int]) -> None:
        self._words = [0] * ((length >> _BITS) + 1)
        self._summary = 0
        self._last: dict[int, int] = {}
        self._names = [0]
        self._moments = [-1]
        self._next = [-1]
        self._end = length
        after = 0
        for number, moment in enumerate(fixed):
            after = self._insert(after, -1 - number, moment)
            self._mark_last(moment, after)

    def put(self, value: int, push: int, pop: int, pop_from: int) -> None:
        """Insert a value.

        Args:
            value: Its number.
            push: A moment at which it can be pushed.
            pop: A moment at which it can be popped.
            pop_from: When its pop begins.
        """
        before = self._before(pop_from)
        node = self._last[before] if before >= 0 else 0
        following = self._next[node]
        limit = self._moments[following] if following >= 0 else self._end
        pop = min(max(pop, before), limit)
        push = min(max(push, before), limit, pop)
        node = self._insert(node, 2 * value, push)
        if push == before or push not in self._last:
            self._mark_last(push, node)
        inside = node
        node = self._insert(node, 2 * value + 1, pop)
        if pop == before or self._last.get(pop, inside) == inside:
            self._mark_last(pop, node)

    def sequence(self) -> list[tuple[int, int]]:
        """List (entry, moment) in order."""
        entries = []
        node = self._next[0]
        while node >= 0:
            entries.append((self._names[node], self._moments[node]))
            node = self._next[node]
        return entries

    def _insert(self, after: int, name: int, moment: int) -> int:
        node = len(self._names)
        self._names.append(name)
        self._moments.append(moment)
        self._next.append(self._next[after])
        self._next[after] = node
        return node

    def _mark_last(self, moment: int, node: int) -> None:
        """Record the last node of a moment, after which later entries at that moment are inserted."""
        self._last[moment] = node
        word = moment >> _BITS
        self._words[word] |= 1 << (moment & (_WORD - 1))
        self._summary |= 1 << word

    def _before(self, moment: int) -> int:
        """The greatest moment in use below this one, or -1."""
        if moment <= 0:
            return -1
        moment -= 1
        word = moment >> _BITS
        low = self._words[word] & ((2 << (moment & (_WORD - 1))) - 1)
        if not low:
            lower = self._summary & ((1 << word) - 1)
            if not lower:
                return -1
            word = lower.bit_length() - 1
            low = self._words[word]
        return (word << _BITS) + low.bit_length() - 1
