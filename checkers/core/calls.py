"""Calls: client operations with their invocation and completion in one record.

Times are event indices, so `call.response < other.invoke` means that `call` ended before `other` began.

The response of an indeterminate call is NEVER: it may take effect at any later time, or not at all. A failed call had
no effect, but its error can still reveal something, such as that the queue was "empty" or the lock was "held".
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from itertools import chain
from typing import Any

import msgspec
import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.examples import select_examples
from splitbrain.checkers.core.json_values import to_token
from splitbrain.history import History
from splitbrain.history.operations import FAIL, INFO, NEVER, OK, Operations
from splitbrain.verdicts.verdict import Anomaly

_CHUNK_ROWS = 65_536


class Call(msgspec.Struct, frozen=True, gc=False):
    """One client operation: an invocation and its completion.

    Attributes:
        invoke, response: The history indices of its invocation and completion; `response` is NEVER if it is
            indeterminate.
        status: OK, FAIL, or INFO (indeterminate).
        f: The function, such as "read".
        key: The key of the object that it acts on.
        argument, result: The values of its invocation and completion.
        error: For a failed call, its error up to the first colon; otherwise "".
        process: The client process that invoked it.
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
        """Whether it succeeded."""
        return self.status == OK

    @property
    def indeterminate(self) -> bool:
        """Whether its outcome is unknown."""
        return self.status == INFO

    def failed_with(self, error: str) -> bool:
        """Whether it failed with this error, such as "empty" or "held"."""
        return self.status == FAIL and self.error == error


def iterate_calls(history: History) -> Iterator[Call]:
    """Yield every client operation, in order of invocation."""
    return chain.from_iterable(_build_chunks(history))


def group_by_key(history: History, fs: frozenset[str] | None = None) -> dict[Hashable, list[Call]]:
    """Group the calls by the token of their key. `fs` selects functions; None selects all."""
    calls_by_code: dict[int, list[Call]] = {}
    for key_code, call in zip(history.operations.key.tolist(), iterate_calls(history), strict=True):
        if fs is None or call.f in fs:
            calls_by_code.setdefault(key_code, []).append(call)
    return {to_token(calls[0].key): calls for calls in calls_by_code.values()}


def reject_unknown_functions(operations: Operations, model: str, fs: Sequence[str]) -> None:
    """Raise `HistoryError` if an operation has none of the functions `fs` of the named model."""
    for code, f in enumerate(operations.fs):
        if f in fs:
            continue
        rows = np.flatnonzero(operations.f == code)
        if len(rows):
            first = operations.invoke[rows[0]]
            raise HistoryError(f"Event {first} calls {f!r}; the model {model} has {', '.join(fs)}.")


def _build_chunks(history: History) -> Iterator[Sequence[Call]]:
    """Build the calls in chunks, since converting whole columns to Python integers takes much memory."""
    rows = history.operations
    columns = (rows.invoke, rows.response, rows.status, rows.f, rows.key, rows.argument, rows.result, rows.process)
    # The last five columns hold codes, which are indices into these tables.
    fs = rows.fs
    keys = rows.keys
    values = list(rows.values)
    names = rows.names
    for start in range(0, len(rows), _CHUNK_ROWS):
        check_deadline()
        chunk = slice(start, start + _CHUNK_ROWS)
        fields = [column[chunk].tolist() for column in columns]
        errors = _list_error_codes(rows, chunk)
        # This runs once per operation, and positional arguments are faster than keywords.
        yield [
            Call(invoke, response, status, fs[f], keys[key], values[argument], values[result], error, names[process])
            for invoke, response, status, f, key, argument, result, process, error in zip(*fields, errors, strict=True)
        ]


def _list_error_codes(rows: Operations, chunk: slice) -> list[str]:
    """List the error of each failed call up to its first colon, and "" for the other calls."""
    failed = rows.status[chunk] == FAIL
    if rows.error is not None:
        codes = [_truncate_at_colon(error) for error in rows.errors]
        error_indices = np.where(failed, rows.error[chunk], 0)  # entry 0 of the table is "no error"
        return [codes[index] for index in error_indices.tolist()]

    # There is no column of errors, so look up the event of each failure.
    codes = [""] * len(failed)
    completions = rows.completion[chunk]
    for index in np.flatnonzero(failed).tolist():
        completion = rows.events[int(completions[index])]
        codes[index] = _truncate_at_colon(completion.error)
    return codes


def _truncate_at_colon(error: str | None) -> str:
    return (error or "").partition(":")[0]


def is_marked_final(history: History, read: Call) -> bool:
    """Whether either event of a read is marked `final?`."""
    if history.events[read.invoke].final:
        return True
    return read.response != NEVER and history.events[read.response].final


def find_earliest_ends(calls: Sequence[Call]) -> list[Call]:
    """For each position i, find the call that ends first among `calls[i:]`."""
    earliest = list(calls)
    for index in reversed(range(len(earliest) - 1)):
        if earliest[index + 1].response < earliest[index].response:
            earliest[index] = earliest[index + 1]
    return earliest


def select_anomalies(anomalies: list[Anomaly]) -> tuple[Anomaly, ...]:
    """Select the examples for a verdict: the earliest, by decisive operation."""
    return select_examples(sorted(anomalies, key=lambda anomaly: anomaly.decisive_op or 0))
