"""Measure what the default `splitbrain check` of valid transactions costs, compared with `--verify none`.

    python benchmarks/checkers/default_check.py                 10,000, 100,000 and 300,000 transactions
    python benchmarks/checkers/default_check.py 50000 200000    these lengths

The default may cost more only if it verifies the verdict. The program exits with 1 if it costs more than WASTE_MAX
times the CPU time or the peak memory, and still says "Not verified". The histories are those of
`transactions.py`.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from transactions import write_history

LENGTHS = (10_000, 100_000, 300_000)
WASTE_MAX = 1.3
COMMAND = Path(sys.executable).with_name("splitbrain")


class Cost(NamedTuple):
    """The resource usage of one command, and whether it verified its verdict."""

    cpu_s: float
    peak_mb: int
    is_rechecked: bool


def measure(path: Path, verify: str) -> Cost:
    """Check a valid history in a new process."""
    output = path.with_name("verdict.json")
    with output.open("wb") as file:
        process = subprocess.Popen([COMMAND, "check", path, "--verify", verify, "--json"], stdout=file)
        _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    result = json.loads(output.read_bytes())
    assert result["outcome"] == "valid", result["headline"]
    return Cost(
        cpu_s=usage.ru_utime + usage.ru_stime,
        peak_mb=usage.ru_maxrss // 1024,
        is_rechecked=not any(verdict.get("not_rechecked") for verdict in result["verdicts"]),
    )


def is_wasteful(default: Cost, unverified: Cost) -> bool:
    """Whether the default check paid for a verification that it did not finish."""
    is_slower = default.cpu_s > WASTE_MAX * unverified.cpu_s
    is_larger = default.peak_mb > WASTE_MAX * unverified.peak_mb
    return (is_slower or is_larger) and not default.is_rechecked


def main() -> int:
    """Print the table, and return the exit code."""
    lengths = [int(word) for word in sys.argv[1:]] or LENGTHS
    print(f"{'transactions':>12}{'none s':>9}{'none MB':>9}{'default s':>11}{'default MB':>12}  re-checked")
    exit_code = 0
    for length in lengths:
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "history.jsonl"
            write_history(path, length)
            unverified = measure(path, "none")
            default = measure(path, "quick")
        answer = "yes" if default.is_rechecked else "no"
        if is_wasteful(default, unverified):
            answer = "no, and work was wasted"
            exit_code = 1
        print(
            f"{length:>12,}{unverified.cpu_s:>9.2f}{unverified.peak_mb:>9,}"
            f"{default.cpu_s:>11.2f}{default.peak_mb:>12,}  {answer}",
            flush=True,
        )
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
