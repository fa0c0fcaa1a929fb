"""Stores the transactions of a history as flat NumPy columns.

    table.step_key[table.step_f == APPEND]        the key of every append

A single read, append or write counts as a transaction of one step. Range and predicate reads become single reads (see
`scans`). A failed or indeterminate transaction has the writes of its invocation, and no reads.

Keys are numbered in order of first appearance. So are values, unless all of them are integers, which are then their own
codes. 1, 1.0 and true are three different values.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain, compress
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.transactions.scans import expand_scans
from splitbrain.harness.history import History
from splitbrain.harness.history.operations import OK
from splitbrain.harness.history.scans import SCANS

READ = 0
APPEND = 1
WRITE = 2
FUNCTIONS: Final = {"r": READ, "append": APPEND, "w": WRITE}
SINGLE: Final = {"read": "r", "append": "append", "write": "w"}
NULL: Final = np.iinfo(np.int64).min
"""The code of null, of a list, and of nothing."""
UNUSED: Final = NULL + 1
"""The code of a value that is in no step."""
NO_LIST: Final = -1
_NOTHING = 0
_NUMBER = 1
_LIST = 2
_KINDS: Final[dict[type, int]] = {type(None): _NOTHING, int: _NUMBER, list: _LIST}
Ints = NDArray[np.int64]


class Numbering(dict[Any, int]):
    """Numbers its keys in order of first lookup."""

    def __missing__(self, thing: Any) -> int:
        code = self[thing] = len(self)
        return code


@dataclass(frozen=True, eq=False)
class TransactionTable:
    """Columns of n transactions in order of invocation, and of m steps in order of transaction and place.

    Attributes:
        invoke, response: int64 n, as in `Operations`; status: uint8 n.
        process: int32 n, codes into `names`; session: int32 n.
        step_txn: int32 m, row of the transaction; step_f: uint8 m, READ, APPEND or WRITE; step_key: int32 m.
        step_value: int64 m, code of what was written, or of what was read where that is no list.
        step_from: int64 m, where the list that was read begins in `elements`; step_len: its length, NO_LIST without.
        elements: int64, codes of the elements of all lists that were read.
        keys: by code; values: by code, or None where every value is its own code.
        why_not: why the history cannot be judged, or "".
        step_place: the position of each step in its transaction before scans were expanded; None without scans.
        scans: the range and predicate reads, by row and position.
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
        return bool(self.step_value[step] == NULL) or self.subject_of(self.keys[self.step_key[step]])[1] is not None

    def value(self, code: int) -> Any:
        """Decode a value."""
        if code == NULL:
            return None
        return int(code) if self.values is None else self.values[code]

    def code(self, value: Any, *, in_list: bool = False) -> int:
        """Encode a value; one that no step has may get UNUSED. Only inside a list is null an ordinary value."""
        if value is None and not in_list:
            return NULL
        if self.values is None:
            return value if type(value) is int and abs(value) < 1 << 62 else UNUSED
        return self._codes.get(token_of(value), UNUSED)

    @cached_property
    def _codes(self) -> dict[Any, int]:
        return {token_of(value): code for code, value in enumerate(self.values or ())}

    def list_at(self, step: int) -> list[Any]:
        """Return the list that a step read."""
        start = int(self.step_from[step])
        count = max(0, int(self.step_len[step]))
        return [self.value(code) for code in self.elements[start : start + count].tolist()]


@dataclass
class Columns:
    """The steps of a batch of transactions. Most columns are as in `TransactionTable`.

    Attributes:
        counts: The number of steps in each transaction.
        start: The offset of each list in `elements`; None if the lists are consecutive.
        list_keys: The keys from which a list was read. The other columns don't tell an empty list from null.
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
    def of(cls, steps_of: Sequence[Sequence[Sequence[Any]]], keys: Numbering) -> Columns:
        """Flatten steps whose keys are strings or whole numbers and whose values are null, whole numbers or lists.

        Raises:
            KeyError, ValueError: a step is of another form.
        """
        counts = np.fromiter(map(len, steps_of), np.int32, len(steps_of))
        steps = list(chain.from_iterable(steps_of))
        fs, names, values = zip(*steps, strict=True) if steps else ((), (), ())
        f = np.fromiter(map(FUNCTIONS.__getitem__, fs), np.uint8, len(steps))
        key = np.fromiter(map(keys.__getitem__, names), np.int32, len(steps))
        kinds = np.fromiter(map(_KINDS.__getitem__, map(type, values)), np.uint8, len(steps))
        is_list = kinds == _LIST
        is_number = kinds == _NUMBER
        lists = list(compress(values, is_list.tolist()))
        length = np.where(is_number, np.int32(NO_LIST), np.int32(0))
        length[is_list] = np.fromiter(map(len, lists), np.int32, len(lists))
        elements = np.fromiter(chain.from_iterable(lists), np.int64, int(length[is_list].sum(dtype=np.int64)))
        value = np.full(len(steps), NULL)
        value[is_number] = np.fromiter(compress(values, is_number.tolist()), np.int64, np.count_nonzero(is_number))
        return cls(counts, f, key, value, length, elements, list_keys=frozenset(key[is_list].tolist()))


@dataclass
class Heads:
    """Who ran the transactions, and when: columns as in `TransactionTable`."""

    invoke: Ints
    response: Ints
    status: NDArray[np.uint8]
    process: NDArray[np.int32]
    session: NDArray[np.int32]
    names: Sequence[Any] = field(repr=False)


def build_table(
    heads: Heads,
    part: Columns,
    keys: Sequence[Any],
    values: Sequence[Any] | None = None,
    why_not: str = "",
    places: Sequence[int] | None = None,
    scans: Mapping[tuple[int, int], Sequence[Any]] | None = None,
) -> TransactionTable:
    """Build the table, dropping the reads of transactions that were not acknowledged.

    Args:
        heads, part: The transactions and their steps, in order of invocation.
        keys, values, why_not, scans: As in `TransactionTable`.
        places: `step_place` for every step in `part`.
    """
    lengths = np.maximum(part.length, 0).astype(np.int64)
    step_txn = np.repeat(np.arange(len(part.counts), dtype=np.int32), part.counts)
    kept = (part.f != READ) | (heads.status[step_txn] == OK)
    starts = np.cumsum(lengths) - lengths if part.start is None else part.start
    return TransactionTable(
        heads.invoke,
        heads.response,
        heads.status,
        heads.process,
        heads.session,
        heads.names,
        step_txn[kept],
        part.f[kept],
        part.key[kept],
        part.value[kept],
        starts[kept],
        part.length[kept],
        part.elements,
        keys,
        values,
        why_not,
        None if places is None else np.array(places, np.int32)[kept],
        scans or {},
    )


def table_of(history: History) -> TransactionTable:
    """Build the table of all transactions, and of all single reads, appends and writes."""
    rows = history.operations
    wanted = [code for code, name in enumerate(rows.fs) if name == "txn" or name in SINGLE]
    taken = np.flatnonzero(np.isin(rows.f, wanted))
    codes = np.where(rows.status[taken] == OK, rows.result[taken], rows.argument[taken]).tolist()
    all_values = list(rows.values)
    all_steps: list[Any] = [all_values[code] for code in codes]
    why_not = ""
    if any(rows.fs[code] != "txn" for code in wanted):
        single = (SINGLE.get(rows.fs[code]) for code in rows.f[taken].tolist())
        keys = (rows.keys[code] for code in rows.key[taken].tolist())
        all_steps = [
            steps if f is None else [[f, key, steps]] for f, key, steps in zip(single, keys, all_steps, strict=True)
        ]
    for index, steps in enumerate(all_steps):
        if not _is_well_formed(steps):
            why_not = why_not or f"event {rows.invoke[taken[index]]} is not a list of steps"
            all_steps[index] = []
    heads = Heads(
        rows.invoke[taken],
        rows.response[taken],
        rows.status[taken],
        rows.process[taken],
        rows.session[taken],
        rows.names,
    )
    expansion = expand_scans(all_steps, history.header.initial)
    keys_, values, flat = _encode_steps(expansion.steps)
    return build_table(heads, flat, keys_, values, why_not or expansion.why_not, expansion.places, expansion.scans)


def _is_well_formed(steps: Any) -> bool:
    return isinstance(steps, list | tuple) and all(
        isinstance(step, list | tuple)
        and len(step) in (2, 3)
        and type(step[0]) is str
        and (step[0] in FUNCTIONS or (step[0] in SCANS and len(step) == 3))
        for step in steps
    )


def _encode_steps(all_steps: Sequence[Sequence[Sequence[Any]]]) -> tuple[list[Any], list[Any] | None, Columns]:
    """Return the keys by code, the values by code (None if each is its own code), and the columns."""
    codes = Numbering()
    keys: list[Any] = []
    written: set[int] = set()
    flat: list[list[list[Any]]] = []
    for steps in all_steps:
        encoded = []
        for step in steps:
            code = codes[token_of(step[1])]
            if code == len(keys):
                keys.append(step[1])
            if step[0] == "w":
                written.add(code)
            encoded.append([step[0], code, step[2] if len(step) > 2 else None])
        flat.append(encoded)
    values = _intern_values(flat, written)
    identity: Any = Numbering()
    identity.update(zip(range(len(keys)), range(len(keys)), strict=True))
    return keys, values, Columns.of(flat, identity)


def _intern_values(flat: Iterable[list[list[Any]]], written: set[int]) -> list[Any] | None:
    """Replace values by codes, in place, and return the values by code. Return None if all are integers."""
    steps = list(chain.from_iterable(flat))
    for step in steps:
        if isinstance(step[2], list | tuple):
            # A list in a register is one value, marked by a 1-tuple. Only a read of an appended list has elements.
            whole = step[0] != "r" or step[1] in written
            step[2] = (step[2],) if whole else list(step[2])
    kinds = set(map(type, chain.from_iterable(v if type(v := step[2]) is list else (v,) for step in steps)))
    lists = (step[2] for step in steps if type(step[2]) is list)
    if kinds <= {int, type(None)} and not any(map(_holds_null_or_huge, lists)):
        small = all(abs(step[2]) < 1 << 62 for step in steps if type(step[2]) is int)
        if small:
            return None
    codes = Numbering()
    values: list[Any] = []

    def code(value: Any) -> int:
        number = codes[token_of(value)]
        if number == len(values):
            values.append(value)
        return number

    for step in steps:
        value = step[2]
        if type(value) is list:
            step[2] = [code(element) for element in value]
        elif type(value) is tuple:
            step[2] = code(list(value[0]))
        elif value is not None:
            step[2] = code(value)
    return values


def _holds_null_or_huge(elements: list[Any]) -> bool:
    return any(element is None or abs(element) >= 1 << 62 for element in elements)
