"""The counting system as a plain process."""

from __future__ import annotations

import sys

from splitbrain.harness.products import Start
from tests.support.counting_system import CountingSystem

NODES = ("n1", "n2", "n3")
SERVER = """
import pathlib, socketserver, sys
name, host, port, data = sys.argv[1:]
starts = pathlib.Path(data, "starts")
count = int(starts.read_text()) + 1 if starts.exists() else 1
starts.write_text(str(count))
print("start", count, flush=True)
class Tell(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(f"{name} {count}".encode())
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((host, int(port)), Tell).serve_forever()
"""


class Launched(CountingSystem):
    """The counting system, as a plain process."""

    def start(self, node, cluster, options):
        return Start([sys.executable, "-I", "-c", SERVER, node.name, node.host, str(node.ports["client"]), node.data])
