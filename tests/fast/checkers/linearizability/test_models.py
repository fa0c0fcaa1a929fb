"""The general engine, for every model, against brute force, on a sample; tests/slow compares more."""

from __future__ import annotations

import pytest

from tests.support.comparisons.models import compare_model
from tests.support.oracle.sequential import OBJECTS
from tests.support.torture import Seeds, sample


@sample(3)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_the_general_engine_agrees_with_brute_force(name: str, seeds: Seeds) -> None:
    compare_model(name, seeds)
