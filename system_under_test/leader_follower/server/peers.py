"""One outgoing, write-only connection to each peer.

A link reconnects forever. It drops messages that it cannot send now, since the core retransmits what matters. After a
partition, TCP's exponential backoff can keep a connection silent long after the network has healed. So a link
reconnects if it has been sending for a while without hearing from that peer on any connection.
"""

from __future__ import annotations

import asyncio
import contextlib

BUFFER_BYTES_MAX = 4 << 20
RETRY_S_MIN = 0.02
RETRY_S_MAX = 0.25


class PeerLink:
    """The connection to one peer. It reconnects if the peer leaves its messages unanswered for `timeout_ns`."""

    def __init__(self, address: tuple[str, int], timeout_ns: int) -> None:
        self._address = address
        self._timeout_ns = timeout_ns
        self._transport: asyncio.WriteTransport | None = None
        self._lost = asyncio.Event()
        self._unanswered_since_ns: int | None = None

    async def run(self) -> None:
        """Keep the link connected until cancelled."""
        retry_s = RETRY_S_MIN
        while True:
            try:
                async with asyncio.timeout(self._timeout_ns / 1e9):
                    reader, writer = await asyncio.open_connection(*self._address)
            except (OSError, TimeoutError):
                await asyncio.sleep(retry_s)
                retry_s = min(2 * retry_s, RETRY_S_MAX)
                continue
            retry_s = RETRY_S_MIN
            await self._hold_connection(reader, writer)

    def send(self, frame: bytes, now_ns: int) -> None:
        """Send a frame, or drop it if the link is down or stalled."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if self._unanswered_since_ns is None:
            self._unanswered_since_ns = now_ns
        overdue = now_ns - self._unanswered_since_ns > self._timeout_ns
        if overdue or transport.get_write_buffer_size() > BUFFER_BYTES_MAX:
            self.drop()
            return
        transport.write(frame)

    def on_heard(self) -> None:
        """Record that a message from this peer arrived."""
        self._unanswered_since_ns = None

    def drop(self) -> None:
        """Abort the connection; `run` opens a new one."""
        self._lost.set()
        if self._transport is not None:
            self._transport.abort()
            self._transport = None

    async def _hold_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Hold the connection until it ends or is dropped."""
        self._transport = writer.transport
        self._unanswered_since_ns = None
        self._lost = asyncio.Event()
        watcher = asyncio.ensure_future(self._wait_for_close(reader))
        try:
            await self._lost.wait()
        finally:
            watcher.cancel()
            writer.transport.abort()
            self._transport = None

    async def _wait_for_close(self, reader: asyncio.StreamReader) -> None:
        """Wait for the connection to close. The peer never writes to it, so any read means the end."""
        with contextlib.suppress(OSError):
            await reader.read(1)
        self._lost.set()
