"""Confidence intervals for the median of a small sample, such as the runs needed to find a bug.

>>> median_interval([1, 1, 2, 3, 9])
Median(middle=2, low=1, high=9)

The interval lies between two order statistics, and holds for any distribution (Conover, Practical Nonparametric
Statistics, 3.2). If the sample is too small for the confidence, it is the whole range. A sample may contain infinity,
for searches that gave up.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import comb
from typing import NamedTuple


class Median(NamedTuple):
    """The median of a sample, and the ends of its confidence interval."""

    middle: float
    low: float
    high: float


def median_interval(sample: Sequence[float], confidence: float = 0.95) -> Median:
    """Return the median (the lower one of an even sample) and its confidence interval."""
    ordered = sorted(sample)
    count = len(ordered)
    assert count, "the sample must not be empty"
    middle = (count - 1) // 2
    # The number of values below the true median is binomial(count, 1/2). The interval that leaves out `rank` values at
    # each end lies above the median if at most `rank` values are below it. Take the last rank where that is rare.
    allowed_tail = (1 - confidence) / 2
    tail = 0.0
    omitted = 0
    for rank in range(middle):
        tail += comb(count, rank) / 2**count
        if tail > allowed_tail:
            break
        omitted = rank
    return Median(middle=ordered[middle], low=ordered[omitted], high=ordered[count - 1 - omitted])
