"""Three replicas on loopback, with a proxy on each link.

A proof exits with 1 if its bug shows, with 0 if not, and with 2 if it could not set up its scenario.
"""

import contextlib
import http.client
import http.server
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path

NODES = (0, 1, 2)


def background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def until(condition):
    deadline = time.monotonic() + 10
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError("the scenario made no progress")
        time.sleep(0.01)
    return result


def send(port, method, path, body=None):
    try:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read()
    except (OSError, http.client.HTTPException):
        return 503, b""


class Cluster:
    def __init__(self, directory):
        self.data = [Path(directory, str(node)) for node in NODES]
        # Bound sockets keep these ports from being handed out while a replica is down.
        self.reserved = [socket.socket() for _ in range(6)]
        for reserved in self.reserved:
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.bind(("127.0.0.1", 0))
        ports = [reserved.getsockname()[1] for reserved in self.reserved]
        self.ports, self.peer_ports = ports[:3], ports[3:]
        self.processes = {}
        self.heal()
        self.links = [[self.peer_ports[b] if a == b else self.proxy(a, b) for b in NODES] for a in NODES]

    def proxy(self, source, target):
        cluster = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                with contextlib.suppress(OSError):
                    body = self.rfile.read(int(self.headers["Content-Length"]))
                    if cluster.drop_request(source, target, self.path):
                        return
                    status, reply = send(cluster.peer_ports[target], "POST", self.path, body)
                    if not cluster.drop_reply(source, target, self.path):
                        self.wfile.write(b"HTTP/1.0 %d -\r\n\r\n%s" % (status, reply))

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.socket.listen(128)
        background(server.serve_forever)
        return server.server_port

    def heal(self):
        self.drop_request = self.drop_reply = lambda source, target, path: False

    def isolate(self, node):
        self.drop_request = lambda source, target, path: node in (source, target)

    def start(self, node):
        """Return whether the replica came up."""
        self.data[node].mkdir(exist_ok=True)
        peers = ",".join(f"127.0.0.1:{port}" for port in self.links[node])
        command = [os.environ["STORE"], "--bug", os.environ["BUG"], "--number", str(node + 1)]
        command += ["--listen", f"127.0.0.1:{self.ports[node]}", "--peers", peers, "--data", self.data[node]]
        process = self.processes[node] = subprocess.Popen(command)
        until(lambda: process.poll() is not None or self.role(node))
        return process.poll() is None

    def kill(self, node):
        self.processes[node].kill()
        self.processes[node].wait()

    def restart(self, node):
        self.kill(node)
        return self.start(node)

    def role(self, node):
        return send(self.ports[node], "GET", "/role")[1].strip()

    def primary(self, *among):
        return until(lambda: [node for node in among if self.role(node) == b"primary"])[0]

    def try_write(self, node, path, value):
        method = "POST" if path.startswith("/list/") else "PUT"
        return send(self.ports[node], method, path, json.dumps(value))[0] == 200

    def write(self, node, path, value):
        assert self.try_write(node, path, value)

    def fill(self, node, count):
        for value in range(count):
            self.write(node, "/kv/filler", value)

    def try_read(self, node, path):
        """Return a list of the value, or an empty list if the read failed."""
        status, body = send(self.ports[node], "GET", path)
        if status == 404:
            return [None]
        return [json.loads(body)] if status == 200 else []

    def read(self, node, path):
        return until(lambda: self.try_read(node, path))[0]


def prove(shows):
    """Call shows(cluster, primary, second, third), with the backups in their order of succession."""
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(directory)
        try:
            for node in NODES:
                assert cluster.start(node)
            for node in NODES:
                cluster.read(node, "/kv/ready")
            primary = cluster.primary(*NODES)
            status = int(shows(cluster, primary, (primary + 1) % 3, (primary + 2) % 3))
        except Exception:
            traceback.print_exc()
            status = 2
        finally:
            for node in cluster.processes:
                cluster.kill(node)
    print(("no violation", "violation", "inconclusive")[status])
    sys.exit(status)
