"""The order in which operations took effect, as the HTML report shows it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.reports.html.linearizations import find_linearizations
from tests.support.synthetic_runs import MS, Header, History, Op, in_order, stale_history


class TimedCall(NamedTuple):
    f: str
    value: Any
    start_ms: int
    stop_ms: int


def history_of(calls: Sequence[TimedCall]) -> History:
    """Build a history in which each call has its own client."""
    events = []
    for process, (f, value, start, stop) in enumerate(calls):
        argument = None if f == "read" else value
        invocation = Op(index=0, time=start * MS, process=process, type="invoke", f=f, key="k", value=argument)
        completion = msgspec.structs.replace(invocation.ok(value), time=stop * MS)
        events += [(start * MS, 2 * process, invocation), (stop * MS, 2 * process + 1, completion)]
    return History(Header(splitbrain=1, model="register"), in_order(events))


def test_an_illegal_response_is_reported_with_the_legal_ones() -> None:
    history = history_of(
        [
            TimedCall("write", 3, start_ms=0, stop_ms=1),
            TimedCall("write", 5, start_ms=2, stop_ms=9),
            TimedCall("read", 5, start_ms=3, stop_ms=4),
            TimedCall("read", 3, start_ms=5, stop_ms=6),  # impossible after the read of 5
            TimedCall("read", 5, start_ms=10, stop_ms=11),
        ]
    )
    [(order, _)] = find_linearizations(history, ["k"])
    assert [(placed.invoke, placed.state, placed.possible) for placed in order] == [
        (0, "3", ""),
        (2, "5", ""),
        (3, "5", ""),
        (5, "5", "5"),
        (8, "5", ""),
    ]


def test_the_html_report_never_contradicts_the_checkers() -> None:
    assert find_linearizations(stale_history(), []) == [], (
        "the checkers call this key linearizable, so no order is shown"
    )


@settings(max_examples=80, deadline=None)
@given(
    st.lists(
        st.tuples(st.sampled_from(["read", "write"]), st.integers(0, 3), st.integers(0, 5), st.integers(0, 5)),
        min_size=1,
        max_size=8,
    )
)
def test_an_order_of_a_linearizable_history_respects_real_time_and_responses(
    drawn: list[tuple[str, int, int, int]],
) -> None:
    """The history is linearizable by construction: each call spans the instant at which it takes effect."""
    calls = []
    state = None
    for position, (f, value, before, after) in enumerate(drawn):
        if f == "write":
            state = value
        effect_ms = 50 + 10 * position
        calls.append(TimedCall(f, state, start_ms=effect_ms - 10 * before, stop_ms=effect_ms + 1 + 10 * after))
    history = history_of(calls)
    [(order, _)] = find_linearizations(history, [])
    operations = history.operations
    assert not any(placed.possible for placed in order)
    rows = [int(operations.invoke.searchsorted(placed.invoke)) for placed in order]
    assert sorted(rows) == list(range(len(calls)))

    # The order respects real time.
    for place, row in enumerate(rows):
        assert all(operations.completion[row] > operations.invoke[earlier] for earlier in rows[:place])

    # Each read returns the latest write.
    current: Any = None
    for row in rows:
        value = operations.values[operations.result[row]]
        if operations.fs[operations.f[row]] == "write":
            current = value
        assert value == current


def longest_by_brute_force(history: History) -> dict[int, int]:
    """Try every order. Return, by invocation, the length of the longest partial linearization that contains it."""
    operations = history.operations
    longest: dict[int, int] = {}

    def extend(taken: tuple[int, ...], state: Any) -> None:
        for row in taken:
            longest[row] = max(longest.get(row, 0), len(taken))
        remaining = [row for row in range(len(operations)) if row not in taken]
        for row in remaining:
            if any(operations.completion[other] < operations.invoke[row] for other in remaining):
                continue
            value = operations.values[operations.result[row]]
            if operations.fs[operations.f[row]] == "write" or value == state:
                extend((*taken, row), value)

    extend((), None)
    return {int(operations.invoke[row]): length for row, length in longest.items()}


@settings(max_examples=150, deadline=None)
@given(
    st.lists(
        st.tuples(st.sampled_from(["read", "write"]), st.integers(0, 2), st.integers(0, 9), st.integers(1, 9)),
        min_size=2,
        max_size=6,
    )
)
def test_the_longest_partial_linearization_of_each_operation_is_kept(drawn: list[tuple[str, int, int, int]]) -> None:
    calls = [TimedCall(f, value, start, start + length) for f, value, start, length in drawn]
    history = history_of(calls)
    [(order, partials)] = find_linearizations(history, ["k"])
    impossible = [place for place, placed in enumerate(order) if placed.possible]
    if not impossible:
        assert partials == []
        return
    longest: dict[int, int] = {}
    for partial in partials:
        if partial.starts_at_impossible(order):
            continue
        steps = [*order[partial.first : partial.fork], *partial.rest]
        assert order[partial.next].invoke not in [step.invoke for step in steps]
        for step in steps:
            longest[step.invoke] = max(longest.get(step.invoke, 0), len(steps))
    assert longest == longest_by_brute_force(history)
