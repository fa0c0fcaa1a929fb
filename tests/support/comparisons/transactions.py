"""Isolation levels against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.verdicts import hierarchy as levels
from tests.support.oracle import random_registers
from tests.support.oracle import transactions as oracle
from tests.support.oracle.random_transactions import made
from tests.support.oracle.verification import verify

LEVELS = tuple(oracle.CHECKS)
UNCOMMITTED = tuple(f"{prefix}read-uncommitted" for prefix in oracle.ORDERS)


def check(events, level, initial=None):
    history = History(Header(splitbrain=1, model="transactions", initial=initial), events)
    verdict = Transactions(level).check(history, Budget(60))
    assert verify(history, verdict) == [], verdict
    return verdict


def compare(seeds, make):
    """Compare each history with the oracle, cycling through the levels. Return counts by (level, result)."""
    answers = Counter()
    for seed in seeds:
        events, lists = make(seed)
        level = LEVELS[seed % len(LEVELS)]
        verdict = check(events, level)
        if verdict.answer != "unknown":
            expected = "valid" if oracle.holds(events, level, lists) else "invalid"
            assert verdict.answer == expected, (seed, level, verdict)
        answers[level, verdict.answer] += 1
    seeds.note(by_answer(answers)["invalid"])
    return answers


def by_answer(answers):
    """Add up counts by (level, result) to counts by result."""
    total = Counter(valid=0, invalid=0, unknown=0)
    for (_, answer), count in answers.items():
        total[answer] += count
    return total


def compare_levels(seeds):
    answers = compare(seeds, made)
    assert by_answer(answers)["unknown"] == 0
    require_both_answers(answers, LEVELS)


def require_both_answers(answers, names):
    """Both results are common, and most levels got both. In a small sample, a weak level may never be violated."""
    total = by_answer(answers)
    assert min(total["valid"], total["invalid"]) > total.total() / 20, answers
    with_both = [name for name in names if answers[name, "valid"] and answers[name, "invalid"]]
    assert len(with_both) > len(names) * 2 / 3


def compare_implications(seeds):
    """Check each history at every level. If a level holds, so do those that it implies, and no verdict denies it."""
    all_levels = (*levels.LEVELS, *levels.REPEATABLE)
    mixed = 0  # histories that satisfy some levels and violate others
    for seed in seeds:
        if seed % 3 == 0:
            events = random_registers.made(seed, ranges=seed % 2 == 0)
        else:
            events, _ = made(seed)
        verdicts = {level: check(events, level.name) for level in all_levels}
        kept = [level for level, verdict in verdicts.items() if verdict.answer == "valid"]
        for level in all_levels:
            if any(stronger.implies(level) for stronger in kept):
                assert verdicts[level].answer == "valid", (seed, level.name)
        kept_names = [level.name for level in kept if level in levels.LEVELS]
        for verdict in verdicts.values():
            for name in kept_names:
                assert verdict.guarantees.get(name) != "invalid", (seed, name)
        if 0 < len(kept) < len(all_levels):
            mixed += 1
    seeds.note(mixed)
    assert mixed > len(seeds) / 10
