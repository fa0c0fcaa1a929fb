"""Isolation levels against brute force, on a sample; tests/slow compares more."""

from tests.support.comparisons.transactions import compare_levels
from tests.support.torture import sample


@sample(1_000)
def test_levels_match_their_definitions(seeds):
    compare_levels(seeds)
