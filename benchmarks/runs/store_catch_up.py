"""Measure how fast a follower catches up, from the leader's log and from a snapshot.

    python benchmarks/runs/store_catch_up.py [--entries 20000] [--runs 3]

Three nodes run in this process, with loopback sockets and real files. One follower is down while the others accept
64-byte writes to distinct keys. We measure the wall time from its start until it has applied every write.

Leader and follower share one core. MB/s counts the size of the commands as JSON.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import statistics
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from splitbrain.base.clock import monotonic_ns, wall_ns
from splitbrain.harness.environments.disk import RealDisk
from splitbrain.randomness.streams import Random, Streams
from splitbrain.system_under_test.leader_follower.connection import request_once
from splitbrain.system_under_test.leader_follower.server.wire import Decoder, encode
from splitbrain.system_under_test.leader_follower.system import SYSTEM

NODES = ("n1", "n2", "n3")
ADDRESSES = {name: ("127.0.0.1", 17410 + number) for number, name in enumerate(NODES)}
VALUE = "v" * 64
WINDOW = 256
POLL_S = 0.005
TIMEOUT_S = 120.0
OPTIONS: dict[str, Any] = {"election": "none", "heartbeat_ms": 50, "election_timeout_ms": 2000, "wait_ms": 20_000}


class LocalMachine:
    """The disk, clocks and random numbers of one node."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.disk = RealDisk(directory)
        self.random: Random = Streams(1).stream(name)

    def monotonic_ns(self) -> int:
        """A clock that never jumps."""
        return monotonic_ns()

    def wall_ns(self) -> int:
        """The wall clock."""
        return wall_ns()

    def log(self, message: str) -> None:
        """Discard the message."""


def start(name: str, directory: Path, snapshot_entries: int) -> asyncio.Future[None]:
    """Start a node as a task."""
    machine = LocalMachine(name, directory / name)
    options = OPTIONS | {"snapshot_entries": snapshot_entries}
    return asyncio.ensure_future(SYSTEM.program(machine, ADDRESSES, options))


async def fetch_status(node: str) -> dict[str, Any]:
    """Return a node's status, or an empty dictionary if it does not respond."""
    answer = await request_once(ADDRESSES[node], {"f": "status"}, 5.0)
    if answer is None or answer.get("status") != "ok":
        return {}
    return answer["value"]


async def fill(entries: int) -> None:
    """Write to the leader, a window at a time."""
    reader, writer = await asyncio.open_connection(*ADDRESSES["n1"])
    decoder = Decoder()
    for first in range(0, entries, WINDOW):
        window = range(first, min(entries, first + WINDOW))
        for number in window:
            writer.write(encode({"id": number, "f": "write", "key": number, "value": VALUE}))
        answered = 0
        while answered < len(window):
            for answer in decoder.feed(await reader.read(1 << 16)):
                if answer["status"] != "ok":
                    raise SystemExit(f"a write was not acknowledged: {answer}")
                answered += 1
    writer.close()


async def wait_until_applied(node: str, index: int) -> None:
    """Return once this node has applied up to `index`."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            status = await fetch_status(node)
            _generation, applied = status.get("applied", (0, 0))
            if applied >= index:
                return
            await asyncio.sleep(POLL_S)


async def measure(entries: int, snapshot_entries: int) -> tuple[float, int]:
    """Return the seconds to catch up, and the last index in the follower's snapshot."""
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        tasks = [start(node, directory, snapshot_entries) for node in NODES[:2]]
        try:
            await wait_until_applied("n2", 1)
            await fill(entries)
            leader = await fetch_status("n1")
            began_ns = monotonic_ns()
            tasks.append(start("n3", directory, snapshot_entries))
            await wait_until_applied("n3", leader["last_index"])
            seconds = (monotonic_ns() - began_ns) / 1e9
            follower = await fetch_status("n3")
            return seconds, follower["snapshot_index"]
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


def main(words: Sequence[str] | None = None) -> None:
    """Print one line for the log and one for the snapshot."""
    parser = argparse.ArgumentParser(description="How fast a follower catches up.")
    parser.add_argument("--entries", type=int, default=20_000)
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args(words)
    command_bytes = len(json.dumps(["write", arguments.entries, VALUE], separators=(",", ":")))
    for name, snapshot_entries in (("entries", 0), ("snapshot", arguments.entries // 3)):
        rounds = [asyncio.run(measure(arguments.entries, snapshot_entries)) for _ in range(arguments.runs)]
        seconds = statistics.median(taken for taken, _ in rounds)
        _, snapshot_index = rounds[-1]
        rate = arguments.entries / seconds
        print(
            f"{name}: {arguments.entries} entries in {seconds:.2f} s, {rate:,.0f} entries/s,"
            f" {rate * command_bytes / 1e6:.2f} MB/s; the follower's snapshot ends at {snapshot_index}"
        )


if __name__ == "__main__":
    main()
