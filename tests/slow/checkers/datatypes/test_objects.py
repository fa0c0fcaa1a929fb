"""Checkers of counters, queues and locks against every order, on small random histories; every certificate re-checked.

Small histories are checked in bundles: each has its own key and processes within one larger history.
The fake objects sometimes misbehave, so that both answers are frequent.
"""

from collections import Counter

import pytest

from splitbrain.checkers.datatypes import SetFull
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from tests.support.oracle.made_objects import CASES, SEARCHED, FakeSetWithRetries, Maker
from tests.support.oracle.objects import idempotent_holds
from tests.support.oracle.rechecked import verify
from tests.support.torture import some_and_many

BUNDLE = 40
BUNDLES = 80
SEEDS = some_and_many(BUNDLES, BUNDLE, least=50)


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


@SEEDS
@pytest.mark.parametrize("case", CASES)
def test_objects_match_brute_force(case, seeds):
    compare(case, seeds, *CASES[case])


@some_and_many(25, BUNDLE, least=20)
@pytest.mark.parametrize("case", SEARCHED)
def test_objects_that_no_rule_decides_match_brute_force(case, seeds):
    compare(case, seeds, *SEARCHED[case])


def compare(case, seeds, checker, make, holds, length, may_be_undecided):
    header, answers = Header(1, case), Counter()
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


@some_and_many(25, BUNDLE, least=20)
def test_sets_with_elements_added_again_match_brute_force(seeds):
    with_retries = 0
    for seed in seeds:
        events, parts = bundle(seed, FakeSetWithRetries, 8)
        broken = {anomaly.key for anomaly in judge(SetFull(), Header(1, "set"), events).anomalies}
        assert broken == {key for key, part in enumerate(parts) if not idempotent_holds(part)}, seed
        adds = [[op.value for op in part if op.f == "add" and op.type == "ok"] for part in parts]
        with_retries += sum(len(adds[key]) > len({*adds[key]}) for key in broken)
    seeds.note(with_retries)
    assert with_retries > len(seeds) // 4


def judge_alone(checker, header, part):
    """Return the answer for one history outside its bundle."""
    return judge(checker, header, renumbered(part)).answer
