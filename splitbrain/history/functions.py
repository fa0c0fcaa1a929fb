"""Which functions of the built-in models read, and which write. Add the `f` of a new operation here.

The verifiers in `checkers/certificates/` keep their own lists, because they share nothing with the checkers.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from typing import Any, Final

from splitbrain.history.op import NEMESIS, Op

READS: Final = frozenset({"read", "read-at", "get", "contains", "dequeue", "pop", "drain", "poll", "events"})
"""Functions that return stored data. Some also remove it."""
WRITES: Final = frozenset(
    {"write", "cas", "put", "delete", "append", "add", "remove", "increment", "transfer", "enqueue", "push", "send"}
)
"""Functions that store or change data."""
CONSUMER_FUNCTIONS: Final = frozenset({"assign", "subscribe", "poll"})
"""Functions of a log's consumers. They can succeed without a server."""
READ_ONLY: Final = CONSUMER_FUNCTIONS | {"read", "read-at", "get", "contains", "committed", "watch", "events"}
"""Functions that change no data, so that they can succeed without a leader."""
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
