"""Configures Sphinx, which builds the site from the project's Markdown files: `make docs`.

The files stay plain Markdown, so that they also read well on GitHub. The hooks below supply what Sphinx needs beyond
that, such as the navigation, which is the list of links in docs/README.md.
"""

from __future__ import annotations

import posixpath
import re
import shutil
from pathlib import Path

from docutils import nodes
from sphinx import addnodes
from sphinx.application import Sphinx

ROOT = Path(__file__).parent.parent
LINK_TO_PAGE = re.compile(r"\]\(([^)#:]+)\.md\)")

project = "splitbrain"
extensions = ["myst_parser"]

# The source directory is the top of the project, so that README.md and ARCHITECTURE.md are pages like any other.
root_doc = "README"
include_patterns = ["*.md", "docs/**.md", "examples/**.md", "benchmarks/**.md", "tests/README.md"]
# A page outside docs/ need not be in the sidebar. A test checks that docs/README.md lists every page inside.
suppress_warnings = ["toc.not_included"]

myst_heading_anchors = 4  # the same anchors as on GitHub, for headings down to this level
smartquotes = False  # it would turn --option into a dash
highlight_language = "text"

html_theme = "furo"
html_title = "splitbrain"
html_show_copyright = False
html_copy_source = False
html_use_index = False
html_static_path = ["site.css"]
html_css_files = ["site.css"]


def add_navigation(_app: Sphinx, page: str, source: list[str]) -> None:
    """Append the sidebar to the front page: a section for each heading of docs/README.md, with the pages below it."""
    if page != root_doc:
        return
    index = (ROOT / "docs" / "README.md").read_text(encoding="utf-8")
    listed = {root_doc, "docs/README"}
    source[0] += _format_toctree("", ["docs/README"])
    for section in index.split("\n## ")[1:]:
        heading, _, text = section.partition("\n")
        pages = []
        for target in LINK_TO_PAGE.findall(text):
            name = posixpath.normpath(f"docs/{target}")
            if name not in listed:
                listed.add(name)
                pages.append(name)
        source[0] += _format_toctree(heading, pages)


def _format_toctree(caption: str, pages: list[str]) -> str:
    lines = ["", "```{toctree}", ":hidden:"]
    if caption:
        lines.append(f":caption: {caption}")
    return "\n".join([*lines, "", *pages, "```", ""])


def unlink_directories(app: Sphinx, tree: nodes.document) -> None:
    """Keep only the text of a link to a directory of the project, for which the site has no page.

    Sphinx offers any other file as a download, and reports a link whose target does not exist.
    """
    page_directory = (ROOT / app.env.docname).parent
    for link in list(tree.findall(addnodes.pending_xref)):
        if (page_directory / link["reftarget"]).is_dir():
            link.replace_self(link.children)


def finish_front_page(app: Sphinx, error: Exception | None) -> None:
    """Name it as web servers expect, and copy its pictures: they are in HTML, where Sphinx does not look."""
    if error is None:
        shutil.copy(app.outdir / "README.html", app.outdir / "index.html")
        shutil.copytree(
            ROOT / "docs" / "images",
            app.outdir / "docs" / "images",
            ignore=shutil.ignore_patterns("*.py", "__pycache__"),
            dirs_exist_ok=True,
        )


def setup(app: Sphinx) -> None:
    """Sphinx calls this to register the hooks."""
    app.connect("source-read", add_navigation)
    app.connect("doctree-read", unlink_directories)
    app.connect("build-finished", finish_front_page)
