"""The page that shows two runs on one time axis, with what differs between them."""

from __future__ import annotations

import shlex
from typing import Any, Final
from urllib.parse import quote

from markupsafe import Markup

from splitbrain.reports.comparison import Comparison, Figure, Side
from splitbrain.reports.html.shell import render_page
from splitbrain.reports.html.svg import element, group, share
from splitbrain.reports.story.structure import NodeRow
from splitbrain.reports.summary import GLYPHS, format_outcome
from splitbrain.reports.text import format_count, sanitize

ROW_PX: Final = 26
NAMED_FROM: Final = 0.09
"""The share of the width from which a leader has its name written on it."""
STEPS_S: Final = (1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1800, 3600)
CHANGES: Final = {"new": "new in B", "open": "in both", "resolved": "resolved in B", "untested": "untested in B"}


def render_comparison(comparison: Comparison) -> bytes:
    """The page."""
    a = comparison.a
    b = comparison.b
    end_ns = max(a.result.duration_ns, b.result.duration_ns, 1)
    return render_page(
        "compare.html",
        comparison=comparison,
        sides=[_side("A", a, end_ns), _side("B", b, end_ns)],
        axis=_draw_axis(end_ns),
        figures=[_figure(figure) for figure in comparison.figures],
        changes=CHANGES,
        command=f"splitbrain runs compare {shlex.quote(a.name)} {shlex.quote(b.name)}",
    )


def _side(letter: str, side: Side, end_ns: int) -> dict[str, Any]:
    rows = [row for row in side.story.nodes if row.roles or row.troubles]
    return {
        "letter": letter,
        "outcome": side.result.outcome,
        "word": f"{GLYPHS[side.result.outcome][0]} {format_outcome(side.result).capitalize()}",
        "headline": side.story.headline,
        "repeat": sanitize(side.result.repeat or side.name, 400),
        "page": quote(side.page, errors="surrogateescape"),
        "names": [row.node for row in rows],
        "picture": _draw_nodes(rows, end_ns),
        "height": ROW_PX * len(rows),
        "sentence": _describe_leaders(rows),
    }


def _describe_leaders(rows: list[NodeRow]) -> str:
    """What a reader should see in the rows."""
    leaders = sum(span.state == "leader" for row in rows for span in row.roles)
    replaced = [span for row in rows for span in row.roles if span.state == "replaced"]
    deleted = sum(mark.count for row in rows for mark in row.marks if mark.form == "deleted")
    if not replaced:
        return (
            f"{format_count(leaders, 'leader')}, one after another." if leaders else "No leader is known from the logs."
        )
    longest_s = max(span.stop_ns - span.start_ns for span in replaced) / 1e9
    lost = f" {format_count(deleted, 'log entry', 'log entries')} were deleted later." if deleted else ""
    return f"A leader went on for up to {longest_s:.1f} s beside its successor.{lost}"


def _draw_nodes(rows: list[NodeRow], end_ns: int) -> Markup:
    """A row per node: filled while it leads, outlined in red once it is replaced, hatched under a fault."""
    parts = []
    for number, row in enumerate(rows):
        top = number * ROW_PX
        parts.append(element("line", x1=0, x2="100%", y1=top + 0.5, y2=top + 0.5, class_="hair"))
        for trouble in row.troubles:
            stop_ns = trouble.stop_ns or end_ns
            title = element("title", f"{row.node} is {trouble.condition}, {_between(trouble.start_ns, stop_ns)}")
            parts.append(_bar(title, trouble.start_ns, stop_ns, end_ns, y=top, height=ROW_PX, class_="trouble"))
        for span in row.roles:
            shape = {"y": top + 12, "height": 2} if span.state == "follower" else {"y": top + 5, "height": 16, "rx": 3}
            name = f"{span.state}{f', generation {span.generation}' if span.generation else ''}"
            title = element("title", f"{row.node}: {name}, {_between(span.start_ns, span.stop_ns)}")
            parts.append(_bar(title, span.start_ns, span.stop_ns, end_ns, class_=span.state, **shape))
            if span.state != "follower" and span.stop_ns - span.start_ns > NAMED_FROM * end_ns:
                text = f"leader {span.generation or ''}".strip() if span.state == "leader" else "replaced"
                left = share(span.start_ns / end_ns)
                parts.append(element("text", text, x=left, dx=6, y=top + 17, class_=f"on-{span.state}"))
        for mark in row.marks:
            if mark.form == "deleted" and mark.count:
                left = share(mark.time_ns / end_ns)
                parts.append(element("text", f"−{mark.count:,}", x=left, dx=6, y=top + 17, class_="lost"))
    return group(parts)


def _bar(content: Markup, start_ns: int, stop_ns: int, end_ns: int, **attributes: object) -> Markup:
    width = share(max(0, stop_ns - start_ns) / end_ns)
    return element("rect", content, x=share(start_ns / end_ns), width=width, **attributes)


def _between(start_ns: int, stop_ns: int) -> str:
    return f"{start_ns / 1e9:.2f} to {stop_ns / 1e9:.2f} s"


def _draw_axis(end_ns: int) -> Markup:
    end_s = end_ns / 1e9
    step = next((step for step in STEPS_S if end_s / step <= 8), STEPS_S[-1])
    marks = range(0, int(end_s * 0.97) + 1, step)
    anchors = ["middle" if second else "start" for second in marks]
    return group(
        element("text", f"{second} s", x=share(second / end_s), y=14, text_anchor=anchor, class_="note")
        for second, anchor in zip(marks, anchors, strict=True)
    )


def _figure(figure: Figure) -> dict[str, Any]:
    values = {"A": figure.a, "B": figure.b}
    largest = max(figure.a, figure.b) or 1
    return {
        "name": figure.name,
        "change": figure.change,
        "tone": {None: "quiet", True: "better", False: "worse"}[figure.is_better],
        "bars": [(name, share(0.98 * value / largest), figure.text(value)) for name, value in values.items()],
    }
