"""Gives each run its own keys on a cluster that still holds the data of earlier runs.

The history has the workload's keys; the system gets them with a prefix.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from splitbrain.base.undo_log import MANUAL, UndoEntry
from splitbrain.history.op import Op
from splitbrain.history.scans import SCANS
from splitbrain.interfaces.protocols import Client, Cluster

UNSUPPORTED: Final = frozenset({"watch", "poll"})
"""Operations whose values and responses name keys. `FreshKeys` does not rename those."""


def record_key_prefix(cluster: Cluster, prefix: str, *, has_own_client: bool) -> None:
    """Record that a run is about to write keys with this prefix, if any, to a cluster that outlives it."""
    if prefix and cluster.undo_log is not None and cluster.outlives_run:
        remedy = f"delete them from {' and '.join(cluster.undo_log.targets)}"
        if not has_own_client:
            remedy += ", with the table, topic or bucket named splitbrain if a run has created one"
        cluster.undo_log.add(UndoEntry(MANUAL, f"keys {prefix}*", remedy))


class FreshKeys:
    """A `Client` that wraps another one, and puts a prefix before every key."""

    def __init__(self, client: Client, prefix: str) -> None:
        self._client = client
        self._prefix = prefix

    async def invoke(self, op: Op) -> Op:
        """Add the prefix to every key, also inside a transaction, and remove it from the completion."""
        is_txn = op.f == "txn"
        micro_ops = op.value
        if is_txn:
            micro_ops = [self._rename_micro_op(*micro_op) for micro_op in micro_ops]
        sent = replace(op, key=self._rename(op.key), value=micro_ops)
        completion = await self._client.invoke(sent)
        # A malformed response keeps its prefix, so that `ResponseCheck` still detects it.
        key = op.key if completion.key == sent.key else completion.key
        value = completion.value
        if is_txn and _list_heads(value) == _list_heads(micro_ops):
            value = [
                self._restore_micro_op(micro_op, requested[1])
                for micro_op, requested in zip(value, op.value, strict=True)
            ]
        return replace(completion, key=key, value=value)

    async def close(self) -> None:
        await self._client.close()

    def _rename_micro_op(self, f: str, key: Any, argument: Any) -> list[Any]:
        if f == "rr":
            return [f, [self._rename(bound) for bound in key], argument]
        if f == "rp":  # a predicate names no key
            return [f, key, argument]
        return [f, self._rename(key), argument]

    def _restore_micro_op(self, micro_op: list[Any], key: Any) -> list[Any]:
        """Remove the prefix from a completed micro-operation, and drop any rows of earlier runs that it found."""
        f = micro_op[0]
        rows = micro_op[-1]
        if f not in SCANS or not isinstance(rows, dict):
            return [f, key, *micro_op[2:]]
        own_rows = {name.removeprefix(self._prefix): rows[name] for name in rows if name.startswith(self._prefix)}
        return [f, key, own_rows]

    def _rename(self, key: Any) -> str:
        if key is None:
            return self._prefix
        return f"{self._prefix}{key}"


def _list_heads(micro_ops: Any) -> list[list[Any]] | None:
    """Return the function and key of each micro-operation; None if this is not a transaction."""
    if not isinstance(micro_ops, list) or not all(isinstance(micro_op, list | tuple) for micro_op in micro_ops):
        return None
    return [list(micro_op[:2]) for micro_op in micro_ops]
