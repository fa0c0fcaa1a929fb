"""The chart of clock offsets."""

from __future__ import annotations

from typing import Any

from splitbrain.history.header import Header
from splitbrain.history.history import History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.reports.html.clocks import HEIGHT, MIDDLE, ClockRow, plot_clocks

SECOND = 1_000_000_000


def history(*measurements: tuple[int, int, Any]) -> History:
    """A history of clock faults, each given as (start in s, end in s, measured offsets)."""
    events = []
    for start_s, end_s, offsets in measurements:
        events.append(
            Op(index=len(events), time=start_s * SECOND, process=NEMESIS, type="invoke", f="start-clock-skew")
        )
        events.append(
            Op(
                index=len(events),
                time=end_s * SECOND,
                process=NEMESIS,
                type="ok",
                f="start-clock-skew",
                value={"clocks_ms": offsets},
            )
        )
    return History(Header(splitbrain=1, model="register"), events, "")


def points(row: ClockRow) -> list[tuple[float, float]]:
    """Parse the row's SVG line into (x, y). The x axis runs from 0 to 1000, and y grows downwards."""
    pairs = [point.split(",") for point in row.points.split()]
    return [(float(x), float(y)) for x, y in pairs]


def test_a_jump_rises_from_its_start_to_its_end_and_a_correct_clock_stays_in_the_middle() -> None:
    first, second = plot_clocks(history((2, 4, {"n1": [0.0, 100.0], "n2": [0.01, -0.02]})), 10 * SECOND)
    assert first.node == "n1"
    assert first.range == "+0 … +100 ms"
    assert second.node == "n2"
    assert second.range == "right"
    assert [x for x, _ in points(first)] == [0, 200, 400, 1000]
    assert [y for _, y in points(first)][:2] == [MIDDLE, MIDDLE]
    assert points(first)[2][1] == points(first)[3][1] == 2
    assert {y for _, y in points(second)} == {MIDDLE}


def test_all_rows_share_a_scale_that_shows_small_offsets_beside_large_ones() -> None:
    rows = plot_clocks(history((1, 2, {"n1": [0, -10_000], "n2": [0, 20]})), 3 * SECOND)
    assert [row.range for row in rows] == ["-10,000 … +0 ms", "+0 … +20 ms"]
    assert points(rows[0])[2][1] == HEIGHT - 2
    assert MIDDLE - 7 < points(rows[1])[2][1] < MIDDLE - 5


def test_malformed_measurements_are_left_out() -> None:
    malformed: tuple[Any, ...] = (None, {}, {"n1": 7}, {"n1": ["a", "b"]}, {"n1": [1]}, [1, 2])
    assert plot_clocks(history(*((1, 2, offsets) for offsets in malformed)), SECOND) == ()
    without_value = History(
        Header(splitbrain=1, model="register"),
        [Op(index=0, time=None, process=NEMESIS, type="ok", f="stop-clock-skew")],
        "",
    )
    assert plot_clocks(without_value, SECOND) == ()
    assert plot_clocks(history((1, 2, {"n1": [0, 5]})), 0) == ()


def test_control_characters_in_the_name_of_a_node_are_escaped() -> None:
    (row,) = plot_clocks(history((1, 2, {"n1\x1b[31m": [0, 5]})), SECOND)
    assert "\x1b" not in row.node
