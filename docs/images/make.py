"""Takes the pictures of the README from the page of a real run: `make pictures`.

The run is the second one of `make demo`. Chromium has to be installed.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from playwright.sync_api import sync_playwright

HERE = Path(__file__).parent
RUN = ("--nemesis", "partition", "--target", "leader", "--replication", "async", "--seed", "11")
WIDTH = 1280
HEIGHT = 590


def main() -> None:
    """Run the test, open its page, and write `report-light.png` and `report-dark.png`."""
    with tempfile.TemporaryDirectory() as store, sync_playwright() as playwright:
        subprocess.run([shutil.which("splitbrain") or "splitbrain", "run", *RUN, "--store", store], check=False)  # noqa: S603
        chromium = shutil.which("chromium") or shutil.which("google-chrome")
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        for scheme in ("light", "dark"):
            page = browser.new_page(viewport={"width": WIDTH, "height": HEIGHT}, color_scheme=scheme)
            page.goto((Path(store) / "latest" / "report.html").as_uri())
            page.wait_for_timeout(1000)
            page.screenshot(path=HERE / f"report-{scheme}.png")
        browser.close()


if __name__ == "__main__":
    sys.exit(main())
