"""Compare the acknowledged writes per second of the leader-follower store and etcd.

    python benchmarks/runs/store_against_etcd.py [--clients 1 8 32] [--seconds 5] [--runs 3]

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
import re
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Client
from splitbrain.system_under_test.etcd import SYSTEM as ETCD
from splitbrain.system_under_test.leader_follower.system import SYSTEM

NODES = ("n1", "n2", "n3")
OPTIONS = {option.name: option.default for option in SYSTEM.options} | {"replication": "quorum", "fsync": "always"}
VALUE = "v" * 64
READY_S = 30.0
CONTENT_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)


class EtcdClient:
    """One keep-alive connection to etcd's JSON gateway."""

    def __init__(self, address: tuple[str, int]) -> None:
        self._address = address
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def put(self, key: str, value: str) -> None:
        """Write a value and wait for the acknowledgement."""
        await self.post("/v3/kv/put", {"key": _encode_base64(key), "value": _encode_base64(value)})

    async def post(self, path: str, body: Mapping[str, Any]) -> Any:
        """Send a request and return the decoded response."""
        if self._streams is None:
            self._streams = await asyncio.open_connection(*self._address)
        reader, writer = self._streams
        content = json.dumps(body).encode()
        writer.write(f"POST {path} HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len(content)}\r\n\r\n".encode() + content)
        head = await reader.readuntil(b"\r\n\r\n")
        length = int(CONTENT_LENGTH.findall(head)[0])
        answer = json.loads(await reader.readexactly(length))
        if not head.startswith(b"HTTP/1.1 200"):
            raise ConnectionError(str(answer))
        return answer

    async def close(self) -> None:
        """Close the connection."""
        if self._streams is not None:
            _, writer = self._streams
            writer.close()


def _encode_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@dataclass
class Contender:
    """A running system, with functions to connect to its leader and to write."""

    name: str
    connect: Callable[[], Any]
    write: Callable[[Any, str], Awaitable[None]]


@asynccontextmanager
async def start_store(run: str) -> AsyncIterator[Contender]:
    """Start the leader-follower store and wait for a leader."""
    async with DockerEnvironment(None).cluster(SYSTEM, NODES, OPTIONS, run) as cluster:
        await SYSTEM.wait_ready(cluster, OPTIONS, READY_S)
        leader = await SYSTEM.leader(cluster)
        if leader is None:
            raise InfrastructureError("The store has no leader.")
        processes = itertools.count()

        async def write(client: Client, key: str) -> None:
            completion = await client.invoke(Op(process=next(processes), f="write", key=key, value=VALUE))
            if completion.type != "ok":
                raise ConnectionError(f"{completion.type}: {completion.error}")

        yield Contender(name="store", connect=lambda: SYSTEM.client(cluster, leader, OPTIONS, 1), write=write)


@asynccontextmanager
async def start_etcd(run: str) -> AsyncIterator[Contender]:
    """Start etcd and wait for a leader."""
    async with DockerEnvironment(None).cluster(ETCD, NODES, {}, run) as cluster:
        await ETCD.wait_ready(cluster, {}, READY_S)
        leader = await ETCD.leader(cluster)
        if leader is None:
            raise InfrastructureError("etcd has no leader.")

        async def write(client: EtcdClient, key: str) -> None:
            await client.put(key, VALUE)

        yield Contender(name="etcd", connect=lambda: EtcdClient(cluster.address(leader)), write=write)


async def measure_latencies(contender: Contender, clients: int, seconds: float) -> list[float]:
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


class Figures(NamedTuple):
    """The throughput and latency of one system."""

    writes_per_s: float
    p50_ms: float
    p99_ms: float


async def measure_round(contender: Contender, clients: int, seconds: float) -> Figures:
    """Write for `seconds`, and summarize the latencies."""
    latencies_s = sorted(await measure_latencies(contender, clients, seconds))
    writes = len(latencies_s)
    return Figures(
        writes_per_s=writes / seconds,
        p50_ms=1000 * latencies_s[writes // 2],
        p99_ms=1000 * latencies_s[writes * 99 // 100],
    )


def compute_medians(rounds: list[Figures]) -> Figures:
    """Return the median of each figure."""
    return Figures(*(statistics.median(column) for column in zip(*rounds, strict=True)))


def print_rows(clients: int, store: Figures, etcd: Figures) -> None:
    """Print the figures of both systems, and their ratios."""
    for name, figures in (("store", store), ("etcd", etcd)):
        print(f"{clients:>7}  {name:<6}{figures.writes_per_s:>9,.0f}  {figures.p50_ms:>7.2f}  {figures.p99_ms:>7.2f}")
    ratios = Figures(*(ours / theirs for ours, theirs in zip(store, etcd, strict=True)))
    print(f"{'':>7}  {'ratio':<6}{ratios.writes_per_s:>9.2f}  {ratios.p50_ms:>7.2f}  {ratios.p99_ms:>7.2f}")


async def compare(client_counts: list[int], seconds: float, rounds: int) -> None:
    """Print the table."""
    run = f"benchmark-{os.getpid()}"
    async with start_store(f"{run}-store") as store, start_etcd(f"{run}-etcd") as etcd:
        print(f"{'clients':>7}  {'':<6}{'writes/s':>9}  {'p50 ms':>7}  {'p99 ms':>7}")
        for clients in client_counts:
            store_rounds = []
            etcd_rounds = []
            for _ in range(rounds):
                store_rounds.append(await measure_round(store, clients, seconds))
                etcd_rounds.append(await measure_round(etcd, clients, seconds))
            print_rows(clients, compute_medians(store_rounds), compute_medians(etcd_rounds))


def main() -> int:
    """Run the benchmark and return the exit code."""
    parser = argparse.ArgumentParser(description="The store against etcd: acknowledged writes, in one run.")
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 8, 32])
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()
    try:
        asyncio.run(compare(arguments.clients, arguments.seconds, arguments.runs))
    except InfrastructureError as error:
        print(error, file=sys.stderr)
        return 255
    return 0


if __name__ == "__main__":
    sys.exit(main())
