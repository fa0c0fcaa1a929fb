"""The quiet period before the final reads, on a real cluster: it lasts until the nodes have caught up.

    heal ├── a third of the period ──┼── ask every node for the latest write, again and again ──┤ final reads

It ends early once every node that answers shows that write. If no node answers at all, as during a slow election, it
goes on for up to `SILENCE_S` longer. If none shows the write while one is silent, that one may be the only one to have
it, and gets the time of a recovery. Like the questions of `wait_ready`, these reads are not part of the history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Client
from splitbrain.workloads.read_back import Question

SHORTEST_SHARE: Final = 1 / 3
"""Gives a restarted node the time to start an election."""
SILENCE_S: Final = 10.0
POLL_S: Final = 0.2


async def wait_until_caught_up(
    nodes: Sequence[str],
    open_client: Callable[[str], Client],
    latest: Question,
    quiet_s: float,
    timeout_s: float,
    recover_s: float,
) -> None:
    """Wait until every answering node shows the latest write, or the period is over.

    Args:
        nodes: The nodes to ask.
        open_client: Opens a client of a node.
        latest: The read of the latest acknowledged write, and its value.
        quiet_s: The plan's quiet period.
        timeout_s: The timeout of one read.
        recover_s: How long after the period to wait for a silent node, if the others lack the write.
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
            overtime_s = SILENCE_S
        elif latest.expected not in values and len(values) < len(nodes):
            overtime_s = recover_s
        else:
            overtime_s = 0.0
        if loop.time() >= end_s + overtime_s:
            return
        await asyncio.sleep(POLL_S)


async def ask_node(open_client: Callable[[str], Client], node: str, read: Op, timeout_s: float) -> Op:
    """Ask through a new client: one whose answer is late must not be used again."""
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
