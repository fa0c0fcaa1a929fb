"""The checker agrees with brute force on very many small histories, and every certificate is confirmed."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.comparisons.registers import KEYS, KINDS, compare_registers
from tests.support.torture import Seeds, some_and_many

pytestmark = pytest.mark.extended

BATCHES = 35


@some_and_many(BATCHES, KEYS, least=20)
@pytest.mark.parametrize(("model", "rejections", "initial"), KINDS)
def test_verdicts_match_brute_force(model: str, rejections: Any, initial: Any, seeds: Seeds) -> None:
    compare_registers(model, rejections, initial, seeds)
