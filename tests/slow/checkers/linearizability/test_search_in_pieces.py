"""The piecewise search agrees with brute force, finds the same earliest violation, and backtracks when needed."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability, segments
from splitbrain.checkers.linearizability.depth_first import NoLinearization
from splitbrain.checkers.linearizability.frontier import search_frontier
from splitbrain.checkers.linearizability.objects import build_objects
from splitbrain.checkers.linearizability.search import search, try_simple_orders
from splitbrain.checkers.linearizability.segments import split_into_segments
from splitbrain.checkers.models import model
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.history.operations import NEVER
from splitbrain.randomness.streams import Random
from tests.support.oracle.sequential import OBJECTS, is_linearizable, random_history
from tests.support.oracle.verification import verify
from tests.support.register_cases import run_to_end
from tests.support.torture import Seeds, some_and_many

CALLS = 16


@pytest.fixture
def exit_counts(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Make pieces as short as possible, and record how many exit states each call of `list_end_paths` returns."""
    counts: list[int] = []
    original = segments.list_end_paths

    def exits(steps: Any) -> Generator[int, None, Any]:
        states = yield from original(steps)
        counts.append(len(states))
        return states

    monkeypatch.setattr(segments, "list_end_paths", exits)
    monkeypatch.setattr(segments, "SEGMENT_STEPS_MIN", 1)
    return counts


def renumber(events: list[Op]) -> list[Op]:
    return [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]


def history_of(name: str, seed: int) -> History:
    spec = OBJECTS[name]
    return History(spec.header(name), renumber(random_history(Random(seed), spec, CALLS)))


@pytest.mark.extended
@pytest.mark.parametrize("ways", [0, 100])
@some_and_many(80)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_pieces_agree_with_brute_force(
    name: str, seeds: Seeds, ways: int, exit_counts: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(segments, "END_STATES_MAX", ways)
    violations = 0
    with_several_pieces = 0
    for seed in seeds:
        history = history_of(name, seed)
        expected = is_linearizable(list(history.events), OBJECTS[name])
        verdict = Linearizability(model(name)).check(history, Budget())
        assert verdict.answer == ("valid" if expected else "invalid"), seed
        assert verify(history, verdict, Linearizability(model(name))) == [], seed
        violations += not expected
        for model_object in build_objects(history, model(name)):
            with_several_pieces += len(split_into_segments(model_object.steps)) > 1
            for steps in (model_object.steps, model_object.reduced):
                result = search(steps, lambda: False)
                whole = run_to_end(search_frontier(steps))
                assert isinstance(result, NoLinearization) == isinstance(whole, NoLinearization), seed
                if isinstance(result, NoLinearization):
                    assert result == whole, seed
    seeds.note(violations)
    assert violations > len(seeds) / 20
    assert with_several_pieces > len(seeds) / 4
    assert exit_counts


@pytest.mark.extended
@some_and_many(400)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_an_order_found_without_search_is_legal(name: str, seeds: Seeds) -> None:
    spec = OBJECTS[name]
    sorted_by = {"invocation": 0, "middle": 0, "response": 0}
    for seed in seeds:
        events = renumber(random_history(Random(seed), spec))
        model_objects = list(build_objects(History(spec.header(name), events), model(name)))
        orders = [try_simple_orders(model_object.steps) for model_object in model_objects]
        assert is_linearizable(events, spec) or None in orders, seed
        for model_object, order in zip(model_objects, orders, strict=True):
            if order is None:
                continue
            # The order has every completed call, and respects real time.
            assert sorted(order) == [step for step, call in enumerate(model_object.calls) if call.response != NEVER]
            ordered = [model_object.calls[step] for step in order]
            for position, call in enumerate(ordered):
                assert not any(later.response < call.invoke for later in ordered[position:])

            if order == sorted(order):
                sorted_by["invocation"] += 1
            else:
                sorted_by["middle"] += ordered == sorted(ordered, key=lambda call: call.invoke + call.response)
                sorted_by["response"] += ordered == sorted(ordered, key=lambda call: call.response)
    assert all(sorted_by.values()), sorted_by


def stack_history(*rows: tuple[int, Any, str, Any]) -> History:
    events = [
        Op(index=index, process=process, type=kind, f=f, value=value)
        for index, (process, kind, f, value) in enumerate(rows)
    ]
    return History(Header(splitbrain=1, model="stack"), events)


def test_the_search_backtracks_into_a_piece_that_ended_in_the_wrong_state(exit_counts: list[int]) -> None:
    history = stack_history(
        (0, "invoke", "push", 1),
        (1, "invoke", "push", 2),
        (0, "ok", "push", 1),
        (1, "ok", "push", 2),
        (0, "invoke", "pop", None),
        (0, "ok", "pop", 1),
        (0, "invoke", "pop", None),
        (0, "ok", "pop", 2),
    )
    [model_object] = build_objects(history, model("stack"))
    assert split_into_segments(model_object.steps) == [(0, 2), (2, 3), (3, 4)]
    assert search(model_object.steps, lambda: False) == [1, 0, 2, 3]
    assert exit_counts == [2]


def test_everything_after_an_indeterminate_operation_is_one_piece(exit_counts: list[int]) -> None:
    history = stack_history(
        (0, "invoke", "push", 1),
        (0, "ok", "push", 1),
        (1, "invoke", "push", 2),
        (1, "info", "push", 2),
        (0, "invoke", "pop", None),
        (0, "ok", "pop", 1),
    )
    [model_object] = build_objects(history, model("stack"))
    assert split_into_segments(model_object.steps) == [(0, 1), (1, 3)]
