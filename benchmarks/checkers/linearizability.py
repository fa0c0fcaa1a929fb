"""Measure the linearizability checker on a grid of generated cas-register histories.

    python benchmarks/checkers/linearizability.py                        the default grid, in a few minutes
    python benchmarks/checkers/linearizability.py --lengths 1000,10000   also --clients, --values, --indeterminate
    python benchmarks/checkers/linearizability.py --no-brief             one line per history

Each history is written to a file by one process, and checked by another. Times are processor seconds.
"growth" compares the time to read and check with that of a history a tenth as long, so 10 is linear.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path
from typing import Any

from _register_histories import Simulation

COLUMNS = ("operations", "clients", "indeterminate", "values", "corrupted")
COLUMNS += ("import s", "read s", "check s", "re-check s", "MB", "growth", "answer")
GRACE_S = 60.0
RECHECK_LENGTH = 100_000
"""Longer histories are not re-checked, because that would take most of the time."""
WORKER = """
import json, resource, sys, time
start = time.process_time()
from pathlib import Path
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.recheck import verify
from splitbrain.harness.history.reader import read_history
imported = time.process_time()
history = read_history(Path(sys.argv[1]))
read = time.process_time()
verdict = Linearizability().check(history, Budget(float(sys.argv[2]), time.process_time_ns))
checked = time.process_time()
memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
problems = verify(history, verdict, Linearizability()) if sys.argv[3] == "verify" else []
verified = time.process_time()
print(json.dumps({"import": imported, "read": read - imported, "check": checked - read, "memory": memory,
    "verify": verified - checked if sys.argv[3] == "verify" else None,
    "answer": verdict.answer, "reason": verdict.reason, "problems": problems, "expected": history.header.expected}))
"""


@dataclass(frozen=True)
class Case:
    """One history of the grid. `values` is "unique" or the number of distinct values."""

    clients: int
    indeterminate: float
    values: str
    corrupt: bool
    operations: int

    def write(self, path: Path) -> None:
        """Generate the history."""
        values = None if self.values == "unique" else int(self.values)
        simulation = Simulation(self.clients, values, self.indeterminate)
        simulation.run(self.operations)
        is_valid: bool | None = True
        if self.corrupt:
            is_valid = False if simulation.spoil_a_read() else None
        simulation.write(path, is_valid)


def measure(path: Path, budget_s: float, verify: bool) -> dict[str, Any]:
    """Check a history in a new process and return its times, memory and answer."""
    words = [sys.executable, "-c", WORKER, str(path), str(budget_s), "verify" if verify else "check"]
    try:
        done = subprocess.run(words, capture_output=True, text=True, timeout=10 * budget_s + GRACE_S)
    except subprocess.TimeoutExpired:
        return {"answer": "overran", "reason": "the process was ended"}
    if done.returncode:
        return {"answer": "failed", "reason": done.stderr.strip().splitlines()[-1:]}
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def row(case: Case, measurements: dict[str, Any], shorter_s: float | None) -> str:
    """Format the measurements of one history."""
    times = [""] * 6
    if "read" in measurements:
        growth = f"{(measurements['read'] + measurements['check']) / shorter_s:.1f}" if shorter_s else ""
        times = [format_seconds(measurements[name]) for name in ("import", "read", "check", "verify")]
        times += [str(measurements["memory"]), growth]
    answer = measurements["answer"]
    if measurements.get("expected") is not None and answer == ("invalid" if measurements["expected"] else "valid"):
        answer += " WRONG"
    if measurements.get("problems"):
        answer += f" NOT CONFIRMED: {measurements['problems'][0]}"
    labels = [f"{case.operations:,}", str(case.clients), f"{case.indeterminate:.0%}", case.values]
    return table_row([*labels, "yes" if case.corrupt else "no", *times, answer])


def brief_table(measurements: dict[Case, dict[str, Any]]) -> Iterator[str]:
    """Yield a table with one column per length. Growth and memory are those of the longest history."""
    lengths = sorted({case.operations for case in measurements})
    heads = ["values", "clients", "indeterminate", "corrupted", *(f"{length:,}" for length in lengths), "growth", "MB"]
    rechecked = max((length for length in lengths if length <= RECHECK_LENGTH), default=lengths[0])
    heads.append(f"re-check of {rechecked:,}")
    yield table_row([*heads, "answers"]) + "\n|" + "---:|" * len(heads) + "---|"
    for first in [case for case in measurements if case.operations == lengths[0]]:
        line = [measurements[replace(first, operations=length)] for length in lengths]
        took = [one["read"] + one["check"] if "read" in one else float("nan") for one in line]
        growth = f"{took[-1] / took[-2]:.1f}" if len(took) > 1 and lengths[-1] == 10 * lengths[-2] else ""
        labels = [first.values, str(first.clients), f"{first.indeterminate:.0%}", "yes" if first.corrupt else "no"]
        answers = [one["answer"] for one in line]
        same = answers[:1] if len(set(answers)) == 1 else answers
        times = [f"{seconds:.2f}" for seconds in took]
        recheck = format_seconds(line[lengths.index(rechecked)].get("verify"))
        yield table_row([*labels, *times, growth, str(line[-1].get("memory", "")), recheck, ", ".join(same)])


def format_seconds(seconds: float | None) -> str:
    """Format a time, or leave the cell empty if it was not measured."""
    return "" if seconds is None else f"{seconds:.2f}"


def table_row(cells: Sequence[str]) -> str:
    """Format a row in Markdown."""
    return "| " + " | ".join(cells) + " |"


def cases(given: argparse.Namespace) -> Iterator[Case]:
    """Yield the selected cases, with the length varying fastest."""
    grid = product(given.clients, given.indeterminate, given.values, (False, True), sorted(given.lengths))
    for clients, indeterminate, values, corrupt, operations in grid:
        yield Case(clients, indeterminate, values, corrupt, operations)


def arguments() -> argparse.Namespace:
    """Parse the command line."""

    def numbers(kind: type) -> Any:
        return lambda text: [kind(word) for word in text.split(",")]

    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--lengths", type=numbers(int), default=[1_000, 10_000, 100_000, 1_000_000])
    parser.add_argument("--clients", type=numbers(int), default=[5, 50])
    parser.add_argument("--indeterminate", type=numbers(float), default=[0.01])
    parser.add_argument("--values", type=numbers(str), default=["unique", "5"])
    parser.add_argument("--budget", type=float, default=60.0, help="seconds of processor time per history")
    onoff = argparse.BooleanOptionalAction
    parser.add_argument("--verify", action=onoff, default=True, help="re-check the certificates")
    parser.add_argument("--brief", action=onoff, default=True, help="print one line for all lengths, at the end")
    return parser.parse_args()


def main() -> int:
    """Print the table. Return 1 if a check crashed, was wrong or failed its re-check."""
    given = arguments()
    if not given.brief:
        print(table_row(COLUMNS) + "\n|" + "---:|" * (len(COLUMNS) - 1) + "---|", flush=True)
    found: dict[Case, dict[str, Any]] = {}
    decided = wrong = total = 0
    shorter: tuple[Case, float] | None = None
    with tempfile.TemporaryDirectory() as folder:
        for case in cases(given):
            path = Path(folder) / "history.jsonl"
            # Not in this process: the checker's process would inherit its peak of memory.
            with ProcessPoolExecutor(1) as generator:
                generator.submit(case.write, path).result()
            measurements = measure(path, given.budget, given.verify and case.operations <= RECHECK_LENGTH)
            path.unlink()
            comparable = shorter is not None and shorter[0].operations * 10 == case.operations
            line = row(case, measurements, shorter[1] if shorter is not None and comparable else None)
            found[case] = measurements
            print(line, file=sys.stderr if given.brief else sys.stdout, flush=True)
            total += 1
            decided += measurements["answer"] in ("valid", "invalid")
            wrong += "WRONG" in line or "NOT CONFIRMED" in line or measurements["answer"] == "failed"
            shorter = (case, measurements["read"] + measurements["check"]) if "read" in measurements else None
    if given.brief:
        print("\n".join(brief_table(found)))
    print(f"{decided} of {total} decided, {wrong} failed, wrong or not confirmed")
    return 1 if wrong else 0


if __name__ == "__main__":
    raise SystemExit(main())
