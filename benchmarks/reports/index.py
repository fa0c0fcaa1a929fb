"""Measure how long it takes to build the index of a large store, to add a run to it, and to open it in a browser.

    .venv/bin/python benchmarks/reports/index.py [RUNS [DIRECTORY]]        default: 10,000 in a temporary directory

The store has 30 nightly runs of 12 configurations under 5 faults. Each run directory holds only its record, which is
all that the index reads. The findings are synthetic, so that the index shows every state.
"""

from __future__ import annotations

import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import product
from pathlib import Path

from msgspec.structs import replace
from playwright.sync_api import sync_playwright

from splitbrain.archive import index
from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.harness.publishing import overview

NIGHTLIES = 30
ADDED_RUNS = 100
WORKLOADS = ("register", "session", "queue", "lock")
REPLICATIONS = ("quorum", "sync", "async")
FAULTS = ("partition", "kill", "pause", "power", "clock-skew")
COMBINATIONS = list(product(WORKLOADS, REPLICATIONS, FAULTS))
REGRESSION_NIGHTLY = 23
"""From this nightly run on, one combination fails, and all are unavailable for longer."""


def is_failing(number: int, nightly: int) -> bool:
    """Decide whether a synthetic run loses writes."""
    workload, replication, fault = COMBINATIONS[number % len(COMBINATIONS)]
    match workload, replication, fault:
        case "register", "quorum", "power":  # new last nightly run
            return nightly == NIGHTLIES - 1
        case "session", "quorum", "kill":  # failing for a week
            return nightly >= REGRESSION_NIGHTLY
        case "queue", "quorum", "pause":  # flaky
            return number % 7 == 0
        case "lock", "quorum", "partition":  # fixed long ago
            return 4 < nightly < 12
        case _, "async", "partition":  # expected, and seen in most runs
            return number % 11 > 3
        case _:
            return False


def make_record(number: int, nightly: int) -> Record:
    """Generate the record of a run."""
    workload, replication, fault = COMBINATIONS[number % len(COMBINATIONS)]
    configuration = RunConfiguration(
        system="leader-follower", workload=workload, on="sim", settings={"replication": replication}
    )
    unavailability_spread_s = number % 97 / 100
    if nightly < REGRESSION_NIGHTLY:
        unavailability_spread_s /= 2
    at = datetime.now(UTC) - timedelta(days=NIGHTLIES - 1 - nightly)
    record = Record(
        run=f"leader-follower-{workload}/{at:%Y%m%dT%H%M%S}-{number:06x}",
        at=at.isoformat(timespec="seconds"),
        configuration=configuration,
        faults=(fault,),
        outcome="valid",
        headline="No anomalies found",
        findings=(),
        seed=number,
        versions={"splitbrain": "0.1.0, commit 0123456789ab", "Python": "3.11.2"},
        unavailable_s=0.3 + unavailability_spread_s,
    )
    if not is_failing(number, nightly):
        return record
    headline = "Lost writes"
    anomaly = RecordedAnomaly("lost-write", headline, guaranteed=replication != "async")
    return replace(record, outcome="violation", headline=headline, findings=(anomaly,))


@contextmanager
def measure(label: str, times: int = 1) -> Iterator[None]:
    """Print the CPU time, including child processes, and the wall time of one repetition."""

    def cpu_s() -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.process_time() + children.ru_utime + children.ru_stime

    used = cpu_s()
    began = time.perf_counter()
    yield
    used_ms = 1000 * (cpu_s() - used) / times
    wall_ms = 1000 * (time.perf_counter() - began) / times
    print(f"{label:<36}{used_ms:9,.1f} ms of processor {wall_ms:9,.1f} ms of wall time")


def measure_page(path: Path) -> None:
    """Print the CPU time that the page's main thread needs to load, and to filter."""
    chromium = os.environ.get("SPLITBRAIN_CHROMIUM") or shutil.which("chromium")
    if chromium is None:
        print("There is no Chromium, so the page is not measured.")
        return
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"]).new_page()
        page.goto(path.as_uri())  # the first visit starts the process whose time is measured
        session = page.context.new_cdp_session(page)
        for label, action in (("load the page", page.reload), ("filter", lambda: page.fill("#filter", "fault:kill"))):
            session.send("Performance.enable", {"timeDomain": "threadTicks"})
            action()
            status = page.inner_text("#said")
            metrics = {metric["name"]: metric["value"] for metric in session.send("Performance.getMetrics")["metrics"]}
            session.send("Performance.disable")
            print(f"{label:<36}{1000 * metrics['TaskDuration']:9,.1f} ms of processor   {status}")


def measure_store(runs: int, store: Path) -> None:
    """Fill a new store, and measure."""
    store.mkdir()
    for number in range(runs):
        record = make_record(number, number * NIGHTLIES // runs)
        (store / record.run).mkdir(parents=True)
        (store / record.run / index.RECORD).write_bytes(record.to_line())
    with measure(f"splitbrain runs index, {runs:,} runs"):
        command = [Path(sys.executable).with_name("splitbrain"), "runs", "index", "--store", store]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    print(f"{'index.html':<36}{(store / overview.PAGE).stat().st_size / 1e6:9.1f} MB")
    with measure(f"add a run, mean of {ADDED_RUNS}", ADDED_RUNS):
        for number in range(runs, runs + ADDED_RUNS):
            index.add(store, [make_record(number, NIGHTLIES - 1)])
            overview.refresh(store)
    measure_page(store / overview.PAGE)


def main(arguments: Sequence[str]) -> None:
    """Measure with the number of runs and the directory that the command line gives."""
    runs = int(arguments[0]) if arguments else 10_000
    with tempfile.TemporaryDirectory() as scratch:
        store = arguments[1] if len(arguments) > 1 else f"{scratch}/store"
        measure_store(runs, Path(store).resolve())


if __name__ == "__main__":
    main(sys.argv[1:])
