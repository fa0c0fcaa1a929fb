"""Declares the functions of the built-in workloads and models. Add the `f` of a new operation to `FUNCTIONS`.

The verifiers in `checkers/certificates/` keep their own lists, because they share nothing with the checkers.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.reasons import Reason

Access = Literal["reads", "writes"]
ACCESSES: Final[tuple[Access, ...]] = ("reads", "writes")
FULL: Final = (Reason.TOO_LARGE, Reason.OVERFLOW)


class Function(NamedTuple):
    """What an operation does.

    Attributes:
        access: What it shows to be available. None if a healthy system may reject it for any length of time.
        reads: Whether it returns stored data. It may also remove it.
        writes: Whether it stores or changes data.
        is_read_only: Whether it changes no data, so that it can succeed without a leader.
        stores_argument: Whether its argument becomes data, so that a server may reject a duplicate.
        rejections: The failures that the stored data can explain.
        undone_by: The function that reverts it. Probes send that one only for this purpose.
    """

    access: Access | None = None
    reads: bool = False
    writes: bool = False
    is_read_only: bool = False
    stores_argument: bool = False
    rejections: tuple[Reason, ...] = ()
    undone_by: str = ""


FUNCTIONS: Final[Mapping[str, Function]] = {
    **dict.fromkeys(("read", "contains"), Function("reads", reads=True, is_read_only=True)),
    **dict.fromkeys(("read-at", "get", "events"), Function(reads=True, is_read_only=True)),
    **dict.fromkeys(("assign", "subscribe", "committed", "watch"), Function(is_read_only=True)),
    **dict.fromkeys(("pop", "drain"), Function(reads=True, rejections=(Reason.EMPTY,))),
    **dict.fromkeys(("delete", "remove"), Function("writes", writes=True)),
    **dict.fromkeys(
        ("put", "append", "add", "push", "send"),
        Function("writes", writes=True, stores_argument=True, rejections=FULL),
    ),
    "enqueue": Function("writes", writes=True, stores_argument=True, rejections=FULL, undone_by="dequeue"),
    "dequeue": Function("writes", reads=True, rejections=(Reason.EMPTY,)),
    "poll": Function(reads=True, is_read_only=True, rejections=(Reason.EMPTY,)),
    "write": Function("writes", writes=True, stores_argument=True, rejections=(Reason.ABSENT,)),  # of null: a deletion
    "cas": Function("writes", writes=True, rejections=(Reason.MISMATCH,)),
    "increment": Function("writes", writes=True, rejections=FULL),
    "transfer": Function("writes", writes=True, rejections=(Reason.INSUFFICIENT,)),
    "txn": Function("writes", rejections=FULL),
    "generate": Function("writes"),
    "acquire": Function("writes", rejections=(Reason.HELD,), undone_by="release"),
    "release": Function("writes", rejections=(Reason.NOT_HOLDER,)),
}
READS: Final = frozenset(f for f, function in FUNCTIONS.items() if function.reads)
WRITES: Final = frozenset(f for f, function in FUNCTIONS.items() if function.writes)
READ_ONLY: Final = frozenset(f for f, function in FUNCTIONS.items() if function.is_read_only)
UNDOS: Final = frozenset(function.undone_by for function in FUNCTIONS.values())
CONSUMER_FUNCTIONS: Final = frozenset({"assign", "subscribe", "poll"})
"""Functions of a log's consumers. They can succeed without a server."""
READING_MICRO_OPS: Final = ("r", "rr", "rp", "read", "poll", "rebalance")
"""The read-only micro-operations of a transaction."""

OPENING_BALANCE: Final = 100
"""The initial balance of each account in the `bank` workload."""


def list_micro_ops(value: Any) -> list[Sequence[Any]]:
    """List the well-formed micro-operations in the value of a transaction, such as ["r", key, None]."""
    if not isinstance(value, list | tuple):
        return []
    return [micro_op for micro_op in value if isinstance(micro_op, list | tuple) and micro_op]


def find_first_micro_ops(events: Iterable[Op], functions: Container[str]) -> list[Sequence[Any]]:
    """Return the first non-empty list of micro-operations among events with these functions; [] if there is none."""
    for event in events:
        if event.f in functions:
            micro_ops = list_micro_ops(event.value)
            if micro_ops:
                return micro_ops
    return []


def is_read_only(op: Op) -> bool:
    """Whether this event certainly belongs to an operation that changes no data."""
    if op.f != "txn":
        return op.f in READ_ONLY
    micro_ops = list_micro_ops(op.value)
    return bool(micro_ops) and all(micro_op[0] in READING_MICRO_OPS for micro_op in micro_ops)


def may_write(op: Op) -> bool:
    """Whether this event belongs to a client's operation that may change data. An unknown function counts as one."""
    return op.process != NEMESIS and not is_read_only(op)


def find_access(op: Op) -> Access | None:
    """Return whether an operation shows that reads are available, or writes; None for neither."""
    if op.f == "txn" and is_read_only(op):
        return "reads"
    return FUNCTIONS[op.f].access if op.f in FUNCTIONS else None


def is_served(completion: Op) -> bool:
    """Whether a request succeeded, or was rejected because of the stored data."""
    if completion.type != "fail":
        return completion.type == "ok"
    return completion.reason in FUNCTIONS.get(completion.f, Function()).rejections
