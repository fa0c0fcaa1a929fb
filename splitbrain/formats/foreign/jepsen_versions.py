"""The registers of Jepsen's etcd test, whose values are `[version value]`, mostly behind an independent key.

    invoke write [0 [nil 4]]        invoke read [0 [nil nil]]        invoke cas [0 [nil [4 2]]]
    ok     write [0 [1 4]]          ok     read [0 [1 4]]            ok     cas [0 [2 [4 2]]]

Limitations: the versions are dropped, so only the values are checked.
Source: jepsen.etcd.register.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from splitbrain.formats.validate import WrittenEvent, is_pair

_FUNCTIONS: Final = frozenset({"read", "write", "cas"})
_UNKNOWN: Final = [None, None]


def has_versions(events: Sequence[WrittenEvent], functions: Set[str]) -> bool:
    """Whether each read requests a version and a value, and no invocation knows its version."""
    if "read" not in functions or not functions <= _FUNCTIONS:
        return False
    invocations = [event for event in events if event.type == "invoke" and event.is_client()]
    reads = [event for event in invocations if event.f == "read"]
    if not reads or not all(_split_key(read).value == _UNKNOWN for read in reads):
        return False
    values = (_split_key(event).value for event in invocations)
    return all(is_pair(value) and value[0] is None for value in values)


def drop_versions(events: Sequence[WrittenEvent]) -> list[WrittenEvent]:
    """Return the events with their keys and their plain values."""
    keys: dict[int | str, Any] = {}
    plain = []
    for event in events:
        if not event.is_client():
            plain.append(event)
            continue
        if event.type == "invoke":
            keys[event.process] = _split_key(event).key
        key = keys.get(event.process)
        value = event.value
        if key is not None and event.key is None and is_pair(value):
            _key, value = value
        if is_pair(value):
            _version, value = value
        plain.append(replace(event, key=key, value=value))
    return plain


class _KeyedValue(NamedTuple):
    key: Any
    value: Any


def _split_key(invocation: WrittenEvent) -> _KeyedValue:
    """Return the key, or None, and the rest of the value."""
    value = invocation.value
    if invocation.key is None and is_pair(value) and value[0] is not None:
        return _KeyedValue(*value)
    return _KeyedValue(invocation.key, value)
