"""Confidence intervals for the median of a small sample, such as the runs needed to find a bug.

>>> median_interval([1, 1, 2, 3, 9])
Median(middle=2, low=1, high=9)
>>> share_below(0.00014977)
'0.015%'

The interval lies between two order statistics, and holds for any distribution (Conover, Practical Nonparametric
Statistics, 3.2). If the sample is too small for the confidence, it is the whole range. A sample may contain infinity,
for searches that gave up.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil, comb, floor, log10
from typing import NamedTuple


def share_below(bound: float) -> str:
    """Format an upper bound as a percentage with two significant digits, rounded up so that it still holds."""
    if bound <= 0:
        return "0%"
    places = max(0, 1 - floor(log10(bound * 100)))
    return f"{ceil(round(bound * 100 * 10**places, 9)) / 10**places:.{places}f}%"


class Median(NamedTuple):
    """The median of a sample, and the ends of its confidence interval."""

    middle: float
    low: float
    high: float


def median_interval(sample: Sequence[float], confidence: float = 0.95) -> Median:
    """Return the median (the lower one of an even sample) and its confidence interval."""
    ordered = sorted(sample)
    count = len(ordered)
    assert count, "the median of nothing"
    # The number of values below the true median is binomial(count, 1/2). Move inwards while its tail is small enough.
    rank = 0
    below = 0.0
    while rank < (count - 1) // 2 and below + comb(count, rank) / 2**count <= (1 - confidence) / 2:
        below += comb(count, rank) / 2**count
        rank += 1
    first = max(rank - 1, 0)
    return Median(ordered[(count - 1) // 2], ordered[first], ordered[count - 1 - first])
