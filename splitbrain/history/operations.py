"""The client operations of a history as NumPy columns, with one row per invocation and codes instead of values.

Events are ordered by their index in the history. An operation without a definite outcome has the response `NEVER`, so
`response[a] < invoke[b]` says for any two operations whether a precedes b in real time.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from types import NoneType
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.history.op import NEMESIS, Op, encode_canonical

UNKNOWN_NODE: Final = 0
"""The code in `Operations.node` of an operation whose client does not report which node responded."""
NEVER: Final = np.iinfo(np.int64).max
OK = 0
FAIL = 1
INFO = 2
_STATUS_BY_TYPE: Final = {"ok": OK, "fail": FAIL, "info": INFO, "invoke": INFO}


class Interner:
    """Assigns a small integer code to each distinct JSON value, in order of first appearance. Code 0 is null."""

    def __init__(self) -> None:
        self.values: list[Any] = [None]
        self._codes: dict[Any, int] = {None: 0}

    def code(self, value: Any) -> int:
        """Return the code of a value. 1, 1.0 and true are three different values."""
        token = self.token(value)
        code = self._codes.get(token)
        if code is None:
            code = len(self.values)
            self._codes[token] = code
            self.values.append(value)
        return code

    def codes(self, values: Sequence[Any]) -> Iterable[int]:
        """Return the code of each value. This is several times as fast as `code` if the values are their own tokens."""
        if not set(map(type, values)) <= {str, int, NoneType}:
            return map(self.code, values)
        new = [value for value in dict.fromkeys(values) if value not in self._codes]
        self._codes.update(zip(new, count(len(self.values))))
        self.values += new
        return map(self._codes.__getitem__, values)

    @staticmethod
    def token(value: Any) -> Any:
        """Return a hashable key that is equal for equal JSON values, whatever the order of their fields."""
        kind = type(value)
        if kind is str or kind is int or value is None:
            return value
        return kind.__name__, encode_canonical(value)


@dataclass(frozen=True)
class Operations:
    """Columns of the shape (operations,), ordered by `invoke`.

    For a write of 5 that succeeds, a read that times out, and a read that is still pending at the end:

        invoke       [0,   1,       4]
        completion   [2,   3,      -1]
        response     [2,   NEVER,   NEVER]
        status       [OK,  INFO,    INFO]
        f            [1,   2,       2]          fs = [None, "write", "read"]
        argument     [1,   0,       0]          values = [None, 5]

    Attributes:
        invoke: The index of the invocation.
        response: The index of an `ok` or a `fail`; NEVER for an `info`, and if there is no completion.
        completion: The index of the completion, also of an `info`; -1 if there is none.
        status: OK, FAIL or INFO. An operation without a completion counts as INFO.
        process, session, node: Codes into `names`. The session defaults to the process; the node is the one that
            responded.
        f: A code into `fs`.
        key: A code into `keys`.
        argument: The value of the invocation, as a code into `values`.
        result: Likewise the value of the completion, or the invocation's value if there is no completion.
        generation, log_index: The version in the completion; -1 if it has none.
        invoke_ns, response_ns: The times of the two events; -1 if unknown.
        events: All events of the history, for explanations.
        error: The error of the completion, as a code into `errors`; 0 for none. If the whole column is None, look in
            `events`.
        is_read: The result of `access.find_reads`, if the reader knows it. That saves decoding every transaction.
    """

    invoke: NDArray[np.int64]
    response: NDArray[np.int64]
    completion: NDArray[np.int64]
    status: NDArray[np.uint8]
    process: NDArray[np.int32]
    session: NDArray[np.int32]
    node: NDArray[np.int32]
    f: NDArray[np.int16]
    key: NDArray[np.int32]
    argument: NDArray[np.int32]
    result: NDArray[np.int32]
    generation: NDArray[np.int64]
    log_index: NDArray[np.int64]
    invoke_ns: NDArray[np.int64]
    response_ns: NDArray[np.int64]
    fs: list[str]
    keys: list[Any]
    values: Sequence[Any]
    names: list[Any]
    events: Sequence[Op]
    error: NDArray[np.int32] | None = None
    errors: Sequence[Any] = ()
    is_read: NDArray[np.bool_] | None = None

    def __len__(self) -> int:
        return len(self.invoke)

    def find_invoked(self, first_index: int, last_index: int) -> slice:
        """Return the rows that were invoked from one event to another, inclusive."""
        return slice(int(self.invoke.searchsorted(first_index)), int(self.invoke.searchsorted(last_index, "right")))

    def find_rows_by_key(self, keys: Iterable[Any], rows_max: int) -> Iterator[list[int]]:
        """Yield the rows of each distinct key, up to `rows_max` rows in all."""
        codes = {Interner.token(key): code for code, key in enumerate(self.keys)}
        rows_left = rows_max
        for token in dict.fromkeys(map(Interner.token, keys)):
            check_deadline()
            rows = np.flatnonzero(self.key == codes[token]).tolist() if token in codes else []
            rows_left -= len(rows)
            if rows_left < 0:
                return
            yield rows

    def count_overlaps(self, ends: NDArray[np.int64], intervals: Sequence[tuple[int, int]]) -> NDArray[np.intp]:
        """Count for each row the intervals that it overlaps.

        Args:
            ends: The event at which each row ends.
            intervals: The first and the last event of each.
        """
        begun = np.sort([first for first, _ in intervals]).searchsorted(ends, "right")
        ended_before = np.sort([last for _, last in intervals]).searchsorted(self.invoke)
        return begun - ended_before

    def function_codes(self) -> list[int]:
        """List the codes in `f` that occur, in ascending order. `fs` may also name functions of the nemesis."""
        codes: list[int] = np.flatnonzero(np.bincount(self.f)).tolist()
        return codes

    def functions(self) -> set[str]:
        """The functions that occur."""
        return {self.fs[code] for code in self.function_codes()}


def pair(events: Sequence[Op]) -> Operations:
    """Pair invocations with completions by process; fault events are left out.

    A completion without an invocation is ignored here: the reader rejects such files.
    """
    calls, ends = _pair_events(events)
    names = Interner()
    keys = Interner()
    values = Interner()
    fs = Interner()
    errors = Interner()

    def column(numbers: Iterable[int], dtype: Any) -> Any:
        check_deadline()
        return np.fromiter(numbers, dtype=dtype, count=len(calls))

    def find_session(op: Op) -> Any:
        return op.process if op.session is None else op.session

    return Operations(
        invoke=column((call.index for call in calls), np.int64),
        response=column((end.index if end.type in ("ok", "fail") else NEVER for end in ends), np.int64),
        completion=column((-1 if end.type == "invoke" else end.index for end in ends), np.int64),
        status=column((_STATUS_BY_TYPE[end.type] for end in ends), np.uint8),
        process=column(names.codes([call.process for call in calls]), np.int32),
        session=column(names.codes([find_session(call) for call in calls]), np.int32),
        node=column(names.codes([end.node for end in ends]), np.int32),
        f=column(fs.codes([call.f for call in calls]), np.int16),
        key=column(keys.codes([call.key for call in calls]), np.int32),
        argument=column(values.codes([call.value for call in calls]), np.int32),
        result=column(values.codes([end.value for end in ends]), np.int32),
        generation=column((end.version[0] if end.version else -1 for end in ends), np.int64),
        log_index=column((end.version[1] if end.version else -1 for end in ends), np.int64),
        invoke_ns=column((-1 if call.time is None else call.time for call in calls), np.int64),
        response_ns=column((-1 if end.type == "invoke" or end.time is None else end.time for end in ends), np.int64),
        fs=fs.values,
        keys=keys.values,
        values=values.values,
        names=names.values,
        events=events,
        error=column(errors.codes([end.error for end in ends]), np.int32),
        errors=errors.values,
    )


def _pair_events(events: Sequence[Op]) -> tuple[list[Op], list[Op]]:
    """Return the invocations, and the last event of each operation: its completion, or else the invocation again."""
    calls: list[Op] = []
    ends: list[Op] = []
    pending: dict[int | str, int] = {}  # by process, the row of its operation
    for op in with_deadline_checks(events):
        if op.process == NEMESIS:
            continue
        if op.type == "invoke":
            pending[op.process] = len(calls)
            calls.append(op)
            ends.append(op)
        elif op.process in pending:
            ends[pending.pop(op.process)] = op
    return calls, ends
