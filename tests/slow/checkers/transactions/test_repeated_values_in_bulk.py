"""Compares many more histories with brute force than test_repeated_values.py can in the same time.

    SPLITBRAIN_HISTORIES=1000000 make torture ARGS="-k 'in_bulk and items'"
    SPLITBRAIN_HISTORIES=200000 make torture ARGS="-k 'in_bulk and scans'"

On a tiny history the checker spends its time on the fixed cost of NumPy calls. So the valid histories
are concatenated, each on keys of its own, and checked together: the whole is valid exactly if every piece is. Invalid
histories are checked one by one, without making the witness small.
"""

from collections import Counter, defaultdict

import numpy as np
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions import checker
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.oracle import repeated_values as oracle
from tests.support.oracle.random_registers import initial_for, made
from tests.support.torture import some_and_many

pytestmark = pytest.mark.extended


def concatenate(histories):
    events = []
    for number, history in enumerate(histories):
        for op in history:
            steps = [add_prefix(f"{number:03}", *step) for step in op.value]
            events.append(Op(index=len(events), process=op.process, type=op.type, f="txn", value=steps))
    return events


def concatenate_initial(states):
    if not isinstance(states[0], dict):
        return states[0]
    initial = {}
    for number, state in enumerate(states):
        initial |= prefix_keys(f"{number:03}", state)
    return initial


def prefix_keys(prefix, rows):
    return {prefix + key: value for key, value in rows.items()}


def add_prefix(prefix, f, key, value):
    """Return a micro-operation on the keys that begin with `prefix`."""
    if f == "rp":  # a predicate names no key
        return [f, key, value]
    if f == "rr":
        bounds = [prefix + bound for bound in key]
        rows = None if value is None else prefix_keys(prefix, value)
        return [f, bounds, rows]
    return [f, prefix + key, value]


def check(events, level, initial):
    return (
        Transactions(level)
        .check(History(Header(splitbrain=1, model="transactions", initial=initial), events), Budget(600))
        .answer
    )


def has_step(events, *names):
    steps = [step for op in events if op.type == "ok" for step in op.value]
    return any(f in names for f, _, _ in steps)


def draw(seed, scans, initial):
    """Return a random history. With `scans`, resample until one has a successful scan."""
    while True:
        events = made(seed, ranges=scans, initial=initial)
        if not scans or has_step(events, "rr", "rp"):
            return events
        seed += 1 << 40  # far from the seeds of other histories


@pytest.mark.parametrize("scans", [False, True], ids=["items", "scans"])
@some_and_many(550)
def test_results_match_brute_force(seeds, scans, monkeypatch):
    for limit in ("WEAKER_MAX", "WEAKER_WITH_REPEATS_MAX", "WITNESS_TIME_FRACTION"):
        monkeypatch.setattr(checker, limit, 0)
    monkeypatch.setattr(checker.WitnessShrinker, "violates", lambda *_: False)
    monkeypatch.setattr(np, "flatnonzero", lambda mask: mask.ravel().nonzero()[0])  # the same, with fewer calls
    answers = Counter()
    batches = defaultdict(dict)

    def check_batch(kind):
        batch = batches.pop(kind)
        level, _, _ = kind
        initial = concatenate_initial([*map(initial_for, batch)])
        assert check(concatenate(batch.values()), level, initial) == "valid", (list(batch), level)

    # Without scans, repeatable read is serializability.
    levels = [level for level in oracle.LEVELS if scans or not level.endswith("repeatable-read")]
    for seed in seeds:
        level = levels[seed % len(levels)]
        initial = initial_for(seed)
        events = draw(seed, scans, initial)
        is_strict = oracle.holds(events, "strict-serializable", initial)  # the cheapest check; it implies all others
        expected = "valid" if is_strict or oracle.holds(events, level, initial) else "invalid"
        answers[expected] += 1
        if expected == "invalid" or has_step(events, "rp"):  # a predicate would see the keys of other pieces
            assert check(events, level, initial) == expected, (seed, level)
            continue
        # Strictly serializable histories are much cheaper to check, so they get their own batches.
        kind = level, type(initial), is_strict
        batches[kind][seed] = events
        batch_size = 200 if is_strict else 20
        if len(batches[kind]) == batch_size:
            check_batch(kind)
    for kind in list(batches):
        check_batch(kind)
    seeds.note(answers["invalid"])
    assert min(answers["valid"], answers["invalid"]) > len(seeds) / 10, answers
