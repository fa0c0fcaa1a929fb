"""Finds signs that the keys of a foreign history did not start empty. Histories of other tools do not say.

>>> list_first_values([Op(process=0, f="read"), Op(process=0, type="ok", f="read", value=0)])
[0]
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import islice
from typing import Any, Final

from splitbrain.history.op import Op, encode_canonical
from splitbrain.history.validate import is_pair

_READS: Final = ("read", "get")
EVENTS_MAX: Final = 100_000
"""An initial value shows early, so the rest of a long history is left out."""


def list_first_values(events: Iterable[Op]) -> list[Any]:
    """List the values that were seen before any process wrote them, null included.

    Only operations that began before the first acknowledged change of their key count. If every observed value has a
    matching write but one of them is 0, it is listed: that write may have failed.
    """
    # All bytes here are canonical JSON.
    written: defaultdict[bytes, set[bytes]] = defaultdict(set)  # by key, the values that any process tried to write
    changed_keys: set[bytes] = set()
    early: dict[int | str, Op] = {}  # by process, a pending operation that began before its key changed
    unwritten: dict[bytes, Any] = {}
    has_seen_zero = False
    for event in islice(events, EVENTS_MAX):
        if not event.is_client():
            continue
        if event.type == "invoke":
            key = encode_canonical(event.key)
            if event.f in ("write", "put", "cas"):
                is_cas = event.f == "cas" and is_pair(event.value)
                new_value = event.value[1] if is_cas else event.value
                written[key].add(encode_canonical(new_value))
            if key not in changed_keys:
                early[event.process] = event
            continue
        invocation = early.pop(event.process, None)
        if invocation is None or event.type != "ok":
            continue
        key = encode_canonical(invocation.key)
        for value in _list_seen(invocation, event):
            has_seen_zero |= encode_canonical(value) == b"0"
            if encode_canonical(value) not in written[key]:
                unwritten[encode_canonical(value)] = value
        if event.f not in _READS:
            changed_keys.add(key)
    if not unwritten and has_seen_zero:
        return [0]
    return list(unwritten.values())


def _list_seen(invocation: Op, completion: Op) -> list[Any]:
    """List the value that a successful operation found in the register, if it shows one."""
    if completion.f in _READS:
        return [completion.value]
    if completion.f == "cas" and is_pair(invocation.value):
        return [invocation.value[0]]
    return []
