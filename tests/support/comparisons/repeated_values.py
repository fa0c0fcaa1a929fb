"""Isolation levels where values repeat, against brute force, on small random histories."""

from collections import Counter

from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from tests.support.comparisons.transactions import require_both_answers
from tests.support.oracle import repeated_values as oracle
from tests.support.oracle.random_registers import initial_for, made
from tests.support.oracle.verification import verify


def check(events, level, initial=None):
    history = History(Header(splitbrain=1, model="transactions", initial=initial), events)
    verdict = Transactions(level).check(history, Budget(60))
    assert verify(history, verdict) == [], verdict
    return verdict.answer


def with_number_keys(events, initial):
    """Rename the keys to numbers in the same order, which is not the order of their digits."""
    numbers = {"x": -1, "y": 9, "z": 10}

    def rename_rows(rows):
        if not isinstance(rows, dict):
            return rows
        return {str(numbers[key]): value for key, value in rows.items()}

    def rename_step(f, key, value):
        if f == "rr":  # a range read
            return [f, [numbers[bound] for bound in key], rename_rows(value)]
        if f == "rp":  # a predicate read
            return [f, key, rename_rows(value)]
        return [f, numbers[key], value]

    renamed_events = []
    for op in events:
        steps = [rename_step(*step) for step in op.value]
        renamed_events.append(replace(op, value=steps))
    return renamed_events, rename_rows(initial)


def compare(seeds, **options):
    """Compare each history with the oracle, cycling through the levels. Returns counts by (level, result)."""
    answers = Counter()
    for seed in seeds:
        initial = initial_for(seed)
        events = made(seed, initial=initial, **options)
        level = oracle.LEVELS[seed % len(oracle.LEVELS)]
        expected = "valid" if oracle.holds(events, level, initial) else "invalid"
        if seed % 3 == 0:
            events, initial = with_number_keys(events, initial)
        assert check(events, level, initial) == expected, (seed, level)
        answers[level, expected] += 1
    seeds.note(sum(count for (_, answer), count in answers.items() if answer == "invalid"))
    return answers


def compare_items(seeds):
    answers = compare(seeds)
    require_both_answers(answers, oracle.LEVELS)


def compare_ranges(seeds):
    answers = compare(seeds, ranges=True)
    require_both_answers(answers, oracle.LEVELS)
