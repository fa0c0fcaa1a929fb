"""The confidence bounds of the failure rate."""

import pytest

from splitbrain.harness.campaigns.statistics import compute_interval, compute_upper_bound


def test_the_bound_of_clean_runs_is_the_rule_of_three():
    for runs in (10, 100, 20_000):
        assert compute_upper_bound(0, runs) == pytest.approx(1 - 0.05 ** (1 / runs))
        assert compute_upper_bound(0, runs) < 3 / runs
    assert compute_upper_bound(0, 0) == 1.0


def test_the_interval_is_that_of_clopper_and_pearson():
    assert compute_interval(1, 10) == pytest.approx((0.002529, 0.445016), abs=1e-5)  # published tables
    assert compute_interval(5, 5) == pytest.approx((0.478176, 1.0), abs=1e-5)
    assert compute_interval(0, 5) == pytest.approx((0.0, 0.521824), abs=1e-5)
