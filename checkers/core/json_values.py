"""Makes JSON values comparable and hashable: 1, 1.0 and true are three different values, and a list can be a key.

>>> to_token(1) == to_token(1.0), to_token([1]) == to_token([1])
(False, True)

Models work with the values themselves, so they get them `frozen`: hashable, and with an == that distinguishes them as
JSON does.

>>> frozen(1) == frozen(True), frozen([["a", 1]]) == frozen({"a": 1}), frozen(True) == True
(False, False, True)
"""

from __future__ import annotations

from typing import Any

from splitbrain.history.op import encode_canonical

Token = Any
"""A hashable form of a JSON value. Tokens are equal exactly if the values are, ignoring the order of fields."""


def to_token(value: Any) -> Token:
    """Convert a JSON value, frozen or not, to its `Token`."""
    kind = type(value)
    if kind is str or kind is int or value is None:
        return value
    if kind in _FROZEN_TYPES:
        value = thawed(value)
    return encode_canonical(value)


class JsonBool(int):
    """A JSON boolean that does not equal 0 or 1."""

    __slots__ = ()
    __hash__ = int.__hash__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JsonBool | bool) and int(self) == int(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __repr__(self) -> str:
        return "true" if self else "false"


class JsonFloat(float):
    """A JSON float that does not equal any integer."""

    __slots__ = ()
    __hash__ = float.__hash__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, float) and repr(float(self)) == repr(float(other))

    def __ne__(self, other: object) -> bool:
        return not self == other


class JsonObject(tuple[Any, ...]):
    """A JSON object as sorted (name, value) pairs. It does not equal any list."""

    __slots__ = ()
    __hash__ = tuple.__hash__

    def __eq__(self, other: object) -> bool:
        return type(other) is JsonObject and tuple.__eq__(self, other)

    def __ne__(self, other: object) -> bool:
        return not self == other


_FROZEN_TYPES = frozenset({JsonBool, JsonFloat, JsonObject, tuple})
_BOOLEAN_TYPES = (bool, JsonBool)


def frozen(value: Any) -> Any:
    """Make a JSON value hashable, so that it can be part of a model's state. Lists and objects become tuples."""
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value
    if kind is list or kind is tuple:
        return tuple(map(frozen, value))
    if kind is dict:
        return JsonObject([(name, frozen(value[name])) for name in sorted(value)])
    if kind is bool:
        return JsonBool(value)
    return JsonFloat(value) if kind is float else value


def is_false(value: Any) -> bool:
    """Whether a value, frozen or not, is false; null and 0 are not."""
    return type(value) in _BOOLEAN_TYPES and not value


def parse_reported_change(element: Any, result: Any) -> bool | None:
    """Whether an add or remove reports that it changed the set; None if its response does not indicate that."""
    if type(result) not in _BOOLEAN_TYPES:
        return None
    if type(element) in _BOOLEAN_TYPES and element == result:
        return None  # the response may only echo the element
    return bool(result)


def thawed(value: Any) -> Any:
    """Undo `frozen`. Other values stay as they are."""
    kind = type(value)
    if kind is JsonObject:
        return {name: thawed(item) for name, item in value}
    if kind is tuple or kind is list:
        return list(map(thawed, value))
    if kind is JsonBool:
        return bool(value)
    return float(value) if kind is JsonFloat else value
