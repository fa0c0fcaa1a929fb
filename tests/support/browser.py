"""HTML reports of synthetic runs, and a browser page that records its requests and errors."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.harness.publishing import saving
from splitbrain.plan import Plan
from tests.support.synthetic_runs import (
    SECOND,
    Anomaly,
    History,
    Result,
    busy_history,
    result_of,
    spliced,
    stale_history,
    write_run,
)

BROWSERS = ("chromium", "chromium-browser", "google-chrome")
GUTTER = 66
EDGE = 16
FAULTS_Y = 68
NODES_Y = 76
LANES_Y = 206
"""Where things lie on the canvas, in pixels from its top, in a run with five nodes."""
OPERATIONS = 6000
SCRIPT_AT_S = 21.3


def page_of(directory: Path, history: History, result: Result) -> Path:
    """Store a run, write its reports, and return the path of its HTML report."""
    run = write_run(directory, history, result)
    run.log("history", clock_ns=0)  # the wall-clock time at which the history began
    saving.write_reports(run, result)
    return run.report_path


def browser_path() -> str:
    """Return the browser that SPLITBRAIN_CHROMIUM names, or else the first one that is installed."""
    configured = os.environ.get("SPLITBRAIN_CHROMIUM")
    if configured:
        return configured
    paths = (shutil.which(name) or shutil.which(f"/usr/bin/{name}") for name in BROWSERS)
    return next(path for path in paths if path)


class WatchedPage:
    """A page that records its requests and errors."""

    def __init__(self, context: Any) -> None:
        self.page = context.new_page()
        self.page.set_default_timeout(120_000)
        self.requests: list[str] = []
        self.problems: list[str] = []
        self.page.on("request", lambda request: self.requests.append(request.url))
        self.page.on("pageerror", lambda error: self.problems.append(str(error)))
        self.page.on("console", self._record_console_message)
        self.page.on("dialog", self._record_and_dismiss_dialog)

    def _record_console_message(self, message: Any) -> None:
        if message.type != "log":
            self.problems.append(message.text)

    def _record_and_dismiss_dialog(self, dialog: Any) -> None:
        self.problems.append(dialog.message)
        dialog.dismiss()

    def open(self, path: Path, address_hash: str = "", timeline: bool = True) -> Any:
        self.page.goto(path.as_uri() + address_hash)
        if timeline:
            self.page.wait_for_selector("html[data-ready]", state="attached")
        return self.page

    def until(self, expression: str) -> None:
        """Poll until an expression is true. The page's content security policy rules out `wait_for_function`."""
        for _ in range(1000):
            if self.page.evaluate(expression):
                return
            self.page.wait_for_timeout(20)
        pytest.fail(f"never came true: {expression}")

    def stopwatch(self) -> Callable[[], float]:
        """Return a function that reads the CPU time of the page's main thread, in milliseconds."""
        session = self.page.context.new_cdp_session(self.page)
        session.send("Performance.enable", {"timeDomain": "threadTicks"})

        def used_ms() -> float:
            metrics = session.send("Performance.getMetrics")["metrics"]
            seconds = next(metric["value"] for metric in metrics if metric["name"] == "TaskDuration")
            return float(seconds) * 1000

        return used_ms

    def drawn(self) -> None:
        """Wait for pending frames."""
        self.page.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done())))")

    def window(self) -> tuple[float, float]:
        """The visible time range, in microseconds."""
        self.drawn()
        start, stop = self.page.evaluate("document.documentElement.dataset.drawn").split()
        return float(start), float(stop)

    def window_after(self, before: tuple[float, float]) -> tuple[float, float]:
        """Wait for the time range to change: wheel and pointer events arrive asynchronously."""
        self.until(f"document.documentElement.dataset.drawn !== {list(before)}.join(' ')")
        return self.window()

    def kept(self, text: str | None = None) -> int:
        """How many operations the filter keeps, after typing `text` into it."""
        if text is not None:
            self.page.locator("#filter").fill(text)
        self.until("document.documentElement.dataset.filter === document.getElementById('filter').value.trim()")
        label = self.page.locator("#shown").inner_text()
        number = label.removeprefix("all ").split(" ")[0]
        return int(number.replace(",", ""))

    def details(self) -> str:
        return str(self.page.locator("#details").inner_text())

    def pixel_of(self, moment_us: float, start: float, stop: float) -> float:
        """Return the x coordinate of a time on a plot that shows the time from `start` to `stop`."""
        plot_width = self.page.evaluate("document.getElementById('plots').clientWidth") - GUTTER - EDGE
        return float(GUTTER + (moment_us - start) / (stop - start) * plot_width)

    def spot(self, moment_us: float, y: float) -> dict[str, float]:
        """A place on the canvas, for the pointer."""
        return {"x": self.pixel_of(moment_us, *self.window()), "y": y}

    def colours(self, top: int = 0, bottom: int = 10_000) -> dict[str, int]:
        """Count the opaque pixels of the canvas between two heights, by colour ("rrggbb")."""
        self.drawn()
        counted: dict[str, int] = self.page.evaluate(
            """([top, bottom]) => {
            const canvas = document.getElementById("canvas"), { width } = canvas, counts = {};
            const height = Math.min(bottom, canvas.height) - top;
            const copy = new OffscreenCanvas(width, height).getContext("2d", { willReadFrequently: true });
            copy.drawImage(canvas, 0, -top);
            const { data } = copy.getImageData(0, 0, width, height);
            for (let at = 0; at < data.length; at += 4) {
              if (data[at + 3] < 250) continue;
              const parts = [data[at], data[at + 1], data[at + 2]];
              const name = parts.map((part) => part.toString(16).padStart(2, "0")).join("");
              counts[name] = (counts[name] ?? 0) + 1;
            }
            return counts; }""",
            [top, bottom],
        )
        return counted


def two_anomalies(history: History, invocations: list[int]) -> list[Anomaly]:
    """Return a stale read that consists of `invocations`, and a slow recovery of the key k3."""
    stale_read = Anomaly(
        name="non-linearizable",
        guarantee="linearizability",
        sentence="p902 read 3 after p907 had read 5.",
        key="k17",
        ops=tuple(invocations),
        decisive_op=invocations[-1],
        before="3",
        rule="register-order",
        certificate={"ops": invocations},
    )
    invocations_of_k3 = [op.index for op in history.events if op.type == "invoke" and op.key == "k3"]
    delayed = invocations_of_k3[40:43]
    outage = Anomaly(
        name="long-outage",
        guarantee="availability",
        sentence="It took 3 s until k3 was served again.",
        key="k3",
        ops=tuple(delayed),
        decisive_op=delayed[-1],
    )
    return [stale_read, outage]


Violation = tuple[Path, History, list[Anomaly]]


def violation_in(directory: Path, operations: int, processes: int) -> Violation:
    """The HTML report of a busy run with two anomalies: (page, history, anomalies)."""
    script_at_ns = int(SCRIPT_AT_S * SECOND)
    history, invocations = spliced(busy_history(operations, processes=processes), stale_history(), script_at_ns)
    anomalies = two_anomalies(history, invocations)
    plan = msgspec.to_builtins(Plan(on="docker", seed=8842, nemesis=("partition", "kill", "pause")))
    return page_of(directory, history, result_of(history, anomalies, plan=plan)), history, anomalies
