"""A witness names exactly the states that brute force finds possible before it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest

from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.datatypes.counter import LinearizableCounter
from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.checkers.datatypes.grow_only import AppendOnly, SetFull
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.linearizability.objects import STATES_NAMED, build_objects
from splitbrain.checkers.linearizability.prior_states import CALLS_MAX, PriorStateFinder
from splitbrain.checkers.models import model
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from tests.support.oracle import random_structures as made
from tests.support.oracle import structures as oracle
from tests.support.oracle.sequential import OBJECTS, random_history, states_before
from tests.support.torture import Seeds, some_and_many

HISTORIES = 400


def renumber(events: list[Op]) -> list[Op]:
    return [
        Op(index=index, process=op.process, type=op.type, f=op.f, value=op.value) for index, op in enumerate(events)
    ]


def find_states_of_element(element: int, events: list[Op], moment: int) -> set[Any]:
    """Return the possible states of a set, using only the operations on one element."""
    values = dict[Any, Any]()
    relevant = list[Op]()
    for op in events:
        if op.type == "invoke":
            values[op.process] = op.value
        if values[op.process] == element:
            relevant.append(op)
    before = sum(op.index < moment for op in relevant)
    return states_before(relevant, OBJECTS["set"], before)


def to_oracle_state(name: str, state: Any) -> Any:
    """Convert a model's state to the oracle's representation."""
    if name == "grow-set":
        return tuple(sorted(state))
    if name == "fenced-lock":
        holder, token = state
        if isinstance(holder, str):
            holder = "?"
        if token == float("-inf"):  # before the first token
            token = -1
        return (holder, token)
    return state


MANY = 500
"""The checker may give up above this number of states."""


@pytest.mark.extended
@some_and_many(HISTORIES)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_the_possible_states_of_a_model_match_brute_force(name: str, seeds: Seeds) -> None:
    spec = OBJECTS[name]
    with_several_states = 0
    with_states = 0
    header = spec.header(name)
    for seed in seeds:
        random = Random(seed)
        events = renumber(random_history(random, spec))
        moment = random.randrange(len(events) + 1)
        for model_object in build_objects(History(header, events), model(name)):
            if name == "set":
                element = model_object.key[1]
                expected = {element in state for state in find_states_of_element(element, events, moment)}
            else:
                expected = states_before(events, spec, moment)
            actual = PriorStateFinder().states(model_object, moment)
            if actual is None and len(expected) > MANY:
                continue  # too many to look at
            assert actual is not None
            assert {to_oracle_state(name, state) for state in actual} == expected, seed
            assert len(actual) == len(set(actual))
            with_several_states += len(actual) > 1
            with_states += bool(actual)
    assert with_states > len(seeds) / 2
    assert with_several_states > len(seeds) / 20


@pytest.mark.extended
@some_and_many(HISTORIES)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_starting_at_a_quiescent_point_gives_the_same_states(name: str, seeds: Seeds) -> None:
    spec = OBJECTS[name]
    later = 0
    header = spec.header(name)
    for seed in seeds:
        random = Random(seed)
        events = renumber(random_history(random, spec))
        first, moment = sorted((random.randrange(len(events) + 1), random.randrange(len(events) + 1)))
        for model_object in build_objects(History(header, events), model(name)):
            is_quiescent = all(call.invoke >= first or call.response < first for call in model_object.calls)
            before = []
            if is_quiescent:
                before = PriorStateFinder().states(model_object, first)
                if not before:
                    continue
            actual = PriorStateFinder().states(model_object, moment, first, before)
            whole = PriorStateFinder().states(model_object, moment)
            if actual is None or whole is None:
                continue  # too many to look at; seen with a queue and a stack, once in 20,000
            assert set(actual) == set(whole), seed
            if is_quiescent and first > 0:
                later += 1
    assert later > len(seeds) / 20


# ── states in verdicts ───────────────────────────────────────────────────────────────────────────────────────────────


def format_lock(state: Any) -> str:
    holder, _ = state
    if holder is None:
        return "free"
    if isinstance(holder, int):
        return f"held with token {holder}"
    return "held with an unknown token"


def argument_of(op: Op, events: list[Op]) -> Any:
    """Return the argument of the operation that an event belongs to."""
    backwards = events[op.index :: -1]
    return next(other.value for other in backwards if other.process == op.process and other.type == "invoke")


@dataclass(frozen=True)
class WitnessCase:
    """A checker, a fake object, the oracle's step function and initial state, and a formatter of states."""

    checker: Checker
    fake: Any
    step: Any
    state: Any = ()
    format_state: Any = format_value
    initial: Any = None  # the initial state as the header gives it


def format_sequence(state: Any) -> str:
    return format_value(state) if state else "empty"


def format_set(state: Any) -> str:
    return format_value(frozenset(state))


def format_mutex(is_held: bool) -> str:
    return "held" if is_held else "free"


def format_membership(element: Any, state: Any) -> str:
    if element in state:
        return "in the set"
    return "not in the set"


def parse_states(text: str) -> tuple[list[str], int]:
    """Split "1 or 2 or 5 more" into the named states and the number of the others."""
    if not text:
        return [], 0
    states = text.split(" or ")
    if states[-1].endswith(" more"):
        return states[:-1], int(states[-1].removesuffix(" more"))
    return states, 0


def fake_queue() -> Any:
    return made.FakePool("enqueue", "dequeue", newest=False, puts=0.5)


def fake_stack() -> Any:
    return made.FakePool("push", "pop", newest=True, puts=0.5)


def fake_grow_set() -> Any:
    return made.FakeGrowOnly("add")


def fake_log() -> Any:
    return made.FakeGrowOnly("append")


CASES = {
    "queue": WitnessCase(Linearizability("queue"), fake_queue, oracle.queue, format_state=format_sequence),
    "stack": WitnessCase(Linearizability("stack"), fake_stack, oracle.stack, format_state=format_sequence),
    "set": WitnessCase(Linearizability("set"), made.FakeMembers, oracle.members, state=frozenset()),
    "grow-set": WitnessCase(Linearizability("grow-set"), fake_grow_set, oracle.grown, format_state=format_set),
    "log": WitnessCase(Linearizability("log"), fake_log, oracle.grown),
    "mutex": WitnessCase(
        Linearizability("mutex"), made.FakeMutex, oracle.mutex, state=False, format_state=format_mutex
    ),
    "mutex held at first": WitnessCase(
        Linearizability("mutex"),
        lambda: made.FakeMutex(held=True),
        oracle.mutex,
        state=True,
        format_state=format_mutex,
        initial=True,
    ),
    "counter": WitnessCase(Linearizability("counter"), made.FakeCounter, oracle.counter, state=0, format_state=str),
    "counter from seven": WitnessCase(
        Linearizability("counter"), lambda: made.FakeCounter(1, 7), oracle.counter, state=7, format_state=str, initial=7
    ),
    "counter that returns its value": WitnessCase(
        Linearizability("counter"), made.FakeReturningCounter, oracle.numbered, state=0, format_state=str
    ),
    "the counter": WitnessCase(
        LinearizableCounter(), made.FakeReturningCounter, oracle.numbered, state=0, format_state=str
    ),
    "the fenced lock": WitnessCase(
        FencedLock(), made.FakeFencedLock, oracle.fenced, state=(None, -1), format_state=format_lock
    ),
    "the log": WitnessCase(AppendOnly(), fake_log, oracle.grown),
    "the set": WitnessCase(SetFull(), fake_grow_set, oracle.grown, format_state=format_set),
}


@pytest.mark.extended
@some_and_many(1_000)
@pytest.mark.parametrize("name", CASES)
def test_a_witness_names_the_states_that_are_possible_before_it(name: str, seeds: Seeds) -> None:
    case = CASES[name]
    state_counts = set()
    for seed in seeds:
        events = made.made(seed, case.fake())
        verdict = case.checker.check(History(Header(initial=case.initial), events), Budget(60))
        for anomaly in verdict.anomalies:
            moment = min(anomaly.ops)
            if name == "set":
                element = events[anomaly.decisive_op].value
                relevant = [op for op in events if argument_of(op, events) == element]
                possible = oracle.states_before(relevant, case.step, case.state, moment)
                expected = {format_membership(element, state) for state in possible}
            else:
                possible = oracle.states_before(events, case.step, case.state, moment)
                expected = {case.format_state(state) for state in possible}
            if len(expected) > MANY and not anomaly.before:
                continue  # too many to look at
            state_counts.add(len(expected))

            named, unnamed_count = parse_states(anomaly.before)
            assert len(named) == len(set(named)) == min(len(expected), STATES_NAMED), (seed, anomaly.before, expected)
            assert set(named) <= expected
            assert unnamed_count == len(expected) - len(named)

    assert state_counts
    if name != "set":  # before its add, an element can only be outside the set
        assert len(state_counts) > 1


def test_no_states_are_named_once_the_work_limit_is_reached() -> None:
    events = made.made(3, fake_queue())
    [model_object] = build_objects(History(Header(splitbrain=1, model="queue"), events), model("queue"))
    assert PriorStateFinder().states(model_object, len(events))
    assert PriorStateFinder(calls=len(model_object.calls) - 1).states(model_object, len(events)) is None
    assert PriorStateFinder(work=0).states(model_object, len(events)) is None
    finder = PriorStateFinder()
    finder.states(model_object, len(events))
    assert finder.calls == CALLS_MAX - len(model_object.calls)
