"""NumPy helpers of the session checkers."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from itertools import count

import numpy as np
from numpy.typing import NDArray

Column = NDArray[np.int64]
"""A one-dimensional array of int64."""
Mask = NDArray[np.bool_]
"""A one-dimensional array of bool."""


def pair_codes(major: Column, minor: Column) -> Column:
    """Combine two columns of codes into one that sorts like the pairs: [0, 1, 1] and [2, 0, 2] give [2, 3, 5]."""
    return major * (int(minor.max(initial=0)) + 1) + minor


def number_tokens(tokens: Sequence[Hashable]) -> Column:
    """Number each token by the position of its first occurrence: ["a", "b", "a"] gives [0, 1, 0]."""
    first: dict[Hashable, int] = {}
    return np.fromiter(map(first.setdefault, tokens, count()), np.int64, len(tokens))


def list_offsets(lengths: Column) -> Column:
    """Count from 0 up to each length: [2, 3] gives [0, 1, 0, 1, 2]."""
    return np.arange(lengths.sum()) - np.repeat(np.cumsum(lengths) - lengths, lengths)


def expand_ranges(start: Column, stop: Column) -> tuple[Column, Column]:
    """List each position in some ranges, with its range: [10, 20] and [12, 21] give ([0, 0, 1], [10, 11, 20])."""
    number = np.repeat(np.arange(len(start)), stop - start)
    return number, start[number] + list_offsets(stop - start)


def running_max(group: Column, score: Column) -> Column:
    """The maximum score so far in each run of equal groups: [7, 7, 7, 3] and [1, 5, 2, 0] give [1, 5, 5, 0]."""
    height = int(score.max(initial=0)) - int(score.min(initial=0)) + 1
    # Raising each run above the previous one makes a single accumulate restart at every run.
    floor = np.cumsum(np.diff(group, prepend=0) != 0) * height
    maximum: Column = np.maximum.accumulate(floor + score) - floor
    return maximum


def suffix_min(group: Column, score: Column) -> Column:
    """The minimum score from each position to the end of its run: [7, 7, 7, 3] and [1, 5, 2, 0] give [1, 2, 2, 0]."""
    return -running_max(group[::-1], -score[::-1])[::-1]


def argsort_groups(groups: Column) -> Column:
    """A stable order by group, 16 bits at a time: NumPy sorts these in linear time."""
    order = np.argsort(groups.astype(np.uint16), kind="stable")
    # Invariant: `order` sorts the groups by their lowest `shift` bits.
    for shift in range(16, int(groups.max(initial=0)).bit_length(), 16):
        order = order[np.argsort((groups[order] >> shift).astype(np.uint16), kind="stable")]
    return order


def split_groups(numbers: Column, group: Column) -> list[Column]:
    """Split numbers by `group[number]`, keeping their order: [0, 1, 2] and [5, 9, 5] give [[0, 2], [1]]."""
    ordered = numbers[argsort_groups(group[numbers])]
    return np.split(ordered, np.flatnonzero(np.diff(group[ordered])) + 1) if len(ordered) else []
