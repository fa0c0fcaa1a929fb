"""Turns what a test's driver returns into the JSON values of a history.

Checkers compare values exactly. If 1 is written and b"1", "1" or the row (1,) is read, they would report a value that
was never written. So a value is converted only if its meaning is certain, and rejected otherwise.
"""

from __future__ import annotations

import inspect
import math
from collections.abc import Mapping, Set
from decimal import Decimal
from enum import Enum
from typing import Any, Final
from uuid import UUID  # noqa: TID251 (only the type)

import numpy as np

from splitbrain.base.errors import UsageError
from splitbrain.formats.outcomes import TAKES, AmbiguousResultError, OutcomeReader
from splitbrain.formats.responses import WRITING_MICRO_OPS, ResponseCheck
from splitbrain.formats.validate import MODELS, EventCheck, quote_value
from splitbrain.history import Header
from splitbrain.history.functions import list_micro_ops
from splitbrain.history.op import Op, encode_canonical
from splitbrain.history.reasons import Reason, strip_code

_STORES: Final = ("write", "put", "add", "append", "enqueue", "push")


class CallCheck:
    """Converts and validates the calls of one test. Its methods raise `UsageError` for a value that they reject."""

    def __init__(self, header: Header) -> None:
        self._model = header.model
        self._functions = MODELS.get(header.model, {})
        self._events = EventCheck(header, str)
        self._responses = ResponseCheck(header)
        self._outcomes = OutcomeReader(header)
        self._written: set[tuple[type, str]] = set()
        self._written_types: set[type] = set()
        self._reads_single_values = "cas" in self._functions

    def begin(self, f: str, key: Any, value: Any, node: str | None) -> Op:
        """Return the invocation of a call."""
        op = Op(f=f, key=to_json(key), value=to_json(value), node=node)
        if problem := self._events.describe_problem("invoke", f, op.value):
            raise UsageError(f"The workload does not support this call: {problem}.")
        if self._functions:
            self._outcomes.begin(op)
            if f == "txn" and any(step[0] in ("w", "write") for step in op.value):
                self._reads_single_values = True
            for written in _list_written(op):
                self._written.add((type(written), str(written)))
                self._written_types.add(type(written))
        return op

    def complete(self, invocation: Op, result: Any) -> Op:
        """Return the completion of a call that returned `result`."""
        if isinstance(result, Set) and "add" in self._functions:  # in other models, the order may matter
            result = sorted(map(to_json, result), key=encode_canonical)
        op = invocation.ok(to_json(result))
        if not self._functions:  # the values of a plugin's model may mean anything
            return op
        if op.f == "cas" and op.value is False:
            return invocation.fail(Reason.MISMATCH)
        try:
            completion = self._outcomes.complete(invocation, op)
            if completion.type == "ok":
                self._validate(invocation, completion)
        except AmbiguousResultError as error:
            raise UsageError(f"The {op.f} returned {quote_value(op.value)}, {error}.") from None
        return completion

    def _validate(self, invocation: Op, op: Op) -> None:
        if error := self._responses.sanitize(invocation, op).error:
            raise AmbiguousResultError(f"but {strip_code(error)}")
        if op.f == "cas" and not isinstance(op.value, bool | list):
            raise AmbiguousResultError("but must return True or False")
        for value in self._list_read(op):
            if isinstance(value, list | dict) and type(value) not in self._written_types:
                raise AmbiguousResultError("which has a row where single values were written; unpack it")
            written_as = [each for each in (str, int, float) if (each, str(value)) in self._written]
            if value is not None and written_as and type(value) not in written_as:
                raise AmbiguousResultError(f"but {value} was written as {written_as[0].__name__}; convert it back")

    def _list_read(self, op: Op) -> list[Any]:
        """List the values or elements in a result that must have been written before."""
        if op.f == "txn":
            results = [step[2] for step in list_micro_ops(op.value) if step[0] in ("r", "read")]
        elif op.f == "read" and self._model == "bank":
            return list(op.value.values())
        elif op.f == "read":
            results = [op.value]
        else:
            return [op.value] if op.f in ("get", *TAKES) else []
        if self._reads_single_values:
            return results
        return [element for result in results for element in (result if isinstance(result, list) else [result])]


def _list_written(op: Op) -> list[Any]:
    if op.f == "txn":
        return [step[2] for step in op.value if step[0] in WRITING_MICRO_OPS]
    if op.f == "cas":
        return [op.value[1]]
    return [op.value] if op.f in _STORES else []


def to_json(value: Any) -> Any:
    """Return a copy that has only JSON types, and in which equal numbers have the same type.

    >>> to_json((Decimal("2.00"), 2.0, np.int64(2), Decimal("0.5")))
    [2, 2, 2, 0.5]
    """
    match value:
        case None | bool():
            return value
        case Enum():
            return to_json(value.value)
        case np.bool_():
            return bool(value)
        case int() | np.integer():
            return int(value)
        case str() | UUID():
            return str(value)
        case float() | np.floating() | Decimal() if math.isfinite(value):
            return int(value) if value == int(value) else float(str(value))
        case list() | tuple():
            return [to_json(element) for element in value]
        case Mapping():
            return {str(to_json(key)): to_json(element) for key, element in value.items()}
    advice = "await it" if inspect.isawaitable(value) else "convert it to a number, a string, a list or a dict"
    raise UsageError(f"Cannot record a value of the type {type(value).__name__}: {advice}.")
