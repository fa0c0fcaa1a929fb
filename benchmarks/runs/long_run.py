"""Measure what `splitbrain run` does after a long run: analysis, verification, reports and saving.

    .venv/bin/python benchmarks/runs/long_run.py [--operations 274000] [--faults 419] [--violation]

The run is generated (`_etcd_run.py`), so no Docker is needed. To measure another checkout on the same run, start this
file with that checkout's Python. At the default size, commit 6208eb28 took 193 s of CPU time and 1,186 MiB.
docs/explanation/performance.md has the current results.
"""

from __future__ import annotations

import argparse
import os
import resource
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from _etcd_run import generate_run

from splitbrain.archive.store import Run
from splitbrain.harness.publishing import overview
from splitbrain.harness.publishing.saving import save_run
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import resolve_stored
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.reports.terminal.report import print_verdict


def read_cpu_s() -> float:
    """Return the CPU time of this process and its finished children."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


@contextmanager
def measuring(step: str) -> Iterator[None]:
    """Print the time that the block takes, and the peak memory of the process until its end."""
    began_s = time.perf_counter()
    began_cpu_s = read_cpu_s()
    yield
    wall_s = time.perf_counter() - began_s
    peak_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    print(f"{step}: {read_cpu_s() - began_cpu_s:.1f} s of CPU, {wall_s:.1f} s of wall time, peak {peak_mib:,} MiB")


def measure(run: Run, store: Path) -> None:
    """Analyze a run, save it, and print its verdict."""
    test = resolve_stored(run)
    with measuring("total"):
        with measuring("analysis"):
            result = read_and_check(test, run.path)[1]
        with measuring("reports"):
            saved = save_run(FinishedRun(test, run, result), store)
            print_verdict(saved.result, saved.counterexample, run)
            overview.refresh(store)
    line_count = sum(verdict.counts.get("lines", 0) for verdict in result.verdicts)
    print(f"{line_count:,} log lines; the HTML report has {run.report_path.stat().st_size / 1e6:.1f} MB")
    unverified = [f"{verdict.checker}: {verdict.not_rechecked}" for verdict in result.verdicts if verdict.not_rechecked]
    print("; ".join(unverified) or "all certificates are verified")


def main() -> None:
    """Generate a run and measure it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--operations", type=int, default=274_000)
    parser.add_argument("--faults", type=int, default=419)
    parser.add_argument("--nemesis", default="partition", help="besides clock skew, such as partition,kill,pause")
    parser.add_argument("--violation", action="store_true", help="add a stale read after each failover")
    parser.add_argument("--store", type=Path, help="keep the run there")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        store = args.store or Path(scratch)
        kinds = args.nemesis.split(",")
        directory = generate_run(store, args.operations, args.faults, kinds, has_stale_reads=args.violation)
        measure(Run(directory), store)


if __name__ == "__main__":
    main()
