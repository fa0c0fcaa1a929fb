"""Logs and watch streams against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.delivery import MODELS, compare_anomalies
from tests.support.torture import sample


@pytest.mark.parametrize("model", MODELS)
@sample(400)
def test_the_checker_finds_the_anomalies_that_brute_force_finds(model, seeds):
    compare_anomalies(model, seeds)
