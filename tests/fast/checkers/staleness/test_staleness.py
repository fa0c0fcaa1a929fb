"""The staleness of reads against brute force, on a sample; tests/slow compares more."""

from tests.support.comparisons.staleness import compare_staleness
from tests.support.torture import sample


@sample(400)
def test_k_and_delta_of_every_read_match_brute_force(seeds):
    compare_staleness(seeds)
