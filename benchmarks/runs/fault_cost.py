"""Compare how long this splitbrain and another take to inject and heal partitions and clock skew on Docker.

    python benchmarks/runs/fault_cost.py --against ../old/.venv/bin/splitbrain

Both run the same list of faults on five nodes of leader-follower, in alternating order. As in the README's command, a
run has few faults, so the first partition, which is also probed, weighs much. A fault's time is that of its two
operations in the history, which include collecting the evidence. A fault without evidence ends the benchmark.

The exit code is 1 unless this splitbrain takes at most a third of the other's time for all faults together.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean

from splitbrain.formats.reader import read_history
from splitbrain.observations.faults import FaultWindow, fault_windows

KINDS = ("partition", "clock-skew")
RATIO_MAX = 1 / 3


def run(command: Sequence[str], seed: int) -> list[FaultWindow]:
    """Run three faults of each type in a temporary store, and return them."""
    faults = [
        {"kind": kind, "at_s": 1 + 4 * index, "duration_s": 2, "draw": 10 * seed + index}
        for index, kind in enumerate(3 * KINDS)
    ]
    with tempfile.TemporaryDirectory() as directory:
        plan = {"on": "docker", "seed": seed, "time_limit_s": 30, "faults": faults}
        Path(directory, "plan.json").write_text(json.dumps(plan))
        words = [*command, "run", "plan.json", "--store", "store"]
        ended = subprocess.run(words, cwd=directory, capture_output=True, text=True, check=False)
        files = Path(directory, "store/latest").glob("history.jsonl*")
        windows = [window for file in files for window in fault_windows(read_history(file).events)]
    if not windows or not all(window.proven for window in windows):
        sys.exit(f"{command[0]} did not verify every fault:\n{ended.stdout}{ended.stderr}")
    return windows


def mean_ms(windows: Sequence[FaultWindow], kinds: Sequence[str]) -> float:
    """The mean time to inject and heal a fault of these types."""
    chosen = [window for window in windows if window.kind in kinds]
    return fmean(each.injected_ns - each.start_ns + (each.stop_ns or 0) - each.healing_ns for each in chosen) / 1e6


def main() -> int:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--against", required=True, type=Path, metavar="FILE", help="the other splitbrain program")
    parser.add_argument("--pairs", type=int, default=3, help="pairs of runs (default: 3)")
    arguments = parser.parse_args()

    other: list[FaultWindow] = []
    this: list[FaultWindow] = []
    sides = [([str(arguments.against.absolute())], other), ([sys.executable, "-m", "splitbrain"], this)]
    for seed in range(1, arguments.pairs + 1):
        for command, windows in sides:
            windows.extend(run(command, seed))
        sides.reverse()

    print("| inject and heal | other, ms | this, ms | ratio |\n|---|---:|---:|---:|")
    for kinds in (KINDS[:1], KINDS[1:], KINDS):
        other_ms, this_ms = mean_ms(other, kinds), mean_ms(this, kinds)
        print(f"| {', '.join(kinds)} | {other_ms:.0f} | {this_ms:.0f} | {this_ms / other_ms:.2f} |")
    print(f"\nMeans of {len(other)} and {len(this)} faults. Load: {os.getloadavg()[1]:.1f} on {os.cpu_count()} cores.")
    return 0 if mean_ms(this, KINDS) <= RATIO_MAX * mean_ms(other, KINDS) else 1


if __name__ == "__main__":
    sys.exit(main())
