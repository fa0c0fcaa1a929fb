"""Simple invariants against their definitions, on small random histories; every verdict is verified."""

from random import Random

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.final_set import FinalSet
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.comparisons.invariants import compare_invariant
from tests.support.oracle import random_structures as made
from tests.support.oracle.random_invariants import KINDS, FakeSet
from tests.support.torture import some_and_many

SEEDS = some_and_many(5_000)


@pytest.mark.extended
@pytest.mark.parametrize("name", KINDS)
@SEEDS
def test_an_invariant_agrees_with_its_definition(name, seeds):
    compare_invariant(name, seeds)


def test_a_final_set_is_checked_by_key():
    random = Random(3)
    for _ in range(200):
        parts = [made.made(random.randrange(10_000), FakeSet()) for _ in range(3)]
        alone = [FinalSet().check(History(Header(), part), Budget(60)).answer for part in parts]
        events = []
        for key, part in enumerate(parts):
            offset = len(events)
            for op in part:
                index = offset + op.index
                process = 100 * key + op.process
                events.append(
                    Op(index=index, process=process, type=op.type, f=op.f, key=key, value=op.value, error=op.error)
                )
        together = FinalSet().check(History(Header(), events), Budget(60)).answer
        worst = max(alone, key=["valid", "unknown", "invalid"].index)
        assert together == worst
