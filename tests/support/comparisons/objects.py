"""Counters, queues, locks, lists and sets against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.core.protocol import Budget
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.oracle.random_objects import CASES, Maker
from tests.support.oracle.verification import verify

BUNDLE = 40
"""Small histories are checked together, as the keys of one history. That spreads the fixed cost of a check."""


def bundle(seed, make, length):
    """Return all events, and those of each key. A key has 2 to `length` operations on a fake object from `make`."""
    maker = Maker(seed)
    parts = []
    for key in range(BUNDLE):
        maker.key = key
        fake = make()
        operations = 2 + maker.below(length - 1)
        parts.append(maker.part(fake, operations))
    return maker.events, parts


def check(checker, header, events):
    history = History(header, events)
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict) == [], verdict
    return verdict


def renumber(events):
    return [
        Op(index=index, process=op.process, type=op.type, f=op.f, key=op.key, value=op.value, error=op.error)
        for index, op in enumerate(events)
    ]


def compare_objects(case, seeds):
    compare(case, seeds, *CASES[case])


def compare(case, seeds, checker, make, holds, length, may_be_undecided):
    """Compare the checker with the oracle `holds`. The fraction of undecided keys must be below `may_be_undecided`."""
    header = Header(splitbrain=1, model=case)
    answers = Counter()
    for seed in seeds:
        events, parts = bundle(seed, make, length)
        verdict = check(checker, header, events)
        broken = {anomaly.key for anomaly in verdict.anomalies}
        expected = {key for key, part in enumerate(parts) if not holds(part)}
        undecided = find_undecided_keys(checker, header, events, broken)
        assert broken == expected - undecided, (seed, expected ^ broken)
        answers.update(broken=len(broken), undecided=len(undecided))
    seeds.note(answers["broken"])
    assert answers["broken"] > 4 * len(seeds)
    assert answers["undecided"] < BUNDLE * len(seeds) * may_be_undecided


def find_undecided_keys(checker, header, events, broken_keys):
    """Return the keys for which the checker returns "unknown". In the bundle's verdict, invalid keys hide them."""

    def is_undecided(keys):
        selected = [op for op in events if op.key in keys]
        return check(checker, header, renumber(selected)).answer == "unknown"

    other_keys = set(range(BUNDLE)) - broken_keys
    if not is_undecided(other_keys):
        return set()
    return {key for key in other_keys if is_undecided({key})}
