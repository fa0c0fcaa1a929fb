"""A real cluster with clients of one kind, for the client contract tests."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from typing import Any

from splitbrain.base.blocking_calls import call
from splitbrain.harness.clients.urls import find_url_clients
from splitbrain.harness.faults.client_proxy import ClientProxy
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.provisioning import provision
from splitbrain.history.op import Op

PATIENCE_S = 120
DEADLINE_S = 5.0


@dataclass
class Subject:
    """The clients under test, and their cluster.

    Attributes:
        clients: The system itself, or the clients of a URL.
        run: Runs a coroutine on the cluster's event loop.
    """

    system: Any
    cluster: Any
    proxy: ClientProxy
    clients: Any
    options: dict[str, Any]
    run: Callable[[Awaitable[Any]], Any]

    @property
    def node(self) -> Any:
        """The first node, with the login of the clients."""
        return self.clients.members_of(self.cluster).nodes[0]

    @asynccontextmanager
    async def open(self, home: str = "n1", *, proxied: bool = False, **options: Any) -> AsyncIterator[Any]:
        cluster = self.proxy.cluster if proxied else self.cluster
        client = self.clients.client(cluster, home, {**self.options, "deadline_s": DEADLINE_S, **options}, 0)
        try:
            yield client
        finally:
            await client.close()

    async def store_text(self, key: str, text: str) -> None:
        """Store a text as it is, instead of as JSON."""
        async with self.open(deadline_s=PATIENCE_S) as client:
            await succeed(client, Op(f="read", key=key))
            await call(client._busy_store.put, key, text)


async def repeat_until(client: Any, op: Op, condition: Callable[[Op], bool]) -> Op:
    """Repeat an operation until its completion meets the condition. On a busy machine, any attempt may time out."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + PATIENCE_S
    while not condition(completion := await client.invoke(op)):
        assert loop.time() < deadline_s, completion
        await asyncio.sleep(0.05)
    return completion


async def succeed(client: Any, op: Op) -> Any:
    """Repeat an idempotent operation until it succeeds, and return its result."""
    return (await repeat_until(client, op, lambda completion: completion.type == "ok")).value


def make_key() -> str:
    return f"k{secrets.token_hex(6)}"


@contextmanager
def start_cluster(system: str, nodes: int, options: dict[str, Any]) -> Iterator[Subject]:
    """Start a built-in system on Docker, with its own clients."""
    nemesis = ["partition"] if nodes > 1 else []
    test = prepare_test({"system": system, "on": "docker", "nodes": nodes, "nemesis": nemesis, "options": options})
    stack = AsyncExitStack()

    async def start() -> tuple[Any, ClientProxy]:
        cluster = await stack.enter_async_context(provision(test, test.build_environment(), f"contract-{make_key()}"))
        stack.push_async_callback(test.close_clients)
        await test.wait_ready(cluster, test.system.lifecycle.start.seconds)
        proxy = ClientProxy.listen(cluster, cluster.members, test.system.list_needed_ports(is_called=True))
        return cluster, await stack.enter_async_context(proxy)

    with asyncio.Runner() as runner:
        try:
            cluster, proxy = runner.run(start())
            yield Subject(test.system, cluster, proxy, test.system, dict(test.settings), runner.run)
        finally:
            runner.run(stack.aclose())


@contextmanager
def connect_by_url(built_in: Subject, url: str) -> Iterator[Subject]:
    """Replace the clients by those of a URL, in which PASSWORD stands for the cluster's password."""
    clients = find_url_clients({"client": url.replace("PASSWORD", built_in.cluster.members.password)})
    options = {option.name: option.default for option in clients.options}
    clients._data_outlives_run = False

    async def set_up() -> None:
        await clients.set_up_clients(built_in.cluster, options, asyncio.get_running_loop().time() + PATIENCE_S)

    try:
        built_in.run(set_up())
        yield replace(built_in, clients=clients, options=options)
    finally:
        built_in.run(clients.close_clients())
