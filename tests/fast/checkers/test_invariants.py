"""Simple invariants against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.invariants import compare_invariant
from tests.support.oracle.random_invariants import KINDS
from tests.support.torture import sample


@pytest.mark.parametrize("name", KINDS)
@sample(500)
def test_an_invariant_agrees_with_its_definition(name, seeds):
    compare_invariant(name, seeds)
