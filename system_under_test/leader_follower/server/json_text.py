"""Fast JSON from the standard library alone, for every frame on the wire and on disk.

`json.dumps` and `JSONEncoder.encode` build a new C encoder on every call, and `json.loads` scans twice for white space
that our frames never have. This module builds the C encoder and scanner once, and calls them directly.

>>> to_json(["write", "x", 5]), from_json('["write","x",5]')
('["write","x",5]', ['write', 'x', 5])

Limitations: circular references are not detected. Infinity and NaN are rejected in both directions.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any


def from_json(text: str) -> Any:
    """Parse JSON; raises ValueError if the text is invalid."""
    try:
        value, end = _scan(text, 0)
    except StopIteration:  # leading white space, or no value
        return _DECODER.decode(text)
    return value if end == len(text) else _DECODER.decode(text)


def _reject_constant(name: str) -> Any:
    raise ValueError(f"{name} is not JSON")


def _build_encoder() -> Callable[[Any], str]:
    encoder = json.JSONEncoder(separators=(",", ":"), allow_nan=False)
    make_c_encoder = getattr(json.encoder, "c_make_encoder", None)
    if make_c_encoder is None:  # not CPython
        return encoder.encode
    c_encoder = make_c_encoder(
        markers=None,  # no check for circular references
        default=encoder.default,
        encoder=json.encoder.encode_basestring_ascii,
        indent=None,
        key_separator=":",
        item_separator=",",
        sort_keys=False,
        skipkeys=False,
        allow_nan=False,
    )
    return lambda value: "".join(c_encoder(value, 0))  # 0 is the indentation level


_DECODER = json.JSONDecoder(parse_constant=_reject_constant)
_scan: Callable[[str, int], tuple[Any, int]] = _DECODER.scan_once  # type: ignore[attr-defined]  # missing from the stubs
to_json = _build_encoder()
"""Encode a value as compact ASCII JSON; raises ValueError for infinity and NaN."""
