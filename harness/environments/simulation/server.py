"""A simulated TCP listener, as returned by `loop.create_server`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import copy_context
from typing import Any, Final

from splitbrain.harness.environments.simulation.base_loop import BaseLoop
from splitbrain.harness.environments.simulation.process import CURRENT
from splitbrain.harness.environments.simulation.topology import Address
from splitbrain.harness.environments.simulation.transport import SimTransport

BACKLOG: Final = 100
"""Maximum number of connections that wait to be accepted. The backlog of a paused process fills up."""


class ListeningSocket:
    """A stand-in for a listening socket that knows only its address."""

    def __init__(self, address: Address) -> None:
        self._address = address

    def getsockname(self) -> Address:
        return self._address


class SimServer(asyncio.AbstractServer):
    """Accepts connections in the process and context that created it."""

    def __init__(
        self,
        loop: BaseLoop,
        address: Address,
        protocol_factory: Callable[[], Any],
        free_port: Callable[[SimServer], None],
    ) -> None:
        self.address = address
        self.process = CURRENT.get()
        self.context = copy_context()
        self._loop = loop
        self._free_port = free_port
        self._protocol_factory = protocol_factory
        self._backlog_size = 0
        self._serving = True
        self._closed = loop.create_future()
        self._number = loop.next_sequence()
        if self.process is not None:
            self.process.sockets[self._number] = self

    @property
    def sockets(self) -> tuple[ListeningSocket, ...]:
        return (ListeningSocket(self.address),) if self._serving else ()

    def is_full(self) -> bool:
        """Whether the backlog is full, so that a new SYN is dropped."""
        return self._backlog_size >= BACKLOG

    def add_to_backlog(self) -> None:
        """Count a connection that is established, but not accepted yet."""
        self._backlog_size += 1

    def accept(self, transport: SimTransport) -> None:
        """Hand a connection to a new protocol. Runs in the context of the process."""
        self._backlog_size -= 1
        if not self._serving:
            transport.abort()
            return
        protocol = self._protocol_factory()
        transport.set_protocol(protocol)
        transport.begin_reading()
        protocol.connection_made(transport)

    def close(self) -> None:
        """Free the port. Accepted connections stay open."""
        if not self._serving:
            return
        self._serving = False
        self._free_port(self)
        if self.process is not None:
            self.process.sockets.pop(self._number, None)
        if not self._closed.done():
            self._closed.set_result(None)

    def owner_died(self, quietly: bool) -> None:
        self._serving = False
        self._free_port(self)

    async def wait_closed(self) -> None:
        if self._serving:
            await asyncio.shield(self._closed)

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return self._loop

    def is_serving(self) -> bool:
        return self._serving

    async def start_serving(self) -> None:
        """Does nothing: the listener serves from its creation."""

    async def serve_forever(self) -> None:
        try:
            await asyncio.shield(self._closed)
        finally:
            self.close()
