"""Causal and sequential consistency against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.sessions import Sequential
from splitbrain.harness.history import Header, History
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.rechecked import verify
from tests.support.oracle.replicas import Sessions as Replicas


def judge(checker, history):
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict) == []
    return verdict


def compare_causal(checker, seeds):
    answers = Counter()
    for seed in seeds:
        convergent = checker.info.name == "causal-convergent"
        events = Replicas(seed).history(11, 2, "none" if convergent or seed % 3 else "global")
        verdict = judge(checker, History(Header(1, "register"), events))
        holds = oracle.causal(events, convergent=convergent)
        assert verdict.answer == ("valid" if holds else "invalid") or not oracle.operations(events), seed
        answers[holds, verdict.certificate.get("by")] += 1
    seeds.note(sum(count for (holds, _), count in answers.items() if not holds))
    assert answers[False, None] > len(seeds) // 20
    assert answers[True, "closure"] or checker.info.name == "causal-convergent"


def compare_sequential(seeds):
    answers = Counter()
    for seed in seeds:
        events = Replicas(seed).history(9, 2)
        verdict = judge(Sequential(), History(Header(1, "register"), events))
        if oracle.operations(events):
            holds = oracle.sequential(events)
            assert verdict.answer == ("valid" if holds else "invalid"), seed
            answers[holds] += 1
    seeds.note(answers[False], answers[True] + answers[False])
    assert answers[False] > len(seeds) // 10
