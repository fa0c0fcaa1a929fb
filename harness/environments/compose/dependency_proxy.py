"""A transparent proxy in front of a dependency, for the duration of one fault. It runs in the dependency's helper.

    app ──▶ db:5432 ══ iptables REDIRECT ══▶ this proxy ──▶ db:5432

It reads a line of JSON with its settings, prints one when the connections pass through it, and another with what it has
done after the next line of input. A TCP connection cannot be moved, so the open ones are closed at both times.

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
from typing import Any, Final

from splitbrain.harness.faults.connections import Connection, Disturber, Settings, reset

SO_ORIGINAL_DST: Final = 80
SOCKET_ADDRESS: Final = struct.Struct("!2xH4s8x")
BACKLOG: Final = 1024
SETTLE_S: Final = 0.2
"""How long connections work normally before they are closed, and how long a busy one may then take to become idle."""
POLL_S: Final = 0.002


class DependencyProxy:
    """Relays the connections from `sources`, which has the node of each address, to these ports."""

    def __init__(self, sources: Mapping[str, str], ports: Collection[int], disturber: Disturber) -> None:
        self._sources = sources
        self._ports = ports
        self._disturber = disturber
        self._connections: set[Connection] = set()

    async def serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        """Relay one connection. One that was not redirected here is rejected."""
        try:
            client = to_client.get_extra_info("socket")
            port, host = SOCKET_ADDRESS.unpack(client.getsockopt(socket.SOL_IP, SO_ORIGINAL_DST, SOCKET_ADDRESS.size))
            source = self._sources.get(client.getpeername()[0])
            if source is None or port not in self._ports:
                reset(to_client)
                return
            from_server, to_server = await asyncio.open_connection(socket.inet_ntoa(host), port)
        except OSError:
            reset(to_client)
            return
        connection = Connection(source, to_client, to_server)
        self._connections.add(connection)
        try:
            await connection.relay(from_client, from_server, self._disturber.on_message)
        finally:
            self._connections.remove(connection)

    async def drain(self) -> None:
        """End the fault, and close each connection between two exchanges if possible."""
        self._disturber.heal()
        await asyncio.sleep(SETTLE_S)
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


def _reset_open_connections(sources: Collection[str], ports: Collection[int]) -> int:
    clients = " or ".join(f"dst {address}" for address in sources)
    servers = " or ".join(f"sport = :{port}" for port in ports)
    selection = f"( {clients} ) and ( {servers} )".split()
    return len(_run("ss", "--no-header", "--numeric", "--tcp", "--kill", "state", "established", *selection))


def _respond(**fields: Any) -> None:
    sys.stdout.write(f"{json.dumps(fields)}\n")
    sys.stdout.flush()


async def _main(chain: str, sources: dict[str, str], settings: list[Any], disturbed: dict[str, int]) -> None:
    ports = _list_ports()
    if not ports:
        _respond(ports=[], reset_count=0)
        return
    counts = Counter(disturbed)
    disturber = Disturber(Settings(*settings), counts)
    proxy = DependencyProxy(sources, ports, disturber)
    # A redirected connection arrives at the container's own address, and not on loopback.
    server = await asyncio.start_server(proxy.serve, "0.0.0.0", 0, backlog=BACKLOG)  # noqa: S104 (see above)
    redirect = ("--syn", "-j", "REDIRECT", "--to-ports", str(server.sockets[0].getsockname()[1]))
    iptables = ("iptables", "--wait", "5", "-t", "nat")
    try:
        for port in ports:
            _run(*iptables, "-A", chain, "-s", ",".join(sources), "-p", "tcp", "--dport", str(port), *redirect)
        _respond(ports=sorted(ports), reset_count=_reset_open_connections(sources, ports))
        await asyncio.to_thread(sys.stdin.readline)
    finally:
        _run(*iptables, "-F", chain)
    await proxy.drain()
    now_s = asyncio.get_running_loop().time()
    exchanges = [exchange._replace(at_s=exchange.at_s - now_s) for exchange in disturber.exchanges]
    _respond(count=disturber.count, exchanges=exchanges, disturbed=counts)


if __name__ == "__main__":
    asyncio.run(_main(**json.loads(sys.stdin.readline())))
