"""Renders `report.html`: one file that explains the verdict, and lets the reader inspect every operation.

    text = render_html(Content(result, counterexample, history))

The HTML report loads nothing from the network. Style, script and data are embedded, and the content security policy
allows only that script, by its hash. Finding, counterexample, picture and checkers are plain HTML, so they work without
JavaScript and in print. The timeline is drawn on a canvas from packed columns.

| file | holds |
|---|---|
| `page.py`, `template.html` | the HTML report |
| `shell.py` | templates, assets and the content security policy of all pages |
| `picture.py`, `drawings.py`, `svg.py` | its pictures: the counterexample, cycles, levels |
| `timeline_data.py`, `packing.py`, `operations.py`, `linearizations.py`, `messages.py` | the data of the timeline |
| `*_page.py` | the other pages: the index of a store, a nightly run, a hunt, a matrix |
| `assets/` | style and script; each file begins with what it is for |
"""

from splitbrain.reports.html.page import Content, render_html

__all__ = ["Content", "render_html"]
