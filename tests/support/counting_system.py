"""The smallest system that the docker environment can run: a server that reports its name and how often it was started.

One line of Python, no consensus, nothing to install: what fails on it is the environment's fault.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from splitbrain.harness.products import Members, Node, Recipe, Start, System
from splitbrain.interfaces.protocols import Cluster

SERVER = b"""
import os, pathlib, socketserver, sys
starts = pathlib.Path("/var/lib/splitbrain/starts")
count = int(starts.read_text()) + 1 if starts.exists() else 1
with starts.with_suffix(".new").open("w") as file:  # a kill or a power loss must not leave an empty counter
    print(count, end="", file=file, flush=True)
    os.fsync(file)
os.replace(file.name, starts)
print("start", count, "with", sys.argv[2:], flush=True)
class Tell(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(f"{sys.argv[1]} {count}".encode())
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 7100), Tell).serve_forever()
"""
DOCKERFILE = """ARG BASE
FROM ${BASE}
RUN command -v python3 || (apt-get update && apt-get install --yes --no-install-recommends python3)
COPY server.py /opt/counting/server.py
"""


class CountingSystem(System):
    name = "counting"
    ports = MappingProxyType({"client": 7100})
    data = "/var/lib/splitbrain"

    def __init__(self, dockerfile: str = DOCKERFILE) -> None:
        self._dockerfile = dockerfile

    def recipe(self) -> Recipe:
        return Recipe(self._dockerfile, {"server.py": SERVER})

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        return Start(["python3", "/opt/counting/server.py", node.name, *(str(value) for value in options.values())])

    async def wait_ready(self, cluster: Cluster, options: Mapping[str, Any], timeout_s: float) -> None:
        async with asyncio.timeout(timeout_s):
            for node in cluster.nodes:
                await wait_for_server(cluster, node)

    async def leader(self, cluster: Cluster) -> str | None:
        return None


async def wait_for_server(cluster: Cluster, node: str) -> None:
    """Wait until a node's server answers."""
    while await read_greeting(cluster, node, 1.0) is None:  # noqa: ASYNC110 (polls another process)
        await asyncio.sleep(0.02)


async def read_greeting(cluster: Cluster, node: str, within_s: float = 20.0) -> str | None:
    """The server's name and start count; None if it does not respond in time."""
    try:
        async with asyncio.timeout(within_s):
            reader, writer = await asyncio.open_connection(*cluster.address(node))
            try:
                return (await reader.read(100)).decode() or None
            finally:
                writer.close()
    except OSError:  # TimeoutError is one
        return None
