"""An application that increments counters in etcd for as long as it believes that it holds etcd's lock.

    python3 lease_holder.py settings.json

It runs on every node of `etcd-lock`, beside etcd, and needs only the standard library.
`GET /status` returns its fencing token, or 0. `POST /increment` returns 409 if nothing happened, and 500 if it does not
know. Whether it holds the lease is a local belief, which a pause does not change. With fencing, etcd checks writes.
"""

from __future__ import annotations

import json
import logging
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from base64 import b64decode, b64encode
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from threading import Lock, Thread
from typing import Any

LEASE_DURATION_S = 3
RETRY_PERIOD_S = 0.4

REQUEST_TIMEOUT_S = 1.0
WORK_S = 0.1
"""How long the holder of the lock works with what it has read. Most pauses start during this time."""


class RefusedError(Exception):
    """The increment did not happen and never will."""


def encode(text: str) -> str:
    """Encode a key or a value for etcd's gateway, which carries bytes as Base64."""
    return b64encode(text.encode()).decode()


def decode(encoded: str) -> str:
    """Decode a key or a value that the gateway sent."""
    return b64decode(encoded).decode()


@dataclass
class LocalEtcd:
    """The JSON gateway of the member on this node. Every failure is an OSError."""

    host: str
    port: int

    def send_request(self, path: str, **body: Any) -> Any:
        """Send one request on a new connection, and return the response."""
        with closing(HTTPConnection(self.host, self.port, timeout=REQUEST_TIMEOUT_S)) as connection:
            try:
                connection.request("POST", f"/v3/{path}", json.dumps(body))
                http_response = connection.getresponse()
                response = json.load(http_response)
            except (HTTPException, ValueError) as error:
                raise OSError(repr(error)) from error
        if http_response.status != HTTPStatus.OK or "error" in response:  # a stream reports its errors with status 200
            raise OSError(str(response))
        return response

    def get(self, key: str) -> tuple[Any, int]:
        """Return the value and the revision of its last change; (None, 0) if there is none."""
        pairs = self.send_request("kv/range", key=encode(key)).get("kvs")
        if not pairs:
            return None, 0
        text = decode(pairs[0].get("value", ""))  # the key of a lock has no value
        return json.loads(text or "null"), int(pairs[0]["mod_revision"])

    def put(self, values: Mapping[str, Any], revisions: Mapping[str, int]) -> int:
        """Write `values` if the keys of `revisions` have not changed. Return the new revision, or else 0."""
        conditions = []
        for key, revision in revisions.items():
            conditions.append({"key": encode(key), "target": "MOD", "result": "EQUAL", "mod_revision": revision})
        writes = []
        for key, value in values.items():
            writes.append({"request_put": {"key": encode(key), "value": encode(json.dumps(value))}})

        response = self.send_request("kv/txn", compare=conditions, success=writes)
        if not response.get("succeeded"):
            return 0
        return int(response["header"]["revision"])


@dataclass
class Tenure:
    """The time from acquiring a lease to losing it.

    Attributes:
        key: The lock's key in etcd, which disappears before the next tenure begins.
        token: The revision of that key. A fenced write happens only while the key still has it.
    """

    key: str
    token: int


class Holder:
    """Holds etcd's lock, as `etcdctl lock` does. etcd deletes the lock's key when its lease expires."""

    def __init__(self, etcd: LocalEtcd, is_fenced: bool) -> None:
        self.etcd = etcd
        self.is_fenced = is_fenced
        self.tenure: Tenure | None = None
        self._lease_id = ""
        self._working = Lock()  # one increment at a time

    def acquire(self) -> Tenure | None:
        """Try once to get the lock."""
        self._lease_id = self.etcd.send_request("lease/grant", TTL=LEASE_DURATION_S)["ID"]
        # While another holds the lock, this request times out, and `compete` tries again.
        lock = self.etcd.send_request("lock/lock", name=encode("lock"), lease=self._lease_id)
        key = decode(lock["key"])
        _, token = self.etcd.get(key)
        if not token:  # the lease has expired already
            return None
        return Tenure(key=key, token=token)

    def renew(self) -> bool:
        """Extend the lease, and give up on any error. That does not stop an increment that has begun."""
        try:
            response = self.etcd.send_request("lease/keepalive", ID=self._lease_id)
        except OSError:
            return False
        return "TTL" in response["result"]  # the gateway omits a TTL of zero

    def read(self, key: str) -> int:
        """Read a counter, and take some time before the write, as real work would."""
        number, _ = self.etcd.get(key)
        time.sleep(WORK_S)
        return int(number or 0)

    def compete(self) -> None:
        """Acquire the lease and renew it, and start over whenever it is lost."""
        while True:
            with suppress(OSError):
                self.tenure = self.acquire()
            tenure = self.tenure  # an increment on another thread can end it at any time
            if tenure is not None:
                logging.info("acquired the lease with token %d", tenure.token)
                while self.tenure and self.renew():
                    time.sleep(RETRY_PERIOD_S)
                self.tenure = None
                logging.info("lost the lease")
            time.sleep(RETRY_PERIOD_S)

    def increment(self, key: str, number: int) -> int:
        """Add to a counter, and return the sum.

        Raises:
            RefusedError: Nothing was written.
            OSError: The sum may be written, now or later.
        """
        with self._working:
            tenure = self.tenure
            if tenure is None:
                raise RefusedError("not the holder")
            try:
                total = self.read(key) + number
            except OSError as error:
                raise RefusedError(str(error)) from error

            # The lease may have expired since the check above. Only etcd can notice that, by the token.
            fence = {tenure.key: tenure.token} if self.is_fenced else {}
            try:
                revision = self.etcd.put({key: total}, revisions=fence)
            except OSError:
                self.tenure = None  # the write could overwrite later ones, unless those have a new token
                raise
            if not revision:
                raise RefusedError("fenced off")
            return total


class HolderServer(ThreadingTCPServer):
    """Serves each connection on a separate thread."""

    allow_reuse_address = True  # a restarted holder can listen immediately
    daemon_threads = True
    request_queue_size = 1024  # connections pile up during a pause
    holder: Holder


class HolderRequestHandler(BaseHTTPRequestHandler):
    """Handles `GET /status` and `POST /increment`."""

    server: HolderServer
    protocol_version = "HTTP/1.1"  # clients keep their connections
    disable_nagle_algorithm = True  # else the body would wait until the headers are acknowledged

    def handle(self) -> None:
        with suppress(ConnectionError):  # the client has given up
            super().handle()

    def do_GET(self) -> None:
        tenure = self.server.holder.tenure
        token = 0 if tenure is None else tenure.token
        self._respond(HTTPStatus.OK, token)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            request = json.loads(body)
            total = self.server.holder.increment(request["key"], request["number"])
        except RefusedError as error:
            self._respond(HTTPStatus.CONFLICT, str(error))
        except (OSError, ValueError) as error:
            self._respond(HTTPStatus.INTERNAL_SERVER_ERROR, str(error))
        else:
            self._respond(HTTPStatus.OK, total)

    def _respond(self, status: HTTPStatus, response: int | str) -> None:
        body = json.dumps(response).encode()
        self.send_response_only(status)  # unlike `send_response`, this logs nothing
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main(settings: Mapping[str, Any]) -> None:
    """Serve clients and compete for the lease, until killed. `etcd_holders.py` writes the settings."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s holder: %(message)s")
    host = settings["host"]
    ports = settings["ports"]
    holder = Holder(
        etcd=LocalEtcd(host=host, port=ports["client"]),
        is_fenced=settings["is_fenced"],
    )
    server = HolderServer((host, ports["holder"]), HolderRequestHandler)
    server.holder = holder
    Thread(target=server.serve_forever, daemon=True).start()
    holder.compete()


if __name__ == "__main__":
    settings_file = Path(sys.argv[1])
    main(json.loads(settings_file.read_bytes()))
