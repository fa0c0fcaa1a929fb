"""For every model, the general engine agrees with brute force and its certificates are confirmed."""

from __future__ import annotations

import pytest

from splitbrain.base import registry
from splitbrain.checkers.models import model
from tests.support.comparisons.models import KEYS, compare_model
from tests.support.oracle.sequential import OBJECTS
from tests.support.torture import Seeds, some_and_many

BATCHES = 20


@pytest.mark.extended
@some_and_many(BATCHES, KEYS, least=20)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_the_general_engine_agrees_with_brute_force(name: str, seeds: Seeds) -> None:
    compare_model(name, seeds)


def test_every_model_is_compared() -> None:
    sequential = {model(name).name for name in registry.names("models") if model(name).is_sequential}
    assert sequential == {model(name).name for name in OBJECTS}
