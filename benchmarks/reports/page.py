"""How large the HTML page of a long history is, how soon it can be used, and how long a frame takes.

    .venv/bin/python benchmarks/reports/page.py [OPERATIONS ...]        default: 10,000 and 1,000,000

Each history has 50 clients on 200 keys, three partitions and one unknown outcome in 10,000. The page is opened
from a file in a headless Chromium without a GPU. Then the timeline is zoomed and moved for 240 frames.
A frame is the time from one repaint of the browser to the next; 16.7 ms is the best that it does.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median, quantiles

import msgspec
import numpy as np

from splitbrain.harness.history.reader import read_history
from splitbrain.harness.history.result import Counts, FaultProof, Result
from splitbrain.harness.history.verdict import Anomaly, Verdict
from splitbrain.harness.runs.pages import write_history_page
from splitbrain.reports.story import StorySources, build_story

OPERATIONS = (10_000, 1_000_000)
CLIENTS = 50
KEYS = 200
RATE = 5_000
FRAMES = 240


def write_history(path: Path, count: int, seed: int = 1) -> None:
    """Write `count` operations: reads, writes and compare-and-sets with long-tailed latencies."""
    chance = np.random.default_rng(seed)
    took = (chance.lognormal(1.0, 0.7, count) * 1e6).astype(np.int64)
    client = chance.integers(0, CLIENTS, count)
    free_ns = [0] * CLIENTS
    events = []
    last = [None] * KEYS
    gap_ns = int(1e9 / RATE)
    kinds = chance.integers(0, 4, count).tolist()
    keys = chance.integers(0, KEYS, count).tolist()
    luck = chance.random(count).tolist()
    for number, (who, length) in enumerate(zip(client.tolist(), took.tolist(), strict=True)):
        start = max(number * gap_ns, free_ns[who] + 1000)
        free_ns[who] = start + length
        key = keys[number]
        kind = kinds[number]
        f = ("read", "read", "write", "cas")[kind]
        value = None if kind < 2 else number if kind == 2 else [last[key], number]
        how = "info" if luck[number] < 1e-4 else "fail" if luck[number] < 0.01 else "ok"
        result = last[key] if kind < 2 else value
        if kind >= 2 and how == "ok":
            last[key] = number
        shared = {"process": who, "f": f, "key": f"k{key}"}
        events.append((start, {"type": "invoke", **shared, "value": value}))
        done = {"type": how, **shared, "value": result, "node": f"n{who % 5 + 1}", "version": [1, number]}
        events.append((start + length, {**done, "error": "timeout"} if how != "ok" else done))
    events.sort(key=lambda event: event[0])
    encoder = msgspec.json.Encoder()
    with path.open("wb") as file:
        file.write(b'{"splitbrain":1,"model":"cas-register"}\n')
        for index, (at, event) in enumerate(events):
            file.write(encoder.encode({"index": index, "time": at, **event}) + b"\n")


def make_page(folder: Path, count: int) -> tuple[Path, float]:
    """The page of such a history, and how many seconds it took to write it."""
    history = read_history(_written(folder, count))
    operations = history.operations
    end_ns = int(operations.invoke_ns[-1])
    faults = tuple(
        FaultProof(
            fault=f"partition-{n}",
            kind="partition",
            nodes=(f"n{n}",),
            detail=f"n{n} | others",
            start_ns=end_ns * n // 5,
            stop_ns=end_ns * n // 5 + end_ns // 12,
            proven=True,
        )
        for n in (1, 2, 3)
    )
    ops = tuple(operations.invoke[[count // 2, count // 2 + 5]].tolist())
    anomaly = Anomaly("stale-read", "linearizability", "A made-up anomaly.", ops=ops, culprit=ops[1])
    verdict = Verdict("linearizability", "invalid", "Made up.", (anomaly,), {"anomalies": 1, "keys": KEYS})
    counts = Counts(count, count, 0, 0)
    result = Result(
        "violation", "Made up.", f"{count:,} operations", counts, (verdict,), duration_ns=end_ns, faults=faults
    )
    page = folder / f"{count}.html"
    begin = time.process_time()
    write_history_page(
        page, [str(folder / "history.jsonl")], result, build_story(result, StorySources(history)), history
    )
    return page, time.process_time() - begin


def _written(folder: Path, count: int) -> Path:
    path = folder / f"{count}.jsonl"
    if not path.exists():
        write_history(path, count)
    return path


MEASURE = """([frames]) => new Promise((done) => {
  const canvas = document.getElementById("canvas"), box = canvas.getBoundingClientRect(), times = [];
  const wheel = (given) => canvas.dispatchEvent(new WheelEvent("wheel", { bubbles: true, cancelable: true, ...given }));
  const turn = (at, y) => wheel({ ctrlKey: true, deltaY: y, clientX: box.left + at, clientY: box.top + 200 });
  let before = performance.now(), number = 0;
  const next = () => {
    const now = performance.now();
    times.push(now - before);
    before = now;
    if (number++ === frames) return done(times.slice(2));
    const phase = number % 80;
    if (phase < 36) turn(box.width * 0.6, -40);
    else if (phase < 44) wheel({ shiftKey: true, deltaY: 60 });
    else turn(box.width * 0.4, 40);
    requestAnimationFrame(next);
  };
  requestAnimationFrame(next);
})"""


def measure(page: Path) -> dict[str, float]:
    """Milliseconds: until the first picture and until everything works, on the clock and of the processor; frames."""
    from playwright.sync_api import sync_playwright

    path = os.environ.get("SPLITBRAIN_CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=["--no-sandbox", "--disable-gpu"])
        tab = browser.new_page(viewport={"width": 1440, "height": 900})
        session = tab.context.new_cdp_session(tab)
        session.send("Performance.enable", {"timeDomain": "threadTicks"})
        tab.goto(page.as_uri())
        tab.wait_for_selector("html[data-ready]", state="attached", timeout=60_000)
        metrics = {one["name"]: one["value"] for one in session.send("Performance.getMetrics")["metrics"]}
        dataset = "document.documentElement.dataset"
        first, ready = (float(tab.evaluate(f"{dataset}.{name}")) for name in ("first", "ready"))
        tab.evaluate("document.getElementById('timeline').scrollIntoView()")
        tab.wait_for_timeout(500)
        frames = tab.evaluate(MEASURE, [FRAMES])
        after = {one["name"]: one["value"] for one in session.send("Performance.getMetrics")["metrics"]}
        browser.close()
    script_ms = (after["TaskDuration"] - metrics["TaskDuration"]) * 1000 / FRAMES
    return {
        "first_ms": first,
        "ready_ms": ready,
        "ready_cpu_ms": metrics["TaskDuration"] * 1000,
        "frame_p50_ms": median(frames),
        "frame_p95_ms": quantiles(frames, n=20)[18],
        "frame_cpu_ms": script_ms,
    }


def main(arguments: Sequence[str]) -> None:
    """Print a row for each length."""
    print("| operations | page | written in | first picture | all usable after | of it processor |", end="")
    print(" frame, half | frame, 95 % | processor |")
    print("|---|---|---|---|---|---|---|---|---|")
    with tempfile.TemporaryDirectory() as folder:
        for count in [int(text) for text in arguments] or OPERATIONS:
            page, seconds = make_page(Path(os.environ.get("SPLITBRAIN_BENCH") or folder), count)
            found = measure(page)
            loaded = " | ".join(f"{found[name]:.0f} ms" for name in ("first_ms", "ready_ms", "ready_cpu_ms"))
            frames = " | ".join(f"{found[name]:.1f} ms" for name in ("frame_p50_ms", "frame_p95_ms", "frame_cpu_ms"))
            print(f"| {count:,} | {page.stat().st_size / 1e6:.1f} MB | {seconds:.1f} s | {loaded} | {frames} |")


if __name__ == "__main__":
    main(sys.argv[1:])
