"""The chart of clock offsets."""

from __future__ import annotations

from typing import Any

from splitbrain.harness.history.header import Header
from splitbrain.harness.history.history import History
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.reports.html.clocks import HEIGHT, MIDDLE, ClockRow, plot_clocks

SECOND = 1_000_000_000


def history(*measurements: tuple[int, int, Any]) -> History:
    """A history of clock faults, each given as (start in s, end in s, measured offsets)."""
    events = []
    for began_s, done_s, offsets in measurements:
        events.append(Op(len(events), began_s * SECOND, NEMESIS, "invoke", "start-clock"))
        events.append(Op(len(events), done_s * SECOND, NEMESIS, "ok", "start-clock", value={"clocks_ms": offsets}))
    return History(Header(1, model="register"), events, "")


def points(row: ClockRow) -> list[tuple[float, float]]:
    return [(float(x), float(y)) for x, _, y in (point.partition(",") for point in row.points.split())]


def test_a_jump_goes_up_between_its_beginning_and_its_end_and_a_clock_that_is_right_stays_in_the_middle() -> None:
    first, second = plot_clocks(history((2, 4, {"n1": [0.0, 100.0], "n2": [0.01, -0.02]})), 10 * SECOND)
    assert (first.node, first.range, second.node, second.range) == ("n1", "+0 … +100 ms", "n2", "right")
    assert [x for x, _ in points(first)] == [0, 200, 400, 1000]
    assert [y for _, y in points(first)][:2] == [MIDDLE, MIDDLE]
    assert points(first)[2][1] == points(first)[3][1] == 2
    assert {y for _, y in points(second)} == {MIDDLE}


def test_all_rows_have_one_scale_on_which_small_offsets_can_be_seen_beside_large_ones() -> None:
    rows = plot_clocks(history((1, 2, {"n1": [0, -10_000], "n2": [0, 20]})), 3 * SECOND)
    assert [row.range for row in rows] == ["-10,000 … +0 ms", "+0 … +20 ms"]
    assert points(rows[0])[2][1] == HEIGHT - 2
    assert MIDDLE - 7 < points(rows[1])[2][1] < MIDDLE - 5


def test_malformed_measurements_are_left_out() -> None:
    strange: tuple[Any, ...] = (None, {}, {"n1": 7}, {"n1": ["a", "b"]}, {"n1": [1]}, [1, 2])
    assert plot_clocks(history(*((1, 2, offsets) for offsets in strange)), SECOND) == ()
    assert (
        plot_clocks(History(Header(1, model="register"), [Op(0, None, NEMESIS, "ok", "stop-clock")], ""), SECOND) == ()
    )
    assert plot_clocks(history((1, 2, {"n1": [0, 5]})), 0) == ()


def test_a_node_of_any_name_is_escaped_by_the_page_and_cannot_hide() -> None:
    (row,) = plot_clocks(history((1, 2, {"n1\x1b[31m": [0, 5]})), SECOND)
    assert "\x1b" not in row.node
