"""Jepsen's long-fork workload, which calls its transactions read and write.

    {:f :write, :value [[:w 0 1]]}        {:f :read, :value [[:r 0 nil] [:r 1 nil]]}

Source: jepsen.tests.long-fork.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from typing import Final

from msgspec.structs import replace

from splitbrain.formats.validate import MODELS, WrittenEvent, has_micro_ops
from splitbrain.history.op import encode_canonical

_NAMES: Final = frozenset({"read", "write", "txn"})


def has_misnamed_transactions(events: Sequence[WrittenEvent], functions: Set[str], model: str) -> bool:
    """Whether the reads and writes have micro-operations as values, and `model`, if there is one, has transactions."""
    if not functions <= _NAMES or functions <= {"txn"}:
        return False
    if model and "txn" not in MODELS.get(model, ()):
        return False
    invocations = (event for event in events if event.type == "invoke" and event.is_client())
    first = next(invocations, None)
    return first is not None and has_micro_ops(first.value) and all(has_micro_ops(event.value) for event in invocations)


def choose_model(events: Sequence[WrittenEvent]) -> str:
    """Return "long-fork" if each key is written at most once, as in that workload; else "transactions"."""
    micro_ops = []
    for event in events:
        if event.type == "invoke" and event.is_client():
            micro_ops += event.value
    written = [encode_canonical(micro_op[1]) for micro_op in micro_ops if micro_op[0] == "w"]
    is_long_fork = all(micro_op[0] in ("r", "w") for micro_op in micro_ops) and len(set(written)) == len(written)
    return "long-fork" if is_long_fork else "transactions"


def rename_transactions(events: Sequence[WrittenEvent]) -> list[WrittenEvent]:
    """Call each operation of a client a txn."""
    return [replace(event, f="txn") if event.is_client() else event for event in events]
