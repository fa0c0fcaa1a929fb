"""Session guarantees against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.sessions import compare_guarantees
from tests.support.torture import sample


@sample(500)
@pytest.mark.parametrize("versions", ["none", "global"])
def test_histories_match_the_definition(seeds, versions):
    compare_guarantees(seeds, versions)
