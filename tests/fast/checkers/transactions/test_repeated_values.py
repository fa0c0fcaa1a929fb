"""Isolation levels where values repeat, against brute force, on a sample; tests/slow compares more."""

from tests.support.comparisons.repeated_values import compare_items, compare_ranges
from tests.support.torture import sample


@sample(200)
def test_levels_match_their_definitions_where_values_repeat(seeds):
    compare_items(seeds)


@sample(200)
def test_levels_match_their_definitions_where_ranges_and_predicates_are_read(seeds):
    compare_ranges(seeds)
