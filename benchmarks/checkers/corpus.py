"""Measure `splitbrain check` on recorded histories, with one process per file.

    python benchmarks/checkers/corpus.py                       those in examples/histories, two at a time
    python benchmarks/checkers/corpus.py FOLDER --jobs 1       the .jsonl files of a folder
    python benchmarks/checkers/corpus.py --verify all          include the re-check of certificates

If the folder has a `manifest.csv`, the last line lists the verdicts that differ from it.
docs/explanation/corpus-differences.md explains those of the histories from other projects.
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

EXAMPLES = Path(__file__).resolve().parents[2] / "examples" / "histories"
COMMAND = Path(sys.executable).with_name("splitbrain")
CODES = {"True": 0, "False": 1}
SLOWEST = 3


def check(path: Path, verify: str) -> tuple[float, int]:
    """Check one file and return the wall time in seconds and the exit code."""
    began = time.perf_counter()
    done = subprocess.run([COMMAND, "check", path, "--verify", verify], stdout=subprocess.DEVNULL, check=False)
    return time.perf_counter() - began, done.returncode


def expected_codes(folder: Path) -> dict[str, int]:
    """Return the expected exit code of each file that has a verdict in the manifest."""
    manifest = folder / "manifest.csv"
    if not manifest.is_file():
        return {}
    with manifest.open(encoding="utf-8", newline="") as lines:
        return {row["file"]: CODES[row["expected"]] for row in csv.DictReader(lines) if row["expected"] in CODES}


def main() -> int:
    """Print the total time, the slowest files and the verdicts that differ."""
    parser = argparse.ArgumentParser(description="Check recorded histories.")
    parser.add_argument("folder", type=Path, nargs="?", default=EXAMPLES)
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--verify", choices=("none", "quick", "all"), default="none")
    given = parser.parse_args()
    paths = sorted(given.folder.glob("*.jsonl"))
    if not paths:
        print(f"{given.folder}: no .jsonl files there")
        return 1
    began = time.perf_counter()
    with ThreadPoolExecutor(given.jobs) as workers:
        found = dict(zip(paths, workers.map(lambda path: check(path, given.verify), paths), strict=True))
    wall_s = time.perf_counter() - began
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    busy_s = used.ru_utime + used.ru_stime
    print(f"{len(paths)} files, {given.jobs} at a time: {wall_s:.1f} s, {busy_s:.1f} s of processor time")
    for path, (seconds, _) in sorted(found.items(), key=lambda row: -row[1][0])[:SLOWEST]:
        print(f"  {seconds:5.2f} s  {path.name}")
    wanted = expected_codes(given.folder)
    if not wanted:
        return 0
    differ = sorted(path.name for path, (_, code) in found.items() if wanted.get(path.name, code) != code)
    print(f"{len(differ)} of {len(wanted)} known verdicts differ: {', '.join(differ) or 'none'}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
