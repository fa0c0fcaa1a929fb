"""Lost writes against brute force, on a sample; tests/slow compares more."""

from tests.support.comparisons.durability import compare_lost_writes, compare_missed_writes
from tests.support.torture import sample


@sample(50)
def test_writes_are_lost_exactly_where_no_order_explains_the_final_reads(seeds):
    compare_lost_writes(seeds)


@sample(50)
def test_writes_are_missed_exactly_where_the_definition_says(seeds):
    compare_missed_writes(seeds)
