"""Compare the acknowledged writes per second of the built-in store and etcd.

    python benchmarks/runs/store_against_etcd.py [--clients 1 8 32] [--seconds 5] [--rounds 3]

Both run in three containers and acknowledge a write once a majority has it on disk. Each client sends 64-byte values
to the leader, one at a time. The systems take turns, so that other load affects both: look at the ratio.

Clients and servers share the machine's cores. etcd is reached through its JSON gateway, which is slower than gRPC.
The exit code is 255 if Docker or the image of etcd is not available.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import itertools
import json
import os
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Client
from splitbrain.system_under_test.etcd import SYSTEM as ETCD
from splitbrain.system_under_test.leader_follower.system import SYSTEM

NODES = ("n1", "n2", "n3")
OPTIONS = {option.name: option.default for option in SYSTEM.options} | {"replication": "quorum", "fsync": "always"}
VALUE = "v" * 64
READY_S = 30.0


class EtcdClient:
    """One keep-alive connection to etcd's JSON gateway."""

    def __init__(self, address: tuple[str, int]) -> None:
        self._address = address
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def put(self, key: str, value: str) -> None:
        """Write a value and wait for the acknowledgement."""
        await self.post("/v3/kv/put", {"key": _encoded(key), "value": _encoded(value)})

    async def post(self, path: str, body: Mapping[str, Any]) -> Any:
        """Send a request and return the decoded response."""
        if self._streams is None:
            self._streams = await asyncio.open_connection(*self._address)
        reader, writer = self._streams
        content = json.dumps(body).encode()
        writer.write(f"POST {path} HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len(content)}\r\n\r\n".encode() + content)
        head = await reader.readuntil(b"\r\n\r\n")
        length = next(
            int(line.split(b":")[1]) for line in head.split(b"\r\n") if line.lower().startswith(b"content-le")
        )
        answer = json.loads(await reader.readexactly(length))
        if not head.startswith(b"HTTP/1.1 200"):
            raise ConnectionError(str(answer))
        return answer

    async def close(self) -> None:
        """Close the connection."""
        if self._streams is not None:
            self._streams[1].close()


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@dataclass
class Contender:
    """A running system, with functions to connect to its leader and to write."""

    name: str
    connect: Callable[[], Any]
    write: Callable[[Any, str], Awaitable[None]]


@asynccontextmanager
async def ours(run: str) -> AsyncIterator[Contender]:
    """Start the built-in store and wait for a leader."""
    async with DockerEnvironment(None).cluster(SYSTEM, NODES, OPTIONS, run) as cluster:
        await SYSTEM.wait_ready(cluster, OPTIONS, READY_S)
        leader = await SYSTEM.leader(cluster)
        if leader is None:
            raise InfrastructureError("The store has no leader.")
        processes = itertools.count()

        async def write(client: Client, key: str) -> None:
            done = await client.invoke(Op(process=next(processes), f="write", key=key, value=VALUE))
            if done.type != "ok":
                raise ConnectionError(f"{done.type}: {done.error}")

        yield Contender("store", lambda: SYSTEM.client(cluster, leader, OPTIONS, 1), write)


@asynccontextmanager
async def etcd(run: str) -> AsyncIterator[Contender]:
    """Start etcd and wait for a leader."""
    async with DockerEnvironment(None).cluster(ETCD, NODES, {}, run) as cluster:
        await ETCD.wait_ready(cluster, {}, READY_S)
        leader = await ETCD.leader(cluster)
        if leader is None:
            raise InfrastructureError("etcd has no leader.")

        async def write(client: EtcdClient, key: str) -> None:
            await client.put(key, VALUE)

        yield Contender("etcd", lambda: EtcdClient(cluster.address(leader)), write)


async def load(contender: Contender, clients: int, seconds: float) -> list[float]:
    """Write for `seconds` and return the latency of each write in seconds."""
    latencies: list[float] = []
    end = time.perf_counter() + seconds

    async def work(number: int) -> None:
        client = contender.connect()
        for turn in itertools.count():
            began = time.perf_counter()
            if began >= end:
                break
            await contender.write(client, f"key-{number}-{turn % 16}")
            latencies.append(time.perf_counter() - began)
        await client.close()

    await asyncio.gather(*(work(number) for number in range(clients)))
    return latencies


async def compare(clients: list[int], seconds: float, rounds: int) -> None:
    """Print the table."""
    async with ours(f"benchmark-{os.getpid()}-store") as store, etcd(f"benchmark-{os.getpid()}-etcd") as other:
        print(f"{'clients':>7}  {'':<6}{'writes/s':>9}  {'p50 ms':>7}  {'p99 ms':>7}")
        for count in clients:
            figures: dict[str, list[tuple[float, float, float]]] = {"store": [], "etcd": []}
            for _ in range(rounds):
                for contender in (store, other):
                    latencies = sorted(await load(contender, count, seconds))
                    middle = latencies[len(latencies) // 2]
                    tail = latencies[len(latencies) * 99 // 100]
                    figures[contender.name].append((len(latencies) / seconds, middle * 1e3, tail * 1e3))
            medians = {
                name: [statistics.median(column) for column in zip(*rows, strict=True)]
                for name, rows in figures.items()
            }
            for name, (rate, middle, tail) in medians.items():
                print(f"{count:>7}  {name:<6}{rate:>9,.0f}  {middle:>7.2f}  {tail:>7.2f}")
            ratios = [mine / theirs for mine, theirs in zip(medians["store"], medians["etcd"], strict=True)]
            print(f"{'':>7}  {'ratio':<6}{ratios[0]:>9.2f}  {ratios[1]:>7.2f}  {ratios[2]:>7.2f}")


def main() -> int:
    """Run the benchmark and return the exit code."""
    parser = argparse.ArgumentParser(description="The store against etcd: acknowledged writes, in one run.")
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 8, 32])
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    try:
        asyncio.run(compare(given.clients, given.seconds, given.rounds))
    except InfrastructureError as error:
        print(error, file=sys.stderr)
        return 255
    return 0


if __name__ == "__main__":
    sys.exit(main())
