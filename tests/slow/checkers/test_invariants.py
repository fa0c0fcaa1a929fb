"""Simple invariants against their definitions, on small random histories; every verdict is verified."""

from random import Random

import pytest

from splitbrain.checkers.datatypes.final_set import FinalSet
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from tests.support.oracle import made_structures as made
from tests.support.oracle.made_invariants import KINDS, FakeSet
from tests.support.oracle.rechecked import verify
from tests.support.torture import some_and_many

SEEDS = some_and_many(5_000)


@pytest.mark.parametrize("name", KINDS)
@SEEDS
def test_an_invariant_agrees_with_its_definition(name, seeds):
    kind = KINDS[name]
    answers = {"valid": 0, "invalid": 0, "unknown": 0}
    for seed in seeds:
        events = made.made(seed, kind.fake())
        history = History(Header(), events)
        verdict = kind.checker.check(history, Budget(60))
        answers[verdict.answer] += 1
        assert verify(history, verdict) == [], seed
        if verdict.answer == "unknown":
            needed = [op for op in events if op.type == "ok" and op.f == kind.needs]
            assert not needed or kind.holds(events) is None, seed
        else:
            assert (verdict.answer == "valid") is kind.holds(events), seed
    seeds.note(answers["invalid"])
    assert answers["invalid"] > len(seeds) * 0.03
    assert answers["valid"] > len(seeds) * 0.25


def test_a_final_set_is_judged_by_key():
    random = Random(3)
    for _ in range(200):
        parts = [made.made(random.randrange(10_000), FakeSet()) for _ in range(3)]
        alone = [FinalSet().check(History(Header(), part), Budget(60)).answer for part in parts]
        events = []
        for key, part in enumerate(parts):
            at = len(events)
            events += [
                Op(at + op.index, None, 100 * key + op.process, op.type, op.f, key, op.value, error=op.error)
                for op in part
            ]
        together = FinalSet().check(History(Header(), events), Budget(60)).answer
        assert together == ("invalid" if "invalid" in alone else "unknown" if "unknown" in alone else "valid")
