"""Compare `splitbrain check` with Porcupine on generated histories of one cas-register.

    python benchmarks/peers/linearizability.py               a few minutes; needs Go, and 6 GB of memory for Porcupine
    python benchmarks/peers/linearizability.py --runs 1

Both are measured as whole processes that read the same file. splitbrain has its default options, so it also verifies
its proof. Porcupine has a hash of its state (`porcupine/main.go`). The two take turns, and the table shows the median
of each one's wall time, and its peak memory.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import median

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "checkers"))

from _register_histories import Simulation  # noqa: E402 - it is found only after the line above

SEED = 5
COLUMNS = ("operations", "clients", "values", "indeterminate", "answer", "Porcupine 1.3.1", "splitbrain", "ratio")


@dataclass(frozen=True, kw_only=True)
class Row:
    """One history. `values` is the number of distinct values, or None if each write has a new one."""

    operations: int
    values: int | None
    clients: int = 10
    indeterminate: float = 0.0
    is_valid: bool = True

    def write(self, path: Path) -> None:
        """Generate the history."""
        simulation = Simulation(self.clients, self.values, self.indeterminate, SEED)
        simulation.run(self.operations)
        if not self.is_valid and not simulation.spoil_a_read():
            raise ValueError(f"No read of this history is certain to be a violation: {self}")
        simulation.write(path, self.is_valid)


ROWS = (
    Row(operations=1_000, values=5),
    Row(operations=1_000, values=5, indeterminate=0.01),
    Row(operations=10_000, values=5),
    Row(operations=10_000, values=None, is_valid=False),
    Row(operations=100_000, values=5),
    Row(operations=100_000, values=None),
)


@dataclass(frozen=True, kw_only=True)
class Measurement:
    """The resource usage and output of one process."""

    seconds: float
    megabytes: int
    output: str


def measure(command: list[str]) -> Measurement:
    """Run a program to its end."""
    began = time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        assert process.stdout is not None
        output = process.stdout.read()
        _, _, usage = os.wait4(process.pid, 0)
    return Measurement(seconds=time.perf_counter() - began, megabytes=usage.ru_maxrss // 1024, output=output)


def compute_median_s(measurements: list[Measurement]) -> float:
    """Return the median wall time."""
    return median(measurement.seconds for measurement in measurements)


def format_ratio(speedup: float) -> str:
    """Say how splitbrain compares with Porcupine."""
    if speedup >= 1:
        return f"{speedup:.1f} times as fast"
    return f"{1 / speedup:.1f} times as slow"


def summarize(measurements: list[Measurement]) -> str:
    """Format the median time and the peak memory as a cell of the table."""
    peak_mb = max(measurement.megabytes for measurement in measurements)
    return f"{compute_median_s(measurements):.2f} s, {peak_mb:,} MB"


def compare(row: Row, porcupine: Path, history: Path, rounds: int) -> list[str]:
    """Measure both checkers on a history, and return its cells. Exits if one of them gives a wrong verdict."""
    # Not in this process: the checkers' processes would inherit its peak of memory.
    with ProcessPoolExecutor(1) as generator:
        generator.submit(row.write, history).result()
    splitbrain = Path(sys.executable).with_name("splitbrain")
    theirs = []
    ours = []
    for _ in range(rounds):
        theirs.append(measure([str(porcupine), str(history)]))
        ours.append(measure([str(splitbrain), "check", str(history)]))

    their_answer = "valid" if row.is_valid else "invalid"
    our_answer = "VALID" if row.is_valid else "VIOLATION"
    for answer, measurements in ((their_answer, theirs), (our_answer, ours)):
        for measurement in measurements:
            if not measurement.output.startswith(answer):
                sys.exit(f"Expected {answer} for {row}, but got: {measurement.output[:200]!r}")

    our_cell = summarize(ours)
    if any("Not verified" in measurement.output for measurement in ours):
        our_cell += ", not re-checked"
    return [
        f"{row.operations:,}",
        str(row.clients),
        str(row.values or "unique"),
        f"{row.indeterminate:.0%}",
        our_answer.lower(),
        summarize(theirs),
        our_cell,
        format_ratio(compute_median_s(theirs) / compute_median_s(ours)),
    ]


def main() -> None:
    """Build Porcupine, and print the table."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--runs", type=int, default=3, help="how often each history is checked (default: 3)")
    rounds = parser.parse_args().runs
    if shutil.which("go") is None:
        sys.exit("Porcupine is a Go module, and there is no `go` here: see https://go.dev/doc/install.")
    with tempfile.TemporaryDirectory() as directory:
        porcupine = Path(directory) / "porcupine"
        subprocess.run(["go", "build", "-o", str(porcupine), "."], cwd=HERE / "porcupine", check=True)
        print("| " + " | ".join(COLUMNS) + " |")
        print("|" + "---:|" * len(COLUMNS))
        for row in ROWS:
            cells = compare(row, porcupine, Path(directory) / "history.jsonl", rounds)
            print("| " + " | ".join(cells) + " |", flush=True)


if __name__ == "__main__":
    main()
