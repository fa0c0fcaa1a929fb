"""Renders the page that shows two runs on one time axis, with what differs between them."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import quote

from markupsafe import Markup

from splitbrain.harness.base.words import format_count
from splitbrain.reports.comparison import Comparison, Figure, Side
from splitbrain.reports.html.shell import render_page
from splitbrain.reports.html.svg import element, format_share, group
from splitbrain.reports.story.structure import NodeRow, RoleSpan
from splitbrain.reports.summary import GLYPHS, format_outcome
from splitbrain.reports.text import NOTE_LIMIT, sanitize

ROW_PX: Final = 26
LABEL_SHARE_MIN: Final = 0.09
"""A leadership gets a label if it takes more than this share of the width."""
STEPS_S: Final = (1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1800, 3600)
STEPS_MAX: Final = 8
"""The axis uses the smallest of STEPS_S that divides it into at most this many steps."""
CHANGES: Final = {"new": "new in B", "open": "in both", "resolved": "resolved in B", "untested": "untested in B"}


def render_comparison(comparison: Comparison) -> bytes:
    """Return a self-contained HTML page, in UTF-8."""
    a = comparison.a
    b = comparison.b
    end_ns = max(a.result.duration_ns, b.result.duration_ns, 1)
    return render_page(
        "compare.html",
        comparison=comparison,
        sides=[_describe_side("A", a, end_ns), _describe_side("B", b, end_ns)],
        axis=_draw_axis(end_ns),
        figures=[_describe_figure(figure) for figure in comparison.figures],
        changes=CHANGES,
        command=f"splitbrain runs compare {shlex.quote(a.name)} {shlex.quote(b.name)}",
    )


def _describe_side(letter: str, side: Side, end_ns: int) -> dict[str, Any]:
    rows = [row for row in side.story.nodes if row.roles or row.troubles]
    return {
        "letter": letter,
        "outcome": side.result.outcome,
        "word": f"{GLYPHS[side.result.outcome].unicode} {format_outcome(side.result).capitalize()}",
        "headline": side.story.headline,
        "repeat": sanitize(side.result.repeat or side.name, NOTE_LIMIT),
        "page": quote(side.page, errors="surrogateescape"),
        "names": [row.node for row in rows],
        "picture": _draw_nodes(rows, end_ns),
        "height": ROW_PX * len(rows),
        "sentence": _describe_leaders(rows),
    }


def _describe_leaders(rows: list[NodeRow]) -> str:
    """Say what a reader should see in the rows."""
    roles = [role for row in rows for role in row.roles]
    replaced = [role for role in roles if role.state == "replaced"]
    if not replaced:
        leader_count = sum(role.state == "leader" for role in roles)
        if leader_count == 0:
            return "No leader is known from the logs."
        return f"{format_count(leader_count, 'leader')}, one after another."
    longest_s = max(role.stop_ns - role.start_ns for role in replaced) / 1e9
    text = f"A leader went on for up to {longest_s:.1f} s beside its successor."
    deleted = sum(mark.count for row in rows for mark in row.marks if mark.form == "deleted")
    if deleted:
        text += f" {format_count(deleted, 'log entry', 'log entries')} were deleted later."
    return text


def _draw_nodes(rows: list[NodeRow], end_ns: int) -> Markup:
    """Draw a row per node: filled while it leads, outlined in red once it is replaced, hatched under a fault."""
    parts = []
    for number, row in enumerate(rows):
        top = number * ROW_PX
        parts.append(element("line", x1=0, x2="100%", y1=top + 0.5, y2=top + 0.5, class_="hair"))
        for fault in row.troubles:
            title = f"{row.node} is {fault.condition}"
            stop_ns = fault.stop_ns or end_ns
            parts.append(_draw_bar(title, fault.start_ns, stop_ns, end_ns, y=top, height=ROW_PX, class_="trouble"))
        for role in row.roles:
            parts += _draw_role(row.node, role, top, end_ns)
        for mark in row.marks:
            if mark.form == "deleted" and mark.count:
                left = format_share(mark.time_ns / end_ns)
                parts.append(element("text", f"−{mark.count:,}", x=left, dx=6, y=top + 17, class_="lost"))
    return group(parts)


def _draw_role(node: str, role: RoleSpan, top: int, end_ns: int) -> Iterator[Markup]:
    title = f"{node}: {role.state}"
    if role.generation:
        title += f", generation {role.generation}"
    if role.state == "follower":
        yield _draw_bar(title, role.start_ns, role.stop_ns, end_ns, class_=role.state, y=top + 12, height=2)
        return
    yield _draw_bar(title, role.start_ns, role.stop_ns, end_ns, class_=role.state, y=top + 5, height=16, rx=3)
    if role.stop_ns - role.start_ns > LABEL_SHARE_MIN * end_ns:
        label: str = role.state
        if role.state == "leader" and role.generation:
            label += f" {role.generation}"
        yield element(
            "text", label, x=format_share(role.start_ns / end_ns), dx=6, y=top + 17, class_=f"on-{role.state}"
        )


def _draw_bar(title: str, start_ns: int, stop_ns: int, end_ns: int, **attributes: object) -> Markup:
    """Draw an interval of a run that ends at `end_ns`. Its tooltip shows the `title` and the times."""
    tooltip = element("title", f"{title}, {start_ns / 1e9:.2f} to {stop_ns / 1e9:.2f} s")
    width = format_share(max(0, stop_ns - start_ns) / end_ns)
    return element("rect", tooltip, x=format_share(start_ns / end_ns), width=width, **attributes)


def _draw_axis(end_ns: int) -> Markup:
    end_s = end_ns / 1e9
    step_s = next((step for step in STEPS_S if end_s / step <= STEPS_MAX), STEPS_S[-1])
    last_s = int(end_s * 0.97)  # a label at the very edge would be cut off
    labels = []
    for second in range(0, last_s + 1, step_s):
        anchor = "middle" if second else "start"
        labels.append(
            element("text", f"{second} s", x=format_share(second / end_s), y=14, text_anchor=anchor, class_="note")
        )
    return group(labels)


def _describe_figure(figure: Figure) -> dict[str, Any]:
    largest = max(figure.a, figure.b) or 1
    bars = []
    for letter, value in (("A", figure.a), ("B", figure.b)):
        width = format_share(0.98 * value / largest)  # leaves room for the outline
        bars.append((letter, width, figure.format(value)))
    return {
        "name": figure.name,
        "change": figure.change,
        "tone": {None: "quiet", True: "better", False: "worse"}[figure.is_better],
        "bars": bars,
    }
