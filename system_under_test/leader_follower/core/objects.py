"""The kinds of object that a key can hold, and their operations.

    register   one JSON scalar       write, cas, increment (a whole number; null counts as 0)
    list       in order of arrival   append
    set        each element once     add, remove; read sorted
    queue      first in, first out   enqueue, dequeue
    lock       its holder and token  acquire, release

A key that holds null counts as unwritten, and the first operation decides its kind. Later operations for another kind
are refused with "wrong-type". `delete` resets any key to null.

An operation changes the object in place and returns a value, or raises `OperationRefused` without changing it.
Operations are deterministic, so every node gets the same result.

A lock's token is the index of the entry that acquired it. Tokens therefore grow, and a guarded resource can reject an
older one. Locks do not time out and are not reentrant.

>>> lock = Object("lock")
>>> change(lock, "acquire", ["alice"], 7), change(lock, "release", [7], 8)
(7, None)

Limits: an object that grows holds at most `OBJECT_BYTES_MAX`, so that a read of it fits into a frame.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .commands import NUMBER_MAX
from .messages import NOTHING, Version

OBJECT_BYTES_MAX = 512 * 1024

EMPTY: dict[str, Callable[[], Any]] = {
    "register": lambda: None,
    "list": list,
    "set": dict,
    "queue": deque,
    "lock": lambda: None,
}
"""The initial content of each kind. A set maps `type_tagged(element)` to element; a held lock is (holder, token)."""


class OperationRefused(Exception):  # noqa: N818 - it names what happened, and is read as such
    """The object rejects the operation. `error` is a short code; `value` is its content, where that is useful."""

    def __init__(self, error: str, value: Any = None) -> None:
        super().__init__(error)
        self.error = error
        self.value = value


@dataclass(slots=True)
class Object:
    """What a key holds. `version` is the entry that changed it last; `size` is a collection's bytes as JSON."""

    kind: str = "register"
    content: Any = None
    version: Version = NOTHING
    size: int = 0

    def __post_init__(self) -> None:
        if self.content is None:
            self.content = EMPTY[self.kind]()

    def is_null(self) -> bool:
        """Whether the key counts as unwritten."""
        return self.kind == "register" and self.content is None

    def copy(self) -> Object:
        """Return an independent copy."""
        content = self.content
        return Object(self.kind, content.copy() if hasattr(content, "copy") else content, self.version, self.size)

    def render(self) -> Any:
        """Return a copy of the content as plain JSON data, for a read. A free lock reads as null."""
        if self.kind == "set":
            return [self.content[name] for name in sorted(self.content)]
        return list(self.content) if self.kind in ("list", "queue") or self.is_held() else self.content

    def is_held(self) -> bool:
        """Whether this is a lock that somebody holds."""
        return self.kind == "lock" and self.content is not None

    def dump(self) -> list[Any]:
        """Serialize to JSON data."""
        return [self.kind, self.render(), list(self.version)]

    @classmethod
    def load(cls, data: list[Any]) -> Object:
        """Restore an object from the result of `dump`."""
        kind, content, (generation, index) = data
        loaded = cls(kind, version=(generation, index))
        if kind == "set":
            loaded.content = {type_tagged(element): element for element in content}
        elif kind == "queue":
            loaded.content = deque(content)
        else:
            loaded.content = tuple(content) if kind == "lock" and content is not None else content
        if kind in ("list", "set", "queue") and content:
            loaded.size = len(json.dumps(content, separators=(",", ":"))) - 1
        return loaded


def type_tagged(value: Any) -> tuple[str, Any]:
    """Tag a scalar with its type for hashing and comparison, so that true, 1 and 1.0 differ."""
    return (type(value).__name__, value)


def same(one: Any, other: Any) -> bool:
    """Whether two scalars have the same type and value."""
    return type(one) is type(other) and bool(one == other)


def size_of(element: Any) -> int:
    """Bytes of an element within an array."""
    return len(json.dumps(element)) + 1


def change(target: Object, f: str, arguments: list[Any], index: int) -> Any:
    """Apply an operation and return its result.

    Args:
        target: An object of the operation's kind. It is unchanged if OperationRefused is raised.
        f, arguments: The operation, as in its command.
        index: The log index of the entry, which becomes a lock's token.
    """
    return _OPERATIONS[f][1](target, *arguments, *([index] if f == "acquire" else []))


def kind_of(f: str) -> str:
    """The kind of object that an operation is for."""
    return _OPERATIONS[f][0]


# ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _write(target: Object, value: Any) -> Any:
    target.content = value
    return value


def _cas(target: Object, old: Any, new: Any) -> Any:
    if not same(target.content, old):
        raise OperationRefused("mismatch", target.content)
    return _write(target, new)


def _increment(target: Object, delta: int) -> int:
    number = 0 if target.content is None else target.content
    if type(number) is not int:
        raise OperationRefused("wrong-type")
    total = number + delta
    if abs(total) >= NUMBER_MAX:
        raise OperationRefused("overflow")
    target.content = total
    return total


# ── lists, sets, queues ──────────────────────────────────────────────────────────────────────────────────────────────


def _grow(target: Object, element: Any) -> None:
    size = target.size + size_of(element)
    if size > OBJECT_BYTES_MAX:
        raise OperationRefused("too-large")
    target.size = size


def _append(target: Object, element: Any) -> None:
    _grow(target, element)
    target.content.append(element)


def _add(target: Object, element: Any) -> None:
    name = type_tagged(element)
    if name not in target.content:
        _grow(target, element)
        target.content[name] = element


def _remove(target: Object, element: Any) -> None:
    if type_tagged(element) in target.content:
        target.size -= size_of(target.content.pop(type_tagged(element)))


def _dequeue(target: Object) -> Any:
    if not target.content:
        raise OperationRefused("empty")
    element = target.content.popleft()
    target.size -= size_of(element)
    return element


# ── locks ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _acquire(target: Object, owner: str, token: int) -> int:
    if target.is_held():
        raise OperationRefused("held")
    target.content = (owner, token)
    return token


def _release(target: Object, token: int) -> None:
    if not target.is_held() or target.content[1] != token:
        raise OperationRefused("not-holder")
    target.content = None


_OPERATIONS: dict[str, tuple[str, Callable[..., Any]]] = {
    "write": ("register", _write),
    "cas": ("register", _cas),
    "increment": ("register", _increment),
    "append": ("list", _append),
    "add": ("set", _add),
    "remove": ("set", _remove),
    "enqueue": ("queue", _append),
    "dequeue": ("queue", _dequeue),
    "acquire": ("lock", _acquire),
    "release": ("lock", _release),
}
