"""One end of a simulated connection: the transport that asyncio's protocols and streams talk to.

`receive` runs in the context of the owning process, so a paused or dead process reads nothing. `on_connection_error`
runs outside of any process, because resets and timeouts hit a socket regardless; the process finds out when it runs
next.

Limitations: `BufferedProtocol` is rejected; nothing is encrypted.
"""

from __future__ import annotations

import asyncio
import errno
import os
import zlib
from collections import deque
from contextvars import Context
from typing import Any, Final

from splitbrain.harness.environments.simulation.base_loop import BaseLoop
from splitbrain.harness.environments.simulation.pipe import Pipe, Segment
from splitbrain.harness.environments.simulation.process import Killed, Process
from splitbrain.harness.environments.simulation.rejections import reject

KERNEL_BUFFER_BYTES: Final = 256 * 1024
"""Combined size of both kernels' socket buffers, which fill up before the transport's own buffer."""
HIGH_WATER_BYTES: Final = 64 * 1024


class SimTransport(asyncio.Transport):
    """One end of a TCP connection.

    Attributes:
        sequence: Identifies the transport in the trace.
        context: The context in which protocol callbacks run.
        process: The owner; None for the harness and the clients.
        gone: Whether the socket is closed. Further segments get a reset.
        writing_paused: Whether the protocol was asked to pause writing.
        outgoing, incoming: The two directions.
    """

    outgoing: Pipe
    incoming: Pipe

    def __init__(
        self,
        loop: BaseLoop,
        sequence: int,
        process: Process | None,
        context: Context,
        local: tuple[str, int],
        remote: tuple[str, int],
    ) -> None:
        super().__init__({"sockname": local, "peername": remote})
        self.sequence = sequence
        self.host, self.port = local
        self.context = context
        self.gone = False
        self._loop = loop
        self.process = process
        self._protocol: Any = None
        self._eof_written = False
        self._reading = True
        self._delivers_directly = True  # if not, segments wait in the inbox until `_drain_inbox` runs
        self._inbox: deque[Segment] = deque()
        self.writing_paused = False
        self._low_water = HIGH_WATER_BYTES // 4
        self._high_water = HIGH_WATER_BYTES
        if process is not None:
            process.sockets[sequence] = self

    def attach(self, outgoing: Pipe, incoming: Pipe) -> None:
        """Connect the two pipes. Call this once."""
        self.outgoing = outgoing
        self.incoming = incoming

    def __repr__(self) -> str:
        closed = " closed" if self.gone else ""
        return f"<SimTransport {self.sequence} on {self.host}{closed}>"

    # ── receiving ────────────────────────────────────────────────────────────────────────────────────────────────────

    def receive(self, segment: Segment) -> None:
        """Handle an arriving segment. Runs in the context of the owning process."""
        if self.gone:
            self.incoming.reject(segment, self._loop.virtual_ns)
        elif self._delivers_directly or segment.kind == "open":
            self._deliver(segment)
        else:
            self._inbox.append(segment)

    def _deliver(self, segment: Segment) -> None:
        if self._loop.recording is not None:
            self._note(segment)
        try:
            if segment.kind == "data":
                self._deliver_data(segment.parts)
            elif segment.kind == "end":
                if not self._protocol.eof_received():
                    self.close()
            elif segment.accept is not None:  # "open"
                segment.accept()
            else:  # "reset"
                self._lose(ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET)))
        except Exception as error:
            self._loop.call_exception_handler(
                {"message": f"A protocol failed on {segment.kind}", "exception": error, "transport": self}
            )
            self.abort()

    def _deliver_data(self, parts: list[bytes]) -> None:
        data = parts[0] if len(parts) == 1 else b"".join(parts)
        size = len(data)
        record = self._loop.trace.numbers.append
        record(size)
        record(zlib.crc32(data))
        self.incoming.free_buffer(size)
        self._protocol.data_received(data)

    def _note(self, segment: Segment) -> None:
        data = b"".join(segment.parts)
        self._loop.note("deliver", self.host, segment.kind, self.outgoing.destination, len(data), segment.message, data)

    def begin_reading(self) -> None:
        """Start reading an accepted connection. As on a real loop, data on older connections is read first."""
        self._delivers_directly = False
        self._loop.call_soon(self._drain_inbox, context=self.context)

    def pause_reading(self) -> None:
        self._reading = False
        self._delivers_directly = False

    def resume_reading(self) -> None:
        if not self._reading:
            self._reading = True
            self._loop.call_soon(self._drain_inbox, context=self.context)

    def _drain_inbox(self) -> None:
        while self._inbox and self._reading and not self.gone:
            self._deliver(self._inbox.popleft())
        self._delivers_directly = self._reading

    def is_reading(self) -> bool:
        return self._reading and not self.gone

    # ── sending ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def write(self, data: Any) -> None:
        """Like asyncio, silently drops data that is written after the connection has closed."""
        if self._eof_written:
            raise RuntimeError("Cannot call write() after write_eof()")
        if self.gone or not data:
            return
        process = self.process
        outgoing = self.outgoing
        if process is None or process.effect_hook is None:
            outgoing.write(bytes(data))
        elif not self._write_with_hook(process, bytes(data)):
            return
        if outgoing.queued_bytes > KERNEL_BUFFER_BYTES + self._high_water and not self.writing_paused:
            self.writing_paused = True
            self._protocol.pause_writing()

    def _write_with_hook(self, process: Process, data: bytes) -> bool:
        """Write between two effect hooks, which may kill the process. Returns whether the socket is still open."""
        process.report_effect("send", "before", self.outgoing.destination)
        if not self.gone:
            self.outgoing.write(data)
            process.report_effect("send", "after", self.outgoing.destination)
        if process.state == "dead":
            raise Killed
        return not self.gone

    def resume_if_drained(self) -> None:
        """Resume writing if the peer has read enough."""
        if self.writing_paused and self.outgoing.queued_bytes <= KERNEL_BUFFER_BYTES + self._low_water:
            self.writing_paused = False
            self._loop.call_soon(self._resume_writing, context=self.context)

    def _resume_writing(self) -> None:
        if not self.gone:
            self._protocol.resume_writing()

    def get_write_buffer_size(self) -> int:
        """Bytes that do not fit into the kernels' buffers."""
        queued = self.outgoing.queued_bytes
        return queued - KERNEL_BUFFER_BYTES if queued > KERNEL_BUFFER_BYTES else 0  # hot path: no call of max

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low_water, self._high_water

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        # The same defaults as in asyncio.
        if high is None:
            high = HIGH_WATER_BYTES if low is None else 4 * low
        if low is None:
            low = high // 4
        if not high >= low >= 0:
            raise ValueError(f"high ({high!r}) must be >= low ({low!r}) must be >= 0")
        self._low_water = low
        self._high_water = high

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if not self._eof_written and not self.gone:
            self._eof_written = True
            self.outgoing.end()

    # ── closing ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def is_closing(self) -> bool:
        """Also true once the loop is closed, because streams are garbage-collected after the run."""
        return self.gone or self._loop.closed

    def close(self) -> None:
        if not self.is_closing():
            self.write_eof()
            self._lose(None)

    def abort(self) -> None:
        if not self.is_closing():
            self.outgoing.reset()
            self._lose(None)

    def on_connection_error(self, error: int) -> None:
        """Close the connection after a retransmission timeout or a reset; `error` is an errno."""
        if not self.gone:
            self.outgoing.silence()
            self._lose(OSError(error, os.strerror(error)))  # OSError picks the subclass for the errno

    def owner_died(self, quietly: bool) -> None:
        """Like a kernel, send the pending data and a FIN, or a reset if there is unread input."""
        self.gone = True
        if quietly:
            self.outgoing.silence()
        elif self.incoming.queued_bytes:
            self.outgoing.reset()
        elif not self._eof_written:
            self.outgoing.end()

    def _lose(self, error: Exception | None) -> None:
        self.gone = True
        self._inbox.clear()
        if self.process is not None:
            self.process.sockets.pop(self.sequence, None)
        if self._protocol is not None:
            self._loop.call_soon(self._protocol.connection_lost, error, context=self.context)

    # ── the protocol ─────────────────────────────────────────────────────────────────────────────────────────────────

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        if isinstance(protocol, asyncio.BufferedProtocol):
            reject("A BufferedProtocol", "use asyncio.Protocol or streams")
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        protocol: asyncio.BaseProtocol = self._protocol
        return protocol
