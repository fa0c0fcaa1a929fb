"""A client's connection to one node.

The outcome of a failed request depends on whether it may have been sent. So there are two exceptions: `Unreachable`
(nothing was sent) and `ConnectionLost` (the request may have arrived).
"""

from __future__ import annotations

import asyncio
from typing import Any

from .server.wire import BadFrame, Decoder, encode


class Unreachable(Exception):  # noqa: N818 - the name says what happened
    """The node refused the connection, or did not accept it in time. Nothing was sent."""


class ConnectionLost(Exception):  # noqa: N818 - as above
    """The connection closed or delivered a malformed frame after the request was sent."""


class ClientConnection(asyncio.Protocol):
    """An open connection, with at most one request in flight."""

    def __init__(self) -> None:
        self._decoder = Decoder()
        self._last_id = 0
        self._response: asyncio.Future[dict[str, Any]] | None = None
        self._transport: Any = None
        self._lost_reason = ""

    @classmethod
    async def open(cls, address: tuple[str, int], timeout_s: float) -> ClientConnection:
        """Connect to a node. Raises Unreachable if that fails or takes longer than `timeout_s`."""
        try:
            async with asyncio.timeout(timeout_s):
                _, connection = await asyncio.get_running_loop().create_connection(cls, *address)
                return connection
        except TimeoutError as error:
            raise Unreachable(f"no connection within {timeout_s} s") from error
        except OSError as error:
            raise Unreachable(error.strerror or "no connection") from error

    def is_open(self) -> bool:
        """Whether the connection is still open, as far as this side knows."""
        return not self._lost_reason and not self._transport.is_closing()

    async def send_request(self, request: dict[str, Any], deadline: float | None = None) -> dict[str, Any]:
        """Send a request and return its response. Late responses to earlier requests are ignored.

        Raises:
            ConnectionLost: no response will come; the request may have arrived.
            TimeoutError: no response came by `deadline`, which is in seconds on the loop's clock.
        """
        loop = asyncio.get_running_loop()
        self._last_id += 1
        self._transport.write(encode({"id": self._last_id, **request}))
        if self._lost_reason:
            raise ConnectionLost(self._lost_reason)
        response: asyncio.Future[dict[str, Any]] = loop.create_future()
        self._response = response
        timer = None
        if deadline is not None:
            timer = loop.call_at(deadline, self._fail, TimeoutError())
        try:
            return await response
        finally:
            self._response = None
            if timer is not None:
                timer.cancel()

    def close(self) -> None:
        """Close without waiting."""
        self._transport.abort()

    # ── asyncio.Protocol ─────────────────────────────────────────────────────────────────────────────────────────────

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        try:
            responses = self._decoder.feed(data)
        except BadFrame as error:
            self._on_lost(str(error))
            return
        for response in responses:
            is_for_last_request = isinstance(response, dict) and response.get("id") == self._last_id
            if is_for_last_request and self._response is not None and not self._response.done():
                self._response.set_result(response)

    def eof_received(self) -> None:
        self._on_lost("connection closed")

    def connection_lost(self, error: Exception | None) -> None:
        if error is None:
            self._on_lost("connection closed")
        else:
            self._on_lost(getattr(error, "strerror", None) or "connection lost")

    def _on_lost(self, reason: str) -> None:
        self._lost_reason = self._lost_reason or reason
        self._fail(ConnectionLost(self._lost_reason))

    def _fail(self, error: Exception) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_exception(error)


async def request_once(address: tuple[str, int], request: dict[str, Any], timeout_s: float) -> dict[str, Any] | None:
    """Send one `request` to `address` on a new connection. Returns None if no response comes within `timeout_s`."""
    connection: ClientConnection | None = None
    try:
        async with asyncio.timeout(timeout_s):
            connection = await ClientConnection.open(address, timeout_s)
            return await connection.send_request(request)
    except (Unreachable, ConnectionLost, TimeoutError):
        return None
    finally:
        if connection is not None:
            connection.close()
