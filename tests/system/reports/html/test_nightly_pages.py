"""The pages of two real nightly runs, the second with a seeded bug: what they link to and show, and what axe finds."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe

pytestmark = [pytest.mark.browser, pytest.mark.extended]
PLAN = 'nodes = 3\ntime_limit_s = 3\nquiet_s = 1\nseed = 1\nnemesis = ["power"]\ntarget = "all"\n'


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("nights")
    (directory / "plan.toml").write_text(PLAN)

    def run(*words: str) -> int:  # in a separate process, since the browser's driver has this thread's event loop
        return subprocess.run(
            [Path(sys.executable).with_name("splitbrain"), *words], cwd=directory, timeout=300
        ).returncode

    assert run("nightly", "plan.toml", "-j", "1") == 0
    assert run("nightly", "plan.toml", "-j", "1", "--bug", "ack-before-fsync") == 1
    return directory / "store"


def test_links_lead_from_the_index_to_the_logs_and_messages_of_what_is_new(watched, store: Path) -> None:
    opened = watched()
    page = opened.open(store / "index.html", timeline=False)
    assert "2 runs in 2 nightly runs" in page.inner_text("main")
    page.get_by_role("link", name="Last nightly run’s summary").click()
    page.wait_for_url("**/latest.html")
    assert page.inner_text("h1").startswith("FAILED: 1 configuration: 1 new failure") and page.is_visible(".picture")
    page.get_by_role("link", name="Open the run").first.click()
    page.wait_for_selector("html[data-ready]", state="attached")
    opened.until("document.getElementById('log-lines').textContent.includes('leader of generation')")
    before = opened.colours()
    page.keyboard.press("0")
    run_start, run_stop = opened.window()
    page.keyboard.press("g")
    assert page.get_attribute("#messages", "aria-pressed") == "true" and opened.colours() != before
    start, stop = opened.window()
    assert 0 < stop - start < run_stop - run_start, "the whole run has too many messages, so the window moves to some"


@pytest.mark.parametrize("name", ["index.html", "nights/latest.html", "latest/report.html"])
def test_axe_finds_nothing_and_nothing_scrolls_sideways(watched, store: Path, name: str) -> None:
    opened = watched()
    page = opened.open(store / name, timeline="report" in name)
    for width, scheme in ((1440, "light"), (1440, "dark"), (390, "dark"), (390, "light")):
        page.set_viewport_size({"width": width, "height": 900})
        page.emulate_media(color_scheme=scheme)
        opened.drawn()
        audit = Axe().run(page)
        assert audit.violations_count == 0, f"{width}, {scheme}: {audit.generate_report()}"
        assert page.evaluate("document.documentElement.scrollWidth") <= width
