"""Formats values, times and names the same way for all reports.

The system under test controls these values. So all text from this module is *inert*: control characters, terminal
escapes and direction marks are escaped as in JSON (`harness.base.output`). Long text is truncated, with its full length
noted.

>>> format_duration(5_200_000)
'5.2 ms'
>>> sanitize("a\\x1b[31mb")
'a\\\\u001b[31mb'
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from splitbrain.harness.base.output import one_line

_ASCII: Final = str.maketrans(
    {"→": "->", "—": "-", "–": "-", "−": "-", "…": "~", "←": "<-", "µ": "u", "·": "-", "×": "x", "⋯": "~"}
)
_UNITS: Final = ((1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "µs"), (1, "ns"))


def sanitize(text: str, limit: int = 300) -> str:
    """Escape control characters, and truncate the text at `limit` characters."""
    short = one_line(text[:limit])
    return short if len(text) <= limit else f"{short}… ({format_number(len(text))} characters)"


def to_ascii(text: str) -> str:
    """The text for terminals that show ASCII only."""
    return text.translate(_ASCII).encode("ascii", "backslashreplace").decode()


def format_json(value: Any) -> str:
    """Encode a value as one line of JSON, with all control and invisible characters escaped."""
    try:
        text = msgspec.json.encode(value, order="deterministic").decode()
    except (TypeError, ValueError, msgspec.MsgspecError):
        text = msgspec.json.encode(repr(value).encode("utf-8", "replace").decode()).decode()
    return one_line(text)


def format_value(value: Any, limit: int = 60) -> str:
    """Format a value: a plain word without quotes, anything else as JSON."""
    if isinstance(value, str) and value and len(value) <= limit and value.replace("-", "").replace("_", "").isalnum():
        return sanitize(value, limit)
    return sanitize(format_json(value), limit)


def format_key(key: Any) -> str:
    """Format a key for a sentence. A number is called "key 1", so that nobody takes it for a value."""
    name = format_name(key, 24)
    return f"key {name}" if isinstance(key, int | float) else name


def format_name(name: Any, limit: int = 40) -> str:
    """Format a key, a node or another name without quotes."""
    return sanitize(name, limit) if isinstance(name, str) else format_value(name, limit)


def format_number(number: int) -> str:
    """Format a number with separators: 48,211."""
    return f"{number:,}"


def format_count(number: int, noun: str, plural: str = "") -> str:
    """Format a `number` with its `noun`: "1 fault", "2 faults". Pass `plural` if it is irregular."""
    return f"{format_number(number)} {noun if number == 1 else plural or noun + 's'}"


def format_duration(duration_ns: int) -> str:
    """A length of time in the unit that suits it."""
    if duration_ns >= 120_000_000_000:
        minutes, seconds = divmod(duration_ns // 1_000_000_000, 60)
        hours, minutes = divmod(minutes, 60)
        return f"{hours} h {minutes:02} min" if hours else f"{minutes} min {seconds:02} s"
    for size, unit in _UNITS:
        if duration_ns >= size:
            number = duration_ns / size
            return f"{number:.1f} {unit}" if number < 100 and size > 1 else f"{number:.0f} {unit}"
    return "0 s"


def format_pause(duration_ns: int) -> str:
    """A length of time in a sentence, with no more digits than matter there: "35 ms", "7.6 s"."""
    for size, unit in _UNITS:
        number = round(duration_ns / size, 1)
        if size <= duration_ns and 10 <= number < 100:
            return f"{number:.0f} {unit}"
        if size <= duration_ns:
            break
    return format_duration(duration_ns)


def format_moment(time_ns: int, step_ns: int = 10_000_000) -> str:
    """A moment from the start of the run, in seconds, with as many digits as a step of `step_ns` needs."""
    digits = 0
    while digits < 9 and 10 ** (9 - digits) > max(step_ns, 1):
        digits += 1
    return f"{time_ns / 1e9:.{digits}f} s"
