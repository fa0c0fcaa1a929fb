"""The fast paths of data types against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.structures import KINDS, compare_fast_path
from tests.support.torture import sample


@pytest.mark.parametrize("model", KINDS)
@sample(200)
def test_a_fast_path_agrees_with_brute_force(model, seeds):
    compare_fast_path(model, seeds)
