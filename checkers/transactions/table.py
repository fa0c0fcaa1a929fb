"""Stores the transactions of a history as flat NumPy columns, so that millions of them fit in memory.

    table.step_key[table.step_f == APPEND]        the key of every append

A single read, append or write counts as a transaction of one step. Range and predicate reads become single reads (see
`scans`). A failed or indeterminate transaction has the writes of its invocation, and no reads.

Keys are numbered in order of first appearance. So are values, unless all of them are integers, which are then their own
codes. 1, 1.0 and true are three different values.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain, compress
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.transactions.scans import expand_scans
from splitbrain.history import History
from splitbrain.history.operations import OK
from splitbrain.history.scans import SCANS

READ = 0
APPEND = 1
WRITE = 2
FUNCTIONS: Final = {"r": READ, "append": APPEND, "w": WRITE}
SINGLE_STEPS: Final = {"read": "r", "append": "append", "write": "w"}
"""The operations that count as a transaction of one step, each with the function of that step."""
HUGE: Final = 1 << 62
"""An integer of this size cannot be its own code: the difference of two codes must fit in int64."""
NULL: Final = np.iinfo(np.int64).min
"""The code of null, of a list, and of nothing."""
UNUSED: Final = NULL + 1
"""The code of a value that is in no step."""
NO_LIST: Final = -1
"""The length of a value that is neither a list nor null."""
# What a step's value is.
_NOTHING = 0
_NUMBER = 1
_LIST = 2
_KINDS: Final[dict[type, int]] = {type(None): _NOTHING, int: _NUMBER, list: _LIST}
Ints = NDArray[np.int64]
Mask = NDArray[np.bool_]


def concat_ranges(starts: Ints, lengths: Ints) -> Ints:
    """Concatenate ranges: starts [10, 20] with lengths [2, 3] give [10, 11, 20, 21, 22]."""
    total = lengths.sum()
    return np.repeat(starts - find_offsets(lengths), lengths) + np.arange(total)


def find_offsets(lengths: NDArray[Any]) -> Ints:
    """Return where slices begin if they are laid end to end: the lengths [2, 3, 1] give [0, 2, 5]."""
    offsets: Ints = np.cumsum(lengths, dtype=np.int64) - lengths
    return offsets


def mark_run_starts(values: NDArray[Any]) -> Mask:
    """Mark the first of each run of equal values: [4, 4, 7, 4] gives [True, False, True, True]."""
    is_first = np.ones(len(values), bool)
    is_first[1:] = values[1:] != values[:-1]
    return is_first


class Numbering(dict[Any, int]):
    """Numbers its keys in order of first lookup."""

    def __missing__(self, key: Any) -> int:
        code = len(self)
        self[key] = code
        return code


@dataclass(frozen=True, eq=False)
class TransactionTable:
    """The transactions in order of invocation, and their steps in the same order.

    A transaction is named by its *row*, and a step by its index in the step columns. Two transactions as an example:

                    row 0                   row 1
                    append x 5   w y 1      r x → [4, 5]   r y → 1
        step_txn    0            0          1              1
        step_f      APPEND       WRITE      READ           READ
        step_key    0            1          0              1             keys = ["x", "y"]
        step_value  5            1          NULL           1
        step_from   0            0          0              2             elements = [4, 5]
        step_len    NO_LIST      NO_LIST    2              NO_LIST

    Attributes:
        invoke, response: int64 (transactions,), event indices, as in `Operations`.
        status: uint8 (transactions,), OK, FAIL or INFO.
        process, session: int32 (transactions,), codes. `names` has the name of each process.
        step_txn: int32 (steps,), the row of the step's transaction.
        step_f: uint8 (steps,), READ, APPEND or WRITE.
        step_key: int32 (steps,), a code into `keys`.
        step_value: int64 (steps,), the code of the value that was written or read; NULL if a list was read.
        step_from, step_len: int64 and int32 (steps,), the slice of `elements` that a step read. Null has length 0.
        elements: int64, the codes of the elements of all lists that were read.
        values: The values by code; None if every value is its own code.
        why_not: Why the history cannot be checked, or "".
        step_place: int32 (steps,), the position in the transaction before scans were expanded; None without scans.
        scans: The range and predicate reads, by row and position.
    """

    invoke: Ints
    response: Ints
    status: NDArray[np.uint8]
    process: NDArray[np.int32]
    session: NDArray[np.int32]
    names: Sequence[Any]
    step_txn: NDArray[np.int32]
    step_f: NDArray[np.uint8]
    step_key: NDArray[np.int32]
    step_value: Ints
    step_from: Ints
    step_len: NDArray[np.int32]
    elements: Ints
    keys: Sequence[Any]
    values: Sequence[Any] | None
    why_not: str = ""
    step_place: NDArray[np.int32] | None = None
    scans: Mapping[tuple[int, int], Sequence[Any]] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.invoke)

    def places(self, steps: Ints) -> Ints:
        """Return the original positions of steps within their acknowledged transactions."""
        if self.step_place is not None:
            return self.step_place[steps].astype(np.int64)
        return steps - np.searchsorted(self.step_txn, self.step_txn[steps])

    def scan_of(self, step: int) -> Sequence[Any] | None:
        """Return the scan that a read was expanded from, or None."""
        if self.step_place is None:
            return None
        return self.scans.get((int(self.step_txn[step]), int(self.step_place[step])))

    def subject_of(self, key: Any) -> tuple[Any, Sequence[Any] | None]:
        """Return the key and the predicate of a companion (see `scans`). For any other key, return it and None."""
        if self.scans and isinstance(key, dict):  # with scans, the history's own keys are strings or numbers
            return key["key"], key["is"]
        return key, None

    def is_absence(self, step: int) -> bool:
        """Whether a read says that a key was not in a range, or did not pass a predicate."""
        if self.scan_of(step) is None:
            return False
        if self.step_value[step] == NULL:
            return True
        _, predicate = self.subject_of(self.keys[self.step_key[step]])
        return predicate is not None

    def decode(self, code: int) -> Any:
        """Return the value that a code stands for."""
        if code == NULL:
            return None
        if self.values is None:
            return int(code)
        return self.values[code]

    def encode(self, value: Any, *, in_list: bool = False) -> int:
        """Return the code of a value. One that no step has may get UNUSED. Null is an ordinary value only in a list."""
        if value is None and not in_list:
            return NULL
        if self.values is not None:
            return self._codes.get(to_token(value), UNUSED)
        if type(value) is int and abs(value) < HUGE:
            return value
        return UNUSED

    @cached_property
    def _codes(self) -> dict[Any, int]:
        return {to_token(value): code for code, value in enumerate(self.values or ())}

    def list_at(self, step: int) -> list[Any]:
        """Return the list that a step read."""
        start = int(self.step_from[step])
        length = max(0, int(self.step_len[step]))
        return [self.decode(code) for code in self.elements[start : start + length].tolist()]

    def list_elements(self, reads: Ints) -> tuple[Ints, Ints]:
        """Concatenate the lists that some steps read. Return the step that read each element, and its code."""
        lengths = self.step_len[reads].astype(np.int64)
        return np.repeat(reads, lengths), self.elements[concat_ranges(self.step_from[reads], lengths)]


@dataclass
class StepColumns:
    """The steps of a batch of transactions. Most columns are like the step columns of `TransactionTable`.

    Attributes:
        counts: int32 (transactions,), the number of steps in each.
        start: int64 (steps,), the offset of each list in `elements`; None if the lists are consecutive.
        list_keys: The keys from which a list was read. The other columns don't distinguish an empty list from null.
    """

    counts: NDArray[np.int32]
    f: NDArray[np.uint8]
    key: NDArray[np.int32]
    value: Ints
    length: NDArray[np.int32]
    elements: Ints
    start: Ints | None = None
    list_keys: frozenset[int] = frozenset()

    @classmethod
    def of(cls, transactions: Sequence[Sequence[Sequence[Any]]], key_codes: Mapping[Any, int]) -> StepColumns:
        """Flatten steps whose keys are strings or integers, and whose values are null, integers or lists.

        Raises:
            KeyError, ValueError: A step has another form.
        """
        # `map`, `compress` and `fromiter` keep the loops over millions of steps out of the interpreter.
        steps = list(chain.from_iterable(transactions))
        functions, keys, values = zip(*steps, strict=True) if steps else ((), (), ())
        f = np.fromiter(map(FUNCTIONS.__getitem__, functions), np.uint8, len(steps))
        key = np.fromiter(map(key_codes.__getitem__, keys), np.int32, len(steps))
        kinds = np.fromiter(map(_KINDS.__getitem__, map(type, values)), np.uint8, len(steps))

        is_number = kinds == _NUMBER
        value = np.full(len(steps), NULL)
        value[is_number] = np.fromiter(compress(values, is_number.tolist()), np.int64, np.count_nonzero(is_number))

        is_list = kinds == _LIST
        lists = list(compress(values, is_list.tolist()))
        length = np.where(is_number, np.int32(NO_LIST), np.int32(0))
        length[is_list] = np.fromiter(map(len, lists), np.int32, len(lists))
        element_count = int(length[is_list].sum(dtype=np.int64))
        return cls(
            counts=np.fromiter(map(len, transactions), np.int32, len(transactions)),
            f=f,
            key=key,
            value=value,
            length=length,
            elements=np.fromiter(chain.from_iterable(lists), np.int64, element_count),
            list_keys=frozenset(key[is_list].tolist()),
        )


@dataclass
class TransactionColumns:
    """The process and the times of each transaction: columns as in `TransactionTable`."""

    invoke: Ints
    response: Ints
    status: NDArray[np.uint8]
    process: NDArray[np.int32]
    session: NDArray[np.int32]
    names: Sequence[Any] = field(repr=False)


def build_table(
    transactions: TransactionColumns,
    steps: StepColumns,
    keys: Sequence[Any],
    values: Sequence[Any] | None = None,
    why_not: str = "",
    places: Sequence[int] | None = None,
    scans: Mapping[tuple[int, int], Sequence[Any]] | None = None,
) -> TransactionTable:
    """Build the table, dropping the reads of transactions that were not acknowledged.

    Args:
        transactions, steps: Both in order of invocation.
        keys, values, why_not, scans: As in `TransactionTable`.
        places: `step_place` for each of `steps`.
    """
    step_txn = np.repeat(np.arange(len(steps.counts), dtype=np.int32), steps.counts)
    is_kept = (steps.f != READ) | (transactions.status[step_txn] == OK)
    step_from = steps.start
    if step_from is None:
        step_from = find_offsets(np.maximum(steps.length, 0))
    step_place = None
    if places is not None:
        step_place = np.array(places, np.int32)[is_kept]
    return TransactionTable(
        invoke=transactions.invoke,
        response=transactions.response,
        status=transactions.status,
        process=transactions.process,
        session=transactions.session,
        names=transactions.names,
        step_txn=step_txn[is_kept],
        step_f=steps.f[is_kept],
        step_key=steps.key[is_kept],
        step_value=steps.value[is_kept],
        step_from=step_from[is_kept],
        step_len=steps.length[is_kept],
        elements=steps.elements,
        keys=keys,
        values=values,
        why_not=why_not,
        step_place=step_place,
        scans=scans or {},
    )


def tabulate_history(history: History) -> TransactionTable:
    """Build the table of all transactions, and of all single reads, appends and writes."""
    operations = history.operations
    wanted_fs = [code for code, name in enumerate(operations.fs) if name == "txn" or name in SINGLE_STEPS]
    rows = np.flatnonzero(np.isin(operations.f, wanted_fs))
    transactions = TransactionColumns(
        invoke=operations.invoke[rows],
        response=operations.response[rows],
        status=operations.status[rows],
        process=operations.process[rows],
        session=operations.session[rows],
        names=operations.names,
    )

    # The steps of an acknowledged transaction are in its result. For the others, only the invocation is known.
    value_codes = np.where(transactions.status == OK, operations.result[rows], operations.argument[rows])
    all_values = list(operations.values)
    steps_by_txn: list[Any] = [all_values[code] for code in value_codes.tolist()]
    if any(operations.fs[code] != "txn" for code in wanted_fs):
        for txn, (f, key) in enumerate(zip(operations.f[rows].tolist(), operations.key[rows].tolist(), strict=True)):
            step_f = SINGLE_STEPS.get(operations.fs[f])
            if step_f is not None:
                steps_by_txn[txn] = [[step_f, operations.keys[key], steps_by_txn[txn]]]

    why_not = ""
    for txn, steps in enumerate(steps_by_txn):
        if not _is_well_formed(steps):
            why_not = why_not or f"event {transactions.invoke[txn]} is not a list of steps"
            steps_by_txn[txn] = []

    expansion = expand_scans(steps_by_txn, history.header.initial)
    keys, values, columns = _encode_steps(expansion.steps)
    return build_table(
        transactions,
        columns,
        keys=keys,
        values=values,
        why_not=why_not or expansion.why_not,
        places=expansion.places,
        scans=expansion.scans,
    )


def _is_well_formed(steps: Any) -> bool:
    """Whether each step is [function, key], [function, key, value] or [scan, query, rows]."""
    if not isinstance(steps, list | tuple):
        return False
    for step in steps:
        if not isinstance(step, list | tuple) or len(step) not in (2, 3) or type(step[0]) is not str:
            return False
        if step[0] not in FUNCTIONS and not (step[0] in SCANS and len(step) == 3):
            return False
    return True


def _encode_steps(steps_by_txn: Sequence[Sequence[Sequence[Any]]]) -> tuple[list[Any], list[Any] | None, StepColumns]:
    """Return the keys by code, the values by code (None if each is its own code), and the columns."""
    key_codes = Numbering()
    keys: list[Any] = []
    registers: set[int] = set()
    encoded: list[list[list[Any]]] = []  # each step as [function, key code, value]
    for steps in steps_by_txn:
        encoded_steps = []
        for step in steps:
            key = key_codes[to_token(step[1])]
            if key == len(keys):
                keys.append(step[1])
            if step[0] == "w":
                registers.add(key)
            value = step[2] if len(step) > 2 else None
            encoded_steps.append([step[0], key, value])
        encoded.append(encoded_steps)
    values = _encode_values(list(chain.from_iterable(encoded)), registers)
    already_encoded = {key: key for key in range(len(keys))}
    return keys, values, StepColumns.of(encoded, already_encoded)


def _encode_values(steps: list[list[Any]], registers: set[int]) -> list[Any] | None:
    """Replace the values of steps by codes, in place. Return the values by code, or None if each is its own code."""
    # Only a read of an appended list has elements. Any other list is one value, and is wrapped in a tuple to say so.
    for step in steps:
        f, key, value = step
        if isinstance(value, list | tuple):
            has_elements = f == "r" and key not in registers
            step[2] = list(value) if has_elements else (value,)
    if _are_own_codes([value for _, _, value in steps]):
        return None

    codes = Numbering()
    values: list[Any] = []

    def encode(value: Any) -> int:
        code = codes[to_token(value)]
        if code == len(values):
            values.append(value)
        return code

    for step in steps:
        value = step[2]
        if type(value) is list:
            step[2] = [encode(element) for element in value]
        elif type(value) is tuple:
            step[2] = encode(list(value[0]))
        elif value is not None:
            step[2] = encode(value)
    return values


def _are_own_codes(values: list[Any]) -> bool:
    """Whether each value is null, an integer that is not HUGE, or a list of such integers."""
    lists = [value for value in values if type(value) is list]
    scalars = [value for value in values if type(value) is not list and value is not None]

    def iterate_numbers() -> Iterator[Any]:
        return chain(scalars, chain.from_iterable(lists))  # a copy of all elements would be large

    if not set(map(type, iterate_numbers())) <= {int}:
        return False
    return max(map(abs, iterate_numbers()), default=0) < HUGE
