"""The general engine, for every model, against brute force, on a sample; tests/slow compares more."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.support.comparisons.models import compare_model
from tests.support.oracle.sequential import OBJECTS
from tests.support.torture import Seeds, sample


@sample(3)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_the_general_engine_agrees_with_brute_force(name: str, seeds: Seeds) -> None:
    compare_model(name, seeds)


@sample(3)
def test_a_set_that_is_also_read_as_a_whole_agrees_with_brute_force(seeds, monkeypatch):
    members = OBJECTS["set"]
    with_reads = replace(
        members,
        ask=lambda random, fresh: ("read", None) if random.random() < 0.3 else members.ask(random, fresh),
        do=lambda state, f, argument: (state, sorted(state)) if f == "read" else members.do(state, f, argument),
        lies=lambda random, f, argument: [random.randrange(2)] if f == "read" else members.lies(random, f, argument),
        reads=("contains", "read"),
    )
    monkeypatch.setitem(OBJECTS, "set", with_reads)
    compare_model("set", seeds)
