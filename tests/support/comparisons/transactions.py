"""Isolation levels against brute force, on small random histories."""

from collections import Counter as Count

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.history import Header, History, levels
from tests.support.oracle import made_registers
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
    require_both_answers(answers, LEVELS)


def require_both_answers(answers, names):
    """Both answers are common, and most levels got both. In a small sample, a weak level may never be broken."""
    total = by_answer(answers)
    assert min(total["valid"], total["invalid"]) > total.total() / 20, answers
    assert sum(answers[name, "valid"] > 0 and answers[name, "invalid"] > 0 for name in names) > len(names) * 2 / 3


def compare_implications(seeds):
    """Judge each history at every level: a level that is kept implies no broken one, and neither does a report."""
    every = (*levels.LEVELS, *levels.REPEATABLE)
    mixed = 0
    for seed in seeds:
        events = made(seed)[0] if seed % 3 else made_registers.made(seed, ranges=seed % 2 == 0)
        verdicts = {level: judge(events, level.name) for level in every}
        kept = [level for level, verdict in verdicts.items() if verdict.answer == "valid"]
        for level in every:
            if any(stronger.implies(level) for stronger in kept):
                assert verdicts[level].answer == "valid", (seed, level.name)
        for verdict in verdicts.values():
            assert all(verdict.guarantees.get(level.name) != "invalid" for level in kept if level in levels.LEVELS), (
                seed
            )
        mixed += 0 < len(kept) < len(every)
    seeds.note(mixed)
    assert mixed > len(seeds) / 10
