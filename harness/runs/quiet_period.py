"""Waits until the nodes of a real cluster have caught up, before the final reads.

    heal ├── a third of the period ──┼── poll every node for the latest write ──┤ final reads

The quiet period ends early once every node that answers shows the latest write. It is extended in two cases:

- No node answers, as during a slow election: by up to `SILENCE_S`, or until a set recovery limit is over.
- No answering node has the write, and some node is silent: by the time of a recovery, because the silent node may hold
  the only copy.

These reads are not recorded in the history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Client
from splitbrain.workloads.read_back import Question

SHORTEST_SHARE: Final = 1 / 3
"""The share of the period that always passes. It gives a restarted node time to start an election."""
SILENCE_S: Final = 10.0
POLL_S: Final = 0.2


async def wait_until_caught_up(
    nodes: Sequence[str],
    open_client: Callable[[str], Client],
    latest: Question,
    quiet_s: float,
    timeout_s: float,
    recover_s: float,
    limit_left_s: float = 0.0,
) -> None:
    """Wait until every answering node shows the latest write, or the period is over.

    Args:
        open_client: Opens a client at the given node.
        latest: A read of the latest acknowledged write, and the value that it should return.
        quiet_s: The length of the period, without extensions.
        timeout_s: The timeout of one read.
        recover_s: How long after the period to wait for a silent node, if the others lack the write.
        limit_left_s: How much is left of the limit for a recovery, if one is set.
    """
    loop = asyncio.get_running_loop()
    end_s = loop.time() + quiet_s
    await asyncio.sleep(quiet_s * SHORTEST_SHARE)
    while True:
        reads = {node: msgspec.structs.replace(latest.op, node=node) for node in nodes}
        answers = await asyncio.gather(*(ask_node(open_client, node, reads[node], timeout_s) for node in nodes))
        values = [answer.value for answer in answers if answer.type == "ok"]
        if values and all(value == latest.expected for value in values):
            return
        if not values:
            overtime_s = max(SILENCE_S, limit_left_s)
        elif latest.expected not in values and len(values) < len(nodes):
            overtime_s = recover_s
        else:
            overtime_s = 0.0
        if loop.time() >= end_s + overtime_s:
            return
        await asyncio.sleep(POLL_S)


async def ask_node(open_client: Callable[[str], Client], node: str, read: Op, timeout_s: float) -> Op:
    """Send one read through a new client, because a client whose answer is late must not be used again.

    Any error becomes a `fail`.
    """
    try:
        client = open_client(node)
    except (Exception, SystemExit) as error:
        return read.fail(f"no-client: {error}")  # nothing was sent
    try:
        async with asyncio.timeout(timeout_s):
            try:
                return await client.invoke(msgspec.structs.replace(read, process=0))
            finally:
                await client.close()
    except (Exception, SystemExit) as error:  # whatever a client raises, the node has not answered
        return read.fail(str(error))
