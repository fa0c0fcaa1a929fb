"""Sends the operations of probes and audits, which are not part of the history."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Client

FIRST_PROCESS: Final = 1_000_000
"""Its processes have numbers that no workload reaches."""


class UnrecordedClients:
    """Keeps one client for each node. Send only one operation to a node at a time.

    Args:
        open_client: Opens a client at a node, for a process.
        timeout_s: The timeout of one operation.
    """

    def __init__(self, open_client: Callable[[str, int], Client], timeout_s: float) -> None:
        self._open_client = open_client
        self._timeout_s = timeout_s
        self._clients: dict[str, tuple[Client, int]] = {}  # by node, with their processes
        self._last_process = FIRST_PROCESS

    async def send(self, node: str, op: Op) -> Op:
        """Return the completion. Whatever a client raises becomes its error."""
        if node not in self._clients:
            self._last_process += 1
            try:
                self._clients[node] = (self._open_client(node, self._last_process), self._last_process)
            except (Exception, SystemExit) as error:
                return op.fail(f"client: {error}")
        client, process = self._clients[node]
        try:
            async with asyncio.timeout(self._timeout_s):
                completion = await client.invoke(replace(op, process=process))
            if completion.type == "ok":
                return completion
        except TimeoutError:
            completion = op.info("timeout")
        except (Exception, SystemExit) as error:
            completion = op.info(f"{type(error).__name__}: {error}")
        await self._close(node)  # its response may still arrive
        return completion

    async def close(self) -> None:
        """Close all clients. The next operation opens a new one."""
        for node in list(self._clients):
            await self._close(node)

    async def _close(self, node: str) -> None:
        with suppress(Exception, SystemExit):
            client, _ = self._clients.pop(node)
            async with asyncio.timeout(self._timeout_s):
                await client.close()
