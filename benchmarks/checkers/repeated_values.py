"""Measure the check for strict serializability on registers to which the same few values are written repeatedly.

    python benchmarks/checkers/repeated_values.py            the table of docs/explanation/performance.md
    python benchmarks/checkers/repeated_values.py 10000      nothing longer than that

The histories come from a correct store. Sessions take turns at random; a transaction of one to seven micro-operations
takes effect somewhere between its two events. Each row is measured in a separate process; times are seconds of
CPU time.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.column_reader import read_transactions
from splitbrain.formats.reader import read_history
from splitbrain.randomness.streams import Random, Streams

UNIQUE = 0
"""In place of a number of values: each write samples from so many that they hardly ever repeat."""
BUDGET_S = 60.0
HEADING = f"{'transactions':>12}{'sessions':>10}{'values':>8}{'read s':>8}{'check s':>9}{'MB':>7}  answer"


class Case(NamedTuple):
    """One row of the table."""

    transactions: int
    sessions: int
    values: int


CASES = (
    Case(transactions=1_000, sessions=10, values=10),
    Case(transactions=10_000, sessions=10, values=10),
    Case(transactions=10_000, sessions=10, values=2),
    Case(transactions=10_000, sessions=50, values=UNIQUE),
    Case(transactions=10_000, sessions=50, values=10),
    Case(transactions=10_000, sessions=50, values=2),
    Case(transactions=100_000, sessions=5, values=2),
    Case(transactions=100_000, sessions=10, values=UNIQUE),
    Case(transactions=100_000, sessions=10, values=10),
    Case(transactions=100_000, sessions=50, values=10),
)


class PatientBudget(Budget):
    """Postpones the hard deadline, which counts wall time, so that a busy machine gives the same results."""

    def limit_s(self, times: float) -> float:
        return 20 * super().limit_s(times)


def generate_events(case: Case) -> Iterator[dict[str, Any]]:
    """Yield the events of a correct store of registers."""
    random = Streams(1).stream("repeated")
    registers: dict[str, int] = {}
    # A pending transaction is first in `invoked`, and in `applied` once it has taken effect. Both are by process.
    invoked: dict[int, list[Any]] = {}
    applied: dict[int, list[Any]] = {}
    unstarted = case.transactions
    while unstarted or invoked or applied:
        process = random.randrange(case.sessions)
        if process in applied:
            yield {"process": process, "type": "ok", "f": "txn", "value": applied.pop(process)}
        elif process in invoked:
            applied[process] = apply_steps(invoked.pop(process), registers)
        elif unstarted:
            unstarted -= 1
            keys = max(100, unstarted // 100)
            step_count = random.randint(1, 7)
            invoked[process] = [draw_step(random, keys, case.values) for _ in range(step_count)]
            yield {"process": process, "type": "invoke", "f": "txn", "value": invoked[process]}


def draw_step(random: Random, keys: int, values: int) -> list[Any]:
    """Return a read or a write of a random key."""
    key = f"k{random.randrange(keys)}"
    if random.random() < 0.5:
        return ["r", key, None]
    if values == UNIQUE:
        values = 2**40
    return ["w", key, 1 + random.randrange(values)]


def apply_steps(steps: list[Any], registers: dict[str, int]) -> list[Any]:
    """Apply a transaction, and return its micro-operations with the values read."""
    results = []
    for f, key, value in steps:
        if f == "w":
            registers[key] = value
        results.append([f, key, registers.get(key)])
    return results


def measure(case: Case) -> str:
    """Write a history, read and check it, and return its row of the table."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        with path.open("wb") as file:
            file.write(b'{"splitbrain":1,"model":"rw-register"}\n')
            for event in generate_events(case):
                file.write(msgspec.json.encode(event) + b"\n")

        began_s = time.process_time()
        history = read_history(path, column_reader=read_transactions)
        read_s = time.process_time() - began_s
        verdict = Transactions().check(history, PatientBudget(BUDGET_S, time.process_time_ns))
        check_s = time.process_time() - began_s - read_s

    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
    values = "unique" if case.values == UNIQUE else case.values
    answer = f"{verdict.answer} {verdict.reason}".rstrip()
    labels = f"{case.transactions:>12,}{case.sessions:>10}{values:>8}"
    return f"{labels}{read_s:>8.2f}{check_s:>9.2f}{peak_mb:>7,}  {answer}"


def main() -> None:
    """Print the table. For each row, the program starts itself with the three numbers of the case."""
    numbers = [int(word) for word in sys.argv[1:]]
    if len(numbers) == len(Case._fields):
        print(measure(Case(*numbers)), flush=True)
        return
    print(HEADING, flush=True)
    for case in CASES:
        if not numbers or case.transactions <= numbers[0]:
            subprocess.run([sys.executable, __file__, *map(str, case)], check=True)


if __name__ == "__main__":
    main()
