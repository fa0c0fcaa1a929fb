"""Causal and sequential consistency against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Sequential
from splitbrain.history import Header, History
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify

HEADER = Header(splitbrain=1, model="register")


def check(checker, history):
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict) == []
    return verdict


def compare_causal(checker, seeds):
    convergent = checker.info.name == "causal-convergent"
    answers = Counter()  # by whether the history is valid, and by the kind of its certificate
    for seed in seeds:
        versions = "global" if not convergent and seed % 3 == 0 else "none"
        events = Replicas(seed).history(most=11, keys=2, versions=versions)
        verdict = check(checker, History(HEADER, events))
        holds = oracle.causal(events, convergent=convergent)
        if oracle.operations(events):
            expected = "valid" if holds else "invalid"
            assert verdict.answer == expected, seed
        answers[holds, verdict.certificate.get("by")] += 1
    seeds.note(sum(count for (holds, _), count in answers.items() if not holds))
    assert answers[False, None] > len(seeds) // 20
    if not convergent:
        assert answers[True, "closure"] > 0


def compare_sequential(seeds):
    answers = Counter()
    for seed in seeds:
        events = Replicas(seed).history(most=9, keys=2)
        verdict = check(Sequential(), History(HEADER, events))
        if oracle.operations(events):
            expected = "valid" if oracle.sequential(events) else "invalid"
            assert verdict.answer == expected, seed
            answers[expected] += 1
    seeds.note(answers["invalid"], answers.total())
    assert answers["invalid"] > len(seeds) // 10
