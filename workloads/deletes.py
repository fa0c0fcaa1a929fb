"""Deletes of registers. A missing key reads as null, so the history records a delete as a write of null."""

from __future__ import annotations

from msgspec.structs import replace

from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Client


class NullDeletes:
    """A `Client` that wraps another one, and sends a write of null as the operation `delete`.

    It drops the version of any response that reports a missing key. Most systems forget a deleted key, and give it the
    version of one that was never written. A checker would mistake that for a lost write.
    """

    def __init__(self, client: Client) -> None:
        self._client = client

    async def invoke(self, op: Op) -> Op:
        if op.f == "write" and op.value is None:
            completion = await self._client.invoke(replace(op, f="delete"))
            if completion.type == "ok" and completion.value is False:
                # Nothing was written or replicated. A leader that was replaced would return the same.
                return op.fail("absent", node=completion.node)
            return replace(completion, f=op.f, value=None, version=None)
        completion = await self._client.invoke(op)
        if _finds_nothing(completion):
            return replace(completion, version=None)
        return completion

    async def close(self) -> None:
        await self._client.close()


def _finds_nothing(completion: Op) -> bool:
    """Whether a read returned null, or a compare-and-set failed with [expected, new, null]."""
    if completion.f == "read":
        return completion.value is None
    return isinstance(completion.value, list) and completion.value[2:] == [None]
