"""Values of a history in messages."""

from __future__ import annotations

from splitbrain.formats.validate import quote_value


def test_invisible_characters_are_escaped_as_in_json() -> None:
    assert quote_value("a\U000e0001\u202e") == '"a\\udb40\\udc01\\u202e"'
