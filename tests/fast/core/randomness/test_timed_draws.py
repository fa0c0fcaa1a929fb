"""Randomness keyed by time: a draw does not depend on earlier draws, and recorded draws can be replayed."""

from random import Random

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.randomness.streams import Streams
from splitbrain.randomness.timed_draws import (
    SequentialRandom,
    TimeKeyedRandom,
    format_memory,
    format_skips,
    parse_memory,
    parse_skips,
    undo_skips,
    with_skip,
)


class FakeClock:
    def __init__(self):
        self.now_ns = 0

    def __call__(self):
        return self.now_ns


def draw_at(random, clock, moments):
    draws = {}
    for moment in moments:
        clock.now_ns = moment
        draws[moment] = (random.random(), random.randrange(1000), random.getrandbits(130), random.sample(range(9), 3))
    return draws


def test_a_draw_depends_on_its_time_and_not_on_earlier_draws():
    clock = FakeClock()
    all_draws = draw_at(TimeKeyedRandom(7, clock, {}), clock, range(0, 1000, 10))
    later_draws = draw_at(TimeKeyedRandom(7, clock, {}), clock, range(500, 1000, 10))
    assert all(all_draws[moment] == draws for moment, draws in later_draws.items())
    assert draw_at(TimeKeyedRandom(8, clock, {}), clock, [500]) != {500: later_draws[500]}
    assert len({repr(draws) for draws in all_draws.values()}) == 100


def test_draws_are_spread_evenly():
    clock = FakeClock()
    random = TimeKeyedRandom(3, clock, {})
    counts_by_tenth = [0] * 10
    ones_by_bit = [0] * 64
    for moment in range(20_000):
        clock.now_ns = moment * 1_000_003
        counts_by_tenth[int(random.random() * 10)] += 1
        number = random.getrandbits(64)
        for place in range(64):
            ones_by_bit[place] += (number >> place) & 1
    assert all(1850 < count < 2150 for count in counts_by_tenth)
    assert all(9700 < count < 10_300 for count in ones_by_bit)


def test_recording_changes_no_draw_and_replays_under_any_seed():
    clock = FakeClock()
    recording = SequentialRandom(7, clock)
    plain = Random(7)
    first = draw_at(recording, clock, [3, 5, 5000])
    assert first == draw_at(plain, clock, [3, 5, 5000])
    again = TimeKeyedRandom(99, clock, recording.drawn)
    assert draw_at(again, clock, [5000]) == {5000: first[5000]}
    assert draw_at(again, clock, [4]) == draw_at(TimeKeyedRandom(99, clock, {}), clock, [4])


def test_recorded_draws_round_trip_through_text_and_malformed_text_is_rejected():
    memory = {"network/n1>n2": {(5, 0): 255, (5, 1): 0, (70, 0): 1 << 52}, "node/n1": {(9, 0): 7}}
    text = format_memory(memory)
    assert text == "network/n1>n2@5.0=ff 5.1=0 70.0=10000000000000 node/n1@9.0=7"
    assert parse_memory(text) == memory
    assert parse_memory("") == {}
    assert format_memory({}) == ""
    with pytest.raises(PlanError, match="found 'a@5=x'"):
        parse_memory("a@5=x")


def test_draws_after_a_skip_are_those_of_the_later_time():
    clock = FakeClock()
    skipped = TimeKeyedRandom(7, undo_skips([(100, 400), (200, 5)], clock), {})
    later = TimeKeyedRandom(7, clock, {})
    for at, as_of in ((99, 99), (100, 500), (199, 599), (200, 605)):
        clock.now_ns = at
        number = skipped.random()
        clock.now_ns = as_of
        assert number == later.random(), at


def test_skips_move_with_the_time_removed_before_them():
    assert with_skip([], 50, 50) == [(0, 50)]
    assert with_skip([(900, 5)], 500, 300) == [(200, 300), (600, 5)]
    assert with_skip([(400, 5)], 500, 300) == [(200, 5), (200, 300)]
    assert parse_skips(format_skips([(200, 5), (600, 7)])) == [(200, 5), (600, 7)]
    assert parse_skips("") == []
    with pytest.raises(PlanError, match="found '5'"):
        parse_skips("5")


def test_incarnations_of_a_node_share_a_stream_when_draws_are_keyed_by_time():
    clock = FakeClock()
    key_by_time = Streams(1)
    recording = Streams(1)
    plain = Streams(1)
    key_by_time.key_by_time(clock, {})
    recording.remember(clock)
    assert key_by_time.stream("node/n1/0") is key_by_time.stream("node/n1/7")
    assert key_by_time.stream("client/1") is not key_by_time.stream("client/2")
    for life in (0, 1):
        clock.now_ns = life
        assert recording.stream(f"node/n1/{life}").random() == plain.stream(f"node/n1/{life}").random()
    assert set(recording.memory()) == {"node/n1"}
    assert set(recording.memory()["node/n1"]) == {(0, 0), (1, 0)}
    assert plain.memory() == {}
