"""Counters, queues, locks, lists and sets against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.objects import compare_objects
from tests.support.oracle.random_objects import CASES
from tests.support.torture import sample


@sample(12)
@pytest.mark.parametrize("case", CASES)
def test_objects_match_brute_force(case, seeds):
    compare_objects(case, seeds)
