"""The commands that the log can hold, and how client requests map to them.

    f, key, value                          command
    write "x" 5                            ["write", "x", 5]
    cas "x" [5, 6]                         ["cas", "x", 5, 6]
    delete "x"                             ["delete", "x"]
    increment "x" 3                        ["increment", "x", 3]
    append "x" 5, add "x" 5                ["append", "x", 5], ["add", "x", 5]
    remove "x" 5                           ["remove", "x", 5]
    enqueue "x" 5, dequeue "x"             ["enqueue", "x", 5], ["dequeue", "x"]
    acquire "x" "alice", release "x" 17    ["acquire", "x", "alice"], ["release", "x", 17]
    txn [["r", "x", null], ["w", "y", 5]]  ["txn", null, [["r", "x", null], ["w", "y", 5]]]
    open                                   ["open", null]          a session (see `sessions.py`)
    add-node "n4", remove-node "n4"        ["add-node", "n4"], ["remove-node", "n4"]    (see `changes.py`)

Keys are strings, integers or null; values are JSON scalars. A transaction has up to `PARTS_MAX` parts: ["r", key,
null], ["w", key, value] or ["append", key, value]. A command that the client may retry is wrapped with its session and
sequence number: ["once", 12, 3, ["increment", "x", 3]].

A transaction can also read a range, ["rr", [first key, last key], null], or by a predicate, ["rp", [">", 100], null].

>>> build_command("cas", "x", [5, 6])
['cas', 'x', 5, 6]
>>> is_command(["cas", "x", 5]), is_command(["format", "x"])
(False, False)
"""

from __future__ import annotations

import json
import math
import operator
from collections.abc import Callable
from typing import Any

STRING_CHARACTERS_MAX = 8192
NUMBER_MAX = 1 << 63
PARTS_MAX = 64
COMPARISONS = {"<": operator.lt, "<=": operator.le, "=": operator.eq, ">=": operator.ge, ">": operator.gt}
TRANSACTION_BYTES_MAX = 256 * 1024
SIZE_LIMITS = f"strings up to {STRING_CHARACTERS_MAX} characters, integers between -2^63 and 2^63"


class BadRequest(Exception):  # noqa: N818 - named after HTTP's status 400
    """A malformed request. The message says what is wrong."""


def is_scalar(value: Any) -> bool:
    """Whether this is a JSON scalar within the size limits."""
    kind = type(value)
    if kind is int:
        fits: bool = -NUMBER_MAX < value < NUMBER_MAX
        return fits
    if kind is str:
        return len(value) <= STRING_CHARACTERS_MAX
    if kind is float:
        return math.isfinite(value)  # 1e999 is valid JSON but parses as infinity, which cannot be encoded
    return value is None or isinstance(value, bool)


def is_key(value: Any) -> bool:
    """Whether this can be a key."""
    return value is None or (type(value) in (int, str) and is_scalar(value))


def is_count(value: Any) -> bool:
    """Whether this is an integer in [0, NUMBER_MAX)."""
    return type(value) is int and 0 <= value < NUMBER_MAX


def _is_integer(value: Any) -> bool:
    return type(value) is int and is_scalar(value)


def _is_owner(value: Any) -> bool:
    return isinstance(value, str) and is_scalar(value)


def _is_transaction(value: Any) -> bool:
    if not isinstance(value, list) or not 0 < len(value) <= PARTS_MAX:
        return False
    return all(map(_is_transaction_part, value)) and len(json.dumps(value)) <= TRANSACTION_BYTES_MAX


def _is_transaction_part(part: Any) -> bool:
    match part:
        case ["rr", [str(), str()], None]:
            return True
        case ["rp", [str(sign), bound], None]:
            return sign in COMPARISONS and _is_integer(bound)
        case ["r", key, None]:
            return is_key(key)
        case ["w" | "append", key, value]:
            return is_key(key) and is_scalar(value)
    return False


ARGUMENTS: dict[str, tuple[Callable[[Any], bool], ...]] = {
    "write": (is_scalar,),
    "cas": (is_scalar, is_scalar),
    "delete": (),
    "increment": (_is_integer,),
    "append": (is_scalar,),
    "add": (is_scalar,),
    "remove": (is_scalar,),
    "enqueue": (is_scalar,),
    "dequeue": (),
    "acquire": (_is_owner,),
    "release": (is_count,),
    "txn": (_is_transaction,),
    "open": (),
}
"""For each operation, the validators of the arguments that follow f and key."""
KEYLESS = ("txn", "open")
CHANGES = ("add-node", "remove-node")
"""Entries about the cluster itself, ["add-node", name], which change nothing in the state machine (`membership.py`)."""
_EXPECTED_VALUES = {
    "cas": "[old, new], two JSON scalars",
    "increment": "a whole number",
    "acquire": "the owner, a string",
    "release": "the token, a whole number",
    "txn": f'one to {PARTS_MAX} of ["r", key, null], ["w", key, value], ["append", key, value], '
    f'["rr", [first key, last key], null], ["rp", [">", number], null], up to {TRANSACTION_BYTES_MAX} bytes in all',
}


def build_command(f: str, key: Any, value: Any) -> list[Any]:
    """Build the command for a request's `f`, `key` and `value`. Raises BadRequest if they are invalid."""
    if f not in ARGUMENTS:
        raise BadRequest(f"f must be one of {', '.join(ARGUMENTS)}")
    if f in KEYLESS and key is not None:
        raise BadRequest("key must be null")
    if not is_key(key):
        raise BadRequest(f"key must be a string, a whole number or null ({SIZE_LIMITS})")

    argument_count = len(ARGUMENTS[f])
    if argument_count == 0 and value is None:
        command = [f, key]
    elif argument_count == 2 and isinstance(value, list):
        command = [f, key, *value]
    else:
        command = [f, key, value]

    if not _has_valid_arguments(command):
        if argument_count == 0:
            raise BadRequest("value must be null")
        expected = _EXPECTED_VALUES.get(f, "a JSON scalar")
        raise BadRequest(f"value must be {expected} ({SIZE_LIMITS})")
    return command


def is_command(value: Any) -> bool:
    """Whether this is a valid command. Entries from other nodes are checked before they reach the state machine."""
    if not isinstance(value, list):
        return value is None  # the no-op entry that a new leader appends
    if len(value) == 2 and value[0] in CHANGES:
        return isinstance(value[1], str)
    if len(value) == 4 and value[0] == "once":
        _, session, number, wrapped = value
        return is_count(session) and is_count(number) and isinstance(wrapped, list) and _has_valid_arguments(wrapped)
    return _has_valid_arguments(value)


def wrap_in_session(session: tuple[int, int] | None, command: list[Any]) -> list[Any]:
    """Wrap a command with its (session, sequence number), if it has one."""
    return command if session is None else ["once", *session, command]


def _has_valid_arguments(command: list[Any]) -> bool:
    if len(command) < 2 or not is_key(command[1]):
        return False
    f = command[0]
    if not isinstance(f, str) or f not in ARGUMENTS:
        return False
    validators = ARGUMENTS[f]
    arguments = command[2:]
    if len(arguments) != len(validators):
        return False
    return all(is_valid(argument) for is_valid, argument in zip(validators, arguments, strict=True))
