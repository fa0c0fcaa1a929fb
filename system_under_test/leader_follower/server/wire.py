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
    AcceptRequest,
    AcceptResponse,
    AppendRequest,
    AppendResponse,
    Decided,
    Entry,
    Forward,
    ForwardResponse,
    Message,
    PrepareRequest,
    PrepareResponse,
    SnapshotRequest,
    SnapshotResponse,
    VoteRequest,
    VoteResponse,
    fast_tuple,
)
from .json_text import from_json, to_json

LENGTH = struct.Struct(">I")
FRAME_BYTES_MAX = 1 << 20

_CLASSES: dict[str, type[Any]] = {
    "vote?": VoteRequest,
    "vote!": VoteResponse,
    "prepare?": PrepareRequest,
    "prepare!": PrepareResponse,
    "accept?": AcceptRequest,
    "accept!": AcceptResponse,
    "decided": Decided,
    "append?": AppendRequest,
    "append!": AppendResponse,
    "snapshot?": SnapshotRequest,
    "snapshot!": SnapshotResponse,
    "forward?": Forward,
    "forward!": ForwardResponse,
}
"""Each message's class, by its name on the wire."""
_NAMES = {message_class: name for name, message_class in _CLASSES.items()}


def _find_field_types(message_class: type) -> list[type]:
    """Return the types of a message's fields, in order and without parameters: `list` for `list[Entry]`."""
    return [get_origin(hint) or hint for hint in get_type_hints(message_class).values()]


def _find_integer_positions(field_types: list[type]) -> list[int]:
    return [position for position, field_type in enumerate(field_types) if field_type is int]


# These tables are computed once, because every message is validated against them.
_FIELD_TYPES = {name: _find_field_types(message_class) for name, message_class in _CLASSES.items()}
_INTEGER_FIELDS = {name: _find_integer_positions(field_types) for name, field_types in _FIELD_TYPES.items()}
_ENTRIES_FIELD = AppendRequest._fields.index("entries")
_PREVIOUS_INDEX_FIELD = AppendRequest._fields.index("previous_index")
_MEMBERS_FIELD = SnapshotRequest._fields.index("members")
_COMMAND_FIELD = Forward._fields.index("command")


class BadFrame(Exception):  # noqa: N818 - named like BadRequest
    """A malformed frame. Its connection must be closed."""


def encode(value: Any) -> bytes:
    """Encode a value as one frame. Raises ValueError if it is too large or not valid JSON."""
    payload = to_json(value).encode()
    if len(payload) > FRAME_BYTES_MAX:
        raise ValueError(f"a frame of {len(payload)} bytes; the maximum is {FRAME_BYTES_MAX}")
    return LENGTH.pack(len(payload)) + payload


class Decoder:
    """Reassembles and parses frames from arbitrary chunks of bytes."""

    def __init__(self) -> None:
        self._incomplete = b""

    def feed(self, data: bytes) -> list[Any]:
        """Return the values of the frames that these bytes complete. Raises BadFrame for a malformed one."""
        if self._incomplete:
            data = self._incomplete + data
        values = []
        offset = 0
        size = len(data)
        while offset + LENGTH.size <= size:
            (length,) = LENGTH.unpack_from(data, offset)
            if length > FRAME_BYTES_MAX:
                raise BadFrame(f"a frame of {length} bytes; the maximum is {FRAME_BYTES_MAX}")
            start = offset + LENGTH.size
            if start + length > size:
                break
            offset = start + length
            values.append(_parse(data[start:offset]))
        self._incomplete = data[offset:]
        return values


def encode_message(source: str, message: Message) -> bytes:
    """Encode a message from the node `source` as one frame."""
    return encode([source, _NAMES[type(message)], *message])


def decode_message(value: list[Any]) -> tuple[str, Message]:
    """Validate a peer's frame and return (source, message). Raises BadFrame if it is malformed."""
    if len(value) < 2 or type(value[0]) is not str or type(value[1]) is not str or value[1] not in _CLASSES:
        raise BadFrame("not a peer message")
    source, name, *fields = value
    if list(map(type, fields)) != _FIELD_TYPES[name]:
        raise BadFrame(f"a message {name} with wrong fields")
    for index in _INTEGER_FIELDS[name]:
        if fields[index] < 0:
            raise BadFrame(f"a message {name} with a negative number")
    message_class = _CLASSES[name]
    if message_class is AppendRequest:
        fields[_ENTRIES_FIELD] = _decode_entries(fields[_ENTRIES_FIELD], fields[_PREVIOUS_INDEX_FIELD])
    elif message_class is SnapshotRequest and any(type(member) is not str for member in fields[_MEMBERS_FIELD]):
        raise BadFrame("a snapshot with invalid member names")
    elif message_class is Forward and not is_command(fields[_COMMAND_FIELD]):
        raise BadFrame("an invalid forwarded command")
    return source, fast_tuple(message_class, fields)


def _decode_entries(values: list[Any], previous_index: int) -> list[Entry]:
    """Validate entries of the form [generation, index, command], whose indexes must follow `previous_index`."""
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
