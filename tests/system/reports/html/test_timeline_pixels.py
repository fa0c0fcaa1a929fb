"""The pixels of the timeline show the faults and the anomalies that the history has."""

import subprocess
import sys

import pytest

from tests.support.browser import EDGE, GUTTER, NODES_Y
from tests.support.ground_truth import MAIN_JOB, read_truth

pytestmark = pytest.mark.browser
NODE_HEIGHT = 24
ANOMALY = (0xB3, 0x26, 0x1E)
FAULT_COLOURS = {"partition": (0xA0, 0x7C, 0x36), "clock-skew": (0x94, 0x63, 0xE6)}


def read_pixel_row(page, y):
    """Return the (red, green, blue) of each pixel of the time axis at this height of the canvas."""
    data = page.page.evaluate(
        """(y) => {
        const canvas = document.getElementById("canvas");
        const copy = new OffscreenCanvas(canvas.width, 1).getContext("2d", { willReadFrequently: true });
        copy.drawImage(canvas, 0, -y);
        return [...copy.getImageData(0, 0, canvas.width, 1).data]; }""",
        y,
    )
    return [tuple(data[start : start + 3]) for start in range(0, len(data), 4)][GUTTER:-EDGE]


def test_each_fault_is_drawn_on_its_nodes_and_every_anomaly_is_marked(watched, tmp_path):
    options = f"{MAIN_JOB} --read follower --time-limit 10 --interval 1 --fault-duration 1.5 --seed 2"
    subprocess.run([sys.executable, "-m", "splitbrain", "run", *options.split(), "--store", tmp_path], timeout=300)
    run = (tmp_path / "latest").resolve()
    truth = read_truth(run)
    page = watched()
    page.open(run / "report.html").keyboard.press("0")
    start_us, stop_us = page.window()

    def find_pixel(row, time_ns):
        return row[int(len(row) * (time_ns / 1000 - start_us) / (stop_us - start_us))]

    for position in range(5):
        row = read_pixel_row(page, NODES_Y + position * NODE_HEIGHT + 1)
        for fault in truth.faults:
            pixel = find_pixel(row, (fault.injected_ns + fault.healing_ns) / 2)
            assert (pixel == FAULT_COLOURS[fault.kind]) == (f"n{position + 1}" in fault.nodes)

    stale = truth.stale["read-your-writes"]
    assert len(stale) > 300
    overview = read_pixel_row(page, 13)  # between the ticks of failures and the bars of successes
    for read in stale:
        if 1e8 < read["time"] < truth.end_ns - 1e8:  # the frame of the overview covers its ends
            assert find_pixel(overview, read["time"]) == pytest.approx(ANOMALY, abs=20)
    assert page.kept("anomaly:read-your-writes f:read") == len(stale)


def test_the_label_of_a_fault_has_whole_words_at_any_width(watched, tmp_path):
    options = f"{MAIN_JOB} --time-limit 10 --seed 1"
    subprocess.run([sys.executable, "-m", "splitbrain", "run", *options.split(), "--store", tmp_path], timeout=300)
    first_words = set()
    for width in (400, 700, 1400):
        page = watched(viewport={"width": width, "height": 1000})
        page.page.add_init_script(
            """window.labels = [];
            CanvasRenderingContext2D.prototype.fillText = (text) => window.labels.push(String(text));"""
        )
        page.open((tmp_path / "latest" / "report.html").resolve())
        labels = page.page.evaluate("window.labels")
        first_words |= {label.split()[0].rstrip("…") for label in labels if label.startswith(("pa", "cl"))}
    assert first_words == {"partition", "clock-skew"}
