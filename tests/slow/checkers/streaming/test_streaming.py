"""After every event, streaming checkers agree with the offline checkers on the history so far."""

import pytest

from splitbrain.checkers.streaming import StreamingCounter, StreamingRegister
from splitbrain.checkers.streaming.protocol import StreamingChecker
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import Op
from tests.support.comparisons.streaming import compare_counter_stream, compare_register_stream, compare_session_stream
from tests.support.torture import some_and_many

SEEDS = some_and_many(700)


@SEEDS
@pytest.mark.parametrize("sweep", [1, 16])
def test_a_register_is_found_broken_at_the_event_that_breaks_it(seeds, sweep, monkeypatch):
    compare_register_stream(seeds, sweep, monkeypatch)


@SEEDS
@pytest.mark.parametrize("returns_value", [False, True], ids=["without values", "with values"])
def test_a_counter_is_found_broken_at_the_event_that_breaks_it(seeds, returns_value):
    compare_counter_stream(seeds, returns_value)


@SEEDS
def test_session_guarantees_are_found_broken_at_the_event_that_breaks_them(seeds):
    compare_session_stream(seeds)


def test_memory_does_not_grow_with_the_history():
    register = StreamingRegister(Header(splitbrain=1, model="cas-register", fail_cas="returned"))
    counter = StreamingCounter(Header(splitbrain=1, model="counter", initial=0))
    for checker in (register, counter):
        assert isinstance(checker.info.name, str)
        for number in range(250):
            feed_round(checker, number)
        held_early = checker.held()
        for number in range(250, 2_500):
            feed_round(checker, number)
        assert checker.held() <= held_early + 200, checker.info.name
        assert [verdict.answer for verdict in checker.verdicts()] == ["valid"]


def feed_round(checker: StreamingChecker, number: int) -> None:
    """Feed two overlapping operations and then a read, on a counter or on a register."""
    if checker.info.name == "counter":
        total = 2 * number + 2
        rows = [
            (0, "invoke", "increment", 1),
            (1, "invoke", "increment", 1),
            (0, "ok", "increment", total - 1),
            (1, "ok", "increment", total),
            (0, "invoke", "read", None),
            (0, "ok", "read", total),
        ]
    else:
        old = number or None  # the register starts as null
        new = number + 1
        rows = [
            (0, "invoke", "cas", [old, new]),
            (1, "invoke", "read", None),
            (0, "ok", "cas", [old, new]),
            (1, "ok", "read", new),
            (0, "invoke", "read", None),
            (0, "ok", "read", new),
        ]
    for index, (process, kind, f, value) in enumerate(rows, start=8 * number):
        assert not checker.event(Op(index=index, process=process, type=kind, f=f, value=value))
