"""A small replicated store with a bug: a node that cannot reach the leader takes over without a quorum.

    python3 store.py NODE PORT PEERS DATA      FIXED=1 waits for the leader instead

PEERS lists all nodes, as "n1=host:port,n2=host:port". The first reachable node is the leader. GET and PUT /KEY work at
every node; the ETag is the revision of the value. GET /leader returns the leader.
"""

import json
import os
import sys
import threading
import time
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

PEER_TIMEOUT_S = 1.0
HEARTBEAT_S = 0.2


class Entry(NamedTuple):
    """The value of a key. Revisions count the writes to all keys, from 1."""

    value: str
    revision: int


ABSENT = Entry(value="", revision=0)


class Reply(NamedTuple):
    """A node's HTTP response."""

    status: int
    revision: int = 0
    text: str = ""


class Node:
    """One node: its copy of the data, its log, and its view of who the leader is."""

    def __init__(self, name, addresses, directory):
        self.name = name
        self.addresses = addresses
        self.leader = next(iter(addresses))
        self.entries = {}
        self.lock = threading.RLock()
        self.log = Path(directory, "log").open("a+")  # noqa: SIM115 (it stays open until the process ends)

    def recover(self):
        """Apply the writes that earlier starts left in the log, and truncate a torn last write."""
        self.log.seek(0)
        intact_size = 0
        for line in self.log.readlines():
            # A power loss can cut a write short, or leave zeros in it. That write was never acknowledged.
            if not line.endswith("\n") or "\0" in line:
                self.log.truncate(intact_size)
                break
            intact_size += len(line)
            key, value, revision = json.loads(line)
            self.apply(key, Entry(value=value, revision=revision))

    def apply(self, key, entry):
        """Store an entry unless the key has a newer one: copies can overtake each other."""
        with self.lock:
            if entry.revision > self.entries.get(key, ABSENT).revision:
                self.entries[key] = entry

    def write(self, key, value):
        """Write as the leader: to the disk first, and then to the others, without waiting for them."""
        with self.lock:
            latest = max((entry.revision for entry in self.entries.values()), default=0)
            entry = Entry(value=value, revision=latest + 1)
            self.log.write(self.format(key, entry) + "\n")
            self.log.flush()
            os.fsync(self.log.fileno())
            self.apply(key, entry)
        for peer in self.addresses:
            if peer != self.name:
                threading.Thread(target=self.send_copy, args=(peer, key, entry), daemon=True).start()
        return entry

    def format(self, key, entry):
        """The line of the log for a write."""
        return json.dumps([key, entry.value, entry.revision])

    def send_copy(self, peer, key, entry):
        """Replicate a write. A peer that is down or partitioned misses it."""
        with suppress(OSError, HTTPException):
            # The header `revision` marks a request as a copy.
            self.ask(peer, "PUT", f"/{key}", body=entry.value, headers={"revision": str(entry.revision)})

    def keep_choosing_leader(self):
        """Follow the first reachable node. The bug: each side of a partition then has its own leader."""
        while True:
            self.leader = next(peer for peer in self.addresses if self.can_reach(peer))
            time.sleep(HEARTBEAT_S)

    def can_reach(self, peer):
        """Whether the peer responds. A node always reaches itself."""
        if peer == self.name:
            return True
        try:
            self.ask(peer, "GET", "/leader")
        except (OSError, HTTPException):
            return False
        return True

    def ask(self, peer, method, path, body=None, headers=None):
        """Send one request to another node, and return its reply."""
        with closing(HTTPConnection(self.addresses[peer], timeout=PEER_TIMEOUT_S)) as connection:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return Reply(status=response.status, revision=int(response.headers["ETag"]), text=response.read().decode())


class Handler(BaseHTTPRequestHandler):
    """Serves one request of a client or of another node."""

    def do_GET(self):
        node = self.server.node
        if self.path == "/leader":
            self.send(Reply(status=HTTPStatus.OK, text=node.leader))
        elif node.leader == node.name:
            key = self.path.removeprefix("/")
            self.send_entry(node.entries.get(key, ABSENT))
        else:
            self.forward(body=None)

    def do_PUT(self):
        node = self.server.node
        key = self.path.removeprefix("/")
        length = int(self.headers["Content-Length"])
        value = self.rfile.read(length).decode()
        if "revision" in self.headers:
            copy = Entry(value=value, revision=int(self.headers["revision"]))
            node.apply(key, copy)
            self.send_entry(copy)
        elif node.leader == node.name:
            self.send_entry(node.write(key, value))
        else:
            self.forward(body=value)

    def forward(self, body):
        """Pass the request to the leader, and its reply to the client."""
        node = self.server.node
        try:
            self.send(node.ask(node.leader, self.command, self.path, body))
        except ConnectionRefusedError:
            self.send(Reply(status=HTTPStatus.SERVICE_UNAVAILABLE))  # the leader got nothing
        except (OSError, HTTPException):
            # The outcome is unknown. Close the connection, so that it is indeterminate for the client too.
            self.close_connection = True

    def send_entry(self, entry):
        if entry is ABSENT:
            self.send(Reply(status=HTTPStatus.NOT_FOUND))
        else:
            self.send(Reply(status=HTTPStatus.OK, revision=entry.revision, text=entry.value))

    def send(self, reply):
        body = reply.text.encode()
        self.send_response(reply.status)
        self.send_header("ETag", str(reply.revision))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        """Do not log every request."""


class Server(ThreadingHTTPServer):
    """Serves each request on its own thread."""

    request_queue_size = 128  # with the default of 5, a burst of connections would have to wait for a second
    node: Node


def main(make_node=Node):
    """Recover from the log, and serve until killed."""
    name, port, peers, directory = sys.argv[1:]
    addresses = dict(peer.split("=") for peer in peers.split(","))
    node = make_node(name, addresses, directory)
    node.recover()
    if not os.environ.get("FIXED"):
        threading.Thread(target=node.keep_choosing_leader, daemon=True).start()

    # Listen on the node's own address only, not on every interface of the machine.
    host, _, _ = addresses[name].rpartition(":")
    server = Server((host, int(port)), Handler)
    server.node = node
    server.serve_forever()


if __name__ == "__main__":
    main()
