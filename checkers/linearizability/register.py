"""Encodes the operations of a history as steps on registers, in numeric columns.

A history is linearizable exactly if each object's subhistory is (Herlihy and Wing, 1990), so every key is checked
independently. Reads without a response, and failures that reveal nothing about the state, are left out. Four types of
steps remain:

    READ  the state was `expected`                    definite
    NOT   the state was something else                definite (a failed compare-and-set)
    WRITE the state becomes `produced`                definite or indeterminate
    CAS   it was `expected` and becomes `produced`    definite or indeterminate
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.calls import reject_unknown_functions
from splitbrain.checkers.linearizability.steps import Steps, Transitions
from splitbrain.checkers.models.registers import REGISTER
from splitbrain.history import History
from splitbrain.history.header import Header
from splitbrain.history.op import Op
from splitbrain.history.operations import FAIL, NEVER, OK, Interner, Operations
from splitbrain.history.values import ValueTable

READ: Final = 0
NOT: Final = 1
WRITE: Final = 2
CAS: Final = 3
NO_STEP: Final = -1
"""The type of an operation that is left out."""
NO_VALUE: Final = -1
"""In `expected` and `produced`: none. A READ that expects it is always illegal."""
MODELS: Final = (REGISTER.name, *REGISTER.synonyms)
"""The names of the model whose histories are checked in columns."""


@dataclass(frozen=True)
class RegisterSteps:
    """Steps on one register, ordered by invocation; all lists have the same length.

    Attributes:
        initial: state before the first step.
        kind, expected, produced: see the module docstring; values are codes into `values`.
        invoke, response: indices of events; the response of an indeterminate step is NEVER.
        values: code → JSON value.
        aborted: value → invocation of the first write or change to it that failed.
    """

    key: Any
    initial: int
    kind: list[int]
    expected: list[int]
    produced: list[int]
    invoke: list[int]
    response: list[int]
    values: Sequence[Any]
    aborted: dict[int, int]

    def __len__(self) -> int:
        return len(self.kind)

    @property
    def indeterminate(self) -> int:
        """The number of indeterminate steps."""
        return self.response.count(NEVER)

    def find_failed_write(self, step: int) -> int | None:
        """Return the invocation of a failed write whose value a step may have seen: it began before the step ended."""
        failed = self.aborted.get(self.expected[step])
        return failed if failed is not None and failed < self.response[step] else None

    @cached_property
    def steps(self) -> Steps:
        """The steps in the form that the searches use. States are the codes of values."""
        actions: dict[tuple[int, int, int], int] = {}
        effects = zip(self.kind, self.expected, self.produced, strict=True)
        action = [actions.setdefault(effect, len(actions)) for effect in effects]
        is_read_only = [kind in (READ, NOT) for kind, _, _ in actions]
        register_effects = []
        for kind, expected, produced in actions:
            needed = NO_VALUE if kind in (WRITE, NOT) else expected
            register_effects.append((needed, produced))
        return Steps(
            action=action,
            invoke=self.invoke,
            response=self.response,
            is_read_only=is_read_only,
            initial=self.initial,
            transitions=_RegisterTransitions(list(actions)),
            register_effects=register_effects,
        )


class _RegisterTransitions(Transitions):
    """The transitions of a register."""

    def __init__(self, effects: list[tuple[int, int, int]]) -> None:
        super().__init__()
        self.effects = effects

    def next_state(self, state: int, action: int) -> int:
        return apply_step(state, *self.effects[action])


def apply_step(state: int, kind: int, expected: int, produced: int) -> int:
    """The value of a register after a step, or NO_VALUE if the step is impossible in `state`. All values are codes."""
    if kind == WRITE:
        return produced
    if kind == NOT:
        return NO_VALUE if state == expected else state
    if state != expected:
        return NO_VALUE
    return produced if kind == CAS else state


def build_columns(history: History, model: str) -> RegisterColumns:
    """All registers of a history, in columns.

    Raises:
        HistoryError: An operation that the model does not have, or a compare-and-set without its two values.
    """
    reject_unknown_functions(history.operations, model, REGISTER.fs)
    return RegisterColumns(history.operations, history.header)


class RegisterColumns:
    """The steps of all registers, with one row per operation.

    The arrays below have the shape (operations,). The example is a cas from the value with code 3 to that with code 5
    that succeeded, on the second key of the history.

    Attributes:
        kind: int8, e.g. CAS. See the module docstring; NO_STEP for an operation that is left out.
        expected, produced: int64, e.g. 3 and 5. Codes into `values`, or NO_VALUE.
        register_id: int64, e.g. 1. The number of the operation's register, below `register_count`.
        aborted: bool, e.g. False. Whether the operation is a failed write or compare-and-set.
        intended: int64, e.g. NO_VALUE. The value that an aborted operation tried to write.
        order: intp. The rows sorted by register, or None if there is only one. The rows of register r are
            `order[edges[r] : edges[r + 1]]`.
    """

    def __init__(self, operations: Operations, header: Header) -> None:
        self.operations = operations
        self.codes = _ValueCodes(operations.values)
        self.initial = self.codes.code(header.initial)
        self.kind = np.full(len(operations), NO_STEP, dtype=np.int8)
        self.expected = np.full(len(operations), NO_VALUE, dtype=np.int64)
        self.produced = np.full(len(operations), NO_VALUE, dtype=np.int64)
        self.aborted: NDArray[np.bool_] = np.zeros(len(operations), dtype=np.bool_)
        self.intended: NDArray[np.int64] = np.empty(0, dtype=np.int64)  # the values of aborted writes
        self._number_registers()
        self._parse_reads_and_writes()
        self._parse_cas(header)
        self.values = self.codes.values

    def _number_registers(self) -> None:
        """Number the registers in order of the first operation on each."""
        key = self.operations.key
        self.order: NDArray[np.intp] | None = None
        if len(key) and int(key.min()) == int(key.max()):
            self.register_id = np.zeros(len(key), dtype=np.int64)
            self.register_count = 1
            return
        distinct, first, inverse = np.unique(key, return_index=True, return_inverse=True)
        register_count = np.empty(len(distinct), dtype=np.int64)
        register_count[np.argsort(first)] = np.arange(len(distinct))
        self.register_id = register_count[inverse]
        self.register_count = len(distinct)
        self.order = np.argsort(self.register_id, kind="stable")
        self.edges = np.searchsorted(self.register_id[self.order], np.arange(self.register_count + 1))

    def rows(self, register_id: int) -> NDArray[np.intp]:
        """The rows of one register."""
        if self.order is None:
            return np.arange(len(self.kind))
        return self.order[self.edges[register_id] : self.edges[register_id + 1]]

    def find_aborted_writes(self, rows: NDArray[np.intp], own: NDArray[np.intp]) -> NDArray[np.intp]:
        """Find failed writes among the register's `own` rows that would have written a value that `rows` saw."""
        aborted: NDArray[np.intp] = own[self.aborted[own] & (self.kind[own] == NO_STEP)]
        if len(aborted):
            aborted = aborted[np.isin(self.intended[aborted], self.expected[rows])]
        return aborted

    def key(self, register_id: int) -> Any:
        """The key of a register."""
        first_row = 0 if self.order is None else self.rows(register_id)[0]
        return self.operations.keys[self.operations.key[first_row]]

    def register(self, rows: NDArray[np.intp]) -> RegisterSteps:
        """The register of these rows, which share a key."""
        operations = self.operations
        aborted = rows[self.aborted[rows]][::-1]  # of several with one value, the dictionary keeps the last
        kept = rows[self.kind[rows] != NO_STEP]
        return RegisterSteps(
            key=operations.keys[operations.key[rows[0]]],
            initial=self.initial,
            kind=self.kind[kept].tolist(),
            expected=self.expected[kept].tolist(),
            produced=self.produced[kept].tolist(),
            invoke=operations.invoke[kept].tolist(),
            response=operations.response[kept].tolist(),
            values=self.values,
            aborted=dict(zip(self.intended[aborted].tolist(), operations.invoke[aborted].tolist(), strict=True)),
        )

    def _has_function(self, f: str) -> NDArray[np.bool_]:
        operations = self.operations
        code = operations.fs.index(f) if f in operations.fs else -1
        return np.equal(operations.f, code)

    def _parse_reads_and_writes(self) -> None:
        operations = self.operations
        reads = self._has_function("read") & (operations.status == OK)
        writes = self._has_function("write")
        self.expected[reads] = operations.result[reads]
        self.produced[writes] = operations.argument[writes]
        self.kind[reads] = READ
        self.aborted = writes & (operations.status == FAIL)
        self.intended = np.where(self.aborted, self.produced, NO_VALUE)
        self.kind[writes & ~self.aborted] = WRITE

    def _parse_cas(self, header: Header) -> None:
        operations = self.operations
        rows = np.flatnonzero(self._has_function("cas"))
        argument = operations.argument[rows]
        values = operations.values
        if isinstance(values, ValueTable):
            # Pairs of numbers are already split. Their codes follow the codes of null (0) and the numbers.
            pair = argument - 1 - len(values.numbers)
            plain = (pair >= 0) & (pair < len(values.firsts))
            self.expected[rows[plain]] = values.firsts[pair[plain]]
            self.produced[rows[plain]] = values.seconds[pair[plain]]
            rest = rows[~plain]
            argument = argument[~plain]
        else:
            rest = rows
        self._parse_pairs(rest, argument)
        self.kind[rows] = CAS
        failed = rows[operations.status[rows] == FAIL]
        self.aborted[failed] = True
        self.intended[failed] = self.produced[failed]
        self.produced[failed] = NO_VALUE
        self.kind[failed] = NO_STEP
        if header.fail_cas != "drop":
            for row in failed.tolist():
                self._parse_rejection(row, operations.events[int(operations.completion[row])], header)

    def _parse_pairs(self, rows: NDArray[np.intp], arguments: NDArray[np.int32]) -> None:
        """Set `expected` and `produced` from the [old, new] of each compare-and-set, parsing each distinct one once."""
        operations = self.operations
        code = self.codes.code
        pairs: dict[int, tuple[int, int]] = {}
        for row, argument in zip(rows.tolist(), arguments.tolist(), strict=True):
            if argument not in pairs:
                value = operations.values[argument]
                if not isinstance(value, list | tuple) or len(value) < 2:
                    raise HistoryError(f"Event {operations.invoke[row]}: a cas needs [old, new], found {value!r}.")
                pairs[argument] = (code(value[0]), code(value[1]))
            self.expected[row], self.produced[row] = pairs[argument]

    def _parse_rejection(self, row: int, completion: Op, header: Header) -> None:
        """Interpret a failed compare-and-set according to the header."""
        if not header.is_mismatch(completion.error):
            return  # the failure reveals nothing about the state
        value = completion.value
        if header.fail_cas == "returned" and isinstance(value, list | tuple) and len(value) == 3:
            current = self.codes.code(value[2])
            self.kind[row] = READ
            # A rejection that returns the value that it expected contradicts itself.
            self.expected[row] = NO_VALUE if current == self.expected[row] else current
        else:
            self.kind[row] = NOT


class _ValueCodes:
    """The history's value codes, extended by codes for values that occur only inside a cas argument."""

    def __init__(self, values: Sequence[Any]) -> None:
        self.source = values
        self.values = values
        self.more: list[Any] = []
        self.known: dict[Any, int] | None = None

    def code(self, value: Any) -> int:
        """The number of a value. 1, 1.0 and true are three different values."""
        if value is None:
            return 0
        numbers = self.source.numbers if isinstance(self.source, ValueTable) else None
        # The numbers of a history are sorted, and have the codes from 1 on. All other values need a dictionary, which
        # is built on first use.
        if numbers is not None and type(value) is int:
            index = int(np.searchsorted(numbers, value))
            if index < len(numbers) and numbers[index] == value:
                return index + 1
        if self.known is None:
            first = 0 if numbers is None else 1 + len(numbers)
            self.known = {Interner.token(None): 0}
            self.known |= {Interner.token(self.source[code]): code for code in range(first, len(self.source))}
            self.more = list(self.source)
            self.values = self.more
        token = Interner.token(value)
        code = self.known.setdefault(token, len(self.values))
        if code == len(self.values):
            self.more.append(value)
        return code
