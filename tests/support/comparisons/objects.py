"""Counters, queues, locks, lists and sets against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from tests.support.oracle.made_objects import CASES, Maker
from tests.support.oracle.rechecked import verify

BUNDLE = 40


def bundle(seed, make, length):
    maker = Maker(seed)
    parts = []
    for maker.key in range(BUNDLE):
        parts.append(maker.part(make(), 2 + maker.below(length - 1)))
    return maker.events, parts


def judge(checker, header, events):
    history = History(header, events)
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict) == [], verdict
    return verdict


def renumbered(events):
    return [
        Op(number, None, op.process, op.type, op.f, op.key, op.value, error=op.error)
        for number, op in enumerate(events)
    ]


def compare_objects(case, seeds):
    compare(case, seeds, *CASES[case])


def compare(case, seeds, checker, make, holds, length, may_be_undecided):
    header = Header(1, case)
    answers = Counter()
    for seed in seeds:
        events, parts = bundle(seed, make, length)
        verdict = judge(checker, header, events)
        broken = {anomaly.key for anomaly in verdict.anomalies}
        expected = {key for key, part in enumerate(parts) if not holds(part)}
        valid_events = [op for op in events if op.key not in broken]
        undecided = set()
        if judge(checker, header, renumbered(valid_events)).answer == "unknown":
            undecided = {
                key for key in set(range(BUNDLE)) - broken if judge_alone(checker, header, parts[key]) == "unknown"
            }
        assert broken == expected - undecided, (seed, expected ^ broken)
        answers.update(broken=len(broken), undecided=len(undecided))
    seeds.note(answers["broken"])
    assert answers["broken"] > 4 * len(seeds)
    assert answers["undecided"] < BUNDLE * len(seeds) * may_be_undecided


def judge_alone(checker, header, part):
    """Return the answer for one history outside its bundle."""
    return judge(checker, header, renumbered(part)).answer
