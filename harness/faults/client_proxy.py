"""A TCP proxy between the clients and the nodes, through which faults disturb requests and responses.

    async with ClientProxy.open(cluster, members) as proxy:
        proxy.cluster.address("n1")         # ("127.0.0.1", 41213), which leads to n1

Only a run whose plan has such a fault opens one. It listens on loopback, and only for the nodes that clients call.

Limitations: a client that connects to an address that a server has named bypasses the proxy. A client that checks the
server's name, as TLS does, sees 127.0.0.1.
"""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Final

from splitbrain.harness.faults.connections import Connection, Direction, Hook, reset
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.product_protocol import CONNECT_S, LOOPBACK, Members, Node, is_listening
from splitbrain.interfaces.protocols import Cluster

BACKLOG: Final = 1024
POLL_S: Final = 0.05
"""How often the proxy checks whether a server that is down has returned."""
RECENT_REQUESTS: Final = 50
SUCCESSES_PER_REQUEST_MAX: Final = 10
"""If more operations succeed for each request that passes the proxy, the clients have found a way around it."""


class ClientProxy:
    """The proxy of one run.

    Attributes:
        cluster: The cluster as clients see it: its addresses are the proxy's.
        disturbances: The active faults. They add and remove themselves.
        connections: The open connections, oldest first.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.disturbances: list[Hook] = []
        self.connections: list[Connection] = []
        self._recent_nodes: deque[str] = deque(maxlen=RECENT_REQUESTS)
        self._request_count = 0
        self._success_count = 0

    @classmethod
    @asynccontextmanager
    async def open(
        cls, cluster: Cluster, members: Members, needed: Collection[str] = ("client",)
    ) -> AsyncIterator[ClientProxy]:
        """Listen, and make `cluster.for_clients()` lead to the proxy."""
        async with cls.listen(cluster, members, needed) as proxy:
            cluster.proxy = proxy
            yield proxy

    @classmethod
    @asynccontextmanager
    async def listen(
        cls, cluster: Cluster, members: Members, needed: Collection[str] = ("client",)
    ) -> AsyncIterator[ClientProxy]:
        """Listen for the ports whose names are `needed`. Only users of the proxy's `cluster` go through it."""
        seen = Members((), formed=True, password=members.password, behind=members)
        proxy = cls(_ProxiedCluster(cluster, seen))
        async with AsyncExitStack() as stack:
            application = [members[name] for name in cluster.group_roles if name in cluster.client_facing_nodes]
            for node in (*members.nodes, *application):
                if node.name not in cluster.client_facing_nodes:
                    seen.nodes += (node,)
                    continue
                ports = {}
                for name in sorted(node.ports.keys() & needed):
                    listener = _Listener(proxy, node.name, _locate(cluster, node, name))
                    ports[name] = await stack.enter_async_context(listener.listening())
                proxied: Any = _ProxiedNode(node, ports, seen)
                seen.nodes += (proxied,)
            yield proxy

    @property
    def client_facing_nodes(self) -> set[str]:
        """The client-facing nodes at present: not a former primary, nor a standby that they have tried and left."""
        recent = set(self._recent_nodes)
        return recent.intersection(connection.node for connection in self.connections) or recent

    def on_event(self, op: Op) -> None:
        """Follow the history, to notice operations that do not pass the proxy."""
        if op.type == "ok" and op.process != NEMESIS:
            self._success_count += 1

    def describe_bypass(self) -> str:
        """State in a clause that the clients do not use the proxy; "" if they do."""
        if self._success_count <= SUCCESSES_PER_REQUEST_MAX * self._request_count:
            return ""
        return (
            f"the clients bypass the proxy, which saw {self._request_count:,} requests while {self._success_count:,}"
            " operations succeeded; a client must connect to the address that it is given, not to one that it knows"
            " or that a server names"
        )

    async def on_message(self, connection: Connection, direction: Direction, message: bytes) -> None:
        """Pass a message to the active faults."""
        if direction == "request":
            self._request_count += 1
            self._recent_nodes.append(connection.node)
        for disturbance in list(self.disturbances):
            if not connection.is_broken:
                await disturbance(connection, direction, message)


class _Listener:
    """Stands in for one port of one node.

    While the server is down, it rejects connections. Otherwise every operation would be indeterminate, and not failed.
    """

    def __init__(self, proxy: ClientProxy, node: str, find_address: Callable[[], tuple[str, int]]) -> None:
        self._proxy = proxy
        self._node = node
        self._find_address = find_address
        self._is_down = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()

    @asynccontextmanager
    async def listening(self) -> AsyncIterator[int]:
        """Listen during the block, and yield the port."""
        with socket.socket() as reservation:  # keeps the port ours while nothing listens
            reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reservation.bind((LOOPBACK, 0))
            self._port = reservation.getsockname()[1]
            await self._listen()
            following = asyncio.create_task(self._follow_server())
            try:
                yield self._port
            finally:
                self._server.close()
                tasks = [following, *self._tasks]
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)

    async def _listen(self) -> None:
        self._server = await asyncio.start_server(self._accept, LOOPBACK, self._port, backlog=BACKLOG)

    async def _follow_server(self) -> None:
        while True:
            await self._is_down.wait()
            self._server.close()
            while not await is_listening(*self._find_address()):  # noqa: ASYNC110 - only a new attempt tells
                await asyncio.sleep(POLL_S)
            self._is_down.clear()
            await self._listen()

    def _accept(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(from_client, to_client))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: to_client.close())

    async def _serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        try:
            async with asyncio.timeout(CONNECT_S):
                from_server, to_server = await asyncio.open_connection(*self._find_address())
        except OSError:
            self._is_down.set()
            reset(to_client)
            return
        proxy = self._proxy
        connection = Connection(self._node, to_client, to_server)
        proxy.connections.append(connection)
        try:
            await connection.relay(from_client, from_server, proxy.on_message)
        finally:
            proxy.connections.remove(connection)


class _ProxiedCluster(Cluster):
    """The clients' view of a cluster, with the proxy's addresses."""

    def __init__(self, cluster: Cluster, members: Members) -> None:
        self.nodes = cluster.nodes
        self.group_roles = cluster.group_roles
        self.backend_nodes = cluster.backend_nodes
        self.aliases = cluster.aliases
        self.key_prefix = cluster.key_prefix
        self.members: Members = members

    def address(self, node: str) -> tuple[str, int]:
        return self.members[node].host, self.members[node].ports["client"]


class _ProxiedNode:
    """A `Node` at the proxy's address. All else is the real node's."""

    host = LOOPBACK

    def __init__(self, node: Node, ports: Mapping[str, int], members: Members) -> None:
        self.ports = ports
        self.members = members
        self._node = node

    def __getattr__(self, name: str) -> Any:
        return getattr(self._node, name)


def _locate(cluster: Cluster, node: Node, port_name: str) -> Callable[[], tuple[str, int]]:
    """Return a function that finds a port's current address. A container may get another when it starts again."""
    if port_name == "client":
        return lambda: cluster.address(node.name)
    return lambda: (node.host, node.ports[port_name])
