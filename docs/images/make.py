"""Takes the pictures of the README and the tutorial from the pages of real runs: `make pictures`.

Each function below types the commands of one page of the tutorial in an empty directory. All need Chromium, `etcd`
and `sentinel` need Docker, and the last three need network namespaces. `make pictures ONLY=demo` runs only one.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from fnmatch import fnmatch
from pathlib import Path
from typing import Literal

from playwright.sync_api import sync_playwright

HERE = Path(__file__).parent
EXAMPLES = HERE.parent.parent / "examples"
WIDTH = 1280
DRAWING_MS = 1000  # the page's scripts draw the timeline after it has loaded

SERVER = "python3 examples/any-language/store.py {node} {port} {peers} {data}"
CLIENT = "python3 examples/any-language/client.py"
CUSTOM_SERVER = f"--server '{SERVER}' --client '{CLIENT}'"


def run_splitbrain(arguments: str, directory: Path, *, exit_code: int, is_fixed: bool = False) -> None:
    """Run a command, and stop unless it ends as the tutorial says. `is_fixed` removes the example store's bug."""
    environment = dict(os.environ)
    if is_fixed:
        environment["FIXED"] = "1"
    command = ["splitbrain", *shlex.split(arguments)]
    finished = subprocess.run(command, cwd=directory, env=environment, check=False)  # noqa: S603
    if finished.returncode != exit_code:
        sys.exit(f"`splitbrain {arguments}` exited with {finished.returncode}, not with {exit_code}.")


def photograph(
    html: Path, name: str, *, height: int, heading: str = "", scheme: Literal["light", "dark"] = "light"
) -> None:
    """Write `name`.png: `height` pixels of a page, from its top or from a heading."""
    with sync_playwright() as playwright:
        chromium = shutil.which("chromium") or shutil.which("google-chrome")
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        page = browser.new_page(viewport={"width": WIDTH, "height": height}, color_scheme=scheme)
        page.goto(html.as_uri())
        if heading:
            page.get_by_role("heading", name=heading).first.evaluate("heading => heading.scrollIntoView()")
        page.wait_for_timeout(DRAWING_MS)
        page.screenshot(path=HERE / f"{name}.png")
        browser.close()


def picture_demo(directory: Path) -> None:
    """The tutorial's run that loses writes."""
    report = directory / "store/latest/report.html"
    run_splitbrain("run --nemesis partition --target leader --replication async --seed 11", directory, exit_code=1)
    photograph(report, "timeline", height=590, heading="Timeline")


def picture_sentinel(directory: Path) -> None:
    """The README's split brain."""
    compose = ["docker", "compose", "-f", str(directory / "examples/sentinel/docker-compose.yml")]
    try:
        subprocess.run([*compose, "up", "--detach"], check=True)  # noqa: S603
        run_splitbrain("run examples/sentinel/plan.toml", directory, exit_code=1)
    finally:
        subprocess.run([*compose, "down", "--volumes"], check=True)  # noqa: S603
    report = directory / "store/latest/report.html"
    photograph(report, "split-brain-light", height=760)
    photograph(report, "split-brain-dark", height=760, scheme="dark")


def picture_etcd(directory: Path) -> None:
    """A stale read from etcd."""
    run_splitbrain("run etcd --read serializable --nemesis partition --time-limit 15", directory, exit_code=1)
    photograph(directory / "store/latest/report.html", "etcd", height=590)


def picture_server(directory: Path) -> None:
    """The example store without faults."""
    run_splitbrain(f"run {CUSTOM_SERVER} --nemesis none --time-limit 5", directory, exit_code=0)
    photograph(directory / "store/latest/report.html", "your-server", height=450)


def picture_hunt(directory: Path) -> None:
    """A hunt that finds the bug of the example store."""
    hunt = f"hunt {CUSTOM_SERVER} --check linearizability,durability --nemesis partition"
    run_splitbrain(hunt, directory, exit_code=1)
    photograph(directory / "store/hunt/latest/hunt.html", "hunt", height=765)


def picture_nightly(directory: Path) -> None:
    """A nightly run without that bug, and then one with it."""
    nightly = "nightly examples/nightly-custom-server.toml --store nightly-store"
    run_splitbrain(nightly, directory, exit_code=0, is_fixed=True)
    run_splitbrain(nightly, directory, exit_code=1)
    photograph(directory / "nightly-store/nights/latest.html", "nightly", height=668)


PICTURES = {
    "demo": picture_demo,
    "sentinel": picture_sentinel,
    "etcd": picture_etcd,
    "server": picture_server,
    "hunt": picture_hunt,
    "nightly": picture_nightly,
}


def main(pattern: str = "*") -> None:
    """Take the pictures whose names match a shell pattern."""
    for name, take_picture in PICTURES.items():
        if fnmatch(name, pattern):
            with tempfile.TemporaryDirectory() as temporary:
                directory = Path(temporary)
                shutil.copytree(EXAMPLES, directory / "examples")
                take_picture(directory)


if __name__ == "__main__":
    main(*sys.argv[1:])
