"""What the operations of each model read and write. This is all that the session checkers know about a model.

An operation consists of *accesses*, each to one *object*. A write either overwrites its object, or updates it.

    model          object                     overwrite          update   read
    register       a key                      write, cas                  read; a failed cas that returns a value
    kv             a key                      put, cas, delete   append   get
    list           a key                                         append   read
    counter        a key                                         add      read; an increment that returns the count
    set            the elements added once                       add      read
                   each other element         add, remove                 read, contains
    transactions   a key                      w                  append   r

A transaction is one operation, so its accesses are concurrent. How they relate is a matter of isolation. But only its
last overwrite of a key takes effect, and its reads of what it has written are compared with those writes.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, compress
from types import NoneType
from typing import Any, Final, Literal

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import REGISTER_MODELS
from splitbrain.checkers.sessions.columns import Column, Mask, list_offsets, number_tokens, pair_codes
from splitbrain.history import History
from splitbrain.history.header import get_initial
from splitbrain.history.operations import FAIL, OK, Interner, Operations
from splitbrain.history.values import rank_numbers

# The roles of an access.
IGNORED: Final = 0
READ: Final = 1
OVERWRITE: Final = 2
UPDATE: Final = 3
MISSES_OWN_WRITE: Final = 4
"""A read that contradicts an earlier write of its transaction."""
ABORTED: Final = 5
INTERMEDIATE: Final = 6
"""A write that its own transaction overwrote."""

ELEMENT_READS_MAX: Final = 3_000_000
"""Each read of a set reads every element that is a register. Without a limit, a small file could exhaust the memory."""
_ROLE_OF_MICRO_OP: Final = {"r": READ, "read": READ, "w": OVERWRITE, "write": OVERWRITE, "append": UPDATE}


@dataclass(frozen=True)
class ModelAccesses:
    """The accesses of a history, in the order of their operations.

    Attributes:
        row, role, key, value: Shape (accesses,): the row in `history.operations`, one of the roles, the number of the
            object, and a code into `values`. On a register, equal values have equal codes.
        keys: The key of each object.
        initial: Shape (objects,): the code of the initial value.
        is_collection: Shape (objects,): False for a register, which has no updates.
        part: Shape (accesses,): tells the accesses of one operation apart. None if each has only one.
        datatype: The type of the objects that are not registers.
        has_versions: Shape (objects,): whether the versions in the responses may order its writes. None for no object.
        elements: For each object that is one element of a set, the object of that set, and the element.
        numbers: For a counter, `values` as numbers.
    """

    row: Column
    role: Column
    key: Column
    value: Column
    values: Sequence[Any]
    keys: Sequence[Any]
    initial: Column
    is_collection: Mask
    part: Column | None = None
    datatype: Literal["list", "string", "set", "counter"] = "list"
    has_versions: Mask | None = None
    elements: Mapping[int, tuple[int, Any]] = field(default_factory=dict)
    numbers: NDArray[np.float64] = field(default_factory=lambda: np.empty(0))


def list_accesses(history: History) -> ModelAccesses:
    """Split the operations of a history into accesses. A model that is not in `MODELS` is taken for registers.

    Raises:
        HistoryError: An operation has no meaning under session guarantees, such as a decrement.
    """
    return MODELS.get(history.header.model, _list_register_accesses)(history)


class _Values:
    """The values of a history, to which more can be added. Most histories need none, so the index is built lazily."""

    def __init__(self, operations: Operations) -> None:
        self.values = operations.values
        self._interner: Interner | None = None

    def code(self, value: Any) -> int:
        if value is None:
            return 0
        if self._interner is None:
            self._interner = Interner()
            list(self._interner.codes(list(self.values)))
            self.values = self._interner.values
        return self._interner.code(value)


def _mark_calls(operations: Operations, *functions: str) -> Mask:
    return np.array([f in functions for f in operations.fs]).take(operations.f)


def _apply_outcomes(role: Column, status: Any) -> Column:
    """Ignore the reads that did not succeed, and mark the writes that failed."""
    others = np.flatnonzero(status != OK)
    role[others[role[others] == READ]] = IGNORED
    role[others[(role[others] != IGNORED) & (status[others] == FAIL)]] = ABORTED
    return role


def _list_single_accesses(history: History, roles: Mapping[str, int], values: _Values) -> ModelAccesses:
    """Turn each operation into one access: a read of its result, or a write of its argument."""
    operations = history.operations
    role = np.array([roles.get(f, IGNORED) for f in operations.fs]).take(operations.f)
    value = np.where(role == READ, operations.result, operations.argument).astype(np.int64)
    initial = values.code(history.header.initial)
    return ModelAccesses(
        row=np.arange(len(operations)),
        role=_apply_outcomes(role, operations.status),
        key=operations.key.astype(np.int64),
        value=value,
        values=values.values,
        keys=operations.keys,
        initial=np.full(len(operations.keys), initial),
        is_collection=np.ones(len(operations.keys), np.bool_),
    )


# ── registers and key-value stores ───────────────────────────────────────────────────────────────────────────────────


def _list_register_accesses(history: History) -> ModelAccesses:
    return _list_with_cas(history, {"read": READ, "write": OVERWRITE})


def _list_with_cas(history: History, roles: Mapping[str, int]) -> ModelAccesses:
    operations = history.operations
    values = _Values(operations)
    accesses = _list_single_accesses(history, roles, values)
    for row in np.flatnonzero(_mark_calls(operations, "cas")).tolist():
        argument = operations.values[operations.argument[row]]
        result = operations.values[operations.result[row]]
        has_failed = operations.status[row] == FAIL
        if has_failed and isinstance(result, list) and len(result) == 3 and history.returns_state(row):
            accesses.role[row] = READ
            accesses.value[row] = values.code(result[2])
        elif isinstance(argument, list) and len(argument) == 2:
            accesses.role[row] = ABORTED if has_failed else OVERWRITE
            accesses.value[row] = values.code(argument[1])
    is_register = np.ones(len(accesses.keys), np.bool_)
    return replace(accesses, values=values.values, is_collection=~is_register, has_versions=is_register)


def _list_key_value_accesses(history: History) -> ModelAccesses:
    """A missing key is null or ""."""
    accesses = _list_with_cas(history, {"get": READ, "put": OVERWRITE, "delete": OVERWRITE, "append": UPDATE})
    values = list(accesses.values)
    if "" in values:
        empty = values.index("")
        accesses.value[accesses.value == empty] = 0
        accesses.initial[accesses.initial == empty] = 0
        accesses.role[(accesses.role == UPDATE) & (accesses.value == 0)] = IGNORED
    is_delete = _mark_calls(history.operations, "delete")
    accesses.value[is_delete] = 0
    accesses.is_collection[accesses.key[accesses.role == UPDATE]] = True
    # Many stores count versions from the start again after a delete.
    has_versions = ~accesses.is_collection
    has_versions[accesses.key[is_delete]] = False
    return replace(accesses, values=values, datatype="string", has_versions=has_versions)


# ── lists, counters and sets ─────────────────────────────────────────────────────────────────────────────────────────


def _list_list_accesses(history: History) -> ModelAccesses:
    return _list_single_accesses(history, {"read": READ, "append": UPDATE}, _Values(history.operations))


def _list_counter_accesses(history: History) -> ModelAccesses:
    operations = history.operations
    accesses = _list_single_accesses(history, {"read": READ, "add": UPDATE, "increment": UPDATE}, _Values(operations))
    numbers = np.array([value if type(value) in (int, float) else 0 for value in accesses.values], np.float64)
    writes = np.flatnonzero(accesses.role == UPDATE)
    amounts = numbers[accesses.value[writes]]
    if np.any((amounts < 0) | (amounts != np.floor(amounts))) or max(np.abs(numbers).max(), amounts.sum()) >= 2**53:
        raise HistoryError("session guarantees need a counter that grows by whole numbers, and stays below 2^53.")
    accesses.role[writes[amounts == 0]] = IGNORED
    accesses = replace(accesses, datatype="counter", numbers=numbers)

    # Increments return the new count, unless all of them only repeat their argument.
    rows = np.flatnonzero(_mark_calls(operations, "increment") & (operations.status == OK))
    rows = rows[[type(operations.values[code]) is int for code in operations.result[rows].tolist()]]
    if np.array_equal(operations.result[rows], operations.argument[rows]):
        return accesses
    return _add_reads(accesses, rows, np.ones_like(rows), accesses.key[rows], operations.result[rows])


def _add_reads(accesses: ModelAccesses, row: Any, part: Any, key: Any, value: Any) -> ModelAccesses:
    """Add reads to operations that have one access so far."""
    order = np.argsort(np.concatenate([accesses.row, row]), kind="stable")

    def merge(first: Column, second: Any) -> Column:
        return np.concatenate([first, np.asarray(second, np.int64)])[order]

    return replace(
        accesses,
        row=merge(accesses.row, row),
        role=merge(accesses.role, np.full(len(row), READ)),
        key=merge(accesses.key, key),
        value=merge(accesses.value, value),
        part=merge(np.zeros_like(accesses.row), part),
    )


def _list_set_accesses(history: History) -> ModelAccesses:
    """An element that is only added, once, is an update of its set. Any other is a register: true if it is present."""
    operations = history.operations
    values = _Values(operations)
    roles = {"read": READ, "contains": READ, "add": UPDATE, "remove": OVERWRITE}
    accesses = _list_single_accesses(history, roles, values)
    accesses = replace(accesses, datatype="set", initial=np.zeros_like(accesses.initial))
    # An add or a remove that returned false found the element as it would have left it.
    is_change = _mark_calls(operations, "add", "remove")
    for row in np.flatnonzero(
        is_change & (operations.status == OK) & (operations.result != operations.argument)
    ).tolist():
        if operations.values[operations.result[row]] is False:
            accesses.role[row] = READ
    is_whole_read = _mark_calls(operations, "read")
    single_rows = np.flatnonzero(~is_whole_read & (accesses.role != IGNORED) & (accesses.role != ABORTED))
    elements = np.sort(pair_codes(accesses.key[single_rows], accesses.value[single_rows]))
    if np.all(accesses.role[single_rows] == UPDATE) and np.diff(elements).all() and not history.header.initial:
        return accesses

    pairs = list(zip(accesses.key[single_rows].tolist(), operations.argument[single_rows].tolist(), strict=True))
    initial_codes = [values.code(element) for element in history.header.initial or ()]
    initial_pairs = [(key, code) for key in np.unique(accesses.key).tolist() for code in initial_codes]
    not_adds = compress(pairs, (accesses.role[single_rows] != UPDATE).tolist())
    uses = Counter(chain(initial_pairs, initial_pairs, pairs, not_adds))  # 1 only for an element that is added once
    registers = [pair for pair, count in uses.items() if count > 1]
    object_of = {pair: len(accesses.keys) + number for number, pair in enumerate(registers)}
    absent = values.code(False)
    present = values.code(True)
    is_add = _mark_calls(operations, "add")
    for row in np.flatnonzero(~is_whole_read).tolist():
        if number := object_of.get((int(accesses.key[row]), int(operations.argument[row]))):
            accesses.key[row] = number
            if is_change[row]:
                accesses.value[row] = present if is_add[row] else absent
            if accesses.role[row] == UPDATE:
                accesses.role[row] = OVERWRITE
    accesses = replace(
        accesses,
        keys=[*accesses.keys, *(accesses.keys[key] for key, _ in registers)],
        initial=np.append(accesses.initial, [present if code in initial_codes else absent for _, code in registers]),
        is_collection=np.append(accesses.is_collection, np.zeros(len(registers), np.bool_)),
        elements={number: (key, values.values[code]) for (key, code), number in object_of.items()},
    )
    return _split_whole_reads(accesses, np.flatnonzero(is_whole_read & (accesses.role == READ)), values)


def _split_whole_reads(accesses: ModelAccesses, reads: Column, values: _Values) -> ModelAccesses:
    """Let each read of a set also read the elements that are registers, and remove those from its value."""
    registers = defaultdict[int, dict[Token, int]](dict)
    for number, (key, element) in accesses.elements.items():
        registers[key][to_token(element)] = number
    if sum(len(registers[key]) for key in accesses.key[reads].tolist()) > ELEMENT_READS_MAX:
        raise HistoryError("too many reads of sets with removed or repeated elements; spread them over more keys.")
    codes = (values.code(False), values.code(True))
    rows: list[int] = []
    parts: list[int] = []
    objects: list[int] = []
    presences: list[int] = []
    for row in reads.tolist():
        check_deadline()
        of_key = registers[int(accesses.key[row])]
        elements = {to_token(element): element for element in values.values[accesses.value[row]] or ()}
        accesses.value[row] = values.code([element for token, element in elements.items() if token not in of_key])
        rows += [row] * len(of_key)
        parts += range(1, len(of_key) + 1)
        objects += of_key.values()
        presences += [codes[token in elements] for token in of_key]
    return _add_reads(replace(accesses, values=values.values), rows, parts, objects, presences)


# ── transactions ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _list_transaction_accesses(history: History) -> ModelAccesses:
    operations = history.operations
    transactions = _list_transactions(operations)
    lengths = np.fromiter(map(len, transactions), np.int64, len(transactions))
    fields = list(chain.from_iterable(chain.from_iterable(transactions)))
    if len(fields) < 3 * lengths.sum():  # a read may be invoked without a value
        fields = [item for micro_op in chain.from_iterable(transactions) for item in (*micro_op, None)[:3]]
    try:
        role = np.fromiter(map(_ROLE_OF_MICRO_OP.__getitem__, fields[::3]), np.int64)
    except KeyError:
        raise HistoryError("session guarantees do not cover range and predicate reads; use --check causal.") from None
    row = np.repeat(np.arange(len(operations)), lengths)
    key, first_uses = rank_numbers(_number_values(fields[1::3]))
    keys = [fields[3 * number + 1] for number in first_uses.tolist()]
    contents = fields[2::3]
    role = _apply_outcomes(role, operations.status[row])
    for numbers in with_deadline_checks(_group_repeated_keys(row, key)):
        _apply_own_writes(numbers, role, contents)

    is_collection = np.ones(len(keys), np.bool_)
    is_collection[key[role == OVERWRITE]] = False
    is_collection[key[role == UPDATE]] = True
    # Each value is numbered by its position here. Only on registers must equal values share one; long lists are slow.
    values = contents + [get_initial(history.header.initial, name) for name in keys]
    code = np.arange(len(values))
    is_shared = ~np.append(is_collection[key], is_collection)
    code[is_shared] = code[is_shared][_number_values(list(compress(values, is_shared.tolist())))]
    return ModelAccesses(
        row=row,
        role=role,
        key=key,
        value=code[: len(row)],
        values=values,
        keys=keys,
        initial=code[len(row) :],
        is_collection=is_collection,
        part=list_offsets(lengths),
    )


def _number_values(values: list[Any]) -> Column:
    are_tokens = set(map(type, values)) <= {int, str, NoneType}
    return number_tokens(values if are_tokens else list(map(to_token, values)))


def _list_transactions(operations: Operations) -> list[Any]:
    """List the micro-operations of each operation. A single read, write or append counts as one."""
    has_result = _mark_calls(operations, "txn", "read") & (operations.status == OK)
    values = list(operations.values)
    transactions = [values[code] for code in np.where(has_result, operations.result, operations.argument).tolist()]
    for row in np.flatnonzero(~_mark_calls(operations, "txn")).tolist():
        transactions[row] = [
            (operations.fs[operations.f[row]], operations.keys[operations.key[row]], transactions[row])
        ]
    return transactions


def _group_repeated_keys(row: Column, key: Column) -> list[list[int]]:
    """List the accesses of one transaction to one key, wherever there are several."""
    pair = pair_codes(row, key)
    order = np.argsort(pair, kind="stable")
    groups: dict[int, list[int]] = {}
    for position in np.flatnonzero(np.diff(pair[order]) == 0).tolist():
        first, second = order[position : position + 2].tolist()
        groups.setdefault(int(pair[first]), [first]).append(second)
    return list(groups.values())


def _apply_own_writes(numbers: Sequence[int], role: Column, contents: list[Any]) -> None:
    """Reduce the accesses of one transaction to one key to those that concern other transactions, in place."""
    writes: list[int] = []  # since the last overwrite, which is included
    for number in numbers:
        if role[number] == OVERWRITE:
            role[writes] = INTERMEDIATE
            writes = [number]
        elif role[number] == UPDATE:
            writes.append(number)
        elif role[number] == READ and writes:
            found = contents[number]
            appended = [contents[write] for write in writes if role[write] == UPDATE]
            if appended:
                if not isinstance(found, list) or to_token(found[-len(appended) :]) != to_token(appended):
                    role[number] = MISSES_OWN_WRITE
                    continue
                found = found[: -len(appended)]
            if role[writes[0]] == UPDATE:
                contents[number] = found
            else:
                written = contents[writes[0]] or [] if appended else contents[writes[0]]
                role[number] = IGNORED if to_token(found) == to_token(written) else MISSES_OWN_WRITE


MODELS: Final[Mapping[str, Callable[[History], ModelAccesses]]] = {
    **dict.fromkeys(REGISTER_MODELS, _list_register_accesses),
    "kv": _list_key_value_accesses,
    **dict.fromkeys(("list", "log"), _list_list_accesses),
    **dict.fromkeys(("set", "set-full", "grow-set", "set-final", "eventual-set"), _list_set_accesses),
    **dict.fromkeys(("counter", "counter-bounds", "eventual-counter"), _list_counter_accesses),
    **dict.fromkeys(
        ("transactions", "list-append", "rw-register", "long-fork", "multi-register"), _list_transaction_accesses
    ),
}
"""The models that have session guarantees."""
