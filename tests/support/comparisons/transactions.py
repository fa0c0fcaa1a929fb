"""Isolation levels against brute force, on small random histories."""

from collections import Counter as Count

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.history import Header, History
from tests.support.oracle import transactions as oracle
from tests.support.oracle.made_transactions import made
from tests.support.oracle.rechecked import verify

LEVELS = tuple(oracle.JUDGES)
UNCOMMITTED = tuple(f"{prefix}read-uncommitted" for prefix in oracle.ORDERS)


def judge(events, level, initial=None):
    history = History(Header(1, "transactions", initial), events)
    verdict = Transactions(level).check(history, Budget(60))
    assert verify(history, verdict) == [], verdict
    return verdict


def compare(seeds, make):
    """Judge each history at one of the levels, and compare; how often each answer was given, by (level, answer)."""
    answers = Count()
    for seed in seeds:
        events, lists = make(seed)
        level = LEVELS[seed % len(LEVELS)]
        verdict = judge(events, level)
        if verdict.answer != "unknown":
            expected = "valid" if oracle.holds(events, level, lists) else "invalid"
            assert verdict.answer == expected, (seed, level, verdict)
        answers[level, verdict.answer] += 1
    seeds.note(by_answer(answers)["invalid"])
    return answers


def by_answer(answers):
    """How often each answer was given."""
    total = Count(valid=0, invalid=0, unknown=0)
    for (_, answer), count in answers.items():
        total[answer] += count
    return total


def compare_levels(seeds):
    answers = compare(seeds, made)
    assert by_answer(answers)["unknown"] == 0
    for level in LEVELS:
        assert min(answers[level, "valid"], answers[level, "invalid"]) > len(seeds) / len(LEVELS) / 20, answers
