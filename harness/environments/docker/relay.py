"""Carries many TCP connections over one stream of bytes. As a program, it is a node's end of a tunnel (`tunnel.py`).

    python3 relay.py 127.8.15.2        # frames on stdin and stdout; connects to the ports of this address

A frame is a `HEADER` and a payload. Both ends pass on what happens to their half of a connection: data, its end, a
reset, or a reader that falls behind. The node also reports which ports are open, whenever that changes.

The node gets this file as text, so it imports only the standard library.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import json
import socket
import struct
import sys
from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import Any, Final, NamedTuple

HEADER: Final = struct.Struct("!BQI")
"""A frame's kind, the number of its connection, and the length of its payload."""
POLL_S: Final = 0.02
RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
"""The value of SO_LINGER with which closing a socket resets its connection."""

# From sock_diag(7). Reading /proc/net/tcp instead would walk the connections of the whole machine.
NETLINK_SOCK_DIAG: Final = 4
SOCK_DIAG_BY_FAMILY: Final = 20
DUMP_REQUEST: Final = 0x301
NLMSG_ERROR: Final = 2
NLMSG_DONE: Final = 3
LISTENING_STATE_MASK: Final = 1 << 10
NETLINK_HEADER: Final = struct.Struct("=IHHII")
DIAG_REQUEST: Final = struct.Struct("=BBxxI48x")
DIAG_RESPONSE: Final = struct.Struct("!4xH2x16s")
"""The port and the address of one socket."""


class FrameKind(IntEnum):
    """The type of a frame."""

    HELLO = 0  # to the node, which is silent until then: earlier output could be lost in an HTTP library's buffer
    PORTS = 1  # from the node: its open ports, as a JSON list
    OPEN = 2  # to the node: connect to this port, in decimal digits
    DATA = 3
    END = 4  # no more data in this direction
    RESET = 5
    PAUSE = 6
    RESUME = 7


class Frame(NamedTuple):
    """One message between the two ends. `number` identifies the connection; it is 0 for HELLO and PORTS."""

    kind: FrameKind
    number: int
    payload: bytes


class Relay:
    """One end of a tunnel.

    Args:
        write: Sends bytes to the other end.

    Attributes:
        halves: The open connections by their numbers.
    """

    def __init__(self, write: Callable[[bytes], object]) -> None:
        self._write = write
        self._connecting: set[asyncio.Task[None]] = set()
        self.halves: dict[int, ConnectionHalf] = {}

    def send(self, kind: FrameKind, number: int = 0, payload: bytes = b"") -> None:
        """Send a frame about the connection with this number."""
        self._write(HEADER.pack(kind, number, len(payload)) + payload)

    def add(self, number: int, **target: Any) -> None:
        """Begin to relay a connection. `target` has arguments of `create_connection`: `sock`, or `host` and `port`."""
        half = ConnectionHalf(self, number)
        self.halves[number] = half
        task = asyncio.create_task(half.connect(target))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)

    async def receive(self, frames: asyncio.StreamReader) -> Frame:
        """Pass frames to their connections until a HELLO, PORTS or OPEN frame arrives, and return that one.

        Raises:
            EOFError: The other end is gone.
        """
        while True:
            kind, number, length = HEADER.unpack(await frames.readexactly(HEADER.size))
            payload = await frames.readexactly(length)
            if kind in (FrameKind.HELLO, FrameKind.PORTS, FrameKind.OPEN):
                return Frame(kind=FrameKind(kind), number=number, payload=payload)
            if number in self.halves:  # else both ends have closed it simultaneously
                self.halves[number].apply(FrameKind(kind), payload)

    async def reset_all(self) -> None:
        """Reset every connection at this end."""
        await asyncio.gather(*self._connecting)
        for half in list(self.halves.values()):
            half.apply(FrameKind.RESET, b"")
        await asyncio.sleep(0)  # a transport closes its socket in the next loop iteration


class ConnectionHalf(asyncio.Protocol):
    """The half of a connection that is at this end: to a client, or to a server."""

    def __init__(self, relay: Relay, number: int) -> None:
        self._relay = relay
        self._number = number
        self._transport: asyncio.Transport | None = None
        self._early_frames: list[tuple[FrameKind, bytes]] = []
        self._open_directions = 2
        self._has_read_all = False

    async def connect(self, target: dict[str, Any]) -> None:
        """Connect, and catch up with the frames that have arrived meanwhile."""
        try:
            transport, _ = await asyncio.get_running_loop().create_connection(lambda: self, **target)
        except OSError as error:
            self.connection_lost(error)
            return
        self._transport = transport
        if self._early_frames:
            self._relay.send(FrameKind.RESUME, self._number)
        for kind, payload in self._early_frames:
            self.apply(kind, payload)
        self._early_frames = []

    def apply(self, kind: FrameKind, payload: bytes) -> None:
        """Apply a frame from the other half, or keep it for later if this half is still connecting."""
        if self._transport is None:
            if not self._early_frames:
                self._relay.send(FrameKind.PAUSE, self._number)  # a paused server may not accept for a long time
            self._early_frames.append((kind, payload))
        elif kind is FrameKind.RESET:
            self._relay.halves.pop(self._number, None)
            with contextlib.suppress(OSError):  # it is closed already
                self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
            self._transport.abort()
        elif self._transport.is_closing():
            return
        elif kind is FrameKind.DATA:
            self._transport.write(payload)
        elif kind is FrameKind.END:
            with contextlib.suppress(OSError):  # it has been reset, which reading will show
                self._transport.write_eof()
            self._end_direction()
        elif kind is FrameKind.PAUSE:
            self._transport.pause_reading()
        elif kind is FrameKind.RESUME:
            self._transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        self._relay.send(FrameKind.DATA, self._number, data)

    def eof_received(self) -> bool:
        # A transport that is paused and resumed after the end of its input reports that end again.
        if not self._has_read_all:
            self._has_read_all = True
            self._relay.send(FrameKind.END, self._number)
            self._end_direction()
        return True  # the other direction stays open

    def pause_writing(self) -> None:
        self._relay.send(FrameKind.PAUSE, self._number)

    def resume_writing(self) -> None:
        self._relay.send(FrameKind.RESUME, self._number)

    def connection_lost(self, exc: Exception | None) -> None:
        was_open = self._relay.halves.pop(self._number, None) is not None
        if was_open and exc is not None:
            self._relay.send(FrameKind.RESET, self._number)

    def _end_direction(self) -> None:
        self._open_directions -= 1
        if self._open_directions == 0 and self._transport is not None:
            self._transport.close()


# ── on the node ──────────────────────────────────────────────────────────────────────────────────────────────────────


def find_open_ports(host: str) -> list[int]:
    """The TCP ports that accept connections at this IPv4 address."""
    ports = set()
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        for port, packed in _list_listeners(family):
            address = ipaddress.ip_address(packed[:size])
            address = getattr(address, "ipv4_mapped", None) or address
            if address.is_unspecified or str(address) == host:
                ports.add(port)
    return sorted(ports)


def _list_listeners(family: int) -> Iterator[tuple[int, bytes]]:
    """Query the kernel for the port and the packed address of each listening socket."""
    request = DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, LISTENING_STATE_MASK)
    header = NETLINK_HEADER.pack(NETLINK_HEADER.size + len(request), SOCK_DIAG_BY_FAMILY, DUMP_REQUEST, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(header + request)
        while True:
            messages = kernel.recv(1 << 16)
            while messages:
                length, kind, *_ = NETLINK_HEADER.unpack_from(messages)
                if kind == NLMSG_ERROR:
                    raise OSError("the engine's kernel does not list sockets; load its module tcp_diag")
                if kind == NLMSG_DONE:
                    return
                yield DIAG_RESPONSE.unpack_from(messages, NETLINK_HEADER.size)
                messages = messages[length:]


async def _report_ports(relay: Relay, host: str) -> None:
    reported = None
    while True:
        ports = find_open_ports(host)
        if ports != reported:
            relay.send(FrameKind.PORTS, payload=json.dumps(ports).encode())
            reported = ports
        await asyncio.sleep(POLL_S)


async def _connect_on_request(relay: Relay, frames: asyncio.StreamReader, host: str) -> None:
    while True:
        frame = await relay.receive(frames)
        relay.add(frame.number, host=host, port=int(frame.payload))


async def serve(host: str) -> None:
    """Run a node's end of a tunnel on stdin and stdout; raises EOFError when stdin ends."""
    loop = asyncio.get_running_loop()
    frames = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(frames), sys.stdin)
    # Writing never blocks. Otherwise each end could wait for the other to read.
    output, _ = await loop.connect_write_pipe(asyncio.Protocol, sys.stdout)
    relay = Relay(output.write)
    await relay.receive(frames)  # wait for HELLO
    await asyncio.gather(_report_ports(relay, host), _connect_on_request(relay, frames, host))


if __name__ == "__main__":
    with contextlib.suppress(EOFError):
        asyncio.run(serve(sys.argv[1]))
