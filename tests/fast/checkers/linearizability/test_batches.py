"""State reduction: concurrent insertions stay unordered, and states that no read can distinguish are merged."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.linearizability.objects import ModelObject
from splitbrain.checkers.linearizability.search import search
from splitbrain.checkers.linearizability.steps import MERGED, NO_STATE, Steps
from splitbrain.checkers.models import UNKNOWN, model
from splitbrain.history.operations import INFO, NEVER, OK

PUT = {"queue": "enqueue", "stack": "push"}
TAKE = {"queue": "dequeue", "stack": "pop"}


def make_call(f: str, argument: Any, result: Any, begin: int, end: int) -> Call:
    """Return a successful call, or an indeterminate one if it never ends."""
    if end == NEVER:
        return Call(
            invoke=begin,
            response=end,
            status=INFO,
            f=f,
            key=None,
            argument=argument,
            result=UNKNOWN,
            error="",
            process=begin,
        )
    return Call(
        invoke=begin, response=end, status=OK, f=f, key=None, argument=argument, result=result, error="", process=begin
    )


def put(name: str, value: Any, begin: int, end: int = NEVER) -> Call:
    return make_call(PUT[name], argument=value, result=value, begin=begin, end=end)


def take(name: str, value: Any, begin: int, end: int = NEVER) -> Call:
    return make_call(TAKE[name], argument=None, result=value, begin=begin, end=end)


def reduce_calls(name: str, *calls: Call, initial: tuple[Any, ...] = ()) -> Steps:
    """Return the calls as steps of the reduced model. Steps are numbered in the order of their invocations."""
    return ModelObject(
        model=model(name), key=None, initial=initial, calls=sorted(calls, key=lambda call: call.invoke)
    ).reduced


def state_after(steps: Steps, *taken: int) -> int:
    state = steps.initial
    for step in taken:
        state = steps.transitions[state][steps.action[step]]
    return state


@pytest.mark.parametrize("name", ["queue", "stack"])
def test_concurrent_insertions_stay_unordered_until_they_are_removed(name: str) -> None:
    steps = reduce_calls(name, put(name, 1, 0, 10), put(name, 2, 1, 11), take(name, 1, 2, 12), take(name, 2, 3, 13))
    assert state_after(steps, 0, 1) == state_after(steps, 1, 0)
    assert state_after(steps, 0, 1, 2) != NO_STATE
    assert state_after(steps, 0, 1, 3) != NO_STATE
    assert steps.transitions.state(state_after(steps, 0, 1)) is MERGED
    assert state_after(steps, 0, 1, 2, 3) == steps.initial


def test_sequential_insertions_keep_their_order() -> None:
    for name, first in (("queue", 1), ("stack", 2)):
        steps = reduce_calls(name, put(name, 1, 0, 1), put(name, 2, 2, 3), take(name, 1, 4, 9), take(name, 2, 5, 10))
        state = steps.transitions[steps.transitions.end_interval(state_after(steps, 0))][steps.action[1]]
        step_that_takes = {1: 2, 2: 3}
        allowed = [
            value for value, step in step_that_takes.items() if steps.transitions[state][steps.action[step]] != NO_STATE
        ]
        assert allowed == [first]
        assert steps.transitions.state(state) == (1, 2)


@pytest.mark.parametrize("name", ["queue", "stack"])
def test_an_indeterminate_take_removes_an_element_that_no_other_take_returned(name: str) -> None:
    steps = reduce_calls(name, put(name, 1, 0, 10), put(name, 2, 1, 11), take(name, None, 2), take(name, 1, 3, 12))
    assert state_after(steps, 0, 1, 2, 3) == steps.initial
    assert state_after(steps, 0, 2, 3) == NO_STATE


def test_elements_behind_one_that_is_never_taken_are_forgotten() -> None:
    steps = reduce_calls("queue", put("queue", 9, 0, 1), put("queue", 1, 2, 8), take("queue", 1, 4, 9))
    alone = steps.transitions.end_interval(state_after(steps, 0))
    assert steps.transitions.end_interval(steps.transitions[alone][steps.action[1]]) == alone
    assert steps.transitions[alone][steps.action[2]] == NO_STATE


@pytest.mark.parametrize(("name", "order"), [("queue", [1, 0, 2, 3]), ("stack", [0, 1, 2, 3])])
def test_concurrent_insertions_are_ordered_by_their_removals(name: str, order: list[int]) -> None:
    steps = reduce_calls(name, put(name, 1, 0, 2), put(name, 2, 1, 3), take(name, 2, 4, 5), take(name, 1, 6, 7))
    assert search(steps, lambda: False) == order


def test_initial_elements_come_out_first() -> None:
    steps = reduce_calls("queue", take("queue", 7, 0, 1), take("queue", 8, 2, 3), initial=(7, 8))
    assert search(steps, lambda: False) == [0, 1]


@pytest.mark.parametrize(
    ("name", "f", "states", "indistinguishable"),
    [
        ("log", "read", [(1,), (1, 2), (2,), (3, 1), (1, 2, 3)], [(2,), (3, 1), (1, 2, 3)]),
        ("grow-set", "read", [frozenset({1}), frozenset({3}), frozenset({1, 3})], [frozenset({3}), frozenset({1, 3})]),
    ],
)
def test_states_that_no_read_can_distinguish_are_merged(
    name: str, f: str, states: list[Any], indistinguishable: list[Any]
) -> None:
    canonicalize = model(name).canonicalize
    assert canonicalize is not None
    canonical = canonicalize([make_call(f, argument=None, result=(1, 2), begin=0, end=1)])
    assert len({canonical(state) for state in indistinguishable}) == 1
    assert all(canonical(state) == state for state in states if state not in indistinguishable)


def test_strings_that_are_not_a_prefix_of_any_response_are_merged() -> None:
    canonicalize = model("kv").canonicalize
    assert canonicalize is not None
    canonical = canonicalize([make_call("get", argument=None, result="ab", begin=0, end=1)])
    assert [canonical(text) for text in ("", "a", "ab")] == ["", "a", "ab"]
    lost = canonical("b")
    assert lost == canonical("abc") == canonical(lost + "a") == canonical("ba")
