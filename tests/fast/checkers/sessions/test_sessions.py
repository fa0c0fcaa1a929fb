"""Session guarantees against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.sessions import compare_guarantees, compare_model
from tests.support.oracle.lagging_store import WORKLOADS
from tests.support.torture import sample


@sample(500)
@pytest.mark.parametrize("versions", ["none", "global"])
def test_histories_match_the_definition(seeds, versions):
    compare_guarantees(seeds, versions)


@sample(80)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_each_model_matches_the_definition(seeds, workload):
    compare_model(seeds, workload)
