"""How this machine reaches the nodes of a run: directly if it has a route to them, else through tunnels.

There is no route with Docker Desktop, Colima, a rootless or remote engine, or in a container that has the engine's
socket. `loopback.py` explains the addresses that the nodes then have, and `tunnel.py` how clients reach them.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
import struct
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final

from docker import DockerClient

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker import loopback
from splitbrain.harness.environments.docker.containers import NodeContainer
from splitbrain.harness.environments.docker.engine import TIMEOUT_S, format_error
from splitbrain.harness.environments.docker.loopback import Endpoint
from splitbrain.harness.environments.docker.remotes import run_with_exec, start_exec
from splitbrain.harness.environments.docker.threads import Threads
from splitbrain.harness.environments.docker.tunnel import ENGINE_HEADER, Forwarding, Tunnel, open_tunnel
from splitbrain.harness.environments.linux.node_image import PYTHON
from splitbrain.interfaces.system import Deployment

SSH_PORT: Final = 22
CONNECT_S: Final = 1.5
"""Enough for a second SYN. The kernel handles it, so a busy machine takes no longer."""
GREET_S: Final = 10.0
GREETER: Final = """
import os, select, socket, sys
greeting = os.read(0, 100)
with socket.create_server(("", 0)) as listener:
    os.write(1, b"%d" % listener.getsockname()[1])
    if listener in select.select([listener, sys.stdin], [], [])[0]:
        listener.accept()[0].sendall(greeting)
"""
"""A program that prints a port, and sends its own input to the first client that connects there."""


def has_route(client: DockerClient, container: str, address: str) -> bool:
    """Whether a connection to `address` arrives at this container of our image. Blocks.

    Another engine, or the local network, may use the same address. The container must therefore identify itself.

    Raises:
        InfrastructureError: Nothing can be run in the container.
    """
    greeting = secrets.token_hex(8).encode()
    try:
        with start_exec(client, container, [*PYTHON, "-c", GREETER], TIMEOUT_S) as (_, greeter):
            greeter.sendall(greeting)
            # Not the SDK's `frames_iter`: over TLS, it waits for bytes that have been decrypted already.
            with greeter.makefile("rb") as output:
                _, length = ENGINE_HEADER.unpack(output.read(ENGINE_HEADER.size))
                port = int(output.read(length))
            return _read_greeting(address, port) == greeting
    except (OSError, struct.error, ValueError) as error:
        raise InfrastructureError(
            f"The engine cannot run a command in the container at {address}: {format_error(error)}."
        ) from error


def _read_greeting(address: str, port: int) -> bytes:
    try:
        with socket.create_connection((address, port), timeout=CONNECT_S) as connection:
            connection.settimeout(GREET_S)
            return connection.recv(100)
    except OSError:
        return b""


class NodeAccess:
    """Opens and closes the tunnels of one run, if it needs any.

    Attributes:
        tunnels: By node; empty if there is a route.
    """

    def __init__(self, client: DockerClient, threads: Threads) -> None:
        self.tunnels: dict[str, Tunnel] = {}
        self._client = client
        self._threads = threads
        self._opened = ExitStack()

    async def open(self, containers: Sequence[NodeContainer], systems: Mapping[str, Deployment]) -> dict[str, Endpoint]:
        """Make the nodes reachable, and return where each one is.

        Args:
            systems: What runs on each node, if anything. A tunnel forwards the ports that it needs, besides SSH.
        """
        first = containers[0]
        addresses = {container.node: container.address for container in containers}
        ports = {node: systems[node].ports if node in systems else {} for node in addresses}
        if await self._threads.run(has_route, self._client, first.container, first.address):
            return {
                node: Endpoint(host=address, ports=ports[node], ssh_port=SSH_PORT)
                for node, address in addresses.items()
            }

        endpoints = {}
        for node, host in loopback.choose_hosts(list(addresses)).items():
            numbers = {port: loopback.reserve_port(self._opened, host, port) for port in set(ports[node].values())}
            endpoints[node] = Endpoint(
                host=host,
                ports={name: numbers[port] for name, port in ports[node].items()},
                ssh_port=loopback.reserve_port(self._opened, host),
            )
        open_one = partial(self._open_tunnel_to, endpoints=endpoints, addresses=addresses, systems=systems)
        await asyncio.gather(*(self._threads.run(open_one, container) for container in containers))
        return endpoints

    def find_failure(self) -> str:
        """Why a tunnel has ended early; "" if none has."""
        for tunnel in self.tunnels.values():
            if tunnel.failure:
                return tunnel.failure
        return ""

    def close(self) -> None:
        """Close the tunnels. Call this after `Threads.wait_for_calls`."""
        self._opened.close()

    def _open_tunnel_to(
        self,
        container: NodeContainer,
        endpoints: Mapping[str, Endpoint],
        addresses: Mapping[str, str],
        systems: Mapping[str, Deployment],
    ) -> None:
        node = container.node
        command = loopback.format_set_up(node, endpoints, addresses)
        result = run_with_exec(self._client, node, container.container, command, b"", TIMEOUT_S)
        if result.status != 0:
            raise InfrastructureError(f"{node}: its address cannot be translated: {' '.join(result.errors.split())}")
        endpoint = endpoints[node]
        needed = systems[node].list_needed_ports(is_called=True) if node in systems else set()
        extra = [port for system in dict.fromkeys(systems.values()) for port in system.extra_ports]
        ports = {port: port for name, port in endpoint.ports.items() if name in needed}
        forwarding = Forwarding(host=endpoint.host, ports={SSH_PORT: endpoint.ssh_port} | ports)
        tunnel = open_tunnel(
            self._client, node, container.container, endpoint.host, forwarding.with_same_numbers(extra)
        )
        self.tunnels[node] = self._opened.enter_context(tunnel)
