"""The confidence interval of a median."""

from math import inf

import pytest

from benchmarks.runs._intervals import median_interval


def test_the_median_of_thirty_lies_between_the_tenth_and_the_twenty_first():
    assert median_interval(range(1, 31)) == (15, 10, 21)


@pytest.mark.parametrize(
    ("sample", "median"), [([4], (4, 4, 4)), ([9, 1, 2, 1, 3], (2, 1, 9)), ([1, inf], (1, 1, inf))]
)
def test_a_small_sample_has_its_whole_range_for_an_interval(sample, median):
    assert median_interval(sample) == median
