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
READING_STEPS: Final = ("r", "rr", "rp", "read", "poll", "rebalance")
"""The steps of a transaction that change nothing."""

OPENING_BALANCE: Final = 100
"""What an account of the workload `bank` holds until it is first written."""


def list_steps(value: Any) -> list[Sequence[Any]]:
    """List the well-formed steps in the value of a transaction, such as ["r", key, None]."""
    if not isinstance(value, list | tuple):
        return []
    return [step for step in value if isinstance(step, list | tuple) and step]


def find_first_steps(events: Iterable[Op], functions: Container[str]) -> list[Sequence[Any]]:
    """Return the steps of the first event that has one of these functions and any steps; [] if there is none."""
    for event in events:
        if event.f in functions:
            steps = list_steps(event.value)
            if steps:
                return steps
    return []


def is_read_only(op: Op) -> bool:
    """Whether this event certainly belongs to an operation that changes no data."""
    if op.f != "txn":
        return op.f in READ_ONLY
    steps = list_steps(op.value)
    return bool(steps) and all(step[0] in READING_STEPS for step in steps)


def may_write(op: Op) -> bool:
    """Whether this event belongs to a client's operation that may change data. An unknown function counts as one."""
    return op.process != NEMESIS and not is_read_only(op)
