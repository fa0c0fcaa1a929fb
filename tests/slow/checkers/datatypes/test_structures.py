"""Fast paths agree with brute force on small random histories, and transformations keep valid histories valid."""

from dataclasses import dataclass
from functools import cache
from random import Random
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.datatypes import FencedLock
from splitbrain.checkers.datatypes.checker import Structure
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from tests.support.oracle import made_structures as made
from tests.support.oracle import structures as oracle
from tests.support.oracle.rechecked import verify
from tests.support.torture import some_and_many

SEEDS = some_and_many(800)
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
    checker = FencedLock() if model == "fenced-lock" else Structure(model.partition(" ")[0])
    verdict = checker.check(history, Budget(60))
    assert verify(history, verdict, checker) == []
    return verdict


@pytest.mark.parametrize("model", KINDS)
@SEEDS
def test_a_fast_path_agrees_with_brute_force(model, seeds):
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


def numbered(events):
    """The same events, in their new order."""
    return [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]


def without_the_unseen(events, random):
    """Drop an indeterminate insertion whose element was never observed."""
    seen = {op.value for op in events if op.type == "ok" and op.f in ("dequeue", "pop")}
    for op in events:
        if op.type == "info" and op.f in ("enqueue", "push") and op.value not in seen:
            return numbered([other for other in events if other.process != op.process or other.value != op.value])
    return events


def widened(events, random):
    """Delay a response by one event."""
    events = list(events)
    places = [
        place
        for place in range(len(events) - 1)
        if events[place].type != "invoke" and events[place].process != events[place + 1].process
    ]
    if places:
        place = random.choice(places)
        events[place : place + 2] = events[place + 1], events[place]
    return numbered(events)


def renamed(events, random):
    """Rename all elements. Counter values and tokens stay."""

    def rename(value):
        return value if value is None or isinstance(value, bool) else f"element {value}"

    if not any(op.f in ("enqueue", "push", "contains") for op in events):
        return events
    return [msgspec.structs.replace(op, value=rename(op.value)) for op in events]


def cut(events, random):
    """Truncate the history."""
    return events[: random.randrange(len(events)) + 1]


@cache
def is_valid(model, seed):
    """Judge a generated history once for all laws."""
    kind = KINDS[model]
    return judge(model, made.made(seed, kind.fake(seed)), kind.initial).answer == "valid"


@pytest.mark.parametrize("law", [without_the_unseen, widened, renamed, cut])
@pytest.mark.parametrize("model", KINDS)
def test_a_transformation_never_makes_a_valid_history_invalid(model, law):
    kind, random, changed = KINDS[model], Random(7), 0
    for seed in range(300):
        events = made.made(seed, kind.fake(seed))
        if is_valid(model, seed):
            after = law(events, random)
            changed += after != events
            assert after is events or judge(model, after, kind.initial).answer != "invalid", seed
    assert changed or law in (renamed, without_the_unseen)
    assert changed or model not in ("queue", "stack")


@pytest.mark.parametrize("model", ["queue", "stack"])
def test_a_wrong_order_and_a_wrong_witness_are_not_confirmed(model):
    refused = {"valid": 0, "invalid": 0}
    for seed in range(400):
        events = made.made(seed, KINDS[model].fake(seed))
        history = History(Header(), events)
        verdict = judge(model, events)
        if verdict.answer == "valid" and len(order := verdict.certificate["keys"][0]["order"]) > 3:
            forged = msgspec.structs.replace(
                verdict, certificate={"model": model, "keys": [{"key": None, "order": order[::-1]}]}
            )
            refused["valid"] += bool(verify(history, forged))
            assert verify(history, forged) or oracle.holds(events, KINDS[model].step, ())
        if verdict.answer == "invalid":
            [anomaly] = verdict.anomalies
            for value in range(1, 4):
                certificate = {"values": [value], "observers": [], "observer": anomaly.culprit}
                forged = msgspec.structs.replace(
                    verdict, anomalies=(msgspec.structs.replace(anomaly, certificate=certificate),)
                )
                refused["invalid"] += bool(verify(history, forged))
    assert min(refused.values()) > 20
