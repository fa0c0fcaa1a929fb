"""The value table of a long history. Integers and pairs of integers stay in NumPy arrays.

Code 0 is null. Then come all integers in order, then pairs of them, then everything else.

    table, codes = ValueTable.of(tag, first, second, others)
    table[code]          the JSON value
    table.numbers        the integers, also those that occur in pairs only

Limitations: creating a million Python objects takes longer than most checks, so it is put off until a caller iterates
or looks up more than `FEW` values. To look up many codes, use `list(table)`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any, Final, overload

import numpy as np
from numpy.typing import NDArray

ABSENT = 0
NUMBER = 1
PAIR = 2
OTHER = 3
SILENT = 4
"""The tags of values: null, an integer, a pair of integers, anything else, and missing (which counts as null)."""
FEW: Final = 1000
"""After this many single lookups, all values are converted to Python objects at once."""
_SPREAD_MAX: Final = 4
"""`rank_numbers` uses a table instead of a sort if the table needs about this many entries per number, or fewer."""


def rank_numbers(numbers: NDArray[np.int64]) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Return each number's rank and the sorted distinct numbers: [30, 10, 30] → ([1, 0, 1], [10, 30])."""
    if not len(numbers):
        return np.zeros(0, dtype=np.int64), numbers
    low = int(numbers.min())
    high = int(numbers.max())
    if high - low > _SPREAD_MAX * len(numbers) + 1000:
        distinct, inverse = np.unique(numbers, return_inverse=True)
        return inverse.astype(np.int64), distinct
    # The range is small, so marking the numbers in a table is faster than sorting them.
    present = np.zeros(high - low + 1, dtype=np.bool_)
    present[numbers - low] = True
    distinct = np.flatnonzero(present) + low
    rank_by_offset = np.cumsum(present) - 1
    return rank_by_offset[numbers - low], distinct


class ValueTable(Sequence[Any]):
    """Maps codes to JSON values.

    For the values 3, 9, [9, 5] and "x":

        code      0      1   2   3   4        5
        value     null   3   5   9   [9, 5]   "x"

    Attributes:
        numbers: int64 of shape (distinct numbers,), ascending: [3, 5, 9].
        firsts, seconds: int64 of shape (distinct pairs,). The codes of the two numbers of each pair: [3] and [2].
        others: All other values: ["x"].
    """

    def __init__(
        self, numbers: NDArray[np.int64], firsts: NDArray[np.int64], seconds: NDArray[np.int64], others: list[Any]
    ) -> None:
        self.numbers = numbers
        self.firsts = firsts
        self.seconds = seconds
        self.others = others
        self._pairs_from = 1 + len(numbers)
        self._others_from = self._pairs_from + len(firsts)
        self._length = self._others_from + len(others)
        self._lookups = 0

    @staticmethod
    def of(
        tag: NDArray[np.uint8], first: NDArray[np.int64], second: NDArray[np.int64], others: Iterable[Any]
    ) -> tuple[ValueTable, NDArray[np.int32]]:
        """Build the table, and return it with the code of each event's value.

        Args:
            tag: Shape (events,). The tag of each value.
            first: Shape (events,). The integer, the first of the pair, or an index into `others`.
            second: Shape (events,). The second of the pair.
            others: The values of an `Interner`, starting with null.
        """
        pair_rows = np.flatnonzero(tag == PAIR)
        number_rows = np.flatnonzero(tag == NUMBER)
        other_rows = np.flatnonzero(tag == OTHER)

        all_ranks, numbers = rank_numbers(np.concatenate([first[number_rows], first[pair_rows], second[pair_rows]]))
        boundaries = [len(number_rows), len(number_rows) + len(pair_rows)]
        number_ranks, first_ranks, second_ranks = np.split(all_ranks, boundaries)

        # Pack the two ranks of a pair into one integer. With numbers = [3, 5, 9], the pair [9, 5] is 2 * 3 + 1 = 7.
        base = max(1, len(numbers))
        pair_ranks, packed_pairs = rank_numbers(first_ranks * base + second_ranks)

        codes = np.zeros(len(tag), dtype=np.int32)
        codes[number_rows] = 1 + number_ranks
        codes[pair_rows] = 1 + len(numbers) + pair_ranks
        codes[other_rows] = len(numbers) + len(packed_pairs) + first[other_rows]  # these indexes start at 1
        table = ValueTable(
            numbers=numbers,
            firsts=packed_pairs // base + 1,
            seconds=packed_pairs % base + 1,
            others=list(others)[1:],
        )
        return table, codes

    def __len__(self) -> int:
        return self._length

    @overload
    def __getitem__(self, code: int) -> Any: ...
    @overload
    def __getitem__(self, code: slice) -> list[Any]: ...
    def __getitem__(self, code: int | slice) -> Any:
        self._lookups += 1
        if isinstance(code, slice) or not 0 <= code < self._length or self._lookups > FEW:
            return self._all[code]
        if not code:
            return None
        if code < self._pairs_from:
            return int(self.numbers[code - 1])
        if code >= self._others_from:
            return self.others[code - self._others_from]
        pair = code - self._pairs_from
        return [int(self.numbers[codes[pair] - 1]) for codes in (self.firsts, self.seconds)]

    def __iter__(self) -> Iterator[Any]:
        return iter(self._all)

    @cached_property
    def _all(self) -> list[Any]:
        numbers = self.numbers.tolist()
        lefts = self.numbers[self.firsts - 1].tolist()
        rights = self.numbers[self.seconds - 1].tolist()
        return [None, *numbers, *map(list, zip(lefts, rights, strict=True)), *self.others]
