"""Measure `splitbrain check` as a whole process, on EDN and JSON lines, and compare it with another version.

    python benchmarks/checkers/whole_command.py
    python benchmarks/checkers/whole_command.py --against ../old/.venv/bin/splitbrain

The versions take turns on each file. Times are medians of wall time, so use an idle machine. The other version skips
the longest history. "With errors" resembles a run of Jepsen: it has faults, nodes, and aborted transactions.
The exit code is 1 if a verdict is wrong, or this version did not verify it. It needs 700 MB of disk.
"""

from __future__ import annotations

import argparse
import os
import re
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from _register_histories import Simulation
from transactions import CLIENTS, generate_events

THIS = (str(Path(sys.executable).with_name("splitbrain")),)
TRANSACTION_OPTIONS = ("--model", "list-append", "--check", "strict-serializable")
MISSED_ELEMENTS = 20
"""More than can have been in flight."""
LONGEST = "ten-times.edn"
RATIOS = (
    ("valid.edn", "valid.jsonl"),
    ("stale.edn", "stale.jsonl"),
    ("stale.jsonl", "valid.jsonl"),
    ("stale.edn", "valid.edn"),
    (LONGEST, "valid.edn"),
)

Events = Iterable[dict[str, Any]]


class Cost(NamedTuple):
    """The wall time and the peak memory of a process."""

    seconds: float
    peak_mb: float


def with_stale_read(events: Events, first_index: int) -> Events:
    """Empty the first long read from this index on that is alone in its transaction."""
    is_done = False
    for index, event in enumerate(events):
        (f, key, value), *others = event["value"]
        if index >= first_index and not is_done and not others and f == "r" and len(value or ()) >= MISSED_ELEMENTS:
            event["value"] = [[f, key, []]]
            is_done = True
        yield event


def with_errors(events: Events) -> Events:
    """Add a node to each event, an aborted transaction after every tenth, and some partitions."""
    aborted = {"process": CLIENTS, "f": "txn", "value": [["r", 0, None]]}
    for index, event in enumerate(events):
        yield event | {"node": f"n{event['process'] % 5 + 1}"}
        if index % 10 == 0:
            yield aborted | {"type": "invoke"}
            yield aborted | {"type": "fail", "error": ["conflict", "ERROR: could not serialize access"]}
        if index % 5_000 == 0:
            f = "stop-partition" if index % 10_000 else "start-partition"
            yield from [{"process": "nemesis", "type": "info", "f": f, "value": None}] * 2


def format_edn(value: Any) -> str:
    """Print a value as Clojure does. A single word becomes a keyword."""
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {format_edn(item)}" for name, item in value.items()) + "}"
    if isinstance(value, list):
        return f"[{' '.join(map(format_edn, value))}]"
    if isinstance(value, str):
        return f":{value}" if value.replace("-", "").isalpha() else f'"{value}"'
    return "nil" if value is None else str(value)


def write_events(path: Path, events: Events) -> None:
    """Write a history in the format that its suffix names."""
    with path.open("wb") as file:
        for index, event in enumerate(events):
            fields = {"index": index, "time": index * 1000, **event}
            file.write((format_edn(fields).encode() if path.suffix == ".edn" else msgspec.json.encode(fields)) + b"\n")


def write_histories(directory: Path, length: int) -> list[Path]:
    """Write the histories, and return their paths."""
    for operations in (1_000, 10_000):
        simulation = Simulation(CLIENTS, values=5, indeterminate=0.0)
        simulation.run(operations)
        path = directory / f"register-{operations}.jsonl"
        simulation.write(path, is_valid=True)
    for suffix in ("jsonl", "edn"):
        write_events(directory / f"valid.{suffix}", generate_events(length))
        write_events(directory / f"stale.{suffix}", with_stale_read(generate_events(length), length))
    write_events(directory / "with-errors.edn", with_errors(generate_events(length)))
    write_events(directory / LONGEST, generate_events(10 * length))
    return sorted(directory.iterdir())


def measure(command: Sequence[str], path: Path) -> Cost:
    """Check a history in a new process. Exits if its verdict is wrong."""
    options = () if path.stem.startswith("register") else TRANSACTION_OPTIONS
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}
    output = path.with_name("report.txt")
    with output.open("wb") as file:
        began_s = time.monotonic()
        process = subprocess.Popen([*command, "check", path, *options], stdout=file, stderr=file, env=environment)
        _, status, usage = os.wait4(process.pid, 0)
        seconds = time.monotonic() - began_s
    process.returncode = os.waitstatus_to_exitcode(status)
    report = output.read_text(encoding="utf-8")
    is_unverified = re.search(r"\bverified", report, re.IGNORECASE)  # "not verified", or "verified 1 of 2"
    if process.returncode != int(path.stem == "stale") or (command == THIS and is_unverified):
        sys.exit(f"{shlex.join(command)} check {path.name}:\n{report}")
    return Cost(seconds, usage.ru_maxrss / 1024)


def main() -> None:
    """Print a row for each history, and then the ratios."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--against", type=shlex.split, metavar="COMMAND", help="another version of splitbrain")
    parser.add_argument("--transactions", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    commands = [THIS, *([tuple(arguments.against)] if arguments.against else [])]

    samples: dict[str, dict[Sequence[str], list[Cost]]] = {}
    # A child starts with the peak memory of its parent, so the histories are generated in another process.
    with tempfile.TemporaryDirectory() as directory, ProcessPoolExecutor(1) as pool:
        paths = pool.submit(write_histories, Path(directory), arguments.transactions).result()
        for path in paths * arguments.rounds:
            for command in commands[:1] if path.name == LONGEST else commands:
                samples.setdefault(path.name, {}).setdefault(command, []).append(measure(command, path))

    seconds = {}
    print(f"{'history':<22}{'s':>7}{'MB':>7}{'other s':>9}{'other MB':>10}{'speed-up':>10}")
    for name, by_command in samples.items():
        this, *others = (Cost(*map(statistics.median, zip(*costs, strict=True))) for costs in by_command.values())
        seconds[name] = this.seconds
        cells = [f"{each.seconds:>9.2f}{each.peak_mb:>10,.0f}{each.seconds / this.seconds:>10.2f}" for each in others]
        print(f"{name:<22}{this.seconds:>7.2f}{this.peak_mb:>7,.0f}{''.join(cells)}")
    for name, base in RATIOS:
        print(f"{name} takes {seconds[name] / seconds[base]:.2f} times as long as {base}")


if __name__ == "__main__":
    main()
