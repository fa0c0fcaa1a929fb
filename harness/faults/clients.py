"""Connection faults: requests and responses are dropped, delayed or truncated, and connections are reset.

If the target is a node that clients call, they act in `client_proxy.py`. If it is a service behind an application, they
act on the connections that the other services open to it. `connections.py` disturbs the messages in both cases.

The event that heals one has the number of affected messages as its evidence, and `"reached": false` if there were none,
or if the clients bypass the proxy.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from functools import partial
from typing import Any, Final

from splitbrain.base.words import format_count
from splitbrain.harness.faults.client_proxy import ClientProxy
from splitbrain.harness.faults.connections import Action, Connection, Direction, Disturber, Exchange, Settings
from splitbrain.harness.faults.fault import (
    Evidence,
    FaultContext,
    FaultKind,
    Nodes,
    NotNow,
    on_each_node,
    sample_log_uniform,
)
from splitbrain.harness.faults.targets import DEPENDENCIES, ClusterView, list_dependencies, resolve
from splitbrain.interfaces.protocols import CLIENTS, InterceptsConnections
from splitbrain.observations.faults import EXCHANGES
from splitbrain.verdicts.fault_facts import Verbs

SHARES: Final = (0.1, 0.4)
DEPENDENCY_SHARES: Final = (0.01, 0.15)
"""The range of the fraction of messages that a fault affects. One operation may send many to a dependency."""
DELAY_TIMEOUTS: Final = (0.1, 1.5)
"""The range of a fault's longest delay, in multiples of the clients' timeout."""
SAMPLED_TARGETS: Final = ("random", "one", "minority", "minority-third", "majority")
ONLY_FOR_DEPENDENCIES: Final = ("truncate", "hold")
"""These test a driver. Between our clients and a server, they would test only those clients."""
WORDING: Final[dict[Action, tuple[str, str]]] = {
    "drop request": ("drops {share:.0%} of the requests", "requests lost"),
    "drop response": ("drops {share:.0%} of the responses", "responses lost"),
    "delay": ("delays {share:.0%} of the messages by up to {delay_s_max:.2f} s", "requests and responses delayed"),
    "reset": ("resets all connections, and then one at {share:.0%} of the messages", "connections reset"),
    "truncate": ("truncates {share:.0%} of the responses", "responses truncated"),
    "hold": ("holds {share:.0%} of the responses until the next request", "responses held"),
}
"""What the proxy does, and the label of its count."""


class ConnectionFault:
    """One connection fault. It implements `ChoosesTargets`."""

    def __init__(self, action: Action, context: FaultContext) -> None:
        self.view = ClusterView()
        self._context = context
        random = context.random
        delay_s_max = context.plan.op_timeout_s * sample_log_uniform(random, DELAY_TIMEOUTS)
        self._settings = Settings(action, random.uniform(*SHARES), delay_s_max, seed=random.getrandbits(32))
        self._disturber = Disturber(self._settings, Counter())
        self._other_count = 0  # the connections that the injection reset, and the messages of dependencies
        self._client_facing: Nodes = ()
        self._dependencies: list[str] = []
        self._exchanges: list[tuple[str, Exchange]] = []  # each with its dependency

    @property
    def count(self) -> int:
        """How many messages or connections it has affected."""
        return self._disturber.count + self._other_count

    def choose_targets(self) -> Nodes:
        dependencies = self._choose_dependencies()
        if taken := self.view.taken.intersection(dependencies):
            raise NotNow(f"another fault holds the connections of {' '.join(sorted(taken))}")
        if self._settings.action in ONLY_FOR_DEPENDENCIES:
            targets = dependencies
        elif dependencies:
            named = self._context.target.split(",")
            targets = [*(node for node in self._context.cluster.client_facing_nodes if node in named), *dependencies]
        else:
            targets = self._choose_client_facing()
        if not targets:
            raise NotNow(f"the cluster has no {self._context.target} that this fault can target")
        return targets

    def _choose_dependencies(self) -> Nodes:
        context = self._context
        if not context.plan.is_application or context.target == "none":
            return []
        named = [destination for _, destination in context.planned.links or ()] or context.target.split(",")
        if any(name in context.cluster.nodes for name in named):
            return sorted(context.cluster.backend_nodes & set(named))
        is_sampled = context.target == "random" and context.random.random() < 0.5
        if is_sampled or context.target == DEPENDENCIES or self._settings.action in ONLY_FOR_DEPENDENCIES:
            return list_dependencies(context.plan)
        return []

    def _choose_client_facing(self) -> Nodes:
        target = self._context.target
        nodes = self._context.cluster.client_facing_nodes
        if not self._context.plan.calls_replicas and target not in (*SAMPLED_TARGETS, "none"):
            # A leader or a follower is behind the application, where no client is.
            target = ",".join(name for name in target.split(",") if name in nodes) or "all"
        if target in SAMPLED_TARGETS:
            nodes = tuple(node for node in nodes if node in self._proxy.client_facing_nodes) or nodes
        return resolve(target, nodes, self.view.leader, self._context.random, self.view.roles)

    async def inject(self, nodes: Nodes) -> Evidence:
        backend_nodes = self._context.cluster.backend_nodes
        texts = [await self._intercept(node) for node in nodes if node in backend_nodes]
        self._client_facing = [node for node in nodes if node not in backend_nodes]
        if self._client_facing:
            texts.append(self._disturb_clients())
        affected = [*self._client_facing, *self._dependencies]  # not a worker, which accepts no connections
        if not affected:
            raise NotNow(f"{' '.join(nodes)} accepts no connections from other services")
        text = "; ".join(filter(None, texts))
        return Evidence(text, proven=True, detail=" ".join(affected), figures={"nodes": affected})

    async def heal(self, nodes: Nodes) -> Evidence:
        why_not_reached = self._heal_clients() if self._client_facing else ""
        await on_each_node(self._dependencies, self._release)
        if not why_not_reached and not self.count:
            why_not_reached = f"no client exchanged a message with {' '.join(nodes)} meanwhile"
        figures: dict[str, Any] = {"reached": not why_not_reached}
        if self._exchanges:
            now_s = asyncio.get_running_loop().time()
            figures[EXCHANGES] = [
                [round(now_s - each.at_s, 3), each.node, node, each.key, each.text] for node, each in self._exchanges
            ]
        _, label = WORDING[self._settings.action]
        return Evidence(why_not_reached or f"{label}: {self.count:,}", proven=True, figures=figures)

    # ── between the clients and a node ───────────────────────────────────────────────────────────────────────────────

    @property
    def _proxy(self) -> ClientProxy:
        assert isinstance(self._context.cluster.proxy, ClientProxy)
        return self._context.cluster.proxy

    def _disturb_clients(self) -> str:
        self._proxy.disturbances.append(self._on_message)
        connections = self._list_connections()
        if self._settings.action == "reset":
            self._other_count += len(connections)
            for connection in connections:
                connection.reset()
        return f"the proxy {_describe(self._settings)}; open connections of clients: {len(connections)}"

    def _heal_clients(self) -> str:
        """Returns why the fault cannot have reached the clients; "" if it can."""
        self._proxy.disturbances.remove(self._on_message)
        self._disturber.heal()
        for connection in self._list_connections():
            if connection.is_broken:
                connection.reset()
        self._client_facing = ()
        return self._proxy.describe_bypass()

    async def _on_message(self, connection: Connection, direction: Direction, message: bytes) -> None:
        if connection.node in self._client_facing:  # even a short fault affects the first message
            await self._disturber.on_message(connection, direction, message, is_certain=self.count == 0)

    def _list_connections(self) -> list[Connection]:
        return [connection for connection in self._proxy.connections if connection.node in self._client_facing]

    # ── between an application and a dependency ──────────────────────────────────────────────────────────────────────

    async def _intercept(self, node: str) -> str:
        context = self._context
        share = sample_log_uniform(context.random, DEPENDENCY_SHARES)
        settings = self._settings._replace(share=share, key_prefix=context.cluster.key_prefix)
        sources = [source for source, destination in context.planned.links or () if destination == node]
        self._dependencies.append(node)  # first, so that a failed attempt is undone too
        reset_count = await context.interface(InterceptsConnections).intercept(node, sources, settings)
        if reset_count is None:
            self._dependencies.remove(node)
            return ""
        if settings.action == "reset":
            self._other_count += reset_count
        moved = f"it reset {format_count(reset_count, 'open connection')}"
        return f"a proxy in front of {node} {_describe(settings)}; {moved}"

    async def _release(self, node: str) -> None:
        count, exchanges = await self._context.interface(InterceptsConnections).release(node)
        self._other_count += count
        self._exchanges += [(node, Exchange(*exchange)) for exchange in exchanges]


def _describe(settings: Settings) -> str:
    template, _ = WORDING[settings.action]
    return template.format(share=settings.share, delay_s_max=settings.delay_s_max)


def _connection_fault(summary: str, action: Action, start: tuple[str, str], real_event: str) -> FaultKind:
    return FaultKind(
        summary=summary,
        needs={"connections" if action in ONLY_FOR_DEPENDENCIES else CLIENTS},
        records_changes=True,
        make=partial(ConnectionFault, action),
        slot="connections",
        effect="disturbs clients",
        verbs=Verbs(start=start, end=("is reached by clients as usual", "are reached by clients as usual")),
        real_event=real_event,
        differs="A proxy injects it, so TCP timeouts do not fire, and the server sees the proxy as its client.",
    )


LOST_REQUEST: Final = _connection_fault(
    "drop client requests before they reach the server",
    "drop request",
    ("misses some requests of clients", "miss some requests of clients"),
    "A load balancer or a firewall has forgotten a connection.",
)
LOST_RESPONSE: Final = _connection_fault(
    "drop responses after the server has processed the request",
    "drop response",
    ("processes requests, but some responses are lost", "process requests, but some responses are lost"),
    "A connection breaks while the server works, so the client cannot know what happened.",
)
CLIENT_DELAY: Final = _connection_fault(
    "delay client requests and responses, some beyond the timeout",
    "delay",
    ("has slow connections to clients", "have slow connections to clients"),
    "A congested network or a busy load balancer holds messages back.",
)
CLIENT_RESET: Final = _connection_fault(
    "reset client connections",
    "reset",
    ("has its connections to clients reset", "have their connections to clients reset"),
    "A load balancer or a connection pool restarts.",
)
TRUNCATED_RESPONSE: Final = _connection_fault(
    "close an application's connections to a dependency in the middle of a response",
    "truncate",
    ("has some of its responses truncated", "have some of their responses truncated"),
    "A database or a connection pooler dies while it sends a response.",
)
HELD_RESPONSE: Final = _connection_fault(
    "hold a dependency's response until the application sends again on that connection",
    "hold",
    ("has some of its responses held back", "have some of their responses held back"),
    "A response arrives after its request has timed out, when the connection is back in the pool.",
)
