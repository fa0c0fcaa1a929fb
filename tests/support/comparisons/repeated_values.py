"""Isolation levels where values repeat, against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.history import Header, History
from tests.support.oracle import repeated_values as oracle
from tests.support.oracle.made_registers import initial_for, made
from tests.support.oracle.rechecked import verify


def judge(events, level, initial=None):
    history = History(Header(1, "transactions", initial), events)
    verdict = Transactions(level).check(history, Budget(60))
    assert verify(history, verdict) == [], verdict
    return verdict.answer


def compare(seeds, **options):
    """Compare each history with the oracle, cycling through the levels. Returns counts by (level, answer)."""
    answers = Counter()
    for seed in seeds:
        initial = initial_for(seed)
        events = made(seed, initial=initial, **options)
        level = oracle.LEVELS[seed % len(oracle.LEVELS)]
        expected = "valid" if oracle.holds(events, level, initial) else "invalid"
        assert judge(events, level, initial) == expected, (seed, level)
        answers[level, expected] += 1
    seeds.note(sum(count for (_, answer), count in answers.items() if answer == "invalid"))
    return answers


def compare_items(seeds):
    answers = compare(seeds)
    for level in oracle.LEVELS:
        assert min(answers[level, "valid"], answers[level, "invalid"]) > len(seeds) / len(oracle.LEVELS) / 20, answers


def compare_ranges(seeds):
    answers = compare(seeds, ranges=True)
    for level in oracle.LEVELS:
        assert min(answers[level, "valid"], answers[level, "invalid"]) > len(seeds) / len(oracle.LEVELS) / 20, answers
