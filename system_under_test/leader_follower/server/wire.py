"""Frames: four bytes of length, big-endian, then that many bytes of JSON, at most 1 MiB.

Clients send objects (`requests.py`) and get objects; nodes send arrays: [source, kind, field, ...].

>>> decoder = Decoder()
>>> decoder.feed(encode([1, 2])[:5]), decoder.feed(encode([1, 2])[5:])
([], [[1, 2]])
"""

from __future__ import annotations

import struct
from typing import Any, get_origin, get_type_hints

from ..core.commands import is_command
from ..core.messages import (
    AcceptAnswer,
    AcceptRequest,
    AppendAnswer,
    AppendRequest,
    Decided,
    Entry,
    Forward,
    ForwardAnswer,
    Message,
    PrepareAnswer,
    PrepareRequest,
    SnapshotAnswer,
    SnapshotRequest,
    StandNow,
    VoteAnswer,
    VoteRequest,
    fast_tuple,
)
from .json_text import from_json, to_json

LENGTH = struct.Struct(">I")
FRAME_BYTES_MAX = 1 << 20

_KINDS: dict[str, type[Any]] = {
    "vote?": VoteRequest,
    "vote!": VoteAnswer,
    "prepare?": PrepareRequest,
    "prepare!": PrepareAnswer,
    "accept?": AcceptRequest,
    "accept!": AcceptAnswer,
    "decided": Decided,
    "stand": StandNow,
    "append?": AppendRequest,
    "append!": AppendAnswer,
    "snapshot?": SnapshotRequest,
    "snapshot!": SnapshotAnswer,
    "forward?": Forward,
    "forward!": ForwardAnswer,
}
_FIELDS: dict[str, list[type]] = {
    name: [get_origin(hint) or hint for hint in get_type_hints(kind).values()] for name, kind in _KINDS.items()
}
_NUMBERS = {name: [index for index, kind in enumerate(kinds) if kind is int] for name, kinds in _FIELDS.items()}
"""The positions of each message's integer fields, which must not be negative."""
_NAMES = {kind: name for name, kind in _KINDS.items()}


class BadFrame(Exception):  # noqa: N818 - it names what was read, and is read as such
    """A malformed frame. Its connection must be closed."""


def encode(value: Any) -> bytes:
    """Encode a value as one frame. Raises ValueError if it is too large or not valid JSON."""
    payload = to_json(value).encode()
    if len(payload) > FRAME_BYTES_MAX:
        raise ValueError(f"a frame of {len(payload)} bytes; the most is {FRAME_BYTES_MAX}")
    return LENGTH.pack(len(payload)) + payload


class Decoder:
    """Reassembles and parses frames from arbitrary chunks of bytes."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> list[Any]:
        """Return the values of the frames that these bytes complete. Raises BadFrame for a malformed one."""
        if self._rest:
            data = self._rest + data
        values = []
        offset = 0
        size = len(data)
        while offset + LENGTH.size <= size:
            (length,) = LENGTH.unpack_from(data, offset)
            if length > FRAME_BYTES_MAX:
                raise BadFrame(f"a frame of {length} bytes; the most is {FRAME_BYTES_MAX}")
            start = offset + LENGTH.size
            if start + length > size:
                break
            offset = start + length
            values.append(_parse(data[start:offset]))
        self._rest = data[offset:]
        return values


def encode_message(source: str, message: Message) -> bytes:
    """One frame that carries a message between nodes."""
    return encode([source, _NAMES[type(message)], *message])


def decode_message(value: list[Any]) -> tuple[str, Message]:
    """Validate a peer's frame and return (source, message). Raises BadFrame if it is malformed."""
    if len(value) < 2 or type(value[0]) is not str or type(value[1]) is not str or value[1] not in _KINDS:
        raise BadFrame("no message of a node")
    source, name, *fields = value
    if list(map(type, fields)) != _FIELDS[name]:
        raise BadFrame(f"a message {name} with wrong fields")
    for index in _NUMBERS[name]:
        if fields[index] < 0:
            raise BadFrame(f"a message {name} with a negative number")
    kind = _KINDS[name]
    if kind is AppendRequest:
        fields[_ENTRIES] = _decode_entries(fields[_ENTRIES], fields[_PREVIOUS])
    elif kind is SnapshotRequest and any(type(member) is not str for member in fields[_MEMBERS]):
        raise BadFrame("a snapshot with members that are no names")
    elif kind is Forward and not is_command(fields[-1]):
        raise BadFrame("a command passed on that is none")
    return source, fast_tuple(kind, fields)


def _decode_entries(values: list[Any], previous_index: int) -> list[Entry]:
    entries = []
    for index, value in enumerate(values, previous_index + 1):
        if type(value) is not list or len(value) != 3 or type(value[0]) is not int or value[1] != index:
            raise BadFrame(f"no entry {index}")
        if not is_command(value[2]):
            raise BadFrame(f"entry {index} has no command")
        entries.append(fast_tuple(Entry, value))
    return entries


def _parse(payload: bytes) -> Any:
    try:
        return from_json(payload.decode())
    except (ValueError, RecursionError) as error:
        raise BadFrame("a frame that is not JSON") from error


_ENTRIES = AppendRequest._fields.index("entries")
_PREVIOUS = AppendRequest._fields.index("previous_index")
_MEMBERS = SnapshotRequest._fields.index("members")
