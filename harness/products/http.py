"""A small client for products that speak JSON over HTTP.

    http = Http(node, timeout_s=1.0)
    status, response = http.post("/v3/kv/range", {"key": "YQ=="})

It keeps one connection, sends each request once, and never retries by itself: after an error it is unknown whether the
request arrived. Only `ConnectionRefusedError` is certain to come before anything was sent.
"""

from __future__ import annotations

import json
from http.client import HTTPConnection, HTTPException
from typing import Any

from splitbrain.harness.interfaces.product_protocol import Node


class Http:
    """One connection to a port of a node. It is opened when first used, and again after an error. Calls block.

    The connection closes with the last reference, so `Http(...).get(path)` is fine for a single request.
    """

    def __init__(self, node: Node, timeout_s: float, port: str = "client") -> None:
        self._connection = HTTPConnection(node.host, node.ports[port], timeout=timeout_s)

    def get(self, path: str) -> tuple[int, Any]:
        """Return the status code and the decoded response."""
        return self._request("GET", path, None)

    def post(self, path: str, body: Any) -> tuple[int, Any]:
        """Send a JSON body; return the status code and the decoded response."""
        return self._request("POST", path, json.dumps(body).encode())

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def __del__(self) -> None:
        self.close()

    def _request(self, method: str, path: str, body: bytes | None) -> tuple[int, Any]:
        try:
            self._connection.request(method, path, body, {"Content-Type": "application/json"} if body else {})
            response = self._connection.getresponse()
            text = response.read().decode(errors="replace")
        except (HTTPException, OSError) as error:
            self._connection.close()
            if isinstance(error, OSError):
                raise
            raise OSError(f"{type(error).__name__}: {error}") from error
        try:
            return response.status, json.loads(text or "null")
        except ValueError:
            return response.status, text
