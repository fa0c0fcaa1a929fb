"""Parses and validates client requests.

    {"id": 7, "f": "read", "key": "x", "mode": "session", "token": [2, 14]}
    {"id": 8, "f": "write", "key": "x", "value": 5, "generation": 2}
    {"id": 9, "f": "increment", "key": "x", "value": 3, "session": [12, 1]}
    {"id": 10, "f": "status"}
    {"id": 11, "f": "read-replica", "value": ["x", "y"]}

`commands.py` lists the operations that go through the log. `session` identifies a request that may be retried
(`sessions.py`), and `generation` is the newest that the client has seen (`fencing.py`). A response carries the id of
its request (`responses.py`).
"""

from __future__ import annotations

from typing import Any

from .commands import ARGUMENTS, CHANGES, SIZE_LIMITS, BadRequest, build_command, is_count, is_key
from .messages import NO_VERSION, Request, Version
from .reads import MODES, REPLICA_KEYS_MAX

OPERATIONS = ("read", "read-replica", "status", *CHANGES, *ARGUMENTS)


def request_id(frame: dict[str, Any]) -> int | None:
    """Return the request's id; None if it has no valid one."""
    number = frame.get("id")
    return number if is_count(number) else None


def parse_request(connection: int, frame: dict[str, Any]) -> Request:
    """Validate a client's frame. Raises BadRequest, whose message names the invalid field."""
    number = request_id(frame)
    if number is None:
        raise BadRequest("id must be a whole number")
    f = frame.get("f")
    key = frame.get("key")
    value = frame.get("value")
    if not isinstance(f, str) or f not in OPERATIONS:
        raise BadRequest(f"f must be one of {', '.join(OPERATIONS)}")
    if f in ARGUMENTS:
        build_command(f, key, value)  # only to validate key and value
    elif not is_key(key):
        raise BadRequest(f"key must be a string, a whole number or null ({SIZE_LIMITS})")
    if f == "read-replica" and not _are_keys(value):
        raise BadRequest(f"value must be a list of at most {REPLICA_KEYS_MAX} keys")
    mode = frame.get("mode", "leader")
    if mode not in MODES:
        raise BadRequest(f"mode must be one of {', '.join(MODES)}")
    token = _parse_token(frame.get("token"))
    session = _parse_session(frame.get("session"))
    generation = _parse_generation(frame.get("generation"))
    return Request(
        reference=(connection, number),
        f=f,
        key=key,
        value=value,
        mode=str(mode),
        token=token,
        session=session,
        generation=generation,
    )


def _parse_token(value: Any) -> Version:
    if value is None:
        return NO_VERSION
    if not _is_pair(value) or not all(type(part) is int and part >= 0 for part in value):
        raise BadRequest("token must be [generation, index]")
    generation, index = value
    return (generation, index)


def _parse_generation(value: Any) -> int:
    if value is None:
        return 0
    if not is_count(value):
        raise BadRequest("generation must be a whole number from 0 to 2^63 - 1")
    return int(value)


def _parse_session(value: Any) -> tuple[int, int] | None:
    if value is None:
        return None
    if not _is_pair(value) or not all(map(is_count, value)):
        raise BadRequest("session must be [session, number]")
    session, number = value
    return (session, number)


def _are_keys(value: Any) -> bool:
    return isinstance(value, list) and len(value) <= REPLICA_KEYS_MAX and all(map(is_key, value))


def _is_pair(value: Any) -> bool:
    return isinstance(value, list) and len(value) == 2
