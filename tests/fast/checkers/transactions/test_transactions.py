"""Isolation levels against brute force, on a sample; tests/slow compares more."""

from tests.support.comparisons.transactions import compare_implications, compare_levels
from tests.support.torture import sample


@sample(500)
def test_levels_match_their_definitions(seeds):
    compare_levels(seeds)


@sample(10)
def test_each_level_implies_the_weaker_ones(seeds):
    compare_implications(seeds)
