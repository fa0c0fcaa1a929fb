"""Measure the linearizability checker on a grid of generated cas-register histories.

    python benchmarks/checkers/linearizability.py                        the default grid, in a few minutes
    python benchmarks/checkers/linearizability.py --lengths 1000,10000   also --clients, --values, --indeterminate
    python benchmarks/checkers/linearizability.py --no-brief             one line per history

Each history is written to a file by one process, and checked by another. Times are CPU seconds.
"growth" compares the time to read and check with that of a history a tenth as long, so 10 is linear.
"""

from __future__ import annotations

import argparse
import json
import math
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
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
"""Longer histories are not verified, because that would take most of the time."""
WORKER = """
import json, resource, sys, time
from pathlib import Path
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.formats.reader import read_history
imported = time.process_time()
history = read_history(Path(sys.argv[1]))
read = time.process_time()
verdict = Linearizability().check(history, Budget(float(sys.argv[2]), time.process_time_ns))
checked = time.process_time()
report = {
    "import_s": imported,
    "read_s": read - imported,
    "check_s": checked - read,
    "peak_mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024,
    "answer": verdict.answer,
    "expects_valid": history.header.expected,
}
if sys.argv[3] == "verify":
    report["problems"] = verify(history, verdict, Linearizability())
    report["recheck_s"] = time.process_time() - checked
print(json.dumps(report))
"""
"""The program that checks one history. It prints the fields of a `Measurement`."""


@dataclass(frozen=True, kw_only=True)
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


@dataclass(frozen=True, kw_only=True)
class Measurement:
    """The check of one history. If its process gave no result, `answer` is "overran" or "failed" and times are NaN."""

    answer: str
    expects_valid: bool | None = None
    problems: Sequence[str] = ()
    import_s: float = math.nan
    read_s: float = math.nan
    check_s: float = math.nan
    recheck_s: float = math.nan
    peak_mb: int | None = None

    @property
    def total_s(self) -> float:
        """The time to read and check."""
        return self.read_s + self.check_s

    @property
    def is_wrong(self) -> bool:
        """Whether the result is the opposite of the expected one."""
        if self.expects_valid is None:
            return False
        wrong_answer = "invalid" if self.expects_valid else "valid"
        return self.answer == wrong_answer

    @property
    def is_failure(self) -> bool:
        """Whether the check crashed, was wrong or failed its verification."""
        return self.answer == "failed" or self.is_wrong or bool(self.problems)


def measure(case: Case, options: argparse.Namespace) -> Measurement:
    """Generate a history in one new process, and check it in another."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        # Not in this process: the checker's process would inherit its peak of memory.
        with ProcessPoolExecutor(1) as generator:
            generator.submit(case.write, path).result()

        mode = "verify" if options.verify and case.operations <= RECHECK_LENGTH else "check"
        command = [sys.executable, "-c", WORKER, str(path), str(options.check_timeout), mode]
        try:
            worker = subprocess.run(
                command, capture_output=True, text=True, timeout=10 * options.check_timeout + GRACE_S
            )
        except subprocess.TimeoutExpired:
            return Measurement(answer="overran")
    if worker.returncode:
        return Measurement(answer="failed")
    return Measurement(**json.loads(worker.stdout))


def format_row(case: Case, measurements: dict[Case, Measurement]) -> str:
    """Format the row of one history."""
    measurement = measurements[case]
    answer = measurement.answer
    if measurement.is_wrong:
        answer += " WRONG"
    if measurement.problems:
        answer += f" NOT CONFIRMED: {measurement.problems[0]}"
    times_s = (measurement.import_s, measurement.read_s, measurement.check_s, measurement.recheck_s)

    cells = [f"{case.operations:,}", str(case.clients), f"{case.indeterminate:.0%}", case.values]
    cells.append("yes" if case.corrupt else "no")
    cells += [format_seconds(seconds) for seconds in times_s]
    cells += [str(measurement.peak_mb or ""), format_growth(case, measurements), answer]
    return format_cells(cells)


def format_brief_table(measurements: dict[Case, Measurement]) -> Iterator[str]:
    """Yield a table with one column per length. Growth and memory are those of the longest history."""
    lengths = sorted({case.operations for case in measurements})
    rechecked_length = max((length for length in lengths if length <= RECHECK_LENGTH), default=lengths[0])
    columns = ["values", "clients", "indeterminate", "corrupted"]
    columns += [f"{length:,}" for length in lengths]
    columns += ["growth", "MB", f"re-check of {rechecked_length:,}", "answers"]
    yield format_heading(columns)

    longest_cases = [case for case in measurements if case.operations == lengths[-1]]
    for case in longest_cases:
        by_length = {length: measurements[replace(case, operations=length)] for length in lengths}
        answers = [measurement.answer for measurement in by_length.values()]
        if len(set(answers)) == 1:
            answers = answers[:1]

        cells = [case.values, str(case.clients), f"{case.indeterminate:.0%}"]
        cells.append("yes" if case.corrupt else "no")
        cells += [f"{measurement.total_s:.2f}" for measurement in by_length.values()]
        cells.append(format_growth(case, measurements))
        cells.append(str(measurements[case].peak_mb or ""))
        cells.append(format_seconds(by_length[rechecked_length].recheck_s))
        cells.append(", ".join(answers))
        yield format_cells(cells)


def format_growth(case: Case, measurements: dict[Case, Measurement]) -> str:
    """Format how many times longer a case took than the same at a tenth of the length, if both were measured."""
    shorter = replace(case, operations=case.operations // 10)
    if shorter not in measurements:
        return ""
    growth = measurements[case].total_s / measurements[shorter].total_s
    return "" if math.isnan(growth) else f"{growth:.1f}"


def format_seconds(seconds: float) -> str:
    """Format a time, or leave the cell empty if it was not measured."""
    return "" if math.isnan(seconds) else f"{seconds:.2f}"


def format_heading(columns: Sequence[str]) -> str:
    """Format the header of a Markdown table. All columns but the last are aligned to the right."""
    return format_cells(columns) + "\n|" + "---:|" * (len(columns) - 1) + "---|"


def format_cells(cells: Sequence[str]) -> str:
    """Format a row in Markdown."""
    return "| " + " | ".join(cells) + " |"


def list_cases(options: argparse.Namespace) -> Iterator[Case]:
    """Yield the selected cases, with the length varying fastest."""
    grid = product(options.clients, options.indeterminate, options.values, (False, True), sorted(options.lengths))
    for clients, indeterminate, values, corrupt, operations in grid:
        yield Case(clients=clients, indeterminate=indeterminate, values=values, corrupt=corrupt, operations=operations)


def parse_arguments() -> argparse.Namespace:
    """Parse the command line."""

    def list_of(parse: Callable[[str], Any]) -> Callable[[str], list[Any]]:
        return lambda text: [parse(word) for word in text.split(",")]

    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--lengths", type=list_of(int), default=[1_000, 10_000, 100_000, 1_000_000])
    parser.add_argument("--clients", type=list_of(int), default=[5, 50])
    parser.add_argument("--indeterminate", type=list_of(float), default=[0.01])
    parser.add_argument("--values", type=list_of(str), default=["unique", "5"])
    parser.add_argument("--check-timeout", type=float, default=60.0, help="seconds of CPU time per history")
    switch = argparse.BooleanOptionalAction
    parser.add_argument("--verify", action=switch, default=True, help="re-check the certificates")
    parser.add_argument("--brief", action=switch, default=True, help="print one line for all lengths, at the end")
    return parser.parse_args()


def main() -> int:
    """Print the table. Return 1 if a check crashed, was wrong or failed its verification."""
    options = parse_arguments()
    if not options.brief:
        print(format_heading(COLUMNS), flush=True)
    # With --brief, the single rows only show progress.
    row_output = sys.stderr if options.brief else sys.stdout
    measurements: dict[Case, Measurement] = {}
    for case in list_cases(options):
        measurements[case] = measure(case, options)
        print(format_row(case, measurements), file=row_output, flush=True)
    if options.brief:
        print("\n".join(format_brief_table(measurements)))

    decided = sum(measurement.answer in ("valid", "invalid") for measurement in measurements.values())
    failures = sum(measurement.is_failure for measurement in measurements.values())
    print(f"{decided} of {len(measurements)} decided, {failures} failed, wrong or not confirmed")
    return 1 if failures else 0


if __name__ == "__main__":
    raise SystemExit(main())
