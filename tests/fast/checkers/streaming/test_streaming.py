"""Streaming checkers against brute force, on a sample; tests/slow compares more."""

import pytest

from tests.support.comparisons.streaming import compare_counter_stream, compare_register_stream, compare_session_stream
from tests.support.torture import sample


@sample(1_500)
@pytest.mark.parametrize("sweep", [1, 16])
def test_a_register_is_found_broken_at_the_event_that_breaks_it(seeds, sweep, monkeypatch):
    compare_register_stream(seeds, sweep, monkeypatch)


@sample(400)
@pytest.mark.parametrize("returns_value", [False, True], ids=["without values", "with values"])
def test_a_counter_is_found_broken_at_the_event_that_breaks_it(seeds, returns_value):
    compare_counter_stream(seeds, returns_value)


@sample(400)
def test_session_guarantees_are_found_broken_at_the_event_that_breaks_them(seeds):
    compare_session_stream(seeds)
