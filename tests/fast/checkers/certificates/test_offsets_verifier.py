"""The verifier of committed offsets reads the events itself, so it catches a checker that misreads them."""

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.delivery import offsets
from splitbrain.history import Header, History
from splitbrain.history.op import Op


def history_that_reads(offset):
    rows = [
        (0, "invoke", "commit", "g", {"a": 5, "b": 1}),
        (1, "invoke", "commit", "g", {"b": 2}),
        (0, "ok", "commit", "g", {"a": 5, "b": 1}),
        (1, "info", "commit", "g", None),
        (0, "invoke", "committed", "g", ["a"]),
        (0, "fail", "committed", "g", ["a"]),
        (0, "invoke", "committed", "g", ["b", "a", "b"]),
        (0, "ok", "committed", "g", {"a": offset, "b": 2}),
    ]
    events = [
        Op(index=index, time=index, process=process, type=kind, f=f, key=group, value=value)
        for index, (process, kind, f, group, value) in enumerate(rows)
    ]
    return History(Header(model="kafka"), events)


@pytest.mark.parametrize("recorded", [3, 5])
@pytest.mark.parametrize("translated", [3, 5])
def test_only_a_verdict_from_a_wrong_translation_is_refuted(recorded, translated, monkeypatch):
    registers = offsets._translate_history(history_that_reads(translated))
    monkeypatch.setattr(offsets, "_translate_history", lambda _: registers)
    history = history_that_reads(recorded)
    checker = offsets.OffsetConsistency()
    verdict = checker.check(history, Budget(600))
    expected = "valid" if translated == 5 else "invalid"  # 5 is the committed offset
    assert verdict.answer == expected
    assert bool(verify(history, verdict, checker)) == (recorded != translated)
