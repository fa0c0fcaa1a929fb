"""`make docs` builds a site without broken links, and the pages of `make reference` match the code."""

from __future__ import annotations

import runpy
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT


def build_site(project: Path, output: Path) -> subprocess.CompletedProcess[str]:
    """Run Sphinx in a project as `make docs` does, but write to another directory."""
    recipe = subprocess.run(["make", "--dry-run", "docs"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    (command,) = [line for line in recipe.splitlines() if "sphinx-build" in line]
    arguments = [word.replace("build/", f"{output}/") for word in shlex.split(command)[1:]]
    return subprocess.run(
        [sys.executable, "-m", "sphinx", *arguments], cwd=project, capture_output=True, text=True, timeout=600
    )


@pytest.mark.extended
def test_the_site_has_every_page_in_its_sidebar_and_in_its_search(tmp_path: Path) -> None:
    done = build_site(ROOT, tmp_path)
    assert done.returncode == 0, done.stderr

    front_page = (tmp_path / "site" / "index.html").read_text(encoding="utf-8")
    sidebar = front_page.partition('class="sidebar-tree"')[2].partition("</aside>")[0]
    search_index = (tmp_path / "site" / "searchindex.js").read_text(encoding="utf-8")
    for page in (ROOT / "docs").rglob("*.md"):
        name = page.relative_to(ROOT).with_suffix("").as_posix()
        assert f'href="{name}.html"' in sidebar
        assert f'"{name}"' in search_index


def test_the_reference_pages_match_the_code() -> None:
    directory = ROOT / "docs" / "reference"
    render_pages = runpy.run_path(str(directory / "make.py"))["render_pages"]
    for name, markdown in render_pages().items():
        assert (directory / name).read_text(encoding="utf-8") == markdown, f"{name} is stale: run `make reference`"
