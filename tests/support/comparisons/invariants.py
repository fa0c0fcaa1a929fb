"""Simple invariants against brute force, on small random histories."""

from splitbrain.checkers.core.protocol import Budget
from splitbrain.history import Header, History
from tests.support.oracle import random_structures as made
from tests.support.oracle.random_invariants import KINDS
from tests.support.oracle.verification import verify


def compare_invariant(name, seeds):
    kind = KINDS[name]
    answers = {"valid": 0, "invalid": 0, "unknown": 0}
    for seed in seeds:
        events = made.made(seed, kind.fake())
        history = History(Header(), events)
        verdict = kind.checker.check(history, Budget(60))
        answers[verdict.answer] += 1
        assert verify(history, verdict) == [], seed
        if verdict.answer == "unknown":
            needed_operations = [op for op in events if op.type == "ok" and op.f == kind.needs]
            assert not needed_operations or kind.holds(events) is None, seed
        else:
            assert (verdict.answer == "valid") is kind.holds(events), seed
    seeds.note(answers["invalid"])
    assert answers["invalid"] > len(seeds) * 0.03
    assert answers["valid"] > len(seeds) * 0.25
