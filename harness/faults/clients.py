"""Faults between the clients and a node: requests and responses are dropped or delayed, and connections are reset.

They act in the proxy of `client_proxy.py`, and count the affected messages. The event that heals one has that count as
its evidence, and `"reached": false` if it affected nothing, or if the clients bypass the proxy.

Only some messages are affected. If all were, no client would get past its login, and no write would ever lose its
response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from splitbrain.harness.faults.client_proxy import ClientProxy, Connection, Direction
from splitbrain.harness.faults.fault import Evidence, Fault, FaultContext, FaultKind, Nodes, NotNow, sample_log_uniform
from splitbrain.harness.faults.targets import ClusterView, resolve
from splitbrain.interfaces.protocols import CLIENTS
from splitbrain.verdicts.fault_facts import Verbs

SHARES: Final = (0.1, 0.4)
"""The range of the fraction of messages that a fault affects."""
SILENT_SHARE: Final = 0.25
"""The fraction of losses after which the connection stays silent. The others reset it, so that the client continues."""
DELAY_TIMEOUTS: Final = (0.1, 1.5)
"""The range of a fault's longest delay, in multiples of the clients' timeout."""
SAMPLED_TARGETS: Final = ("random", "one", "minority", "minority-third", "majority")


class ClientFault:
    """The base class of the client faults. It implements `ChoosesTargets` and `Disturbance`.

    Attributes:
        count: How many messages or connections it has affected.
        count_label: The label of that count, as in "answers lost".
    """

    count_label = ""

    def __init__(self, context: FaultContext) -> None:
        assert isinstance(context.cluster.proxy, ClientProxy)
        self.view = ClusterView()
        self._context = context
        self._proxy = context.cluster.proxy
        self._random = context.random
        self._share = context.random.uniform(*SHARES)
        self._nodes: Nodes = ()
        self.count = 0
        self._is_healed = asyncio.Event()

    def choose_targets(self) -> Nodes:
        """Sample a random target from the nodes that clients call."""
        target = self._context.target
        nodes = self._context.cluster.client_facing_nodes
        if self._context.plan.has_roles and target not in (*SAMPLED_TARGETS, "none"):
            # A leader or a follower is behind the application, where no client is.
            target = ",".join(name for name in target.split(",") if name in nodes) or "all"
        if target in SAMPLED_TARGETS:
            nodes = tuple(node for node in nodes if node in self._proxy.client_facing_nodes) or nodes
        targets = resolve(target, nodes, self.view.leader, self._random, self.view.roles)
        if not targets:
            raise NotNow(f"the cluster has no {target}")
        return targets

    async def inject(self, nodes: Nodes) -> Evidence:
        self._nodes = nodes
        self._proxy.disturbances.append(self)
        open_count = len(self._list_connections())
        return Evidence(f"{self._describe()}; open connections of clients: {open_count}", proven=True)

    async def heal(self, nodes: Nodes) -> Evidence:
        self._proxy.disturbances.remove(self)
        self._is_healed.set()
        for connection in self._list_connections():
            if connection.is_broken:
                connection.reset()
        why_not_reached = self._proxy.describe_bypass()
        if not why_not_reached and not self.count:
            why_not_reached = f"no client exchanged a message with {' '.join(nodes)} meanwhile"
        text = why_not_reached or f"{self.count_label}: {self.count:,}"
        return Evidence(text, proven=True, figures={"reached": not why_not_reached})

    async def on_message(self, connection: Connection, direction: Direction) -> None:
        if (
            self._is_healed.is_set()
            or connection.node not in self._nodes
            or not self._applies_to(connection, direction)
        ):
            return
        is_first = self.count == 0  # so that even a short fault affects something
        if is_first or self._random.random() < self._share:
            self.count += 1
            await self._disturb(connection)

    def _list_connections(self) -> list[Connection]:
        return [connection for connection in self._proxy.connections if connection.node in self._nodes]

    def _applies_to(self, connection: Connection, direction: Direction) -> bool:
        """Whether it applies to this message."""
        return True

    def _describe(self) -> str:
        raise NotImplementedError

    async def _disturb(self, connection: Connection) -> None:
        raise NotImplementedError


class _Loss(ClientFault):
    async def _disturb(self, connection: Connection) -> None:
        connection.is_broken = True
        if self._random.random() >= SILENT_SHARE:
            connection.reset()


class LostRequest(_Loss):
    """Drops requests, so that the server never sees them."""

    count_label = "requests lost"

    def _applies_to(self, connection: Connection, direction: Direction) -> bool:
        return direction == "request"

    def _describe(self) -> str:
        return f"the proxy drops {self._share:.0%} of the requests"


class LostResponse(_Loss):
    """Drops what a server sends in reply to a request, which it has therefore received."""

    count_label = "answers lost"

    def _applies_to(self, connection: Connection, direction: Direction) -> bool:
        return direction == "answer" and connection.awaits_response

    def _describe(self) -> str:
        return f"the proxy drops {self._share:.0%} of the answers"


class ClientDelay(ClientFault):
    """Holds messages back, at most until it is healed. A request is delivered even if its client has given up."""

    count_label = "requests and answers delayed"

    def __init__(self, context: FaultContext) -> None:
        super().__init__(context)
        self._delay_s_max = context.plan.op_timeout_s * sample_log_uniform(context.random, DELAY_TIMEOUTS)

    def _describe(self) -> str:
        return f"the proxy delays {self._share:.0%} of the messages by up to {self._delay_s_max:.2f} s"

    async def _disturb(self, connection: Connection) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(self._random.uniform(0, self._delay_s_max)):
                await self._is_healed.wait()


class ClientReset(ClientFault):
    """Resets every open connection, busy or idle, and then more of them as messages pass."""

    count_label = "connections reset"

    async def inject(self, nodes: Nodes) -> Evidence:
        evidence = await super().inject(nodes)
        for connection in self._list_connections():
            self.count += 1
            connection.reset()
        return evidence

    def _describe(self) -> str:
        return f"the proxy resets all connections, and then one at {self._share:.0%} of the messages"

    async def _disturb(self, connection: Connection) -> None:
        connection.reset()


def _client_fault(
    summary: str, make: Callable[[FaultContext], Fault], start: tuple[str, str], real_event: str
) -> FaultKind:
    return FaultKind(
        summary=summary,
        needs={CLIENTS},
        records_changes=True,
        make=make,
        effect="disturbs clients",
        verbs=Verbs(start=start, end=("is reached by clients as usual", "are reached by clients as usual")),
        real_event=real_event,
        differs="A proxy injects it, so TCP timeouts do not fire, and the server sees the proxy as its client.",
    )


LOST_REQUEST: Final = _client_fault(
    "drop client requests before they reach the server",
    LostRequest,
    ("misses some requests of clients", "miss some requests of clients"),
    "A load balancer or a firewall has forgotten a connection.",
)
LOST_RESPONSE: Final = _client_fault(
    "drop responses after the server has processed the request",
    LostResponse,
    ("processes requests, but some responses are lost", "process requests, but some responses are lost"),
    "A connection breaks while the server works, so the client cannot know what happened.",
)
CLIENT_DELAY: Final = _client_fault(
    "delay client requests and responses, some beyond the timeout",
    ClientDelay,
    ("has slow connections to clients", "have slow connections to clients"),
    "A congested network or a busy load balancer holds messages back.",
)
CLIENT_RESET: Final = _client_fault(
    "reset client connections",
    ClientReset,
    ("has its connections to clients reset", "have their connections to clients reset"),
    "A load balancer or a connection pool restarts.",
)
