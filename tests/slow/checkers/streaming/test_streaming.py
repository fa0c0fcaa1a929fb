"""After every event, streaming checkers agree with the offline checkers on the history so far."""

import pytest

from splitbrain.checkers.streaming import StreamingCounter, StreamingRegister
from splitbrain.checkers.streaming.protocol import StreamingChecker
from splitbrain.harness.history import Header
from tests.support.comparisons.streaming import compare_counter_stream, compare_register_stream, compare_session_stream
from tests.support.torture import some_and_many

SEEDS = some_and_many(700)


@SEEDS
@pytest.mark.parametrize("sweep", [1, 16])
def test_a_register_is_found_broken_at_the_event_that_breaks_it(seeds, sweep, monkeypatch):
    compare_register_stream(seeds, sweep, monkeypatch)


@SEEDS
@pytest.mark.parametrize("tells", [False, True], ids=["silent", "telling"])
def test_a_counter_is_found_broken_at_the_event_that_breaks_it(seeds, tells):
    compare_counter_stream(seeds, tells)


@SEEDS
def test_session_guarantees_are_found_broken_at_the_event_that_breaks_them(seeds):
    compare_session_stream(seeds)


def test_memory_does_not_grow_with_the_history():
    for model in (
        StreamingRegister(Header(1, "cas-register", None, "returned")),
        StreamingCounter(Header(1, "counter", 0)),
    ):
        assert isinstance(model.info.name, str) and isinstance(model, object)
        held = []
        index = 0
        for length in (2_000, 20_000):
            while index < length:
                index = _feed_round(model, index)
            held.append(model.held())
        assert held[1] <= held[0] + 200, model.info.name
        assert [verdict.answer for verdict in model.verdicts()] == ["valid"]


def _feed_round(checker: StreamingChecker, index: int) -> int:
    """Two clients that overlap, on a register (mostly compare-and-sets) or a counter."""
    from splitbrain.harness.history.op import Op

    number = index // 8
    if checker.info.name == "counter":
        script = [
            (0, "increment", 1, 2 * number + 1),
            (1, "increment", 1, 2 * number + 2),
            (0, "read", None, 2 * number + 2),
        ]
    else:
        value = number or None
        script = [
            (0, "cas", [value, number + 1], [value, number + 1]),
            (1, "read", None, number + 1),
            (0, "read", None, number + 1),
        ]
    begins = [Op(index + place, None, p, "invoke", f, None, asked) for place, (p, f, asked, _) in enumerate(script[:2])]
    ends = [Op(index + 2 + place, None, p, "ok", f, None, result) for place, (p, f, _, result) in enumerate(script[:2])]
    p, f, asked, result = script[2]
    last = [Op(index + 4, None, p, "invoke", f, None, asked), Op(index + 5, None, p, "ok", f, None, result)]
    for op in [*begins, *ends, *last]:
        assert not checker.event(op)
    return index + 8
