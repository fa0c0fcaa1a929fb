"""Sends the operations of probes and audits, which no consistency checker sees."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Final

from msgspec.structs import replace

from splitbrain.history.functions import is_served
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.protocols import Client

FIRST_PROCESS: Final = 1_000_000
"""Its processes have numbers that no workload reaches."""


class UnrecordedClients:
    """Keeps clients for each node: as many as there are concurrent operations."""

    def __init__(self, open_client: Callable[[str, int], Client], timeout_s: float) -> None:
        self._open_client = open_client
        self._timeout_s = timeout_s
        self._idle: dict[str, list[tuple[Client, int]]] = defaultdict(list)  # by node, with their processes
        self._processes = count(FIRST_PROCESS + 1)

    async def send(self, node: str, op: Op) -> Op:
        """Return the completion. It reuses the latest idle client, and turns exceptions into errors."""
        if self._idle[node]:
            client, process = self._idle[node].pop()
        else:
            process = next(self._processes)
            try:
                client = self._open_client(node, process)
            except (Exception, SystemExit) as error:
                return op.fail(Reason.CLIENT.with_message(error))
        completion = op.info(Reason.TIMEOUT)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._timeout_s):
                    completion = await client.invoke(replace(op, process=process))
        except OSError as error:
            completion = op.info(f"{type(error).__name__}: {error}")
        except (Exception, SystemExit) as error:
            completion = op.info(Reason.CLIENT.with_message(f"{type(error).__name__}: {error}"))
        finally:
            if is_served(completion):
                self._idle[node].append((client, process))
            else:
                await self._close(client)  # its response may still arrive
        return completion

    async def close(self) -> None:
        """Close the idle clients. The next operation opens a new one."""
        for clients in list(self._idle.values()):
            while clients:
                client, _ = clients.pop()
                await self._close(client)

    async def _close(self, client: Client) -> None:
        with suppress(Exception, SystemExit):
            async with asyncio.timeout(self._timeout_s):
                await client.close()
