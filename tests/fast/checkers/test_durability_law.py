"""Lost writes against brute force, on a sample; tests/slow compares more."""

from tests.support.comparisons.durability import compare_lost_writes
from tests.support.torture import sample


@sample(50)
def test_writes_are_lost_exactly_where_no_order_explains_the_final_reads(seeds):
    compare_lost_writes(seeds)
