"""Infers a history's model from the names of its operations, if the header names none.

    >>> model_of({"enqueue", "dequeue"})
    'queue'

Ambiguous names give no model: `add` and `read` could be a set or a counter.
"""

from __future__ import annotations

from collections.abc import Set
from typing import Final

DRAIN: Final = "drain"
"""The operation that removes all remaining elements of a queue; see `drains`."""
KAFKA_KEYS: Final = ("k0", "k1", "k2", "k3")
"""The logs that the workload `kafka` uses. A system must have one partition for each."""
_MODELS: Final[tuple[tuple[frozenset[str], frozenset[str], str], ...]] = (
    # required functions, optional functions, model
    (frozenset({"txn"}), frozenset(), "transactions"),
    (frozenset({"cas"}), frozenset({"read", "write"}), "cas-register"),
    (frozenset({"write"}), frozenset({"read"}), "register"),
    (frozenset({"put"}), frozenset({"get", "append", "delete"}), "kv"),
    (frozenset({"append", "get"}), frozenset({"put", "delete"}), "kv"),
    (frozenset({"enqueue"}), frozenset({"dequeue"}), "queue"),
    (frozenset({"enqueue", "drain"}), frozenset({"dequeue"}), "total-queue"),
    (frozenset({"push"}), frozenset({"pop"}), "stack"),
    (frozenset({"acquire"}), frozenset({"release"}), "mutex"),
    (frozenset({"add", "contains"}), frozenset({"remove"}), "set"),
    (frozenset({"add", "remove"}), frozenset({"contains"}), "set"),
    (frozenset({"send", "poll"}), frozenset({"txn", "assign", "subscribe", "drain", "commit", "committed"}), "kafka"),
    (frozenset({"watch", "events"}), frozenset({"put", "delete", "txn", "compact"}), "watch"),
    (frozenset({"increment"}), frozenset({"read"}), "counter"),
)


def model_of(functions: Set[str]) -> str:
    """Return the model with these functions, or "" if they don't identify one."""
    return next((model for needed, optional, model in _MODELS if needed <= functions <= needed | optional), "")
