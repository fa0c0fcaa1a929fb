"""A witness names exactly the states that brute force finds possible before it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest

from splitbrain.checkers.datatypes import AppendOnly, FencedLock, LinearizableCounter, SetFull
from splitbrain.checkers.datatypes.checker import FastPathChecker
from splitbrain.checkers.datatypes.models import model
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.linearizability.entering import CALLS, Entering
from splitbrain.checkers.linearizability.objects import STATES_NAMED, objects
from splitbrain.checkers.protocol import Budget, Checker
from splitbrain.checkers.wording import format_value
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.randomness.streams import Random
from tests.support.oracle import made_structures as made
from tests.support.oracle import structures as oracle
from tests.support.oracle.sequential import OBJECTS, random_history, states_before
from tests.support.torture import Seeds, some_and_many

HISTORIES = 400


def numbered(events: list[Op]) -> list[Op]:
    return [Op(place, None, op.process, op.type, op.f, None, op.value) for place, op in enumerate(events)]


def of_element(element: int, events: list[Op], moment: int) -> set[Any]:
    """Return the possible states of a set, using only the operations on one element."""
    values = dict[Any, Any]()
    own = list[Op]()
    for op in events:
        if op.type == "invoke":
            values[op.process] = op.value
        if values[op.process] == element:
            own.append(op)
    before = sum(op.index < moment for op in own)
    return states_before(own, OBJECTS["set"], before)


def to_oracle_state(name: str, state: Any) -> Any:
    """Convert a model's state to the oracle's representation."""
    if name == "grow-set":
        return tuple(sorted(state))
    if name == "fenced-lock":
        token = -1 if state[1] == float("-inf") else state[1]  # before the first one
        return ("?" if isinstance(state[0], str) else state[0], token)
    return state


MANY = 500
"""The checker may give up above this number of states."""


@some_and_many(HISTORIES)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_the_possible_states_of_a_model_match_brute_force(name: str, seeds: Seeds) -> None:
    spec = OBJECTS[name]
    several = 0
    known = 0
    header = spec.header(name)
    for seed in seeds:
        random = Random(seed)
        events = numbered(random_history(random, spec))
        moment = random.randrange(len(events) + 1)
        for model_object in objects(History(header, events), model(name)):
            if name == "set":
                expected = {model_object.key[1] in state for state in of_element(model_object.key[1], events, moment)}
            else:
                expected = states_before(events, spec, moment)
            actual = Entering().states(model_object, moment)
            if actual is None and len(expected) > MANY:
                continue  # too many to look at
            assert actual is not None
            assert {to_oracle_state(name, state) for state in actual} == expected, seed
            assert len(actual) == len(set(actual))
            several += len(actual) > 1
            known += bool(actual)
    assert known > len(seeds) / 2
    assert several > len(seeds) / 20


@some_and_many(HISTORIES)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_starting_at_a_quiescent_point_gives_the_same_states(name: str, seeds: Seeds) -> None:
    spec = OBJECTS[name]
    later = 0
    header = spec.header(name)
    for seed in seeds:
        random = Random(seed)
        events = numbered(random_history(random, spec))
        first, moment = sorted((random.randrange(len(events) + 1), random.randrange(len(events) + 1)))
        for model_object in objects(History(header, events), model(name)):
            quiet = all(call.invoke >= first or call.response < first for call in model_object.calls)
            before = (Entering().states(model_object, first) if quiet else None) or []
            if before or not quiet:
                actual = Entering().states(model_object, moment, first, before)
                whole = Entering().states(model_object, moment)
                if actual is None or whole is None:
                    continue  # too many to look at; seen with a queue and a stack, once in 20,000
                assert set(actual) == set(whole), seed
                later += quiet and first > 0
    assert later > len(seeds) / 20


# ── states in verdicts ───────────────────────────────────────────────────────────────────────────────────────────────


def format_lock(state: Any) -> str:
    if state[0] is None:
        return "free"
    return f"held with token {state[0]}" if isinstance(state[0], int) else "held with an unknown token"


def argument_of(op: Op, events: list[Op]) -> Any:
    """Return the argument of the operation that an event belongs to."""
    return next(
        other.value for other in events[op.index :: -1] if other.process == op.process and other.type == "invoke"
    )


@dataclass(frozen=True)
class Case:
    """A checker, a fake object, the oracle's step function and initial state, and a formatter of states."""

    checker: Checker
    fake: Any
    step: Any
    state: Any = ()
    words: Any = format_value
    initial: Any = None


def format_sequence(state: Any) -> str:
    return format_value(state) if state else "empty"


def format_set(state: Any) -> str:
    return format_value(frozenset(state))


def members_of(state: Any) -> Any:
    return state


CASES = {
    "queue": Case(
        FastPathChecker("queue"),
        lambda: made.FakePool("enqueue", "dequeue", False, 0.5),
        oracle.queue,
        (),
        format_sequence,
    ),
    "stack": Case(
        FastPathChecker("stack"), lambda: made.FakePool("push", "pop", True, 0.5), oracle.stack, (), format_sequence
    ),
    "set": Case(FastPathChecker("set"), made.FakeMembers, oracle.members, frozenset(), members_of),
    "grow-set": Case(FastPathChecker("grow-set"), lambda: made.FakeGrowOnly("add"), oracle.grown, (), format_set),
    "log": Case(FastPathChecker("log"), lambda: made.FakeGrowOnly("append"), oracle.grown),
    "mutex": Case(FastPathChecker("mutex"), made.FakeMutex, oracle.mutex, False, ("free", "held").__getitem__),
    "mutex held at first": Case(
        FastPathChecker("mutex"),
        lambda: made.FakeMutex(held=True),
        oracle.mutex,
        True,
        ("free", "held").__getitem__,
        True,
    ),
    "counter": Case(FastPathChecker("counter"), made.FakeCounter, oracle.counter, 0, str),
    "counter from seven": Case(FastPathChecker("counter"), lambda: made.FakeCounter(1, 7), oracle.counter, 7, str, 7),
    "counter that tells": Case(FastPathChecker("counter"), made.FakeReturningCounter, oracle.numbered, 0, str),
    "the counter": Case(LinearizableCounter(), made.FakeReturningCounter, oracle.numbered, 0, str),
    "the fenced lock": Case(FencedLock(), made.FakeFencedLock, oracle.fenced, (None, -1), format_lock),
    "the log": Case(AppendOnly(), lambda: made.FakeGrowOnly("append"), oracle.grown),
    "the set": Case(SetFull(), lambda: made.FakeGrowOnly("add"), oracle.grown, (), format_set),
    "a queue as a model": Case(
        Linearizability("queue"),
        lambda: made.FakePool("enqueue", "dequeue", False, 0.5),
        oracle.queue,
        (),
        format_sequence,
    ),
}


@some_and_many(1_000)
@pytest.mark.parametrize("name", CASES)
def test_a_witness_names_the_states_that_are_possible_before_it(name: str, seeds: Seeds) -> None:
    case = CASES[name]
    seen = set()
    for seed in seeds:
        events = made.made(seed, case.fake())
        verdict = case.checker.check(History(Header(initial=case.initial), events), Budget(60))
        for anomaly in verdict.anomalies:
            element = events[anomaly.culprit].value
            own = [op for op in events if name != "set" or argument_of(op, events) == element]
            possible = oracle.states_before(own, case.step, case.state, min(anomaly.ops))
            if name == "set":
                words = {
                    f"{format_value(element)} {'' if element in state else 'not '}in the set" for state in possible
                }
            else:
                words = {case.words(state) for state in possible}
            named = anomaly.before.split(" or ") if anomaly.before else []
            more = int(named.pop().removesuffix(" more")) if named and named[-1].endswith(" more") else 0
            if len(words) > MANY and not anomaly.before:
                continue  # too many to look at
            seen |= {len(words)}
            assert len(named) == len(set(named)) == min(len(words), STATES_NAMED), (seed, anomaly.before, words)
            assert set(named) <= words
            assert more == len(words) - len(named)
    assert len(seen) > (name != "set")  # an element is outside before it is added


def test_no_states_are_named_once_the_work_limit_is_reached() -> None:
    events = made.made(3, made.FakePool("enqueue", "dequeue", False, 0.5))
    [model_object] = objects(History(Header(1, model="queue"), events), model("queue"))
    assert Entering().states(model_object, len(events))
    assert Entering(calls=len(model_object.calls) - 1).states(model_object, len(events)) is None
    assert Entering(work=0).states(model_object, len(events)) is None
    entering = Entering()
    entering.states(model_object, len(events))
    assert entering.calls == CALLS - len(model_object.calls)
