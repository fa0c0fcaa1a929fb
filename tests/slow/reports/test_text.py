"""Formatting values as short, consistent and escaped text."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.base.output import UNSAFE_CHARACTERS
from splitbrain.base.words import format_count, format_number
from splitbrain.reports.text import format_duration, format_json, format_name, format_time, format_value, sanitize

ANY_TEXT = st.text(st.characters(exclude_categories=()), max_size=60)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=8), inner, max_size=4),
    max_leaves=8,
)


@given(ANY_TEXT)
def test_sanitized_text_has_no_control_characters(text: str) -> None:
    assert UNSAFE_CHARACTERS.search(sanitize(text, 1000)) is None


@given(
    st.text(st.characters(categories=("L", "N", "P", "S")), max_size=40).filter(
        lambda text: not UNSAFE_CHARACTERS.search(text)
    )
)
def test_harmless_text_stays_as_it_is(text: str) -> None:
    assert sanitize(text) == text


def test_terminal_escapes_and_direction_marks_are_escaped() -> None:
    assert sanitize("a\x1b[2Jb\u202ec\x00") == "a\\u001b[2Jb\\u202ec\\u0000"
    assert sanitize("\U000e0041") == "\\udb40\\udc41"


def test_truncated_text_states_its_full_length() -> None:
    assert sanitize("x" * 5000, 10) == "x" * 10 + "… (5,000 characters)"


@given(JSON)
def test_json_text_is_one_safe_line_that_decodes_to_the_same_value(value: object) -> None:
    text = format_json(value)
    assert UNSAFE_CHARACTERS.search(text) is None
    assert json.loads(text) == value


def test_half_of_a_surrogate_pair_still_has_a_text() -> None:
    assert json.loads(format_json("\ud800")) is not None


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (5, "5"),
        ("k-1", "k-1"),
        ("two words", '"two words"'),
        ("", '""'),
        (None, "null"),
        ([1, "a"], '[1,"a"]'),
        ({"b": 1, "a": 2}, '{"a":2,"b":1}'),
        ("1" * 70, '"' + "1" * 59 + "… (72 characters)"),
    ],
)
def test_plain_words_stay_unquoted_and_all_else_is_json(value: object, text: str) -> None:
    assert format_value(value) == text


@pytest.mark.parametrize(
    ("duration_ns", "text"),
    [
        (0, "0 s"),
        (7, "7 ns"),
        (1_500, "1.5 µs"),
        (5_200_000, "5.2 ms"),
        (250_000_000, "250 ms"),
        (61_000_000_000, "61.0 s"),
        (119_900_000_000, "120 s"),
        (120_000_000_000, "2 min 00 s"),
        (7_262_000_000_000, "2 h 01 min"),
    ],
)
def test_a_duration_gets_a_suitable_unit(duration_ns: int, text: str) -> None:
    assert format_duration(duration_ns) == text


def test_a_timestamp_has_enough_digits_to_distinguish_its_neighbours() -> None:
    assert format_time(41_210_500_000, 10_000_000) == "41.21 s"
    assert format_time(41_210_500_000, 1_000_000_000) == "41 s"
    assert format_time(41_210_500_000, 1) == "41.210500000 s"


def test_names_numbers_and_counts_are_formatted() -> None:
    assert format_name("a b") == "a b"
    assert format_name(7) == "7"
    assert format_name(["x"]) == '["x"]'
    assert format_number(48211) == "48,211"
    assert format_count(1, "fault") == "1 fault"
    assert format_count(2, "anomaly", "anomalies") == "2 anomalies"
