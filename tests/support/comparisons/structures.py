"""The fast paths of data types against brute force, on small random histories."""

from dataclasses import dataclass
from typing import Any

from splitbrain.checkers import models
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.history import Header, History
from tests.support.oracle import random_structures as made
from tests.support.oracle import structures as oracle
from tests.support.oracle.verification import verify

FAST_RULES = {name: models.model(name).fast_rule for name in ("queue", "set", "set-full", "list", "mutex", "counter")}
PUT_SHARES = (0.5, 0.5, 0.65)


@dataclass(frozen=True)
class DataTypeCase:
    """A fake object with its oracle.

    Attributes:
        fake: Creates the fake object for a seed.
        step: The oracle's step function.
        state: The oracle's initial state.
        searched: How many of 1,000 histories the fast path may leave to a search.
        initial: The initial value in the history's header.
    """

    fake: Any
    step: Any
    state: Any = ()
    searched: int = 0
    initial: Any = None


KINDS = {
    "queue": DataTypeCase(
        lambda seed: made.FakePool("enqueue", "dequeue", newest=False, puts=PUT_SHARES[seed % 3]),
        step=oracle.queue,
        searched=60,
    ),
    "stack": DataTypeCase(
        lambda seed: made.FakePool("push", "pop", newest=True, puts=PUT_SHARES[seed % 3]),
        step=oracle.stack,
    ),
    "set": DataTypeCase(lambda seed: made.FakeMembers(), step=oracle.members, state=frozenset(), searched=150),
    "grow-set": DataTypeCase(lambda seed: made.FakeGrowOnly("add"), step=oracle.grown),
    "grow-set that tells": DataTypeCase(
        lambda seed: made.FakeReportingSet(), step=oracle.reporting_set, state=frozenset()
    ),
    "log": DataTypeCase(lambda seed: made.FakeGrowOnly("append"), step=oracle.grown),
    "mutex": DataTypeCase(lambda seed: made.FakeMutex(tries=False), step=oracle.mutex, state=False),
    "mutex with tries": DataTypeCase(lambda seed: made.FakeMutex(), step=oracle.mutex, state=False),
    "mutex held at first": DataTypeCase(
        lambda seed: made.FakeMutex(held=True), step=oracle.mutex, state=True, initial=True
    ),
    "fenced-lock": DataTypeCase(lambda seed: made.FakeFencedLock(), step=oracle.fenced, state=(None, -1), searched=200),
    "counter": DataTypeCase(lambda seed: made.FakeCounter((1, 1, 3, -2)[seed % 4]), step=oracle.counter, state=0),
    "counter from seven": DataTypeCase(
        lambda seed: made.FakeCounter(min(seed % 9, 1), 7), step=oracle.counter, state=7, initial=7
    ),
    "counter that tells": DataTypeCase(lambda seed: made.FakeReturningCounter(), step=oracle.numbered, state=0),
}


def check(model, events, initial=None):
    history = History(Header(initial=initial), events)
    data_type = model.split()[0]  # "mutex with tries" is a mutex
    checker = FencedLock() if data_type == "fenced-lock" else Linearizability(data_type)
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict, checker) == []
    return verdict


def compare_fast_path(model, seeds):
    kind = KINDS[model]
    answers = {"valid": 0, "invalid": 0, "unknown": 0}  # of the fast rule: what was searched counts as unknown
    for seed in seeds:
        events = made.made(seed, kind.fake(seed))
        verdict = check(model, events, kind.initial)
        fell_back = verdict.counts.get("keys_searched") and model != "stack"  # which has no fast rule
        answers["unknown" if fell_back else verdict.answer] += 1
        if verdict.answer != "unknown":
            assert (verdict.answer == "valid") == oracle.holds(events, kind.step, kind.state), seed
    seeds.note(answers["invalid"])
    assert answers["invalid"] > len(seeds) * 0.04
    assert answers["valid"] > len(seeds) * 0.3
    assert answers["unknown"] <= len(seeds) * kind.searched / 1000
