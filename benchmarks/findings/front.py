"""What the Python adapters share: they serve the client of ../bugs/raftstore, one request per connection."""

from __future__ import annotations

import contextlib
import json
import socket
import socketserver
from collections.abc import Callable
from typing import Any

FORWARD_TIMEOUT_S = 3

Address = tuple[str, int]
Message = dict[str, Any]


class Server(socketserver.ThreadingTCPServer):
    """Can listen again right after a kill."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


def parse_peers(peers: str) -> dict[str, Address]:
    """Read `n1=10.0.0.1:7000,n2=…`."""
    addresses = {}
    for peer in peers.split(","):
        node, address = peer.split("=")
        host, port = address.split(":")
        addresses[node] = (host, int(port))
    return addresses


def forward(request: Message, leader: Address | None) -> Message:
    """Forward a request to the leader, at most once."""
    if leader is None or request.get("forwarded"):
        return {"type": "fail", "error": "not-leader"}
    try:
        with socket.create_connection(leader, FORWARD_TIMEOUT_S) as connection:
            connection.sendall(json.dumps({**request, "forwarded": True}).encode() + b"\n")
            return json.loads(connection.makefile().readline())
    except (OSError, ValueError):
        return {"type": "info", "error": "no-answer"}


def serve(address: Address, answer: Callable[[Message], Message]) -> None:
    """Serve JSON request lines forever."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                line = self.rfile.readline()
                if line.endswith(b"\n"):
                    self.wfile.write(json.dumps(answer(json.loads(line))).encode() + b"\n")

    Server(address, Handler).serve_forever()
