"""Named streams: equal for equal seeds, independent of each other."""

from splitbrain.randomness.streams import Streams


def test_a_stream_is_determined_by_seed_and_name_alone():
    first = Streams(5)
    second = Streams(5)
    second.stream("other").random()
    assert [first.stream("net").random() for _ in range(5)] == [second.stream("net").random() for _ in range(5)]


def test_streams_differ_by_name_and_by_seed():
    draws = {Streams(seed).stream(name).random() for seed in range(10) for name in "abcde"}
    assert len(draws) == 50
