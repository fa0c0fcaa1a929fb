"""Logs and watch streams against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.delivery import MODELS, compare_with_search
from tests.support.torture import sample


@pytest.mark.parametrize("model", MODELS)
@sample(400)
def test_the_checker_flags_exactly_the_histories_that_have_no_execution(model, seeds):
    compare_with_search(model, seeds)
