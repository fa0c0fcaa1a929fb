"""A simulated UDP socket, as returned by `loop.create_datagram_endpoint`.

Each datagram travels independently. A partition drops it silently, and the world or a fault may reorder or duplicate
it. Like a kernel, the socket buffers a limited number of unread datagrams and drops the rest.

Limitations: IPv4 only, without broadcast or multicast. As on Linux, only connected sockets learn that a port is
unreachable.
"""

from __future__ import annotations

import asyncio
import errno
import os
import zlib
from contextvars import copy_context
from typing import Any, Final

from splitbrain.harness.environments.simulation.base_loop import BaseLoop
from splitbrain.harness.environments.simulation.process import CURRENT, Killed
from splitbrain.harness.environments.simulation.topology import Address, Topology

DATAGRAM_BYTES_MAX: Final = 65_507
UNREAD_DATAGRAMS_MAX: Final = 256


class SimDatagramTransport(asyncio.DatagramTransport):
    """A bound datagram socket, in the process and context that created it.

    Args:
        bound: All bound sockets, by address. This one removes itself when it closes.

    Attributes:
        sequence: Identifies the socket in the trace.
        context: The context in which protocol callbacks run.
    """

    def __init__(
        self,
        loop: BaseLoop,
        topology: Topology,
        bound: dict[Address, SimDatagramTransport],
        address: Address,
        peer: Address | None,
    ) -> None:
        super().__init__({"sockname": address, "peername": peer})
        process = CURRENT.get()
        self.sequence = loop.next_sequence()
        self.address = address
        self.context = copy_context()
        self._loop = loop
        self._topology = topology
        self._bound = bound
        self._process = process
        self._peer = peer
        self._protocol: Any = None
        self._closed = False
        self._unread = 0
        if process is not None:
            process.sockets[self.sequence] = self

    def sendto(self, data: Any, addr: Any = None) -> None:
        if self._peer is not None and addr not in (None, self._peer):
            raise ValueError(f"Invalid address: must be None or {self._peer}")
        if self._closed or (self._process is not None and self._process.state == "dead"):
            return
        target = self._peer
        if addr is not None:
            target = (self._topology.resolve_host(str(addr[0])), int(addr[1]))
        if target is None:
            raise ValueError("A datagram socket that is not connected needs an address to send to.")
        payload = bytes(data)
        if len(payload) > DATAGRAM_BYTES_MAX:
            self._protocol.error_received(OSError(errno.EMSGSIZE, os.strerror(errno.EMSGSIZE)))
            return
        process = self._process
        if process is None:
            self._depart(target, payload)
            return
        target_host, _ = target
        process.report_effect("send", "before", target_host)
        if process.blocked:
            process.outbox.append(lambda: self._depart(target, payload))
        elif process.state != "dead":
            self._depart(target, payload)
        process.report_effect("send", "after", target_host)
        if process.state == "dead":
            raise Killed

    def _depart(self, target: Address, payload: bytes) -> None:
        loop = self._loop
        host, _ = self.address
        target_host, target_port = target
        message = 0 if loop.recording is None else loop.recording.next_message()
        loop.note("send", host, "datagram", target_host, len(payload), message)
        link = self._topology.link(host, target_host)
        passage = link.passage(target_port)
        if passage == "silent":
            loop.note("drop", host, "datagram", target_host, len(payload), message)
            return
        arrive = self._refused if passage == "reset" else self._arrive
        link.transmit_datagram(
            loop.now_ns(),
            len(payload),
            lambda when_ns: loop.call_at_ns(when_ns, arrive, (target, payload, message), loop.kernel_context),
        )

    def _arrive(self, target: Address, payload: bytes, message: int) -> None:
        socket = self._bound.get(target)
        if socket is None:
            self._refused(target, payload, message)
        elif socket._unread < UNREAD_DATAGRAMS_MAX:
            socket._unread += 1
            self._loop.call_soon(socket.receive, payload, self.address, message, context=socket.context)

    def _refused(self, target: Address, _payload: bytes, _message: int) -> None:
        """Send "port unreachable" back. Only a connected socket reports it."""
        host, port = self.address
        target_host, _ = target
        back = self._topology.link(target_host, host)
        if self._peer is not None and back.passage(port) == "open":
            error = ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
            self._loop.call_at_ns(self._loop.now_ns() + back.delay_ns(), self._report, (error,), self.context)

    def _report(self, error: OSError) -> None:
        if not self._closed:
            self._protocol.error_received(error)

    def receive(self, payload: bytes, source: Address, message: int) -> None:
        """Hand a `payload` from `source` to the protocol; `message` is its number in the recording."""
        self._unread -= 1
        if self._closed or (self._peer is not None and source != self._peer):
            return
        self._loop.trace.add(len(payload), zlib.crc32(payload))
        self._loop.note("deliver", self.address[0], "datagram", source[0], len(payload), message, payload)
        try:
            self._protocol.datagram_received(payload, source)
        except Exception as error:
            self._loop.call_exception_handler(
                {"message": "A protocol failed on a datagram", "exception": error, "transport": self}
            )

    def close(self) -> None:
        if not self._closed:
            self._unbind()
            if self._process is not None:
                self._process.sockets.pop(self.sequence, None)
            if not self._loop.is_closed():
                self._loop.call_soon(self._protocol.connection_lost, None, context=self.context)

    def abort(self) -> None:
        self.close()

    def owner_died(self, quietly: bool) -> None:
        self._unbind()

    def _unbind(self) -> None:
        self._closed = True
        if self._bound.get(self.address) is self:
            del self._bound[self.address]

    def is_closing(self) -> bool:
        return self._closed or self._loop.is_closed()

    def get_write_buffer_size(self) -> int:
        return 0

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        protocol: asyncio.BaseProtocol = self._protocol
        return protocol
