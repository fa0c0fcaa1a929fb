"""A drain counts as one dequeue per element, each at an unknown time during the drain."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.total_queue import ExactlyOnce
from splitbrain.formats.drains import expand_drains
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from tests.support.oracle.verification import verify


def check_queue(*lines: tuple[int, str, str, Any]) -> str:
    events = [Op(process=process, type=type_, f=f, value=value) for process, type_, f, value in lines]  # type: ignore[arg-type]  # types are written out
    history = History(Header(), expand_drains(events))
    verdict = ExactlyOnce().check(history, Budget())
    assert verify(history, verdict) == []
    return verdict.answer


ENQUEUE = ((0, "invoke", "enqueue", 1), (0, "ok", "enqueue", 1))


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
    assert check_queue(*ENQUEUE, (1, "invoke", "drain", None), (1, end[0], "drain", end[1])) == expected


def test_a_drain_may_miss_a_concurrent_enqueue() -> None:
    assert check_queue((1, "invoke", "drain", None), *ENQUEUE, (1, "ok", "drain", [])) == "unknown"
    assert check_queue((1, "invoke", "drain", None), *ENQUEUE, (1, "ok", "drain", [1])) == "valid"


def test_a_drain_without_a_list_is_rejected() -> None:
    for value in (3, [None]):
        with pytest.raises(HistoryError, match="a drain returned"):
            check_queue(*ENQUEUE, (1, "invoke", "drain", None), (1, "ok", "drain", value))


def test_the_dequeues_of_a_drain_are_named_after_its_process() -> None:
    drain = Op(process=2, f="drain")
    events = expand_drains([drain, drain.ok([7]), drain, drain.ok([8])])
    assert [op.process for op in events if op.type == "ok"] == ["p2.1", 2, "p2.2", 2]


def test_raw_drains_are_not_skipped() -> None:
    events = [Op(0, process=0, f="drain"), Op(1, process=0, type="ok", f="drain", value=[])]
    assert ExactlyOnce().check(History(Header(), events), Budget()).answer == "unknown"


def draw_drained(random: Random, elements: list[int]) -> list[int]:
    """Generate the dequeued elements of a queue that sometimes duplicates, invents or loses an element."""
    never_enqueued = 9
    replacements = (*elements, *elements, never_enqueued)
    drained = []
    for element in elements:
        if random.random() < 0.2:
            drained.append(random.choice(replacements))
        else:
            drained.append(element)
    return [element for element in drained if random.random() < 0.9]


def test_drains_at_the_end_are_checked_by_their_dequeued_elements() -> None:
    """Valid exactly if each element came out once. A drain with an unknown outcome exempts missing elements."""
    answers = Counter[str]()
    for seed in range(300):
        random = Random(seed)
        elements = list(range(random.randint(1, 4)))
        lines: list[tuple[int, str, str, Any]] = []
        for element in elements:
            lines += [(0, "invoke", "enqueue", element), (0, "ok", "enqueue", element)]

        # Processes 1 and 2 share the drained elements. Process 3 may start a drain that never succeeds.
        drained = draw_drained(random, elements)
        parts: list[list[int]] = [[], []]
        for element in random.sample(drained, len(drained)):
            random.choice(parts).append(element)
        has_indeterminate_drain = random.random() < 0.2
        processes = (1, 2, 3) if has_indeterminate_drain else (1, 2)
        lines += [(process, "invoke", "drain", None) for process in processes]
        lines += [(process, "ok", "drain", part) for process, part in enumerate(parts, 1)]
        if has_indeterminate_drain and random.random() < 0.5:
            lines.append((3, "info", "drain", None))

        unexpected = Counter(drained) - Counter(elements)
        missing = Counter(elements) - Counter(drained)
        is_wrong = unexpected or (missing and not has_indeterminate_drain)
        expected = "invalid" if is_wrong else "valid"
        assert check_queue(*lines) == expected, seed
        answers[expected] += 1
    assert min(answers.values()) > 50
