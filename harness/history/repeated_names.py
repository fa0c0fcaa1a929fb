"""Finds JSON objects that have a name twice, as in `{"value": 7, "value": null}`.

Which of the two counts is undefined (RFC 8259, section 4), and msgspec silently takes the last. Python's `json` shows
both, but is slow. So it only gets the lines with more colons than their fields need.
"""

from __future__ import annotations

import json
from collections import Counter
from typing import Any, Final

import msgspec

_FIELDS: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_RAW: Final = msgspec.json.Decoder(msgspec.Raw)


def find_repeated_name(text: bytes | bytearray) -> str | None:
    """Find a name that an object in a JSON text has twice; None if there is none, or if the text is not JSON."""
    repeated: list[str] = []

    def inspect(pairs: list[tuple[str, Any]]) -> None:
        if len(dict(pairs)) < len(pairs):
            counts = Counter(name for name, _ in pairs)
            repeated.append(max(counts, key=counts.__getitem__))

    try:
        json.loads(text, object_pairs_hook=inspect, parse_int=str)
    except (ValueError, RecursionError):
        return None
    return repeated[0] if repeated else None


def may_repeat_names(lines: bytes) -> bool:
    """Whether JSON lines have a repeated name, or cannot be read as objects."""
    try:
        counts = list(map(len, _FIELDS.decode_lines(lines)))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return True
    # Each name is followed by a colon, and `counts` has the number of distinct names in each line's object.
    if sum(counts) == lines.count(b":"):
        return False
    texts = [text for text in lines.split(b"\n") if text.strip()]
    if len(texts) != len(counts):  # an object spans lines, or shares one
        objects = map(bytes, _RAW.decode_lines(lines))
        return find_repeated_name(b"[" + b",".join(objects) + b"]") is not None
    suspects = (text for text, count in zip(texts, counts, strict=True) if text.count(b":") != count)
    return any(find_repeated_name(text) is not None for text in suspects)
