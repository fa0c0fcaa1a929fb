"""Formats values, times and names the same way for all reports.

The system under test controls these values. So all text from this module is *sanitized*: control characters, terminal
escapes and direction marks are escaped as in JSON (`base.output`). Long text is shortened.
The limits that callers pass are generous bounds for ordinary text; they only keep hostile text from flooding a
report.

>>> format_duration(5_200_000)
'5.2 ms'
>>> sanitize("a\\x1b[31mb")
'a\\\\u001b[31mb'
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from splitbrain.base.output import escape_line
from splitbrain.base.words import format_count, format_number, shorten_message

# Limits for `sanitize`, in characters, by the kind of text.
WORD_LIMIT: Final = 24
LABEL_LIMIT: Final = 40
NAME_LIMIT: Final = 60
TITLE_LIMIT: Final = 200
NOTE_LIMIT: Final = 400
SENTENCE_LIMIT: Final = 600
PARAGRAPH_LIMIT: Final = 1000
TEXT_LIMIT: Final = 2000
"""Also for errors, reasons and advice, which may have a line to copy."""

_ASCII: Final = str.maketrans(
    {"→": "->", "—": "-", "–": "-", "−": "-", "…": "~", "←": "<-", "µ": "u", "·": "-", "×": "x", "⋯": "~"}
)
_SECOND_NS: Final = 1_000_000_000
_UNITS: Final = ((_SECOND_NS, "s"), (1_000_000, "ms"), (1_000, "µs"), (1, "ns"))


def sanitize(text: str, limit: int = 300) -> str:
    """Escape control characters, and shorten the text to `limit` characters.

    A name or a value loses its end. Sentences, whose limits begin at `TITLE_LIMIT`, lose their middle.
    """
    if limit >= TITLE_LIMIT:
        return escape_line(shorten_message(text, limit))
    short = escape_line(text[:limit])
    if len(text) <= limit:
        return short
    return f"{short}… ({format_number(len(text))} characters)"


def to_ascii(text: str) -> str:
    """Replace common symbols by similar ASCII ones, and escape all other characters outside ASCII."""
    return text.translate(_ASCII).encode("ascii", "backslashreplace").decode()


def format_json(value: Any) -> str:
    """Encode a value as one line of JSON, with all control and invisible characters escaped."""
    try:
        text = msgspec.json.encode(value, order="deterministic").decode()
    except (TypeError, ValueError, msgspec.MsgspecError):
        encodable = repr(value).encode("utf-8", "replace").decode()  # replaces lone surrogates
        text = msgspec.json.encode(encodable).decode()
    return escape_line(text)


def format_value(value: Any, limit: int = 60) -> str:
    """Format a value: a plain word without quotes, anything else as JSON."""
    is_word = isinstance(value, str) and value.replace("-", "").replace("_", "").isalnum()
    if is_word and len(value) <= limit:
        return sanitize(value, limit)
    return sanitize(format_json(value), limit)


def format_key(key: Any) -> str:
    """Format a key for a sentence. A number is called "key 1", to distinguish it from a value."""
    name = format_name(key, 24)
    return f"key {name}" if isinstance(key, int | float) else name


def format_name(name: Any, limit: int = 40) -> str:
    """Format a key, a node or another name without quotes."""
    return sanitize(name, limit) if isinstance(name, str) else format_value(name, limit)


def format_duration(duration_ns: int) -> str:
    """Format a length of time in the unit that suits it: "5.2 ms", "120 ms", "2 min 05 s"."""
    if duration_ns >= 120 * _SECOND_NS:
        minutes, seconds = divmod(duration_ns // _SECOND_NS, 60)
        hours, minutes = divmod(minutes, 60)
        if hours:
            return f"{hours} h {minutes:02} min"
        return f"{minutes} min {seconds:02} s"
    for unit_ns, unit in _UNITS:
        if duration_ns >= unit_ns:
            number = duration_ns / unit_ns
            decimals = 1 if number < 100 and unit != "ns" else 0
            return f"{number:.{decimals}f} {unit}"
    return "0 s"


def format_pause(duration_ns: int) -> str:
    """Format a length of time for a sentence. Two digits are enough there: "35 ms", "7.6 s"."""
    for unit_ns, unit in _UNITS:
        if duration_ns >= unit_ns:
            number = round(duration_ns / unit_ns, 1)
            if 10 <= number < 100:
                return f"{number:.0f} {unit}"
            break
    return format_duration(duration_ns)


def format_time(time_ns: int, step_ns: int = 10_000_000) -> str:
    """Format a time since the start of the run in seconds, with enough decimals to show a step of `step_ns`."""
    decimals = 0
    last_digit_ns = _SECOND_NS
    while last_digit_ns > max(step_ns, 1):
        decimals += 1
        last_digit_ns //= 10
    return f"{time_ns / 1e9:.{decimals}f} s"


def lower_first(text: str) -> str:
    """Start a text with a small letter, so that it can continue a sentence."""
    return text[:1].lower() + text[1:]


def format_others(count: int, noun: str) -> str:
    """Return ", and 2 more findings" to follow the first of `count` things; "" if it is the only one."""
    if count <= 1:
        return ""
    return f", and {format_count(count - 1, f'more {noun}')}"
