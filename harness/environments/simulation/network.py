"""The simulated network: connections, datagrams and probes, on the hosts and links of `topology.py`.

Handshakes work as in TCP: an unanswered SYN is retransmitted after 1, 2, 4, ... seconds, a host without a listener
rejects the connection, and a host without power stays silent.

Limitations: one protocol family.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from typing import Any, Final, Literal

from splitbrain.harness.environments.simulation.base_loop import BaseLoop
from splitbrain.harness.environments.simulation.datagram import SimDatagramTransport
from splitbrain.harness.environments.simulation.link import Link
from splitbrain.harness.environments.simulation.pipe import Pipe
from splitbrain.harness.environments.simulation.process import CURRENT, current_host
from splitbrain.harness.environments.simulation.server import SimServer
from splitbrain.harness.environments.simulation.topology import LOCAL_NAMES, Address, Topology
from splitbrain.harness.environments.simulation.transport import SimTransport
from splitbrain.harness.environments.simulation.world import World
from splitbrain.randomness.streams import Streams

HANDSHAKE_WAITS_S: Final = (1, 2, 4, 8, 16, 32, 64)
"""Linux retransmits a SYN six times."""
SMALL_MESSAGE_BYTES: Final = 64
"""The size of a handshake message or an echo on a bandwidth-limited link."""
PROBE_TIMEOUT_S: Final = 0.2
PROBES: Final = 4
PROBE_LATE_S: Final = 3.0
ROUND_TRIP_TIMEOUT_S: Final = 2.0
BURST_GAP_S: Final = 0.002
BURST_WAIT_S: Final = 1.0
ROUND_TRIP_GAP_S: Final = 0.01
FIRST_EPHEMERAL_PORT: Final = 32768
LAST_PORT: Final = 65535


class Network(Topology):
    """Connects the hosts of one loop."""

    def __init__(self, loop: BaseLoop, streams: Streams, world: World) -> None:
        super().__init__(streams, world)
        self.loop = loop
        self._listeners: dict[Address, SimServer] = {}
        self._datagrams: dict[Address, SimDatagramTransport] = {}
        self._next_ports: dict[str, int] = {}

    # ── probes ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def probe(self, source: str, destination: str) -> bool:
        """Whether a message arrives within PROBE_TIMEOUT_S. No process has to run on either host.

        The message is sent up to PROBES times, so that loss is not mistaken for a partition. For the same reason, the
        probe waits up to PROBE_LATE_S longer for a message that is still in flight on a slow link.
        """
        loop = self.loop
        arrived = asyncio.Event()
        due_ns = 0

        def schedule_arrival(when_ns: int) -> None:
            nonlocal due_ns
            due_ns = max(due_ns, when_ns)
            loop.call_at_ns(when_ns, arrived.set, (), loop.kernel_context)

        link = self.link(source, destination)
        for attempt in range(PROBES):
            if link.passage(0) == "open":
                link.transmit(loop.now_ns(), 0, schedule_arrival)
            timeout_s = PROBE_TIMEOUT_S / PROBES
            if attempt == PROBES - 1:
                in_flight_s = max(0.0, (due_ns - loop.now_ns()) / 1e9)
                timeout_s += min(PROBE_LATE_S, in_flight_s)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await arrived.wait()
                    return True
        return False

    async def round_trip_ms(self, source: str, destination: str) -> float | None:
        """Time a datagram's round trip; None if no response arrives within ROUND_TRIP_TIMEOUT_S."""
        started_ns = self.loop.now_ns()
        back = asyncio.Event()

        def echo() -> None:
            self._send_echo(destination, source, back.set)

        self._send_echo(source, destination, echo)
        try:
            async with asyncio.timeout(ROUND_TRIP_TIMEOUT_S):
                await back.wait()
        except TimeoutError:
            return None
        return (self.loop.now_ns() - started_ns) / 1e6

    async def echoes(self, source: str, destination: str, count: int) -> list[int]:
        """Send `count` numbered datagrams from `source` to `destination`; return the echoes in arrival order."""
        echoed: list[int] = []

        def echo(number: int) -> Callable[[], None]:
            return lambda: self._send_echo(destination, source, lambda: echoed.append(number))

        for number in range(1, count + 1):
            self._send_echo(source, destination, echo(number))
            await asyncio.sleep(BURST_GAP_S)
        await asyncio.sleep(BURST_WAIT_S)
        return echoed

    def _send_echo(self, source: str, destination: str, on_arrival: Callable[[], object]) -> None:
        loop = self.loop

        def schedule_arrival(when_ns: int) -> None:
            loop.call_at_ns(when_ns, on_arrival, (), loop.kernel_context)

        link = self.link(source, destination)
        if link.passage(0) == "open":
            link.transmit_datagram(loop.now_ns(), SMALL_MESSAGE_BYTES, schedule_arrival)

    async def try_port(self, source: str, destination: str, port: int) -> Literal["open", "refused", "silent"]:
        """Try one handshake from `source` to a `port` of `destination`."""
        try:
            server = await self._handshake(source, (destination, port))
        except ConnectionRefusedError:
            return "refused"
        return "silent" if server is None else "open"

    # ── connections ──────────────────────────────────────────────────────────────────────────────────────────────────

    def listen(self, protocol_factory: Callable[[], Any], host: str, port: int) -> SimServer:
        """Serve `protocol_factory` at `host` and `port`; raises OSError if that is in use or not local."""
        address = self._choose_local_address(host, port)
        if address in self._listeners:
            raise _make_os_error(errno.EADDRINUSE, address)
        server = SimServer(self.loop, address, protocol_factory, free_port=self._free_port)
        self._listeners[address] = server
        return server

    def _choose_local_address(self, host: str, port: int) -> Address:
        here = current_host()
        if host not in LOCAL_NAMES and host != here:
            raise _make_os_error(errno.EADDRNOTAVAIL, (host, port))
        return (here, port or self._take_ephemeral_port(here))

    def _free_port(self, server: SimServer) -> None:
        """Free the port of a closed listener."""
        if self._listeners.get(server.address) is server:
            del self._listeners[server.address]

    async def connect(self, protocol_factory: Callable[[], Any], host: str, port: int) -> tuple[SimTransport, Any]:
        """Connect to `host` and `port`, and return the transport and a protocol from `protocol_factory`.

        Raises:
            OSError: The port is closed, or the host is silent or unknown.
        """
        source = current_host()
        address = (self.resolve_host(host), port)
        for wait_s in HANDSHAKE_WAITS_S:
            server = await self._handshake(source, address)
            if server is not None:
                return self._establish(protocol_factory, source, server)
            await asyncio.sleep(wait_s)
        raise _make_os_error(errno.ETIMEDOUT, address)

    async def _handshake(self, source: str, address: Address) -> SimServer | None:
        """Exchange SYN and SYN-ACK. Returns None if either direction is partitioned or the backlog is full."""
        destination, port = address
        forward = self.link(source, destination)
        back = self.link(destination, source)
        passage = forward.passage(port)
        if passage == "silent":
            return None
        await self._travel(forward)
        if back.passage(0) != "open":
            return None
        server = self._listeners.get(address)
        if server is not None and server.is_full() and passage == "open":
            return None
        await self._travel(back)
        if server is None or not server.is_serving() or passage == "reset":
            raise _make_os_error(errno.ECONNREFUSED, address)
        return server

    async def _travel(self, link: Link) -> None:
        """Wait for as long as a handshake message takes on this link."""
        loop = self.loop
        arrived = loop.create_future()
        if link.plain:
            loop.call_at_ns(loop.now_ns() + link.delay_ns(), _set_done, (arrived,))
        else:
            link.transmit(
                loop.now_ns(), SMALL_MESSAGE_BYTES, lambda when_ns: loop.call_at_ns(when_ns, _set_done, (arrived,))
            )
        await arrived

    def _establish(
        self, protocol_factory: Callable[[], Any], source: str, server: SimServer
    ) -> tuple[SimTransport, Any]:
        """Create both ends of a connection. The server accepts its end when the client's "open" segment arrives."""
        local = (source, self._take_ephemeral_port(source))
        client = SimTransport(
            self.loop,
            sequence=self.loop.next_sequence(),
            process=CURRENT.get(),
            context=copy_context(),
            local=local,
            remote=server.address,
        )
        accepted = SimTransport(
            self.loop,
            sequence=self.loop.next_sequence(),
            process=server.process,
            context=server.context.copy(),
            local=server.address,
            remote=local,
        )
        to_server = Pipe(self.loop, self, client, accepted)
        to_client = Pipe(self.loop, self, accepted, client)
        client.attach(outgoing=to_server, incoming=to_client)
        accepted.attach(outgoing=to_client, incoming=to_server)
        protocol = protocol_factory()
        client.set_protocol(protocol)
        server.add_to_backlog()
        to_server.open(partial(server.accept, accepted))
        protocol.connection_made(client)
        return client, protocol

    # ── datagrams ────────────────────────────────────────────────────────────────────────────────────────────────────

    def bind(self, protocol_factory: Callable[[], Any], local: Any, remote: Any) -> tuple[SimDatagramTransport, Any]:
        """Create a datagram socket on the caller's host.

        Args:
            local: (host, port) to bind to; None for an ephemeral port.
            remote: (host, port) to connect to, or None.

        Raises:
            OSError: The port is in use, or a host is unknown.
        """
        host, port = local[:2] if local else ("", 0)
        address = self._choose_local_address(host, port)
        if address in self._datagrams:
            raise _make_os_error(errno.EADDRINUSE, address)
        peer = None
        if remote is not None:
            peer = (self.resolve_host(remote[0]), int(remote[1]))
        transport = SimDatagramTransport(self.loop, self, self._datagrams, address, peer)
        self._datagrams[address] = transport
        protocol = protocol_factory()
        transport.set_protocol(protocol)
        self.loop.call_soon(protocol.connection_made, transport)
        return transport, protocol

    # ── names ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def resolve(self, host: str, port: int) -> list[Any]:
        """Like `socket.getaddrinfo`."""
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (self.resolve_host(host), port))]

    def _take_ephemeral_port(self, host: str) -> int:
        port = self._next_ports.get(host, FIRST_EPHEMERAL_PORT)
        self._next_ports[host] = FIRST_EPHEMERAL_PORT if port == LAST_PORT else port + 1
        return port


def _set_done(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def _make_os_error(number: int, address: Address) -> OSError:
    """Build the error that a real socket would raise."""
    host, port = address
    return OSError(number, f"{os.strerror(number)}: {host}:{port}")
