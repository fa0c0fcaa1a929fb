"""Registers against brute force, on a sample; tests/slow compares more."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.comparisons.registers import KINDS, compare_registers
from tests.support.torture import Seeds, sample


@sample(12)
@pytest.mark.parametrize(("model", "rejections", "initial"), KINDS)
def test_verdicts_match_brute_force(model: str, rejections: Any, initial: Any, seeds: Seeds) -> None:
    compare_registers(model, rejections, initial, seeds)
