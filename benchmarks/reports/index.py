"""How long the index of a large store takes to make, to grow by a run, and to open in a browser.

    .venv/bin/python benchmarks/reports/index.py [RUNS [FOLDER]]        default: 10,000 in a temporary folder

The store has 30 nights of 12 configurations under 5 faults. Each run directory holds only its record, which is all
that the index reads. The findings are made up, so that the page shows every state.
"""

from __future__ import annotations

import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from playwright.sync_api import sync_playwright

from splitbrain.harness.archive import index
from splitbrain.harness.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.harness.runs import overview

NIGHTS = 30
ADDED = 100
COMBINATIONS = [
    (RunConfiguration("leader-follower", workload, "sim", {"replication": replication}), fault)
    for workload in ("register", "session", "queue", "lock")
    for replication in ("quorum", "sync", "async")
    for fault in ("partition", "kill", "pause", "power", "clock")
]


def make_record(number: int, night: int) -> Record:
    """Make up the record of a run."""
    place = number % len(COMBINATIONS)
    configuration, fault = COMBINATIONS[place]
    promised = configuration.settings["replication"] != "async"
    regressions = {3: night == NIGHTS - 1, 16: night > 22, 32: number % 7 == 0, 45: 4 < night < 12}
    fails = regressions.get(place, not promised and fault == "partition" and number % 11 > 3)
    at = datetime.now(UTC) - timedelta(days=NIGHTS - 1 - night)
    return Record(
        run=f"leader-follower-{configuration.workload}/{at:%Y%m%dT%H%M%S}-{number:06x}",
        at=at.isoformat(timespec="seconds"),
        configuration=configuration,
        faults=(fault,),
        outcome="violation" if fails else "valid",
        headline="Acknowledged writes were lost" if fails else "Nothing found",
        findings=(RecordedAnomaly("lost-write", "Acknowledged writes were lost", promised=promised),) if fails else (),
        seed=number,
        versions={"splitbrain": "0.1.0, commit 0123456789ab", "Python": "3.11.2"},
        unavailable_s=0.3 + number % 97 / (100 if night > 22 else 200),
    )


@contextmanager
def measure(what: str, times: int = 1) -> Iterator[None]:
    """Print the processor time, with that of child processes, and the wall time of one repetition."""

    def processor_s() -> float:
        return time.process_time() + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    used = processor_s()
    began = time.perf_counter()
    yield
    used_ms = 1000 * (processor_s() - used) / times
    wall_ms = 1000 * (time.perf_counter() - began) / times
    print(f"{what:<36}{used_ms:9,.1f} ms of processor {wall_ms:9,.1f} ms of wall time")


def measure_page(path: Path) -> None:
    """Print the processor time that the page's main thread needs to load, and to filter."""
    chromium = os.environ.get("SPLITBRAIN_CHROMIUM") or shutil.which("chromium")
    if chromium is None:
        print("There is no Chromium, so the page is not measured.")
        return
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"]).new_page()
        page.goto(path.as_uri())  # the first visit starts the process whose time is measured
        session = page.context.new_cdp_session(page)
        for what, act in (("load the page", page.reload), ("filter", lambda: page.fill("#filter", "fault:kill"))):
            session.send("Performance.enable", {"timeDomain": "threadTicks"})
            act()
            shown = page.inner_text("#said")
            metrics = {one["name"]: one["value"] for one in session.send("Performance.getMetrics")["metrics"]}
            session.send("Performance.disable")
            print(f"{what:<36}{1000 * metrics['TaskDuration']:9,.1f} ms of processor   {shown}")


def main(runs: int, store: Path) -> None:
    """Fill a new store, and measure."""
    store.mkdir()
    for number in range(runs):
        record = make_record(number, number * NIGHTS // runs)
        (store / record.run).mkdir(parents=True)
        (store / record.run / index.RECORD).write_bytes(record.to_line())
    with measure(f"splitbrain runs index, {runs:,} runs"):
        command = [Path(sys.executable).with_name("splitbrain"), "runs", "index", "--store", store]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    print(f"{'index.html':<36}{(store / overview.PAGE).stat().st_size / 1e6:9.1f} MB")
    with measure(f"add a run, mean of {ADDED}", ADDED):
        for number in range(runs, runs + ADDED):
            index.add(store, [make_record(number, NIGHTS - 1)])
            overview.refresh(store)
    measure_page(store / overview.PAGE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(
            int(sys.argv[1]) if sys.argv[1:] else 10_000,
            Path(sys.argv[2] if sys.argv[2:] else f"{folder}/store").resolve(),
        )
