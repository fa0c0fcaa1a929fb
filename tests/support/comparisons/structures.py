"""The fast paths of data types against brute force, on small random histories."""

from dataclasses import dataclass
from typing import Any

from splitbrain.checkers.datatypes import FencedLock
from splitbrain.checkers.datatypes.checker import FastPathChecker
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from tests.support.oracle import made_structures as made
from tests.support.oracle import structures as oracle
from tests.support.oracle.rechecked import verify

PUTS = (0.5, 0.5, 0.65)


@dataclass(frozen=True)
class Kind:
    """A fake object with its oracle. `searched` is how many of 1,000 histories may need a search."""

    fake: Any
    step: Any
    state: Any = ()
    searched: int = 0
    initial: Any = None


KINDS = {
    "queue": Kind(lambda seed: made.FakePool("enqueue", "dequeue", False, PUTS[seed % 3]), oracle.queue, searched=60),
    "stack": Kind(lambda seed: made.FakePool("push", "pop", True, PUTS[seed % 3]), oracle.stack, searched=60),
    "set": Kind(lambda seed: made.FakeMembers(), oracle.members, frozenset(), searched=150),
    "grow-set": Kind(lambda seed: made.FakeGrowOnly("add"), oracle.grown),
    "grow-set that tells": Kind(lambda seed: made.FakeReportingSet(), oracle.reporting_set, frozenset()),
    "log": Kind(lambda seed: made.FakeGrowOnly("append"), oracle.grown),
    "mutex": Kind(lambda seed: made.FakeMutex(tries=False), oracle.mutex, False),
    "mutex with tries": Kind(lambda seed: made.FakeMutex(), oracle.mutex, False),
    "mutex held at first": Kind(lambda seed: made.FakeMutex(held=True), oracle.mutex, True, initial=True),
    "fenced-lock": Kind(lambda seed: made.FakeFencedLock(), oracle.fenced, (None, -1), searched=200),
    "counter": Kind(lambda seed: made.FakeCounter((1, 1, 3, -2)[seed % 4]), oracle.counter, 0),
    "counter from seven": Kind(lambda seed: made.FakeCounter(min(seed % 9, 1), 7), oracle.counter, 7, initial=7),
    "counter that tells": Kind(lambda seed: made.FakeReturningCounter(), oracle.numbered, 0),
}


def judge(model, events, initial=None):
    history = History(Header(initial=initial), events)
    checker = FencedLock() if model == "fenced-lock" else FastPathChecker(model.partition(" ")[0])
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict, checker) == []
    return verdict


def compare_fast_path(model, seeds):
    kind = KINDS[model]
    answers = {"valid": 0, "invalid": 0, "unknown": 0}
    for seed in seeds:
        events = made.made(seed, kind.fake(seed))
        verdict = judge(model, events, kind.initial)
        answers[verdict.answer] += 1
        if verdict.answer != "unknown":
            assert (verdict.answer == "valid") == oracle.holds(events, kind.step, kind.state), seed
    seeds.note(answers["invalid"])
    assert answers["invalid"] > len(seeds) * 0.04
    assert answers["valid"] > len(seeds) * 0.3
    assert answers["unknown"] <= len(seeds) * kind.searched / 1000
