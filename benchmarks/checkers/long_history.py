"""Measure `splitbrain check --memory` on a long history of registers, on this machine and on a local Dask cluster.

    python benchmarks/checkers/long_history.py                                      5,000,000 operations in 500 MiB
    python benchmarks/checkers/long_history.py --operations 300000 --memory 200
    python benchmarks/checkers/long_history.py --broken                             with one stale read near the end
    python benchmarks/checkers/long_history.py --where here --keep history.jsonl    keep the file

Ten clients read, write and compare-and-set 10,000 keys. One write in a thousand times out, and a partition comes and
goes. The check has its default time limit and `--verify quick`. The peak is the greatest sum of the resident memory of
the command and all its child processes, sampled every 20 ms; Dask's own processes are not among them. It needs Linux.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Any

import msgspec

from splitbrain.history import Header
from splitbrain.history.op import NEMESIS, Op

HEADER = Header(splitbrain=1, model="cas-register")
CLIENTS = 10
EVENT_NS = 50_000
TIMEOUT_SHARE = 0.001
FAULT_EVERY = 100_000
"""A partition begins or ends after this many operations."""
BROKEN_AT = 0.9
SAMPLE_S = 0.02
DASK_WORKERS = 2


class Store:
    """Registers on which each operation takes effect when it completes."""

    def __init__(self, keys: int) -> None:
        self.random = Random(1)
        self.keys = keys
        self.values: dict[str, int] = {}
        self.newest_value = 0

    def invoke(self, process: int) -> Op:
        """Sample the next operation of a client."""
        key = f"k{self.random.randrange(self.keys)}"
        share = self.random.random()
        if share < 0.5:
            return Op(process=process, f="read", key=key)
        self.newest_value += 1
        if share < 0.8 or key not in self.values:
            return Op(process=process, f="write", key=key, value=self.newest_value)
        return Op(process=process, f="cas", key=key, value=[self.values[key], self.newest_value])

    def complete(self, op: Op) -> Op:
        """Apply an operation, and return its completion."""
        if op.f == "read":
            return op.ok(self.values.get(op.key))
        if op.f == "write":
            self.values[op.key] = op.value
            return op.info("timeout") if self.random.random() < TIMEOUT_SHARE else op.ok()
        expected, new_value = op.value
        if self.values[op.key] != expected:
            return op.fail("mismatch")
        self.values[op.key] = new_value
        return op.ok()


def generate(operations: int, keys: int, is_broken: bool) -> Iterator[Op]:
    """Yield the events of a history, without indexes and times."""
    store = Store(keys)
    running: dict[int, Op] = {}  # by client
    processes = list(range(CLIENTS))
    for number in range(1, operations + 1):
        client = store.random.randrange(CLIENTS)
        if client in running:
            completion = store.complete(running.pop(client))
            yield completion
            if completion.type == "info":
                processes[client] += CLIENTS
        if is_broken and number == int(operations * BROKEN_AT):
            yield from generate_stale_read(processes[client])
        running[client] = store.invoke(processes[client])
        yield running[client]
        if number % FAULT_EVERY == 0:
            yield from generate_fault(number // FAULT_EVERY)
    yield from map(store.complete, running.values())


def generate_stale_read(process: int) -> Iterator[Op]:
    """Yield two writes to a fresh key, and a read of the first."""
    for value in (-1, -2):
        write = Op(process=process, f="write", key="stale", value=value)
        yield from (write, write.ok())
    read = Op(process=process, f="read", key="stale")
    yield from (read, read.ok(-1))


def generate_fault(number: int) -> Iterator[Op]:
    """Yield the start of a partition if the number is odd, and else its end."""
    f = "start-partition" if number % 2 else "stop-partition"
    value = {"fault": f"partition-{(number + 1) // 2}", "kind": "partition", "nodes": ["n1"]}
    yield Op(process=NEMESIS, f=f, value=value)
    yield Op(process=NEMESIS, type="info", f=f, value=value)


def write_history(path: Path, events: Iterator[Op]) -> None:
    """Write events without keeping them in memory."""
    encode = msgspec.json.Encoder().encode
    with path.open("wb") as file:
        file.write(encode(HEADER) + b"\n")
        for index, op in enumerate(events):
            file.write(encode(msgspec.structs.replace(op, index=index, time=index * EVENT_NS)) + b"\n")


def measure_resident_bytes(pid: int) -> int:
    """Sum the resident memory of a process and its descendants."""
    total = 0
    with suppress(OSError):  # it may have ended
        total += int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")
        for thread in Path(f"/proc/{pid}/task").iterdir():
            total += sum(measure_resident_bytes(int(child)) for child in (thread / "children").read_text().split())
    return total


def measure_check(name: str, path: Path, options: Sequence[str]) -> dict[str, Any]:
    """Run `splitbrain check`, print a row of the table, and return the verdict of linearizability."""
    command = [sys.executable, "-m", "splitbrain", "check", str(path), "--json", *options]
    began_s = time.monotonic()
    peak_bytes = 0
    with tempfile.TemporaryFile() as output, subprocess.Popen(command, stdout=output) as process:
        while process.poll() is None:
            peak_bytes = max(peak_bytes, measure_resident_bytes(process.pid))
            time.sleep(SAMPLE_S)
        output.seek(0)
        result = json.load(output)
    seconds = time.monotonic() - began_s
    if not result["verdicts"]:
        sys.exit(result["reason"])
    verdict: dict[str, Any] = result["verdicts"][0]
    rechecked = "no" if verdict["answer"] == "unknown" else verdict.get("not_rechecked") or "all"
    summary = f"{verdict['summary']} {result['reason']}".strip()
    print(f"| {name} | {result['outcome']} | {rechecked} | {seconds:.0f} | {peak_bytes / 2**20:.0f} | {summary} |")
    verdict.pop("certificate", None)
    return verdict


@contextmanager
def open_cluster() -> Iterator[str]:
    """Start a Dask cluster on loopback, and yield its address for --executor."""
    from distributed import LocalCluster  # an optional package

    with LocalCluster(
        n_workers=DASK_WORKERS, threads_per_worker=1, host="127.0.0.1", dashboard_address=None
    ) as cluster:
        yield cluster.scheduler_address.replace("tcp://", "dask://")


def main() -> None:
    """Write the history, and check it in each place."""
    parser = argparse.ArgumentParser(description="Measure `splitbrain check --memory` on a long history.")
    parser.add_argument("--operations", type=int, default=5_000_000)
    parser.add_argument("--keys", type=int, default=10_000)
    parser.add_argument("--memory", default="500", help="MiB")
    parser.add_argument("--broken", action="store_true", help="add one stale read")
    parser.add_argument("--where", nargs="*", choices=("here", "dask"), default=["here", "dask"])
    parser.add_argument("--keep", type=Path, metavar="FILE", help="write the history to FILE, and keep it")
    args = parser.parse_args()

    with tempfile.TemporaryDirectory() as directory:
        path = args.keep or Path(directory) / "history.jsonl"
        write_history(path, generate(args.operations, args.keys, args.broken))
        size_mib = path.stat().st_size / 2**20
        print(f"{args.operations:,} operations on {args.keys:,} keys, {size_mib:,.0f} MiB; --memory {args.memory}")
        print("| where | verdict | re-checked | s | peak MiB | summary |\n|---|---|---|---:|---:|---|", flush=True)
        verdicts = []
        if "here" in args.where:
            verdicts.append(measure_check("here", path, ["--memory", args.memory]))
        if "dask" in args.where:
            with open_cluster() as address:
                options = ["--memory", args.memory, "--executor", address]
                verdicts.append(measure_check(f"Dask, {DASK_WORKERS} workers", path, options))
    if any(verdict != verdicts[0] for verdict in verdicts):
        sys.exit("The verdicts differ.")


if __name__ == "__main__":
    main()
