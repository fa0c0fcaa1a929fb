"""Finds signs that the keys of a foreign history did not start empty. Histories of other tools do not say.

>>> from splitbrain.history import Header
>>> read = [Op(index=0, process=0, f="read"), Op(index=1, process=0, type="ok", f="read", value=0)]
>>> list_first_values(History(Header(), read))
[0]
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

import numpy as np

from splitbrain.formats.validate import is_pair
from splitbrain.history.history import History
from splitbrain.history.op import Op, encode_canonical
from splitbrain.history.operations import NEVER, OK

_READS: Final = ("read", "get")


def list_first_values(history: History) -> list[Any]:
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
    for event in _select_early_events(history):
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


def _select_early_events(history: History) -> Iterator[Op]:
    """Select the events that can show or explain a first value. This saves decoding the rest of a long history."""
    rows = history.operations
    is_ok = rows.status == OK
    is_change = is_ok & np.array([f not in _READS for f in rows.fs])[rows.f]
    first_change = np.full(len(rows.keys), NEVER)
    np.minimum.at(first_change, rows.key[is_change], rows.completion[is_change])
    is_early = is_ok & (rows.invoke < first_change[rows.key])
    last_early = np.full(len(rows.keys), -1)
    np.maximum.at(last_early, rows.key[is_early], rows.completion[is_early])
    is_needed = rows.invoke < last_early[rows.key]
    indexes = np.union1d(rows.invoke[is_needed], rows.completion[is_needed])
    return (history.events[index] for index in indexes.tolist() if index >= 0)


def _list_seen(invocation: Op, completion: Op) -> list[Any]:
    """List the value that a successful operation found in the register, if it shows one."""
    if completion.f in _READS:
        return [completion.value]
    if completion.f == "cas" and is_pair(invocation.value):
        return [invocation.value[0]]
    return []
