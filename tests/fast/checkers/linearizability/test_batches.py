"""State reduction: concurrent insertions stay unordered, and states that no read can distinguish are merged."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.models import UNKNOWN, model
from splitbrain.checkers.linearizability.objects import ModelObject
from splitbrain.checkers.linearizability.search import search
from splitbrain.checkers.linearizability.steps import ALTERED, NOWHERE, Steps
from splitbrain.harness.history.operations import INFO, NEVER, OK

PUT = {"queue": "enqueue", "stack": "push"}
TAKE = {"queue": "dequeue", "stack": "pop"}


def put(name: str, value: Any, begin: int, end: int = NEVER) -> Call:
    status, result = (INFO, UNKNOWN) if end == NEVER else (OK, value)
    return Call(begin, end, status, PUT[name], None, value, result, "", begin)


def take(name: str, value: Any, begin: int, end: int = NEVER) -> Call:
    status, result = (INFO, UNKNOWN) if end == NEVER else (OK, value)
    return Call(begin, end, status, TAKE[name], None, None, result, "", begin)


def reduced(name: str, *calls: Call, initial: tuple[Any, ...] = ()) -> Steps:
    return ModelObject(model(name), None, initial, sorted(calls, key=lambda call: call.invoke)).reduced


def after(steps: Steps, *taken: int) -> int:
    state = steps.initial
    for step in taken:
        state = steps.rows[state][steps.action[step]]
    return state


@pytest.mark.parametrize("name", ["queue", "stack"])
def test_concurrent_insertions_have_no_order_until_they_are_removed(name: str) -> None:
    steps = reduced(name, put(name, 1, 0, 10), put(name, 2, 1, 11), take(name, 1, 2, 12), take(name, 2, 3, 13))
    assert after(steps, 0, 1) == after(steps, 1, 0)
    assert after(steps, 0, 1, 2) != NOWHERE != after(steps, 0, 1, 3)
    assert steps.rows.state(after(steps, 0, 1)) is ALTERED
    assert after(steps, 0, 1, 2, 3) == steps.initial


def test_sequential_insertions_keep_their_order() -> None:
    for name, first in (("queue", 1), ("stack", 2)):
        steps = reduced(name, put(name, 1, 0, 1), put(name, 2, 2, 3), take(name, 1, 4, 9), take(name, 2, 5, 10))
        state = steps.rows[steps.rows.closed(after(steps, 0))][steps.action[1]]
        allowed = [value for value, step in ((1, 2), (2, 3)) if steps.rows[state][steps.action[step]] != NOWHERE]
        assert allowed == [first]
        assert steps.rows.state(state) == (1, 2)


@pytest.mark.parametrize("name", ["queue", "stack"])
def test_an_indeterminate_take_removes_an_element_that_no_other_take_returned(name: str) -> None:
    steps = reduced(name, put(name, 1, 0, 10), put(name, 2, 1, 11), take(name, None, 2), take(name, 1, 3, 12))
    assert after(steps, 0, 1, 2, 3) == steps.initial
    assert after(steps, 0, 2, 3) == NOWHERE


def test_elements_behind_one_that_is_never_taken_are_forgotten() -> None:
    steps = reduced("queue", put("queue", 9, 0, 1), put("queue", 1, 2, 8), take("queue", 1, 4, 9))
    alone = steps.rows.closed(after(steps, 0))
    assert steps.rows.closed(steps.rows[alone][steps.action[1]]) == alone
    assert steps.rows[alone][steps.action[2]] == NOWHERE


@pytest.mark.parametrize(("name", "order"), [("queue", [1, 0, 2, 3]), ("stack", [0, 1, 2, 3])])
def test_concurrent_insertions_are_ordered_by_their_removals(name: str, order: list[int]) -> None:
    steps = reduced(name, put(name, 1, 0, 2), put(name, 2, 1, 3), take(name, 2, 4, 5), take(name, 1, 6, 7))
    assert search(steps, lambda: False) == order


def test_initial_elements_come_out_first() -> None:
    steps = reduced("queue", take("queue", 7, 0, 1), take("queue", 8, 2, 3), initial=(7, 8))
    assert search(steps, lambda: False) == [0, 1]


@pytest.mark.parametrize(
    ("name", "f", "states", "same"),
    [
        ("log", "read", [(1,), (1, 2), (2,), (3, 1), (1, 2, 3)], [(2,), (3, 1), (1, 2, 3)]),
        ("grow-set", "read", [frozenset({1}), frozenset({3}), frozenset({1, 3})], [frozenset({3}), frozenset({1, 3})]),
    ],
)
def test_states_that_no_read_can_distinguish_are_merged(name: str, f: str, states: list[Any], same: list[Any]) -> None:
    canonicalize = model(name).canonicalize
    assert canonicalize is not None
    canonical = canonicalize([Call(0, 1, OK, f, None, None, (1, 2), "", 0)])
    assert len({canonical(state) for state in same}) == 1
    assert all(canonical(state) == state for state in states if state not in same)


def test_strings_that_are_not_a_prefix_of_any_answer_are_merged() -> None:
    canonicalize = model("kv").canonicalize
    assert canonicalize is not None
    canonical = canonicalize([Call(0, 1, OK, "get", None, None, "ab", "", 0)])
    assert [canonical(text) for text in ("", "a", "ab")] == ["", "a", "ab"]
    lost = canonical("b")
    assert lost == canonical("abc") == canonical(lost + "a") == canonical("ba")
