"""A transparent proxy in front of a dependency, from its first fault to the end of the run. It runs in the helper.

    app ──▶ db:5432 ══ iptables REDIRECT ══▶ this proxy ──▶ db:5432

It responds to each line of JSON with another: one with settings begins a fault, and an empty object heals it. A TCP
connection cannot be moved, so open ones are reset when the proxy starts, and closed when its input ends.

Limitations: only IPv4. The server sees its own address as the client's. On a kernel without CONFIG_INET_DIAG_DESTROY,
connections that are already open bypass the proxy.
"""

from __future__ import annotations

import asyncio
import json
import socket
import struct
import subprocess
import sys
from collections import Counter
from collections.abc import Collection, Mapping
from itertools import product
from typing import Final

from splitbrain.harness.faults.connections import Connection, Direction, Disturber, Exchange, Settings, reset

SO_ORIGINAL_DST: Final = 80
SOCKET_ADDRESS: Final = struct.Struct("!2xH4s8x")
BACKLOG: Final = 1024
SETTLE_S: Final = 0.2
"""How long held messages may take to be delivered, and a busy connection to become idle."""
POLL_S: Final = 0.002
IPTABLES: Final = ("iptables", "--wait", "5", "-t", "nat")


class _DependencyProxy:
    """Relays the connections that its rules in `chain` redirect."""

    def __init__(self, chain: str) -> None:
        self._chain = chain
        self._nodes: dict[tuple[str, int], str] = {}  # the source of each redirected (source address, port)
        self._affected: set[str] = set()
        self._disturber: Disturber | None = None
        self._disturbed: Counter[str] = Counter()
        self._connections: set[Connection] = set()

    def inject(self, own_port: int, sources: Mapping[str, str], settings: Settings) -> int | None:
        """As `InterceptsConnections.intercept`. `sources` has the node of each address."""
        ports = _list_ports() - {own_port}
        if not ports:
            return None
        redirect = ("--syn", "-j", "REDIRECT", "--to-ports", str(own_port))
        for address, port in product(sources, ports):
            if (address, port) not in self._nodes:
                _run(*IPTABLES, "-A", self._chain, "-s", address, "-p", "tcp", "--dport", str(port), *redirect)
            self._nodes[address, port] = sources[address]
        self._affected = set(sources.values())
        self._disturber = Disturber(settings, self._disturbed)
        reset_count = _reset_direct_connections(sources, ports)
        for connection in self._connections:
            if settings.action == "reset" and connection.node in self._affected:
                connection.reset()
                reset_count += 1
        return reset_count

    async def heal(self) -> tuple[int, list[Exchange]]:
        """As `InterceptsConnections.release`. Times count from now, since this clock may be another machine's."""
        disturber, self._disturber = self._disturber, None
        if disturber is None:
            return 0, []
        disturber.heal()
        await asyncio.sleep(SETTLE_S)
        for connection in self._connections:
            if connection.is_broken:
                connection.forget()
        now_s = asyncio.get_running_loop().time()
        return disturber.count, [exchange._replace(at_s=exchange.at_s - now_s) for exchange in disturber.exchanges]

    async def serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        """Relay one connection. One that was not redirected here is rejected."""
        try:
            client = to_client.get_extra_info("socket")
            port, host = SOCKET_ADDRESS.unpack(client.getsockopt(socket.SOL_IP, SO_ORIGINAL_DST, SOCKET_ADDRESS.size))
            source = self._nodes.get((client.getpeername()[0], port))
            if source is None:
                reset(to_client)
                return
            from_server, to_server = await asyncio.open_connection(socket.inet_ntoa(host), port)
        except OSError:
            reset(to_client)
            return
        connection = Connection(source, to_client, to_server)
        self._connections.add(connection)
        try:
            await connection.relay(from_client, from_server, self._on_message)
        finally:
            self._connections.remove(connection)

    async def _on_message(self, connection: Connection, direction: Direction, message: bytes) -> None:
        if self._disturber is not None and connection.node in self._affected:
            await self._disturber.on_message(connection, direction, message)

    async def close(self) -> None:
        """Remove the rules, and close each connection between two exchanges if possible."""
        _run(*IPTABLES, "-F", self._chain)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + SETTLE_S
        while self._connections and loop.time() < deadline_s:
            for connection in self._connections:
                if connection.is_broken or not connection.awaits_response:
                    connection.close()
            await asyncio.sleep(POLL_S)


def _run(*command: str) -> list[str]:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()  # noqa: S603 (no shell)


def _list_ports() -> set[int]:
    """Return the TCP ports on which the container listens for other containers."""
    addresses = [line.split()[3] for line in _run("ss", "--no-header", "--numeric", "--tcp", "--listening")]
    return {int(address.rpartition(":")[2]) for address in addresses if not address.startswith(("127.", "[::1]"))}


def _reset_direct_connections(sources: Collection[str], ports: Collection[int]) -> int:
    clients = " or ".join(f"dst {address}" for address in sources)
    servers = " or ".join(f"sport = :{port}" for port in ports)
    selection = f"( {clients} ) and ( {servers} )".split()
    return len(_run("ss", "--no-header", "--numeric", "--tcp", "--kill", "state", "established", *selection))


async def _main(chain: str) -> None:
    proxy = _DependencyProxy(chain)
    # A redirected connection arrives at the container's own address, and not on loopback.
    server = await asyncio.start_server(proxy.serve, "0.0.0.0", 0, backlog=BACKLOG)  # noqa: S104 (see above)
    _, own_port = server.sockets[0].getsockname()
    try:
        while line := await asyncio.to_thread(sys.stdin.readline):
            if fault := json.loads(line):
                _respond(proxy.inject(own_port, fault["sources"], Settings(*fault["settings"])))
            else:
                _respond(await proxy.heal())
    finally:
        await proxy.close()


def _respond(response: object) -> None:
    sys.stdout.write(f"{json.dumps(response)}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(_main(sys.argv[-1]))
