"""Confidence bounds on the failure rate, given how many runs failed.

If none of n runs fails, the rate is below 1 - 0.05^(1/n), or about 3/n, with 95 % confidence. In general the bounds are
the exact ones of Clopper and Pearson (Biometrika, 1934).

>>> round(compute_upper_bound(0, 1000), 5)
0.00299
>>> tuple(round(bound, 4) for bound in compute_interval(3, 100))
(0.0062, 0.0852)
>>> format_upper_bound(0.00014977)
'0.015%'
"""

from __future__ import annotations

import math
from collections.abc import Callable

ALPHA = 1 - 0.95
"""The probability that a bound is wrong."""


def compute_upper_bound(failures: int, runs: int) -> float:
    """Return the one-sided 95 % upper bound on the failure rate; 1.0 if there were no runs."""
    if failures >= runs:
        return 1.0
    return _find_root(lambda rate: _binomial_cdf(failures, runs, rate) - ALPHA)


def compute_interval(failures: int, runs: int) -> tuple[float, float]:
    """Return the two-sided 95 % interval of the failure rate."""
    tail = ALPHA / 2
    low = 0.0
    if failures > 0:
        # The rate at which this many failures or more have the probability `tail`.
        low = _find_root(lambda rate: tail - (1 - _binomial_cdf(failures - 1, runs, rate)))
    high = 1.0
    if failures != runs:
        # The rate at which this many failures or fewer have that probability.
        high = _find_root(lambda rate: _binomial_cdf(failures, runs, rate) - tail)
    return low, high


def format_upper_bound(bound: float) -> str:
    """Format an upper bound as a percentage with two significant digits, rounded up so that it still holds."""
    if bound <= 0:
        return "0%"
    percent = bound * 100
    places = max(0, 1 - math.floor(math.log10(percent)))
    # Without `round`, an error in the last bit would be rounded up too.
    digits = math.ceil(round(percent * 10**places, 9))
    return f"{digits / 10**places:.{places}f}%"


def describe_rate(failures: int, decided: int) -> str:
    """Describe how many of the decided runs failed, and what that means for all such runs.

    >>> describe_rate(0, 1000)
    'No failure in 1000 decided runs: with 95 % confidence fewer than 0.30% of such runs fail.'
    >>> describe_rate(3, 100)
    '3 of 100 decided runs failed: with 95 % confidence between 0.6% and 8.5% of such runs fail.'
    """
    if not decided:
        return "No run reached a verdict, so the failure rate is unknown."
    runs = "1 decided run" if decided == 1 else f"{decided} decided runs"
    if not failures:
        below = format_upper_bound(compute_upper_bound(0, decided))
        return f"No failure in {runs}: with 95 % confidence fewer than {below} of such runs fail."
    low, high = compute_interval(failures, decided)
    return f"{failures} of {runs} failed: with 95 % confidence between {low:.1%} and {high:.1%} of such runs fail."


def _binomial_cdf(failures: int, runs: int, rate: float) -> float:
    """Return the probability of at most `failures` failures if each run fails with probability `rate`."""
    if rate <= 0.0:
        return 1.0
    if rate >= 1.0:
        return 1.0 if failures >= runs else 0.0
    probabilities = []
    for count in range(failures + 1):
        # C(runs, count) · rate^count · (1 - rate)^(runs - count), in logarithms because the factors overflow.
        log_choices = math.lgamma(runs + 1) - math.lgamma(count + 1) - math.lgamma(runs - count + 1)
        probabilities.append(math.exp(log_choices + count * math.log(rate) + (runs - count) * math.log1p(-rate)))
    return min(1.0, math.fsum(probabilities))


def _find_root(decreasing: Callable[[float], float]) -> float:
    """Bisect for the zero of a decreasing function in [0, 1]."""
    low = 0.0
    high = 1.0
    for _ in range(60):  # 2^-60 is far finer than any rate that a report shows
        middle = (low + high) / 2
        if decreasing(middle) > 0:
            low = middle
        else:
            high = middle
    return (low + high) / 2
