"""Refutes registers with repeated values by the real-time order alone, without a search.

A step that saw v between the events c and r needs some write of v that was invoked before r, and that no definite write
X of another value follows entirely before c. With

    P = the latest response of the writes of v invoked before r
    Q = the latest invocation of the definite writes that responded before c

P < Q refutes it: all those writes of v had ended before X began, and X had ended before the step began. (If X wrote v
itself, P is at least its response.) The same argument limits the states that are possible at an event. It holds for any
number of indeterminate steps, takes O(n log n), and decides most invalid histories immediately. A history that it does
not refute may still be invalid.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.register import CAS, NO_STEP, NO_VALUE, READ, RegisterColumns, RegisterSteps
from splitbrain.history.operations import NEVER

_BEFORE_ALL = -2
"""P of a value that was never written. It is below -1, the event at which the write of the initial value ends."""
Numbers = NDArray[np.int64]


@dataclass(frozen=True)
class Stale:
    """`step` saw a value that `overwrite` had certainly replaced; None: no client had begun to write it."""

    step: int
    overwrite: int | None


def find_first_stale(register: RegisterSteps) -> Stale | None:
    """The stale step with the earliest response, or None."""
    # int64, shape (steps,). A cas 1→2 from event 3 to event 6 has the row CAS, 1, 2, 3, 6.
    kind = np.array(register.kind)
    expected = np.array(register.expected)
    produced = np.array(register.produced)
    invoke = np.array(register.invoke)
    response = np.array(register.response)

    definite = response != NEVER
    readers = np.flatnonzero(((kind == READ) | (kind == CAS)) & definite)
    if not len(readers):
        return None
    after_all = int(max(invoke[-1], response[definite].max())) + 1
    response = np.minimum(response, after_all)  # replaces NEVER, so that responses fit into sort keys
    writes = np.flatnonzero(produced != NO_VALUE)

    # P, for each reader. The initial value counts as a write that begins at event -2 and ends at -1.
    by_value = _WritesByValue(
        values=np.append(register.initial, produced[writes]),
        invoke=np.append(-2, invoke[writes]),
        response=np.append(-1, response[writes]),
        span=after_all + 3,
    )
    last_written = by_value.latest_response(expected[readers], response[readers])

    # Q, for each reader; -1 if no write had responded when it began.
    completed = writes[definite[writes]]
    completed = completed[np.argsort(response[completed])]
    completed_before = np.searchsorted(response[completed], invoke[readers])
    overwritten = np.maximum.accumulate(np.append(-1, invoke[completed]))[completed_before]

    wrong = np.flatnonzero(last_written < overwritten)  # includes unwritten values, whose P is _BEFORE_ALL
    if not len(wrong):
        return None
    first = int(wrong[np.argmin(response[readers[wrong]])])
    step = int(readers[first])
    if last_written[first] == _BEFORE_ALL:
        return Stale(step=step, overwrite=None)
    return Stale(step=step, overwrite=int(np.searchsorted(invoke, overwritten[first])))


class _WritesByValue:
    """The writes of a register, sorted by value and then by invocation.

    The arrays are int64 of shape (writes,). `span` is the number of events, counted from -2. With a span of 10, for the
    initial value 0 and two writes of 1, from event 0 to 6 and from 4 to 5:

        values     0     1     1
        keys       0     12    16      value * span + invocation + 2
        so_far     -1    6     6       the latest response of the writes of this value, up to this one
    """

    def __init__(self, values: Numbers, invoke: Numbers, response: Numbers, span: int) -> None:
        self.span = span
        keys = values * span + invoke + 2
        order = np.argsort(keys)
        self.values = values[order]
        self.keys = keys[order]
        # The offset makes the running maximum restart at each value.
        offset = self.values * span
        self.so_far = np.maximum.accumulate(offset + response[order]) - offset

    def latest_response(self, value: Numbers, event: Numbers) -> Numbers:
        """For each value, the latest response of its writes that were invoked before its event, or _BEFORE_ALL."""
        index = np.searchsorted(self.keys, value * self.span + event + 2) - 1  # the last key before these two
        is_written = (index >= 0) & (self.values[index] == value)
        return np.where(is_written, self.so_far[index], _BEFORE_ALL)


def find_possible_states(register: RegisterSteps, event: int) -> tuple[int, ...]:
    """A superset of the states that the register may be in just before an event."""
    latest = {register.initial: -1}  # value → the latest response of its writes so far
    overwrites: dict[int, int] = {}  # value → the latest invocation of its writes that had responded
    for step, value in enumerate(register.produced):
        if register.invoke[step] >= event:
            break
        if value == NO_VALUE:
            continue
        end = register.response[step]
        latest[value] = max(latest.get(value, _BEFORE_ALL), end)
        if end < event:
            overwrites[value] = register.invoke[step]
    # Only a write of another value rules a value out. Of the two values written last, at least one is another.
    newest_two = sorted(overwrites.items(), key=lambda item: -item[1])[:2]

    def possible(value: int, end: int) -> bool:
        return all(other == value or end >= start for other, start in newest_two)

    return tuple(value for value, end in latest.items() if possible(value, end))


def find_possible_states_in_columns(columns: RegisterColumns, register_id: int, event: int) -> tuple[int, ...]:
    """Like `find_possible_states`, but without converting the register's columns to lists."""
    rows = columns.rows(register_id)
    invoke = columns.operations.invoke[rows]
    rows = rows[: int(np.searchsorted(invoke, event))]
    rows = rows[(columns.produced[rows] != NO_VALUE) & (columns.kind[rows] != NO_STEP)]
    # int64, shape (writes + 1,): the value and the response of each write. The last row is the initial value, and -1.
    values = np.append(columns.produced[rows], columns.initial)
    ends = np.append(columns.operations.response[rows], -1)
    completed = np.flatnonzero(ends[:-1] < event)
    possible = np.ones(len(values), dtype=np.bool_)
    for _ in range(2):  # the two values written last, as in `find_possible_states`
        if len(completed):
            newest = completed[-1]
            possible &= (values == values[newest]) | (ends >= columns.operations.invoke[rows[newest]])
            completed = completed[values[completed] != values[newest]]
    return tuple(np.unique(values[possible]).tolist())
