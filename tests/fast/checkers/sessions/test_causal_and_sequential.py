"""Causal and sequential consistency against brute force, on a sample; tests/slow compares more."""

import pytest

from splitbrain.checkers.sessions import Causal, CausalConvergent
from tests.support.comparisons.causal_and_sequential import compare_causal, compare_sequential
from tests.support.torture import sample


@sample(400)
@pytest.mark.parametrize("checker", [Causal(), CausalConvergent()], ids=lambda checker: checker.info.name)
def test_causal_consistency_matches_the_bad_patterns(checker, seeds):
    compare_causal(checker, seeds)


@sample(400)
def test_sequential_consistency_matches_brute_force(seeds):
    compare_sequential(seeds)
