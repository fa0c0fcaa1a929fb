"""Requests and streams against a small server on loopback."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from splitbrain.harness.products import JsonStream, open_http, request_json
from splitbrain.interfaces.product_protocol import Address

PATIENCE_S = 120


class Server(ThreadingHTTPServer):
    daemon_threads = False  # closing the server waits until every client has gone
    requests: list[tuple[int, bytes]]
    """The client's port and the body of each POST."""

    @property
    def node(self) -> Address:
        return Address("n1", "127.0.0.1", {"client": self.server_port})


class Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.requests.append((self.client_address[1], body))
        if b"die" in body:
            self.close_connection = True
            return
        self.send_response(503 if b"busy" in body else 200)
        self.send_header("Retry-After", "0")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        """Send two lines and a half, in pieces. Then die, or wait for the client to go."""
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for piece in (b'{"a":', b" 1}\n2\n", b"3"):
            self.wfile.write(b"%x\r\n%b\r\n" % (len(piece), piece))
        self.close_connection = self.path == "/die"

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


@pytest.fixture
def server() -> Iterator[Server]:
    with Server(("127.0.0.1", 0), Handler) as http_server:
        http_server.requests = []
        thread = threading.Thread(target=http_server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield http_server
        http_server.shutdown()
        thread.join()


def test_a_connection_is_kept_and_no_request_is_repeated(server: Server) -> None:
    with open_http(server.node, PATIENCE_S) as http:
        assert request_json(http, "POST", "/", {"a": 1}) == (200, {"a": 1})
        assert request_json(http, "POST", "/", "busy") == (503, "busy")
        with pytest.raises(ConnectionResetError):
            request_json(http, "POST", "/", "die")
    assert len(server.requests) == 3
    assert len({port for port, _ in server.requests}) == 1


def test_a_refused_connection_and_a_timeout_are_distinguished() -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        node = Address("n1", "127.0.0.1", {"client": silent.getsockname()[1]})
        with open_http(node, PATIENCE_S) as http, pytest.raises(ConnectionRefusedError):
            request_json(http, "POST", "/", {})
        silent.listen()
        with open_http(node, 0.05) as http, pytest.raises(TimeoutError):
            request_json(http, "POST", "/", {})


@pytest.mark.parametrize("path", ["/die", "/stay"])
def test_a_stream_delivers_whole_lines_until_either_side_ends_it(server: Server, path: str) -> None:
    async def follow() -> None:
        stream = JsonStream(open_http(server.node, PATIENCE_S), "GET", path)
        assert await stream.wait_for_status() == 200
        assert [await stream.read(), await stream.read()] == [{"a": 1}, 2]
        if path == "/stay":
            stream.close()
        for _ in range(2):
            with pytest.raises(EOFError):
                await stream.read()
        stream.close()

    asyncio.run(follow())
