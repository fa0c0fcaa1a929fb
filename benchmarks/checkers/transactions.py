"""Measure the check of list-append transactions for strict serializability.

    python benchmarks/checkers/transactions.py            10,000 to 2,000,000 transactions; needs 600 MB of disk
    python benchmarks/checkers/transactions.py 100000     stop at that length

The histories are valid, so the checker cannot stop early. A transaction has one to four micro-operations, and a key is
retired after 32 appends, as in Jepsen. Each length runs in a new process. Times are CPU seconds. "txn/s" and "MB" (peak
memory) cover reading and checking. Histories of up to 100,000 transactions are also verified.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.column_reader import read_transactions
from splitbrain.formats.reader import read_history
from splitbrain.randomness.streams import Streams

LENGTHS = (10_000, 100_000, 500_000, 1_000_000, 2_000_000)
CLIENTS = 10
KEYS = 10
APPENDS_PER_KEY = 32
STEPS_MAX = 4
RECHECK_LENGTH = 100_000
HEADING = (
    f"{'transactions':>12}{'file MB':>9}{'read s':>8}{'check s':>9}{'txn/s':>10}{'MB':>7}{'re-check s':>12}  answer"
)
EventGenerator = Callable[[int], Iterator[dict[str, Any]]]


class ListStore:
    """A correct store of lists that also generates the clients' transactions."""

    def __init__(self, seed: int) -> None:
        self.random = Streams(seed).stream("transactions")
        self.live_keys = list(range(KEYS))
        self.appended = dict.fromkeys(self.live_keys, 0)  # by key, live or retired: the number of appends
        self.lists: dict[int, list[int]] = {}

    def draw_steps(self) -> list[list[Any]]:
        """Generate the micro-operations of a new transaction."""
        steps: list[list[Any]] = []
        for _ in range(1 + int(self.random.random() * STEPS_MAX)):
            slot = int(self.random.random() * KEYS)
            key = self.live_keys[slot]
            if self.random.random() < 0.5:
                steps.append(["r", key, None])
                continue
            self.appended[key] += 1
            steps.append(["append", key, self.appended[key]])
            if self.appended[key] == APPENDS_PER_KEY:
                new_key = len(self.appended)
                self.live_keys[slot] = new_key
                self.appended[new_key] = 0
        return steps

    def apply(self, steps: list[list[Any]]) -> list[list[Any]]:
        """Apply a transaction and return its micro-operations with the values read."""
        results: list[list[Any]] = []
        for f, key, value in steps:
            elements = self.lists.setdefault(key, [])
            if f == "append":
                elements.append(value)
                results.append([f, key, value])
            else:
                results.append([f, key, list(elements)])
        return results


class OpenTransaction(NamedTuple):
    """A transaction that has not completed. Once it has taken effect, its micro-operations hold the values read."""

    steps: list[list[Any]]
    has_taken_effect: bool


def generate_events(length: int) -> Iterator[dict[str, Any]]:
    """Yield the events of `length` transactions. Each takes effect at some time between its two events."""
    store = ListStore(seed=length)
    running: dict[int, OpenTransaction] = {}  # by process
    unstarted = length
    while unstarted or running:
        process = int(store.random.random() * CLIENTS)
        if process not in running:
            if unstarted:
                unstarted -= 1
                steps = store.draw_steps()
                running[process] = OpenTransaction(steps, has_taken_effect=False)
                yield {"process": process, "type": "invoke", "f": "txn", "value": steps}
        elif running[process].has_taken_effect:
            yield {"process": process, "type": "ok", "f": "txn", "value": running.pop(process).steps}
        else:
            results = store.apply(running[process].steps)
            running[process] = OpenTransaction(results, has_taken_effect=True)


def write_history(path: Path, length: int, generate: EventGenerator = generate_events) -> None:
    """Write a history of `length` transactions without keeping its events in memory."""
    with path.open("wb") as file:
        file.write(b'{"splitbrain":1,"model":"list-append"}\n')
        for index, event in enumerate(generate(length)):
            file.write(msgspec.json.encode({"index": index, "time": index * 1000, **event}) + b"\n")


def measure(path: Path) -> str:
    """Check one file and return its row of the table."""
    began_s = time.process_time()
    history = read_history(path, column_reader=read_transactions)
    read_s = time.process_time() - began_s
    verdict = Transactions().check(history, Budget(600))
    total_s = time.process_time() - began_s
    length = len(history.operations)
    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
    recheck = ""
    if length <= RECHECK_LENGTH:
        problems = verify(history, verdict, Transactions())
        assert not problems, problems
        recheck = f"{time.process_time() - began_s - total_s:.2f}"
    return (
        f"{length:>12,}{path.stat().st_size / 1e6:>9,.0f}{read_s:>8.2f}{total_s - read_s:>9.2f}"
        f"{length / total_s:>10,.0f}{peak_mb:>7,}{recheck:>12}  {verdict.answer}"
    )


def main() -> None:
    """Print the table."""
    if sys.argv[1:2] == ["--file"]:
        print(measure(Path(sys.argv[2])))
        return
    longest = int(sys.argv[1]) if len(sys.argv) > 1 else LENGTHS[-1]
    print(HEADING)
    for length in LENGTHS:
        if length > longest:
            break
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "history.jsonl"
            write_history(path, length)
            command = [sys.executable, __file__, "--file", str(path)]
            row = subprocess.run(command, check=True, capture_output=True, text=True).stdout
            print(row, end="", flush=True)


if __name__ == "__main__":
    main()
