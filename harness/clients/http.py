"""Sets up urllib3 for products that speak JSON over HTTP.

    http = open_http(node, timeout_s=1.0)
    status, answer = request_json(http, "POST", "/v3/kv/range", {"key": "YQ=="})

A request is never retried: after an error it is unknown whether it arrived, and a duplicated write would cause a false
positive. Errors are converted to built-in exceptions, which the product base classes classify. Only
`ConnectionRefusedError` is certain to come before anything was sent.

urllib3 is imported late, since it would slow the start of every command.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from threading import Event, Semaphore, Thread
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from splitbrain.base import clock
from splitbrain.interfaces.product_protocol import Node

if TYPE_CHECKING:
    from ssl import SSLContext

    from urllib3 import BaseHTTPResponse, HTTPConnectionPool, HTTPHeaderDict

CHUNK_BYTES: Final = 65_536
LINES_AHEAD: Final = 256
"""A stream reads no further ahead of its client, so that the server notices a slow consumer."""
TRUNCATED: Final = object()
"""Marks a response that is delimited only by the connection's close, and whose JSON is empty or truncated."""


class Response(NamedTuple):
    """A complete response.

    Attributes:
        path: That of its request, with the query.
        body: Its JSON, decoded; or else its `text`; or `TRUNCATED`.
    """

    path: str
    status: int
    headers: HTTPHeaderDict
    text: str
    body: Any

    @property
    def content_type(self) -> str:
        """Without parameters such as the character set."""
        return self.headers.get("Content-Type", "").partition(";")[0].strip().lower()

    @property
    def next_link(self) -> str:
        """The URL of the next page in its Link header (RFC 8288); "" if there is none."""
        if "Link" not in self.headers:
            return ""
        from requests.utils import parse_header_links

        links = parse_header_links(self.headers["Link"])
        return next((link["url"] for link in links if "next" in link.get("rel", "").split()), "")

    def info(self) -> HTTPHeaderDict:
        """Return the headers, for `http.cookiejar`."""
        return self.headers


def open_http(
    node: Node,
    timeout_s: float,
    port: str = "client",
    *,
    headers: Mapping[str, str] | None = None,
    tls: SSLContext | None = None,
) -> HTTPConnectionPool:
    """Return a pool of urllib3 that never retries. It connects when first used, and closes with its last reference.

    Args:
        timeout_s: How long to wait for a connection, and for each piece of a response.
        port: A name in `node.ports`.
        headers: Sent with every request.
        tls: For HTTPS, such as `make_tls_context(cluster)`.
    """
    import urllib3

    settings: dict[str, Any] = {"timeout": timeout_s, "headers": headers, "retries": False}
    if tls is None:
        return urllib3.HTTPConnectionPool(node.host, node.ports[port], **settings)
    return urllib3.HTTPSConnectionPool(node.host, node.ports[port], ssl_context=tls, **settings)


def request_json(http: HTTPConnectionPool, method: str, path: str, body: Any = None) -> tuple[int, Any]:
    """Send one request, with `body` as JSON. Return the status code and the decoded response, or its text. This blocks.

    Raises:
        ConnectionRefusedError: Nothing was sent.
        OSError: The request may have arrived. A timeout is a `TimeoutError`.
    """
    with _builtin_errors():
        response = http.request(method, path, json=body)
    return response.status, _decode(response.data)


def open_pool(host: str, port: int, timeout_s: float, certified_name: str | None = None) -> HTTPConnectionPool:
    """Like `open_http`, for an address. With `certified_name` it speaks HTTPS to a server of that name."""
    import urllib3

    if certified_name:
        return urllib3.HTTPSConnectionPool(host, port, timeout=timeout_s, retries=False, server_hostname=certified_name)
    return urllib3.HTTPConnectionPool(host, port, timeout=timeout_s, retries=False)


def send_request(
    http: HTTPConnectionPool, method: str, path: str, body: bytes | None, headers: Mapping[str, str], timeout_s: float
) -> Response:
    """Like `request_json`, with a body that is encoded already. Redirects are not followed.

    `timeout_s` limits the whole response. The pool's timeout limits only each piece, and a response may never end.
    """
    deadline_ns = clock.monotonic_ns() + timeout_s * 1e9
    chunks = []
    with _builtin_errors():
        response = http.urlopen(method, path, body=body, headers=headers, redirect=False, preload_content=False)
        while chunk := response.read1(CHUNK_BYTES, decode_content=True):
            chunks.append(chunk)
            if clock.monotonic_ns() > deadline_ns:
                response.close()
                raise TimeoutError("the answer did not end")
        response.release_conn()
    data = b"".join(chunks)
    decoded = TRUNCATED if _may_be_truncated(response, data) else _decode(data)
    return Response(path, response.status, response.headers, data.decode(errors="replace"), decoded)


class JsonStream:
    """A streaming response with one JSON value per line, read by a dedicated thread.

    Create it on the event loop. The arguments are as in `request_json`. The stream closes the pool when it ends,
    which it also does after a silence as long as the pool's timeout.
    """

    def __init__(self, http: HTTPConnectionPool, method: str, path: str, body: Any = None) -> None:
        self._loop = asyncio.get_running_loop()
        self._values: asyncio.Queue[Any] = asyncio.Queue()
        self._status: asyncio.Queue[int | OSError] = asyncio.Queue()
        self._response: BaseHTTPResponse | None = None
        self._closed = Event()
        self._free_slots = Semaphore(LINES_AHEAD)
        Thread(target=self._receive, args=(http, method, path, body), name="stream", daemon=True).start()

    async def wait_for_status(self) -> int:
        """Return the status code; call this once. Raises as `request_json` does."""
        status = await self._status.get()
        if isinstance(status, OSError):
            raise status
        return status

    async def read(self) -> Any:
        """Return the next value. Nothing is lost if this is cancelled.

        Raises:
            EOFError: The stream has ended, for whatever reason.
        """
        value = await self._values.get()
        if isinstance(value, EOFError):
            self._values.put_nowait(value)  # for the next call
            raise value
        self._free_slots.release()
        return value

    def close(self) -> None:
        """End the stream, without waiting for its thread."""
        self._closed.set()
        self._free_slots.release()
        if self._response is not None:
            with suppress(OSError, ValueError, RuntimeError):  # it has ended already
                self._response.shutdown()

    def _receive(self, http: HTTPConnectionPool, method: str, path: str, body: Any) -> None:
        try:
            with http, _builtin_errors(), http.request(method, path, json=body, preload_content=False) as response:
                self._response = response
                self._deliver(self._status, response.status)
                if self._closed.is_set():
                    return
                for line in response:
                    self._free_slots.acquire()
                    if self._closed.is_set():
                        return
                    self._deliver(self._values, json.loads(line))
        except OSError as error:
            self._deliver(self._status, error)
        except ValueError:
            pass  # the last line was truncated
        finally:
            self._deliver(self._values, EOFError())

    def _deliver(self, queue: asyncio.Queue[Any], item: Any) -> None:
        with suppress(RuntimeError):  # the run is over, and its loop closed
            self._loop.call_soon_threadsafe(queue.put_nowait, item)


def _may_be_truncated(response: BaseHTTPResponse, data: bytes) -> bool:
    """Without a length or chunks, the death of a server looks like the end of its response."""
    is_delimited = "Content-Length" in response.headers or "Transfer-Encoding" in response.headers
    if is_delimited or response.status == HTTPStatus.NO_CONTENT:
        return False
    text = data.strip()
    return not text or (text.startswith((b"[", b"{")) and isinstance(_decode(text), str))


def _decode(data: bytes) -> Any:
    text = data.decode(errors="replace")
    try:
        return json.loads(text or "null")
    except (ValueError, RecursionError):
        return text


@contextmanager
def _builtin_errors() -> Iterator[None]:
    """Replace an error of urllib3 by the `OSError` that caused it."""
    from urllib3.exceptions import HTTPError

    try:
        yield
    except HTTPError as error:
        cause = error.__cause__ or error.__context__
        if isinstance(cause, OSError):
            raise cause from None
        raise OSError(f"{type(error).__name__}: {error}") from error
