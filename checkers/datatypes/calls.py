"""Calls: operations with both of their events, as the checkers of data types use them.

    call.response < other.invoke        call ended before the other began

An indeterminate call responds NEVER: it may take effect at any time, or not at all. A failed call did nothing, but its
error can still reveal something, such as that the queue was "empty" or the lock was "held".
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from itertools import chain
from typing import Any

import msgspec
import numpy as np

from splitbrain.checkers.json_values import token_of
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.operations import FAIL, INFO, NEVER, OK, Operations
from splitbrain.harness.history.verdict import Anomaly

ANOMALIES_MAX = 100
_CHUNK = 65_536


class Call(msgspec.Struct, frozen=True, gc=False):
    """An operation of a client. A Struct, as a history has very many.

    Attributes:
        invoke, response: The indices of its events; `response` is NEVER if it is indeterminate.
        argument, result: The values of these events.
        error: For a failed call, its error up to the first colon; otherwise "".
    """

    invoke: int
    response: int
    status: int
    f: str
    key: Any
    argument: Any
    result: Any
    error: str
    process: Any

    @property
    def ok(self) -> bool:
        """It succeeded."""
        return self.status == OK

    @property
    def indeterminate(self) -> bool:
        """It may or may not have happened."""
        return self.status == INFO

    def refused(self, error: str) -> bool:
        """Whether it failed with this error, such as "empty" or "held"."""
        return self.status == FAIL and self.error == error


def calls_of(history: History) -> Iterator[Call]:
    """Every client operation, in order of invocation."""
    return chain.from_iterable(_chunks(history))


def by_key(history: History, fs: frozenset[str] | None = None) -> dict[Hashable, list[Call]]:
    """Group the calls by the token of their key. `fs` selects functions; None selects all."""
    groups: dict[int, list[Call]] = {}
    for key, call in zip(history.operations.key.tolist(), calls_of(history), strict=True):
        if fs is None or call.f in fs:
            groups.setdefault(key, []).append(call)
    return {token_of(calls[0].key): calls for calls in groups.values()}


def _chunks(history: History) -> Iterator[Sequence[Call]]:
    """Build the calls in chunks, since converting whole columns to Python integers takes much memory."""
    rows = history.operations
    fs = rows.fs
    keys = rows.keys
    values = list(rows.values)
    names = rows.names
    columns = (rows.invoke, rows.response, rows.status, rows.f, rows.key, rows.argument, rows.result, rows.process)
    for start in range(0, len(rows), _CHUNK):
        checkpoint()
        part = [column[start : start + _CHUNK].tolist() for column in columns]
        errors = _errors(rows, slice(start, start + _CHUNK))
        yield [
            Call(invoke, response, status, fs[f], keys[key], values[argument], values[result], error, names[process])
            for invoke, response, status, f, key, argument, result, process, error in zip(*part, errors, strict=True)
        ]


def _errors(rows: Operations, part: slice) -> list[str]:
    """The error code of each failed call, and "" for the others."""
    failed = rows.status[part] == FAIL
    if rows.error is not None:
        words = ["" if error is None else error.partition(":")[0] for error in rows.errors]
        return [words[code] for code in np.where(failed, rows.error[part], 0).tolist()]
    errors = [""] * len(failed)
    for index in np.flatnonzero(failed).tolist():
        errors[index] = (rows.events[int(rows.completion[part][index])].error or "").partition(":")[0]
    return errors


def is_marked_final(history: History, read: Call) -> bool:
    """Whether either event of a read is marked `final?`."""
    return history.events[read.invoke].final or (read.response != NEVER and history.events[read.response].final)


def first_to_end(calls: Sequence[Call]) -> list[Call]:
    """For each position, the call that ends first among this one and all that follow it."""
    firsts = list(calls)
    for index in reversed(range(len(firsts) - 1)):
        if firsts[index + 1].response < firsts[index].response:
            firsts[index] = firsts[index + 1]
    return firsts


def first_anomalies(anomalies: list[Anomaly]) -> tuple[Anomaly, ...]:
    """Select the anomalies for a verdict: the first ANOMALIES_MAX, by culprit."""
    return tuple(sorted(anomalies, key=lambda anomaly: anomaly.culprit or 0)[:ANOMALIES_MAX])
