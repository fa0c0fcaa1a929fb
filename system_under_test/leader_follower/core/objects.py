"""The types of object that a key can hold, and their operations.

    register   one JSON scalar       write, cas, increment (an integer; null counts as 0)
    list       in order of arrival   append
    set        each element once     add, remove; read sorted
    queue      first in, first out   enqueue, dequeue
    lock       its holder and token  acquire, release

A key that holds null counts as unwritten, and the first operation decides its type. Later operations for another type
are rejected with "wrong-type". `delete` resets any key to null.

An operation changes the object in place and returns a value, or raises `OperationRejected` without changing it.
Operations are deterministic, so every node gets the same result.

A lock's token is the index of the entry that acquired it. Tokens therefore grow, and a guarded resource can reject an
older one. Locks do not time out and are not reentrant.

>>> lock = StoredObject("lock")
>>> apply_operation(lock, "acquire", ["alice"], 7), apply_operation(lock, "release", [7], 8)
(7, None)

Limitations: an object that grows holds at most `OBJECT_BYTES_MAX`, so that a read of it fits into a frame.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .commands import NUMBER_MAX
from .messages import NO_VERSION, Version

OBJECT_BYTES_MAX = 512 * 1024

COLLECTIONS = ("list", "set", "queue")

EMPTY: dict[str, Callable[[], Any]] = {
    "register": lambda: None,
    "list": list,
    "set": dict,
    "queue": deque,
    "lock": lambda: None,
}
"""The initial content of each kind. A set maps `type_tagged(element)` to element; a held lock is (holder, token)."""


class OperationRejected(Exception):  # noqa: N818 - a rejection is a response, not an error
    """The object rejects the operation. `error` is a short code; `value` is its content, where that is useful."""

    def __init__(self, error: str, value: Any = None) -> None:
        super().__init__(error)
        self.error = error
        self.value = value


@dataclass(slots=True)
class StoredObject:
    """A key's object. `version` is the entry that changed it last; `size` is a collection's bytes as JSON."""

    kind: str = "register"
    content: Any = None
    version: Version = NO_VERSION
    size: int = 0

    def __post_init__(self) -> None:
        if self.content is None:
            self.content = EMPTY[self.kind]()

    def is_null(self) -> bool:
        """Whether the key counts as unwritten."""
        return self.kind == "register" and self.content is None

    def copy(self) -> StoredObject:
        """Return an independent copy."""
        content = self.content
        if self.kind in COLLECTIONS:
            content = content.copy()
        return StoredObject(kind=self.kind, content=content, version=self.version, size=self.size)

    def render(self) -> Any:
        """Return a copy of the content as plain JSON data, for a read. A free lock reads as null."""
        if self.kind == "set":
            return [self.content[tagged] for tagged in sorted(self.content)]
        if self.kind in ("list", "queue") or self.is_held():
            return list(self.content)
        return self.content

    def is_held(self) -> bool:
        """Whether this is a lock that somebody holds."""
        return self.kind == "lock" and self.content is not None

    def dump(self) -> list[Any]:
        """Serialize to JSON data."""
        return [self.kind, self.render(), list(self.version)]

    @classmethod
    def load(cls, data: list[Any]) -> StoredObject:
        """Restore an object from the result of `dump`."""
        kind, content, (generation, index) = data
        loaded = cls(kind, version=(generation, index))
        if kind == "set":
            loaded.content = {type_tagged(element): element for element in content}
        elif kind == "queue":
            loaded.content = deque(content)
        elif kind == "lock" and content is not None:
            loaded.content = tuple(content)
        else:
            loaded.content = content
        if kind in COLLECTIONS and content:
            # This is the sum of `size_of` over the elements: each has its comma or closing bracket.
            loaded.size = len(json.dumps(content, separators=(",", ":"))) - len("[")
        return loaded


def type_tagged(value: Any) -> tuple[str, Any]:
    """Tag a scalar with its type for hashing and comparison, so that true, 1 and 1.0 differ."""
    return (type(value).__name__, value)


def is_same(first: Any, second: Any) -> bool:
    """Whether two scalars have the same type and value."""
    return type(first) is type(second) and bool(first == second)


def size_of(element: Any) -> int:
    """Return the bytes that an element takes in a JSON array, including its comma."""
    return len(json.dumps(element)) + 1


def apply_operation(target: StoredObject, f: str, arguments: list[Any], index: int) -> Any:
    """Apply an operation and return its result.

    Args:
        target: An object of the operation's kind. It is unchanged if OperationRejected is raised.
        f, arguments: The operation, as in its command.
        index: The log index of the entry, which becomes a lock's token.
    """
    _, operation = _OPERATIONS[f]
    if f == "acquire":
        return operation(target, *arguments, token=index)
    return operation(target, *arguments)


def kind_of(f: str) -> str:
    """Return the kind of object that an operation applies to."""
    kind, _ = _OPERATIONS[f]
    return kind


# ── registers ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _write(target: StoredObject, value: Any) -> Any:
    target.content = value
    return value


def _cas(target: StoredObject, old: Any, new: Any) -> Any:
    if not is_same(target.content, old):
        raise OperationRejected("mismatch", target.content)
    return _write(target, new)


def _increment(target: StoredObject, delta: int) -> int:
    number = 0 if target.content is None else target.content
    if type(number) is not int:
        raise OperationRejected("wrong-type")
    total = number + delta
    if abs(total) >= NUMBER_MAX:
        raise OperationRejected("overflow")
    target.content = total
    return total


# ── lists, sets, queues ──────────────────────────────────────────────────────────────────────────────────────────────


def _grow(target: StoredObject, element: Any) -> None:
    size = target.size + size_of(element)
    if size > OBJECT_BYTES_MAX:
        raise OperationRejected("too-large")
    target.size = size


def _append(target: StoredObject, element: Any) -> None:
    _grow(target, element)
    target.content.append(element)


def _add(target: StoredObject, element: Any) -> None:
    tagged = type_tagged(element)
    if tagged not in target.content:
        _grow(target, element)
        target.content[tagged] = element


def _remove(target: StoredObject, element: Any) -> None:
    tagged = type_tagged(element)
    if tagged in target.content:
        removed = target.content.pop(tagged)
        target.size -= size_of(removed)


def _dequeue(target: StoredObject) -> Any:
    if not target.content:
        raise OperationRejected("empty")
    element = target.content.popleft()
    target.size -= size_of(element)
    return element


# ── locks ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _acquire(target: StoredObject, owner: str, token: int) -> int:
    if target.is_held():
        raise OperationRejected("held")
    target.content = (owner, token)
    return token


def _release(target: StoredObject, token: int) -> None:
    if not target.is_held():
        raise OperationRejected("not-holder")
    _, holder_token = target.content
    if token != holder_token:
        raise OperationRejected("not-holder")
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
