"""A drain counts as one dequeue per element, each at an unknown time during the drain."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from splitbrain.checkers.datatypes import TotalQueue
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.drains import expand_drains
from splitbrain.harness.history.op import Op
from splitbrain.harness.randomness.streams import Random
from tests.support.oracle.rechecked import verify


def answer(*lines: tuple[int, str, str, Any]) -> str:
    events = [Op(process=process, type=type_, f=f, value=value) for process, type_, f, value in lines]  # type: ignore[arg-type]  # types are written out
    history = History(Header(), expand_drains(events))
    verdict = TotalQueue().check(history, Budget())
    assert verify(history, verdict) == []
    return verdict.answer


PUT = ((0, "invoke", "enqueue", 1), (0, "ok", "enqueue", 1))


@pytest.mark.parametrize(
    ("end", "expected"),
    [
        (("ok", [1]), "valid"),
        (("ok", []), "invalid"),
        (("ok", [1, 1]), "invalid"),
        (("ok", [1, 2]), "invalid"),
        (("info", None), "unknown"),
        (("fail", None), "unknown"),
    ],
)
def test_drained_elements_are_counted(end: tuple[str, Any], expected: str) -> None:
    assert answer(*PUT, (1, "invoke", "drain", None), (1, end[0], "drain", end[1])) == expected


def test_a_drain_may_miss_a_concurrent_enqueue() -> None:
    assert answer((1, "invoke", "drain", None), *PUT, (1, "ok", "drain", [])) == "unknown"
    assert answer((1, "invoke", "drain", None), *PUT, (1, "ok", "drain", [1])) == "valid"


def test_a_drain_without_a_list_is_refused() -> None:
    for value in (3, [None]):
        with pytest.raises(HistoryError, match="a drain took"):
            answer(*PUT, (1, "invoke", "drain", None), (1, "ok", "drain", value))


def test_raw_drains_are_not_passed_over() -> None:
    events = [Op(0, process=0, f="drain"), Op(1, process=0, type="ok", f="drain", value=[])]
    assert TotalQueue().check(History(Header(), events), Budget()).answer == "unknown"


def test_drains_at_the_end_are_judged_by_what_came_out() -> None:
    """Valid exactly if each element came out once. A drain with an unknown outcome excuses missing elements."""
    answers = Counter[str]()
    for seed in range(300):
        random = Random(seed)
        elements = list(range(random.randint(1, 4)))
        lines: list[tuple[int, str, str, Any]] = []
        for element in elements:
            lines += [(0, "invoke", "enqueue", element), (0, "ok", "enqueue", element)]
        out = [random.choice((*elements, *elements, 9)) if random.random() < 0.2 else item for item in elements]
        out = [item for item in out if random.random() < 0.9]
        parts: list[list[int]] = [[], []]
        for item in random.sample(out, len(out)):
            random.choice(parts).append(item)
        doubt = random.random() < 0.2
        lines += [(process, "invoke", "drain", None) for process in (1, 2, 3)[: 2 + doubt]]
        lines += [(process, "ok", "drain", part) for process, part in enumerate(parts, 1)]
        lines += [(3, "info", "drain", None)] if doubt and random.random() < 0.5 else []
        wrong = Counter(out) - Counter(elements) or (not doubt and Counter(elements) - Counter(out))
        answers[answer(*lines)] += 1
        assert answer(*lines) == ("invalid" if wrong else "valid"), seed
    assert min(answers.values()) > 50
