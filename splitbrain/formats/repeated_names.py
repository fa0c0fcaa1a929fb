"""Finds JSON objects with duplicate names, as in `{"value": 7, "value": null}`.

Which of the two counts is undefined (RFC 8259, section 4), and msgspec silently takes the last. Python's `json` shows
both, but is slow. So it only gets the lines with more colons than their fields need. The same pass finds the fields
that are not ours.
"""

from __future__ import annotations

import json
from collections import Counter
from functools import lru_cache
from typing import Any, Final, Literal

import msgspec

from splitbrain.history.op import Op

_FIELDS: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_OP_FIELDS: Final = frozenset(Op.__struct_encode_fields__)
_RAW: Final = msgspec.json.Decoder(msgspec.Raw)


def find_repeated_name(text: bytes | bytearray) -> str | None:
    """Find a duplicate name in an object of a JSON text; None if there is none, or if the text is not JSON."""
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


@lru_cache(maxsize=8)
def _build_decoder(names: frozenset[str]) -> msgspec.json.Decoder[Any]:
    """Build a decoder that fails at the first other name, so that lines without one are not searched for them."""
    known: Any = Literal[tuple(sorted(names))]
    return msgspec.json.Decoder(dict[known, msgspec.Raw])


def find_other_names(lines: bytes, known: frozenset[str] = _OP_FIELDS) -> set[str] | None:
    """Return the fields of JSON lines that are not known; None if a name is repeated, or a line is not an object."""
    other_names: set[str] = set()
    try:
        try:
            objects = _build_decoder(known).decode_lines(lines)
        except msgspec.ValidationError:
            objects = _FIELDS.decode_lines(lines)
            other_names = other_names.union(*objects) - known
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
    return None if _has_repeated_name(lines, objects) else other_names


def _count_bytes(text: bytes, character: str) -> int:
    """Like `bytes.count`, but several times faster."""
    import numpy as np  # `run --help` loads this module

    return int(np.count_nonzero(np.frombuffer(text, np.uint8) == ord(character)))


def _has_repeated_name(lines: bytes, objects: list[dict[str, msgspec.Raw]]) -> bool:
    # Each name is followed by a colon, and `counts` has the number of distinct names in each line's object.
    counts = list(map(len, objects))
    colons = _count_bytes(lines, ":")
    if sum(counts) == colons:
        return False
    # Strings may have colons too. Without nested objects and escaped colons, decoding loses one only at a duplicate.
    is_flat = _count_bytes(lines, "{") == len(objects) and b"\\u003" not in lines
    if is_flat and _count_bytes(msgspec.json.encode(objects), ":") == colons:
        return False
    texts = [text for text in lines.split(b"\n") if text.strip()]
    if len(texts) != len(counts):  # an object spans lines, or shares one
        return find_repeated_name(b"[" + b",".join(_RAW.decode_lines(lines)) + b"]") is not None
    suspects = (text for text, count in zip(texts, counts, strict=True) if text.count(b":") != count)
    return any(find_repeated_name(text) is not None for text in suspects)
