"""Measure `splitbrain check` on recorded histories, with one process per file.

    python benchmarks/checkers/corpus.py                       those in examples/histories, two at a time
    python benchmarks/checkers/corpus.py DIRECTORY --jobs 1       the .jsonl files of a directory
    python benchmarks/checkers/corpus.py --verify all          include the verification of certificates

If the directory has a `manifest.csv`, the last line lists the verdicts that differ from it.
docs/contributing/corpus-differences.md explains the differences for histories from other projects.
"""

from __future__ import annotations

import argparse
import csv
import resource
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

EXAMPLES = Path(__file__).resolve().parents[2] / "examples" / "histories"
COMMAND = Path(sys.executable).with_name("splitbrain")
EXIT_CODES = {"True": 0, "False": 1}
"""By the manifest's column "expected", which says whether a history is valid."""
SLOWEST_SHOWN = 3


class Measurement(NamedTuple):
    """The check of one file."""

    name: str
    wall_s: float
    exit_code: int


def check(path: Path, verify: str) -> Measurement:
    """Check one file in a new process."""
    began_s = time.perf_counter()
    process = subprocess.run([COMMAND, "check", path, "--verify", verify], stdout=subprocess.DEVNULL, check=False)
    return Measurement(name=path.name, wall_s=time.perf_counter() - began_s, exit_code=process.returncode)


def read_expected_codes(directory: Path) -> dict[str, int]:
    """Return the expected exit code of each file that has a verdict in the manifest."""
    manifest = directory / "manifest.csv"
    if not manifest.is_file():
        return {}
    codes = {}
    with manifest.open(encoding="utf-8", newline="") as lines:
        for row in csv.DictReader(lines):
            if row["expected"] in EXIT_CODES:
                codes[row["file"]] = EXIT_CODES[row["expected"]]
    return codes


def print_differences(measurements: list[Measurement], expected_codes: dict[str, int]) -> None:
    """Print the files whose verdict is not the expected one."""
    differing = []
    for name, _, exit_code in measurements:
        if name in expected_codes and exit_code != expected_codes[name]:
            differing.append(name)
    names = ", ".join(sorted(differing)) or "none"
    print(f"{len(differing)} of {len(expected_codes)} known verdicts differ: {names}")


def main() -> int:
    """Print the total time, the slowest files and the verdicts that differ."""
    parser = argparse.ArgumentParser(description="Check recorded histories.")
    parser.add_argument("directory", type=Path, nargs="?", default=EXAMPLES)
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--verify", choices=("none", "quick", "all"), default="none")
    options = parser.parse_args()
    paths = sorted(options.directory.glob("*.jsonl"))
    if not paths:
        print(f"{options.directory}: no .jsonl files there")
        return 1

    began_s = time.perf_counter()
    with ThreadPoolExecutor(options.jobs) as workers:
        measurements = list(workers.map(lambda path: check(path, options.verify), paths))
    wall_s = time.perf_counter() - began_s
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    busy_s = usage.ru_utime + usage.ru_stime
    print(f"{len(paths)} files, {options.jobs} at a time: {wall_s:.1f} s, {busy_s:.1f} s of CPU time")
    slowest_first = sorted(measurements, key=lambda measurement: measurement.wall_s, reverse=True)
    for measurement in slowest_first[:SLOWEST_SHOWN]:
        print(f"  {measurement.wall_s:5.2f} s  {measurement.name}")

    expected_codes = read_expected_codes(options.directory)
    if expected_codes:
        print_differences(measurements, expected_codes)
    return 0


if __name__ == "__main__":
    sys.exit(main())
