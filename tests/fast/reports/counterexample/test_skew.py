"""A corrected timestamp is the true time of its line, or is marked as ambiguous."""

import random

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain.archive.store import Run
from splitbrain.history import Header, History
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.reports.counterexample.skew import read_node_clocks
from splitbrain.reports.counterexample.stored import read_run_contents
from tests.support.synthetic_runs import result_of

SECOND = 1_000_000_000
OFFSETS_S = {
    "ahead": lambda _: 3,
    "far ahead": lambda _: 60,
    "behind": lambda _: -2.5,
    "slightly behind": lambda _: -0.03,
    "fast": lambda time_s: 0.8 * (time_s - 5),
    "slow": lambda time_s: -0.4 * (time_s - 5),
    "frozen": lambda time_s: 5 - time_s,
    "strobe": lambda time_s: 1.5 * (int(time_s * 5) % 2),
}
"""The offset of n1's clock at each time between 5 s and 9 s."""


def make_history(offset_s, *, is_measured=True, is_healed=True):
    fault = {"fault": "clock-skew-1", "nodes": ["n1"]}
    injected = {"clocks_ms": {"n1": [1000 * offset_s(5), 1000 * offset_s(5.3)]}} if is_measured else {}
    healed = {"clocks_ms": {"n1": [1000 * offset_s(9), 0]}} if is_measured else {}
    steps = [(4.9, "start", None), (5.3, "start", fault | injected), (9, "stop", None), (9.1, "stop", fault | healed)]
    events = []
    for time_s, verb, value in steps if is_healed else steps[:2]:
        outcome = "ok" if value else "invoke"
        time_ns = round(time_s * SECOND)
        events.append(
            Op(index=len(events), time=time_ns, process=NEMESIS, type=outcome, f=f"{verb}-clock-skew", value=value)
        )
    return History(Header(splitbrain=1, model="register"), events)


def make_clocks(offset_s, **options):
    return read_node_clocks(make_history(offset_s, **options), 20 * SECOND)


@pytest.mark.parametrize("name", OFFSETS_S)
def test_a_time_is_right_unless_it_is_marked_and_most_are_not_marked(name):
    offset_s = OFFSETS_S[name]
    clocks = make_clocks(offset_s)
    marks = []
    for seed in range(50):
        draw = random.Random(seed)
        times_s = sorted(draw.uniform(0, 20) for _ in range(draw.choice((2, 10, 60))))
        stamps_s = [time_s + offset_s(time_s) if 5 <= time_s < 9 else time_s for time_s in times_s]
        corrected = clocks.correct("n1", [round(stamp_s * SECOND) for stamp_s in stamps_s])
        for time_s, time in zip(times_s, corrected, strict=True):
            assert time.is_ambiguous or time.time_ns / SECOND == pytest.approx(time_s, abs=0.011)
            marks.append(time.is_ambiguous)
    assert sum(marks) < len(marks) / 3


def test_the_order_of_the_lines_resolves_a_time_that_the_clock_showed_twice():
    corrected = make_clocks(OFFSETS_S["ahead"]).correct("n1", [11 * SECOND, 10 * SECOND])
    assert corrected == [(8 * SECOND, False), (10 * SECOND, False)]


@pytest.mark.parametrize(("anchor_s", "time_s"), [(6, 7), (11, 10)])
def test_an_ambiguous_line_is_placed_near_another_event(anchor_s, time_s):
    clocks = make_clocks(OFFSETS_S["ahead"]).with_anchors([anchor_s * SECOND])
    assert clocks.correct("n1", [10 * SECOND]) == [(time_s * SECOND, True)]


def test_without_a_measurement_only_the_lines_of_that_node_are_marked():
    clocks = make_clocks(OFFSETS_S["ahead"], is_measured=False)
    assert clocks.correct("n1", [12 * SECOND]) == [(12 * SECOND, True)]
    assert clocks.correct("n2", [12 * SECOND]) == [(12 * SECOND, False)]


def test_the_times_under_a_fault_that_was_never_healed_are_marked():
    [time] = make_clocks(OFFSETS_S["fast"], is_healed=False).correct("n1", [8 * SECOND])
    assert time.is_ambiguous


def test_the_initial_election_stays_before_the_run_although_the_skew_would_match_a_later_one(tmp_path):
    """n1 is elected at -0.25 s. Its clock, set back by 7 s, shows the same time when n2 is elected."""
    history = make_history(lambda _: -7)
    leader = Op(process=NEMESIS, type="info", f=LEADER_SEEN, time=0, value={"node": "n1", "known_by": "status"})
    events = [replace(event, index=index) for index, event in enumerate([leader, *history.events])]
    (tmp_path / "history.jsonl").write_bytes(msgspec.json.Encoder().encode_lines([history.header, *events]))
    (tmp_path / "log.jsonl").write_text('{"event": "history", "at": "2027-01-01T00:01:00Z", "clock_ns": 0}')
    for node, stamp in [("n1", "00:59.750"), ("n2", "01:06.750")]:
        (tmp_path / "nodes" / node).mkdir(parents=True)
        (tmp_path / "nodes" / node / "server.log").write_text(f"2027-01-01T00:{stamp}Z elected\n")
    result = result_of(history, plan={"on": "docker"})
    elections = read_run_contents(Run(tmp_path), result, {"elected": "elected"}).sources.events
    assert [(event.node, round(event.time_ns / SECOND, 2)) for event in elections] == [("n1", -0.25), ("n2", 6.75)]
