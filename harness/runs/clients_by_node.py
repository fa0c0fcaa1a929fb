"""Lets the final reads reach every node, even if a client can only talk to the node that it was opened at."""

from __future__ import annotations

from collections.abc import Callable

from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.protocols import Client


class ClientsByNode:
    """Implements `Client` with one client for each node that an operation names.

    All clients stay open until the process ends, since closing one may release its locks.
    """

    def __init__(self, open_client: Callable[[str], Client], home: str) -> None:
        self._open_client = open_client
        self._home = home
        self._clients = {home: open_client(home)}

    async def invoke(self, op: Op) -> Op:
        node = op.node or self._home
        if node not in self._clients:
            try:
                self._clients[node] = self._open_client(node)
            except OSError as error:
                return op.fail(Reason.CLIENT.with_message(error))  # nothing was sent
        return await self._clients[node].invoke(op)

    async def close(self) -> None:
        for client in self._clients.values():
            await client.close()
