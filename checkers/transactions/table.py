"""Stores the transactions of a history as flat NumPy columns, so that millions of them fit in memory.

    table.micro_op_key[table.micro_op_f == APPEND]        the key of every append

A single read, append or write counts as a transaction of one micro-op. Range and predicate reads become single reads
(see `scans`). A failed or indeterminate transaction has the writes of its invocation, and no reads.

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
SINGLE_MICRO_OPS: Final = {"read": "r", "append": "append", "write": "w"}
"""The operations that count as a transaction of one micro-op, each with the function of that micro-op."""
INLINE_LIMIT: Final = 1 << 62
"""An integer of this size cannot be its own code: the difference of two codes must fit in int64."""
NULL: Final = np.iinfo(np.int64).min
"""The code of null, of a list, and of nothing."""
UNUSED: Final = NULL + 1
"""The code of a value that is in no micro-op."""
NO_LIST: Final = -1
"""The length of a value that is neither a list nor null."""
# The types of a micro-op's value.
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
    """The transactions in order of invocation, and their micro-ops in the same order.

    A transaction is named by its *row*, and a micro-op by its index in the micro-op columns. Two transactions as an
    example:

                        row 0                   row 1
                        append x 5   w y 1      r x → [4, 5]   r y → 1
        micro_op_txn    0            0          1              1
        micro_op_f      APPEND       WRITE      READ           READ
        micro_op_key    0            1          0              1             keys = ["x", "y"]
        micro_op_value  5            1          NULL           1
        micro_op_from   0            0          0              2             elements = [4, 5]
        micro_op_len    NO_LIST      NO_LIST    2              NO_LIST

    Attributes:
        invoke, response: int64 (transactions,), event indices, as in `Operations`.
        status: uint8 (transactions,), OK, FAIL or INFO.
        process, session: int32 (transactions,), codes. `names` has the name of each process.
        micro_op_txn: int32 (micro_ops,), the row of the micro-op's transaction.
        micro_op_f: uint8 (micro_ops,), READ, APPEND or WRITE.
        micro_op_key: int32 (micro_ops,), a code into `keys`.
        micro_op_value: int64 (micro_ops,), the code of the value that was written or read; NULL if a list was read.
        micro_op_from, micro_op_len: int64 and int32 (micro_ops,), the slice of `elements` that a micro-op read. Null
            has length 0.
        elements: int64, the codes of the elements of all lists that were read.
        values: The values by code; None if every value is its own code.
        micro_op_place: int32 (micro_ops,), the position in the transaction before scans were expanded; None without
            scans.
        scans: The range and predicate reads, by row and position.
    """

    invoke: Ints
    response: Ints
    status: NDArray[np.uint8]
    process: NDArray[np.int32]
    session: NDArray[np.int32]
    names: Sequence[Any]
    micro_op_txn: NDArray[np.int32]
    micro_op_f: NDArray[np.uint8]
    micro_op_key: NDArray[np.int32]
    micro_op_value: Ints
    micro_op_from: Ints
    micro_op_len: NDArray[np.int32]
    elements: Ints
    keys: Sequence[Any]
    values: Sequence[Any] | None
    why_inconclusive: str = ""
    micro_op_place: NDArray[np.int32] | None = None
    scans: Mapping[tuple[int, int], Sequence[Any]] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.invoke)

    def places(self, micro_ops: Ints) -> Ints:
        """Return the original positions of micro-ops within their acknowledged transactions."""
        if self.micro_op_place is not None:
            return self.micro_op_place[micro_ops].astype(np.int64)
        return micro_ops - np.searchsorted(self.micro_op_txn, self.micro_op_txn[micro_ops])

    def scan_of(self, micro_op: int) -> Sequence[Any] | None:
        """Return the scan that a read was expanded from, or None."""
        if self.micro_op_place is None:
            return None
        return self.scans.get((int(self.micro_op_txn[micro_op]), int(self.micro_op_place[micro_op])))

    def subject_of(self, key: Any) -> tuple[Any, Sequence[Any] | None]:
        """Return the key and the predicate of a virtual key (see `scans`). For any other key, return it and None."""
        if self.scans and isinstance(key, dict):  # with scans, the history's own keys are strings or numbers
            return key["key"], key["is"]
        return key, None

    def is_absence(self, micro_op: int) -> bool:
        """Whether a read says that a key was not in a range, or did not pass a predicate."""
        if self.scan_of(micro_op) is None:
            return False
        if self.micro_op_value[micro_op] == NULL:
            return True
        _, predicate = self.subject_of(self.keys[self.micro_op_key[micro_op]])
        return predicate is not None

    def decode(self, code: int) -> Any:
        """Return the value that a code stands for."""
        if code == NULL:
            return None
        if self.values is None:
            return int(code)
        return self.values[code]

    def encode(self, value: Any, *, in_list: bool = False) -> int:
        """Return the code of a value. An unknown one may get UNUSED. Null is an ordinary value only in a list."""
        if value is None and not in_list:
            return NULL
        if self.values is not None:
            return self._codes.get(to_token(value), UNUSED)
        if type(value) is int and abs(value) < INLINE_LIMIT:
            return value
        return UNUSED

    @cached_property
    def _codes(self) -> dict[Any, int]:
        return {to_token(value): code for code, value in enumerate(self.values or ())}

    def list_at(self, micro_op: int) -> list[Any]:
        """Return the list that a micro-op read."""
        return [self.decode(code) for code in self.codes_at(micro_op)]

    def codes_at(self, micro_op: int) -> list[int]:
        """Return the codes of the elements that a micro-op read."""
        start = int(self.micro_op_from[micro_op])
        length = max(0, int(self.micro_op_len[micro_op]))
        codes: list[int] = self.elements[start : start + length].tolist()
        return codes

    def list_elements(self, reads: Ints) -> tuple[Ints, Ints]:
        """Concatenate the lists that some micro-ops read. Return the micro-op that read each element, and its code."""
        lengths = self.micro_op_len[reads].astype(np.int64)
        return np.repeat(reads, lengths), self.elements[concat_ranges(self.micro_op_from[reads], lengths)]


@dataclass
class MicroOpColumns:
    """The micro-ops of a batch of transactions. Most columns are like the micro-op columns of `TransactionTable`.

    Attributes:
        counts: int32 (transactions,), the number of micro-ops in each.
        start: int64 (micro_ops,), the offset of each list in `elements`; None if the lists are consecutive.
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
    def of(cls, transactions: Sequence[Sequence[Sequence[Any]]], key_codes: Mapping[Any, int]) -> MicroOpColumns:
        """Flatten micro-ops whose keys are strings or integers, and whose values are null, integers or lists.

        Raises:
            KeyError, ValueError: A micro-op has another form.
        """
        # `map`, `compress` and `fromiter` keep the loops over millions of micro-ops out of the interpreter.
        micro_ops = list(chain.from_iterable(transactions))
        functions, keys, values = zip(*micro_ops, strict=True) if micro_ops else ((), (), ())
        f = np.fromiter(map(FUNCTIONS.__getitem__, functions), np.uint8, len(micro_ops))
        key = np.fromiter(map(key_codes.__getitem__, keys), np.int32, len(micro_ops))
        kinds = np.fromiter(map(_KINDS.__getitem__, map(type, values)), np.uint8, len(micro_ops))

        is_number = kinds == _NUMBER
        value = np.full(len(micro_ops), NULL)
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
    micro_ops: MicroOpColumns,
    keys: Sequence[Any],
    values: Sequence[Any] | None = None,
    why_inconclusive: str = "",
    places: Sequence[int] | None = None,
    scans: Mapping[tuple[int, int], Sequence[Any]] | None = None,
) -> TransactionTable:
    """Build the table, dropping the reads of transactions that were not acknowledged.

    Args:
        transactions, micro_ops: Both in order of invocation.
        keys, values, why_inconclusive, scans: As in `TransactionTable`.
        places: `micro_op_place` for each of `micro_ops`.
    """
    micro_op_txn = np.repeat(np.arange(len(micro_ops.counts), dtype=np.int32), micro_ops.counts)
    is_kept = (micro_ops.f != READ) | (transactions.status[micro_op_txn] == OK)
    micro_op_from = micro_ops.start
    if micro_op_from is None:
        micro_op_from = find_offsets(np.maximum(micro_ops.length, 0))
    micro_op_place = None
    if places is not None:
        micro_op_place = np.array(places, np.int32)[is_kept]
    return TransactionTable(
        invoke=transactions.invoke,
        response=transactions.response,
        status=transactions.status,
        process=transactions.process,
        session=transactions.session,
        names=transactions.names,
        micro_op_txn=micro_op_txn[is_kept],
        micro_op_f=micro_ops.f[is_kept],
        micro_op_key=micro_ops.key[is_kept],
        micro_op_value=micro_ops.value[is_kept],
        micro_op_from=micro_op_from[is_kept],
        micro_op_len=micro_ops.length[is_kept],
        elements=micro_ops.elements,
        keys=keys,
        values=values,
        why_inconclusive=why_inconclusive,
        micro_op_place=micro_op_place,
        scans=scans or {},
    )


def tabulate_history(history: History) -> TransactionTable:
    """Build the table of all transactions, and of all single reads, appends and writes."""
    operations = history.operations
    wanted_fs = [code for code, name in enumerate(operations.fs) if name == "txn" or name in SINGLE_MICRO_OPS]
    rows = np.flatnonzero(np.isin(operations.f, wanted_fs))
    transactions = TransactionColumns(
        invoke=operations.invoke[rows],
        response=operations.response[rows],
        status=operations.status[rows],
        process=operations.process[rows],
        session=operations.session[rows],
        names=operations.names,
    )

    # The micro-ops of an acknowledged transaction are in its result. For the others, only the invocation is known.
    value_codes = np.where(transactions.status == OK, operations.result[rows], operations.argument[rows])
    all_values = list(operations.values)
    micro_ops_by_txn: list[Any] = [all_values[code] for code in value_codes.tolist()]
    if any(operations.fs[code] != "txn" for code in wanted_fs):
        for txn, (f, key) in enumerate(zip(operations.f[rows].tolist(), operations.key[rows].tolist(), strict=True)):
            micro_op_f = SINGLE_MICRO_OPS.get(operations.fs[f])
            if micro_op_f is not None:
                micro_ops_by_txn[txn] = [[micro_op_f, operations.keys[key], micro_ops_by_txn[txn]]]

    why_inconclusive = ""
    for txn, micro_ops in enumerate(micro_ops_by_txn):
        if not _is_well_formed(micro_ops):
            why_inconclusive = why_inconclusive or f"event {transactions.invoke[txn]} is not a list of steps"
            micro_ops_by_txn[txn] = []

    expansion = expand_scans(micro_ops_by_txn, history.header.initial)
    keys, values, columns = _encode_micro_ops(expansion.micro_ops)
    return build_table(
        transactions,
        columns,
        keys=keys,
        values=values,
        why_inconclusive=why_inconclusive or expansion.why_inconclusive,
        places=expansion.places,
        scans=expansion.scans,
    )


def _is_well_formed(micro_ops: Any) -> bool:
    """Whether each micro-op is [function, key], [function, key, value] or [scan, query, rows]."""
    if not isinstance(micro_ops, list | tuple):
        return False
    for micro_op in micro_ops:
        if not isinstance(micro_op, list | tuple) or len(micro_op) not in (2, 3) or type(micro_op[0]) is not str:
            return False
        if micro_op[0] not in FUNCTIONS and not (micro_op[0] in SCANS and len(micro_op) == 3):
            return False
    return True


def _encode_micro_ops(
    micro_ops_by_txn: Sequence[Sequence[Sequence[Any]]],
) -> tuple[list[Any], list[Any] | None, MicroOpColumns]:
    """Return the keys by code, the values by code (None if each is its own code), and the columns."""
    key_codes = Numbering()
    keys: list[Any] = []
    registers: set[int] = set()
    encoded: list[list[list[Any]]] = []  # each micro-op as [function, key code, value]
    for micro_ops in micro_ops_by_txn:
        encoded_micro_ops = []
        for micro_op in micro_ops:
            key = key_codes[to_token(micro_op[1])]
            if key == len(keys):
                keys.append(micro_op[1])
            if micro_op[0] == "w":
                registers.add(key)
            value = micro_op[2] if len(micro_op) > 2 else None
            encoded_micro_ops.append([micro_op[0], key, value])
        encoded.append(encoded_micro_ops)
    values = _encode_values(list(chain.from_iterable(encoded)), registers)
    already_encoded = {key: key for key in range(len(keys))}
    return keys, values, MicroOpColumns.of(encoded, already_encoded)


def _encode_values(micro_ops: list[list[Any]], registers: set[int]) -> list[Any] | None:
    """Encode the values of micro-ops in place. Return the values by code, or None if each is its own code."""
    # Only a read of an appended list has elements. Any other list is one value, and is wrapped in a tuple to say so.
    for micro_op in micro_ops:
        f, key, value = micro_op
        if isinstance(value, list | tuple):
            has_elements = f == "r" and key not in registers
            micro_op[2] = list(value) if has_elements else (value,)
    if _are_own_codes([value for _, _, value in micro_ops]):
        return None

    codes = Numbering()
    values: list[Any] = []

    def encode(value: Any) -> int:
        code = codes[to_token(value)]
        if code == len(values):
            values.append(value)
        return code

    for micro_op in micro_ops:
        value = micro_op[2]
        if type(value) is list:
            micro_op[2] = [encode(element) for element in value]
        elif type(value) is tuple:
            micro_op[2] = encode(list(value[0]))
        elif value is not None:
            micro_op[2] = encode(value)
    return values


def _are_own_codes(values: list[Any]) -> bool:
    """Whether each value is null, an integer whose magnitude is below INLINE_LIMIT, or a list of such integers."""
    lists = [value for value in values if type(value) is list]
    scalars = [value for value in values if type(value) is not list and value is not None]

    def iterate_numbers() -> Iterator[Any]:
        return chain(scalars, chain.from_iterable(lists))  # a copy of all elements would be large

    if not set(map(type, iterate_numbers())) <= {int}:
        return False
    return max(map(abs, iterate_numbers()), default=0) < INLINE_LIMIT
