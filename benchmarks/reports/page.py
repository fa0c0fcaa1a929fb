"""Measure the HTML report of a long history: its size, how soon it can be used, and how long a frame takes.

    .venv/bin/python benchmarks/reports/page.py [OPERATIONS ...]        default: 10,000 and 1,000,000

Each history has 50 clients on 200 keys, three partitions and one unknown outcome in 10,000. The page is opened
from a file in a headless Chromium without a GPU. Then the timeline is zoomed and moved for 240 frames.
A frame is the time from one repaint of the browser to the next; at 60 Hz, the minimum is 16.7 ms.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median, quantiles
from typing import Any

import msgspec
import numpy as np

from splitbrain.formats.reader import read_history
from splitbrain.harness.publishing.html_reports import write_history_report
from splitbrain.history import History
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.verdicts.fault_facts import find_facts
from splitbrain.verdicts.result import Counts, FaultEvidence, Result
from splitbrain.verdicts.verdict import Anomaly, Verdict

OPERATIONS = (10_000, 1_000_000)
CLIENTS = 50
KEYS = 200
NODES = 5
OPERATIONS_PER_S = 5_000
FUNCTIONS = ("read", "read", "write", "cas")
INDETERMINATE_SHARE = 1 / 10_000
UNSUCCESSFUL_SHARE = 1 / 100
FRAMES = 240


def choose_outcome(draw: float) -> str:
    """Turn a random number between 0 and 1 into an outcome."""
    if draw < INDETERMINATE_SHARE:
        return "info"
    if draw < UNSUCCESSFUL_SHARE:
        return "fail"
    return "ok"


def generate_events(count: int) -> list[dict[str, Any]]:
    """Return the events of `count` reads, writes and compare-and-sets with long-tailed latencies, ordered by time."""
    # Each list has one entry per operation.
    random = np.random.default_rng(1)
    latencies_ns = (random.lognormal(1.0, 0.7, count) * 1e6).astype(np.int64).tolist()
    clients = random.integers(0, CLIENTS, count).tolist()
    functions = [FUNCTIONS[choice] for choice in random.integers(0, len(FUNCTIONS), count).tolist()]
    keys = [f"k{key}" for key in random.integers(0, KEYS, count).tolist()]
    outcomes = [choose_outcome(draw) for draw in random.random(count).tolist()]

    interval_ns = 1_000_000_000 // OPERATIONS_PER_S
    busy_until_ns = [0] * CLIENTS
    registers: dict[str, int] = {}
    events = []
    for number, (client, f, key, outcome) in enumerate(zip(clients, functions, keys, outcomes, strict=True)):
        start_ns = max(number * interval_ns, busy_until_ns[client] + 1000)
        end_ns = start_ns + latencies_ns[number]
        busy_until_ns[client] = end_ns

        # Writes and compare-and-sets store the number of the operation.
        argument: Any = None
        if f == "write":
            argument = number
        elif f == "cas":
            argument = [registers.get(key), number]
        result = registers.get(key) if f == "read" else argument
        if f != "read" and outcome == "ok":
            registers[key] = number

        invocation = {"time": start_ns, "type": "invoke", "process": client, "f": f, "key": key, "value": argument}
        completion = invocation | {"time": end_ns, "type": outcome, "value": result}
        completion |= {"node": f"n{client % NODES + 1}", "version": [1, number]}
        if outcome != "ok":
            completion["error"] = "timeout"
        events += [invocation, completion]
    return sorted(events, key=lambda event: event["time"])


def write_history(path: Path, count: int) -> None:
    """Write a history of `count` operations."""
    encoder = msgspec.json.Encoder()
    with path.open("wb") as file:
        file.write(b'{"splitbrain":1,"model":"cas-register"}\n')
        for index, event in enumerate(generate_events(count)):
            file.write(encoder.encode({"index": index, **event}) + b"\n")


def invent_result(history: History) -> Result:
    """Generate a result with three partitions, and one anomaly in the middle of the history."""
    operations = history.operations
    count = len(operations)
    end_ns = int(operations.invoke_ns[-1])
    faults = tuple(
        FaultEvidence(
            fault=f"partition-{number}",
            kind="partition",
            nodes=(f"n{number}",),
            detail=f"n{number} | others",
            start_ns=end_ns * number // 5,
            stop_ns=end_ns * number // 5 + end_ns // 12,
            proven=True,
            facts=find_facts("partition"),
        )
        for number in (1, 2, 3)
    )
    earlier = int(operations.invoke[count // 2])
    decisive_op = int(operations.invoke[count // 2 + 5])
    anomaly = Anomaly(
        name="stale-read",
        guarantee="linearizability",
        sentence="A made-up anomaly.",
        ops=(earlier, decisive_op),
        decisive_op=decisive_op,
    )
    verdict = Verdict(
        checker="linearizability",
        answer="invalid",
        summary="Made up.",
        anomalies=(anomaly,),
        counts={"anomalies": 1, "keys": KEYS},
    )
    return Result(
        outcome="violation",
        headline="Made up.",
        title=f"{count:,} operations",
        counts=Counts(operations=count, ok=count, fail=0, info=0),
        verdicts=(verdict,),
        duration_ns=end_ns,
        faults=faults,
    )


def write_page(directory: Path, count: int) -> tuple[Path, float]:
    """Write the HTML report of a history, and return its path and the CPU seconds. An existing history is reused."""
    history_path = directory / f"{count}.jsonl"
    if not history_path.exists():
        write_history(history_path, count)
    history = read_history(history_path)
    result = invent_result(history)

    page = directory / f"{count}.html"
    began_s = time.process_time()
    counterexample = build_counterexample(result, CounterexampleSources(history))
    write_history_report(page, [str(directory / "history.jsonl")], result, counterexample, history)
    return page, time.process_time() - began_s


# Zooms in for 36 frames, scrolls for 8 and zooms out for 36, repeatedly. Returns the milliseconds of each frame.
ANIMATION = """([frames]) => new Promise((done) => {
  const canvas = document.getElementById("canvas"), box = canvas.getBoundingClientRect(), times = [];
  const wheel = (init) => canvas.dispatchEvent(new WheelEvent("wheel", { bubbles: true, cancelable: true, ...init }));
  const zoom = (at, y) => wheel({ ctrlKey: true, deltaY: y, clientX: box.left + at, clientY: box.top + 200 });
  let before = performance.now(), number = 0;
  const next = () => {
    const now = performance.now();
    times.push(now - before);
    before = now;
    if (number++ === frames) return done(times.slice(2));
    const phase = number % 80;
    if (phase < 36) zoom(box.width * 0.6, -40);
    else if (phase < 44) wheel({ shiftKey: true, deltaY: 60 });
    else zoom(box.width * 0.4, 40);
    requestAnimationFrame(next);
  };
  requestAnimationFrame(next);
})"""


@dataclass(frozen=True, kw_only=True)
class PageTimes:
    """Milliseconds in the browser. The fields with "cpu" are CPU time of its main thread."""

    first_picture_ms: float
    ready_ms: float
    ready_cpu_ms: float
    frames_ms: list[float]
    frame_cpu_ms: float


def read_cpu_ms(session: Any) -> float:
    """Return the CPU time that the tab's main thread has used so far."""
    metrics = session.send("Performance.getMetrics")["metrics"]
    seconds = next(metric["value"] for metric in metrics if metric["name"] == "TaskDuration")
    return 1000 * float(seconds)


def measure(page: Path) -> PageTimes:
    """Open the page in Chromium, and animate its timeline."""
    from playwright.sync_api import sync_playwright

    chromium = os.environ.get("SPLITBRAIN_CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox", "--disable-gpu"])
        tab = browser.new_page(viewport={"width": 1440, "height": 900})
        session = tab.context.new_cdp_session(tab)
        session.send("Performance.enable", {"timeDomain": "threadTicks"})

        tab.goto(page.as_uri())
        tab.wait_for_selector("html[data-ready]", state="attached", timeout=60_000)
        ready_cpu_ms = read_cpu_ms(session)
        first_picture_ms = float(tab.evaluate("document.documentElement.dataset.first"))
        ready_ms = float(tab.evaluate("document.documentElement.dataset.ready"))

        tab.evaluate("document.getElementById('timeline').scrollIntoView()")
        tab.wait_for_timeout(500)
        frames_ms = tab.evaluate(ANIMATION, [FRAMES])
        animation_cpu_ms = read_cpu_ms(session) - ready_cpu_ms
        browser.close()
    return PageTimes(
        first_picture_ms=first_picture_ms,
        ready_ms=ready_ms,
        ready_cpu_ms=ready_cpu_ms,
        frames_ms=frames_ms,
        frame_cpu_ms=animation_cpu_ms / FRAMES,
    )


def main(arguments: Sequence[str]) -> None:
    """Print a row for each length."""
    print("| operations | page | written in | first picture | all usable after | of it processor |", end="")
    print(" frame, half | frame, 95 % | processor |")
    print("|---|---|---|---|---|---|---|---|---|")
    counts = [int(text) for text in arguments] or OPERATIONS
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(os.environ.get("SPLITBRAIN_BENCH") or scratch)
        for count in counts:
            page, writing_s = write_page(directory, count)
            times = measure(page)
            frame_p95_ms = quantiles(times.frames_ms, n=20)[-1]
            print(
                f"| {count:,} | {page.stat().st_size / 1e6:.1f} MB | {writing_s:.1f} s "
                f"| {times.first_picture_ms:.0f} ms | {times.ready_ms:.0f} ms | {times.ready_cpu_ms:.0f} ms "
                f"| {median(times.frames_ms):.1f} ms | {frame_p95_ms:.1f} ms | {times.frame_cpu_ms:.1f} ms |"
            )


if __name__ == "__main__":
    main(sys.argv[1:])
