"""How quickly registers that are given few different values are judged strict serializable, by length.

    python benchmarks/checkers/repeated_values.py            the table of docs/explanation/performance.md
    python benchmarks/checkers/repeated_values.py 10000      nothing longer than that

The histories are those of a store that is right. Sessions take turns at random; a transaction of one to seven steps
takes effect somewhere between its two events. Each row is measured in a process of its own; times are seconds of
processor time.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions import Transactions
from splitbrain.checkers.transactions.reading import read_transactions
from splitbrain.harness.randomness.streams import Streams

UNIQUE = 0
VALUES = {
    (1_000, 10): [10],
    (10_000, 10): [10, 2],
    (10_000, 50): [UNIQUE, 10, 2],
    (100_000, 5): [2],
    (100_000, 10): [UNIQUE, 10],
    (100_000, 50): [10],
}
ROWS = [(*size, values) for size, choices in VALUES.items() for values in choices]
BUDGET_S = 60.0
HEADING = f"{'transactions':>12}{'sessions':>10}{'values':>8}{'read s':>8}{'check s':>9}{'MB':>7}  answer"


class PatientBudget(Budget):
    """Postpones the hard deadline, which counts wall time, so that a busy machine gives the same answers."""

    def limit_s(self, times: float) -> float:
        return 20 * super().limit_s(times)


def events(transactions: int, sessions: int, values: int) -> Iterator[dict[str, Any]]:
    """The events of a right store with registers."""
    random = Streams(1).stream("repeated")
    held: dict[str, int] = {}
    running: dict[int, tuple[list[Any], bool]] = {}
    while transactions or running:
        process = random.randrange(sessions)
        if process not in running:
            if transactions:
                transactions -= 1
                steps = [_step(random, max(100, transactions // 100), values) for _ in range(random.randint(1, 7))]
                running[process] = steps, False
                yield {"process": process, "type": "invoke", "f": "txn", "value": steps}
            continue
        steps, is_done = running[process]
        if is_done:
            del running[process]
            yield {"process": process, "type": "ok", "f": "txn", "value": steps}
            continue
        done = []
        for f, key, value in steps:
            if f == "w":
                held[key] = value
            done.append([f, key, held.get(key)])
        running[process] = done, True


def _step(random: Any, keys: int, values: int) -> list[Any]:
    key = f"k{random.randrange(keys)}"
    return ["r", key, None] if random.random() < 0.5 else ["w", key, 1 + random.randrange(values or 1 << 40)]


def measure(transactions: int, sessions: int, values: int) -> str:
    """One row of the table."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        with path.open("wb") as file:
            file.write(b'{"splitbrain":1,"model":"rw-register"}\n')
            for event in events(transactions, sessions, values):
                file.write(msgspec.json.encode(event) + b"\n")
        begun = time.process_time()
        history = read_transactions(path)
        assert history is not None
        read = time.process_time()
        verdict = Transactions().check(history, PatientBudget(BUDGET_S, time.process_time_ns))
        checked = time.process_time()
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    answer = f"{verdict.answer} {verdict.reason}".rstrip()
    times = f"{read - begun:>8.2f}{checked - read:>9.2f}"
    return f"{transactions:>12,}{sessions:>10}{values or 'unique':>8}{times}{peak:>7,}  {answer}"


def main() -> None:
    """Print the table, or one row of it."""
    numbers = [int(word) for word in sys.argv[1:]]
    if len(numbers) == 3:
        print(measure(*numbers), flush=True)
        return
    print(HEADING, flush=True)
    for row in ROWS:
        if not numbers or row[0] <= numbers[0]:
            subprocess.run([sys.executable, __file__, *map(str, row)], check=True)


if __name__ == "__main__":
    main()
