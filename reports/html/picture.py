"""Draws a story for the page: its numbered moments, the nodes, and the operations of the clients.

It uses the logarithmic axis of the terminal's picture (`reports/story/picture.py`), so the last row states the length
of each interval. It works without JavaScript and in print.

Labels are laid out for a wide screen and for a phone. A label that fits only the wide screen is hidden on the phone.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from markupsafe import Markup

from splitbrain.reports.html.svg import element, group, share
from splitbrain.reports.story.picture import CLIENTS_MAX, IN_ROW, NODES_MAX, Axis, build_axis, find_span
from splitbrain.reports.story.structure import FaultSpan, NodeRow, Story, StoryOperation
from splitbrain.reports.text import format_number, format_pause

HEAD = 30
NODE = 36
CLIENT = 62
THIN = 22
FOOT = 20
"""Heights of rows."""
WIDE = 440
NARROW = 270
"""The minimum width of the picture in pixels, on a wide screen and on a phone."""
LETTER: Final = 7.3
"""How wide a letter is at most, in pixels."""
BAR: Final = 18
UNITS: Final = 1000
GAP: Final = 90
"""The axis is UNITS long, and two moments are at least GAP apart."""
_ROLES: Final = {"leader": ("leader", "leads"), "replaced": ("still acts as leader", "replaced"), "follower": ()}


@dataclass(frozen=True)
class RowLabel:
    """A name in front of the picture, and the height of its row."""

    name: str
    note: str
    height: int


@dataclass
class StoryPicture:
    """What the template shows: names at the left, and the drawing beside them."""

    rows: list[RowLabel] = field(default_factory=list)
    parts: list[Markup] = field(default_factory=list)

    @property
    def height(self) -> int:
        """The total height of all rows, in pixels."""
        return sum(row.height for row in self.rows)

    def add(self, height: int, parts: Iterator[Markup], name: str = "", note: str = "") -> None:
        """Append a row of `height` pixels, labelled `name` and `note`. Its `parts` are relative to its top."""
        self.parts.append(group(parts, transform=f"translate(0 {self.height})"))
        self.rows.append(RowLabel(name, note, height))


def draw_story(story: Story) -> StoryPicture | None:
    """The picture of a story; None when it has fewer than two moments."""
    axis, timed = build_axis(story, UNITS + 1, GAP)
    if axis is None:
        return None
    nodes = sorted((row for row in story.nodes if row.place and timed), key=lambda row: row.place)[:NODES_MAX]
    clients = list(dict.fromkeys(operation.client for operation in story.operations))[:CLIENTS_MAX]
    picture = StoryPicture()
    picture.add(HEAD, _draw_numbers(story, axis, timed))
    node_tops = {}
    client_tops = {}
    for row in nodes[:1]:
        node_tops[row.node] = picture.height
        picture.add(NODE, _draw_node(row, axis), row.node)
    for client in clients:
        client_tops[client] = picture.height
        own = [operation for operation in story.operations if operation.client == client]
        picture.add(CLIENT, _draw_operations(own, axis, timed), client, "client")
    for row in nodes[1:]:
        node_tops[row.node] = picture.height
        picture.add(NODE, _draw_node(row, axis), row.node)
    for names, trouble in _select_faults(nodes, axis):
        picture.add(THIN, _draw_fault(f"{names} {trouble.condition}", trouble, axis), "fault")
    body = picture.height - HEAD
    behind = [
        *(_draw_band(trouble, axis, body) for _, trouble in _select_faults(nodes, axis)),
        *_draw_rules(story, axis, timed, body),
        *_draw_wires(story.operations, axis, timed, client_tops, node_tops),
    ]
    picture.parts.insert(0, group(behind))
    picture.add(FOOT, _draw_lengths(axis, timed))
    return picture


def _position(axis: Axis, moment: int) -> float:
    return axis.column(moment) / UNITS


# ── moments ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _marks(story: Story, axis: Axis, timed: bool) -> Iterator[tuple[float, int, bool]]:
    for moment in story.moments:
        at = moment.time_ns if timed else moment.operation
        if at is not None:
            yield _position(axis, at), moment.number, moment.decisive


def _draw_numbers(story: Story, axis: Axis, timed: bool) -> Iterator[Markup]:
    for x, number, decisive in _marks(story, axis, timed):
        kind = "n bad" if decisive else "n"
        circle = element("circle", cx=share(x), cy=13, r=9)
        yield group([circle, element("text", str(number), x=share(x), y=17)], class_=kind, data_n=number)


def _draw_rules(story: Story, axis: Axis, timed: bool, height: int) -> Iterator[Markup]:
    for x, number, decisive in _marks(story, axis, timed):
        kind = "rule bad" if decisive else "rule"
        yield element("line", x1=share(x), x2=share(x), y1=HEAD - 8, y2=HEAD + height, class_=kind, data_n=number)


def _draw_lengths(axis: Axis, timed: bool) -> Iterator[Markup]:
    """Label each interval with its duration, since the picture is not to scale."""
    if not timed:
        yield element("text", "in order of events; this history has no times", x=0, y=15, class_="note")
        return
    for (start, stop), (left, right) in zip(pairwise(axis.times), pairwise(axis.columns), strict=True):
        text = format_pause(stop - start)
        yield from _fit_label(
            [text], (right - left) / UNITS, x=share((left + right) / 2 / UNITS), y=15, class_="note mid"
        )


def _fit_label(texts: Sequence[str], room: float, **attributes: object) -> Iterator[Markup]:
    """Draw the first text that fits into `room`, a share of the width, for each screen size."""
    wide, narrow = (
        next((text for text in texts if len(text) * LETTER <= room * width), "") for width in (WIDE, NARROW)
    )
    kind = attributes.pop("class_", "")
    if wide == narrow:
        yield from [element("text", wide, class_=kind, **attributes)] if wide else []
        return
    for text, screen in ((wide, "wide"), (narrow, "narrow")):
        if text:
            yield element("text", text, class_=f"{kind} {screen}", **attributes)


# ── nodes and faults ─────────────────────────────────────────────────────────────────────────────────────────────────


def _clip(axis: Axis, start: int, stop: int | None) -> tuple[float, float] | None:
    """Return an interval's (left, right) as shares of the width; None if it is outside the picture."""
    first = axis.times[0]
    last = axis.times[-1]
    stop = last if stop is None else stop
    if stop <= first or start > last:
        return None
    return (0.0 if start < first else _position(axis, start)), (1.0 if stop >= last else _position(axis, stop))


def _draw_node(row: NodeRow, axis: Axis) -> Iterator[Markup]:
    middle = NODE // 2
    yield element("line", x1=0, x2="100%", y1=0, y2=0, class_="line")
    for trouble in row.troubles:
        if trouble.condition not in IN_ROW and (extent := _clip(axis, trouble.start_ns, trouble.stop_ns)):
            yield element(
                "rect", x=share(extent[0]), width=share(extent[1] - extent[0]), y=1, height=NODE - 1, class_="cut"
            )
    for span in row.roles:
        if extent := _clip(axis, span.start_ns, span.stop_ns):
            height = 2 if span.state == "follower" else BAR
            left = extent[0]
            width = extent[1] - extent[0]
            yield element(
                "rect", x=share(left), width=share(width), y=middle - height / 2, height=height, rx=2, class_=span.state
            )
            yield from _fit_label(
                _ROLES[span.state], width - 0.02, x=share(left), dx=6, y=middle + 4, class_=f"on-{span.state}"
            )
    for trouble in row.troubles:
        if trouble.condition in IN_ROW and (extent := _clip(axis, trouble.start_ns, trouble.stop_ns)):
            left = extent[0]
            width = extent[1] - extent[0]
            kind = trouble.condition
            yield element(
                "rect", x=share(left), width=share(width), y=middle - BAR / 2, height=BAR, rx=2, class_=f"node-{kind}"
            )
            yield from _fit_label([kind], width - 0.02, x=share(left), dx=6, y=middle + 4, class_="note")
    for mark in row.marks:
        if mark.form == "deleted" and axis.times[0] <= mark.time_ns <= axis.times[-1]:
            x = _position(axis, mark.time_ns)
            end = x > 0.8
            yield element(
                "text",
                f"−{format_number(mark.count)}" if mark.count else "deleted",
                x=share(x),
                dx=-5 if end else 5,
                y=13,
                class_="lost end" if end else "lost",
            )


def _select_faults(nodes: Sequence[NodeRow], axis: Axis) -> list[tuple[str, FaultSpan]]:
    """The faults of the picture, with the names of the nodes that they hit."""
    by_id: dict[str, tuple[list[str], FaultSpan]] = {}
    for row in nodes:
        for trouble in row.troubles:
            if trouble.condition not in IN_ROW and _clip(axis, trouble.start_ns, trouble.stop_ns):
                by_id.setdefault(trouble.fault, ([], trouble))[0].append(row.node)
    return [(" ".join(names), trouble) for names, trouble in by_id.values()][:2]


def _draw_fault(text: str, trouble: FaultSpan, axis: Axis) -> Iterator[Markup]:
    left, right = _clip(axis, trouble.start_ns, trouble.stop_ns) or (0, 0)
    yield element("line", x1=0, x2="100%", y1=0, y2=0, class_="line")
    yield element("rect", x=share(left), width=share(right - left), y=5, height=THIN - 9, rx=2, class_="fault")
    yield from _fit_label([text, trouble.condition], right - left - 0.02, x=share(left), dx=6, y=15, class_="note ink")


def _draw_band(trouble: FaultSpan, axis: Axis, height: int) -> Markup:
    left, right = _clip(axis, trouble.start_ns, trouble.stop_ns) or (0, 0)
    return element("rect", x=share(left), width=share(right - left), y=HEAD, height=height, class_="band")


# ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _bar_extent(operation: StoryOperation, axis: Axis, timed: bool) -> tuple[float, float]:
    """Return an operation's (left, right). An unanswered operation extends to the right edge."""
    start, stop = find_span(operation, timed)
    return _position(axis, start), 1.0 if stop is None else max(_position(axis, stop), _position(axis, start) + 0.012)


def _draw_operations(operations: Sequence[StoryOperation], axis: Axis, timed: bool) -> Iterator[Markup]:
    """Draw one client's operations, each with a label above or below it if there is room."""
    top = (CLIENT - BAR) // 2 + 2
    yield element("line", x1=0, x2="100%", y1=0, y2=0, class_="line")
    placed: list[tuple[int, float, float]] = []
    for operation in sorted(operations, key=lambda op: not op.decisive):
        left, right = _bar_extent(operation, axis, timed)
        kind = f"op {'info' if operation.status == 'running' else operation.status}{' bad' * operation.decisive}"
        yield element(
            "rect",
            x=share(left),
            width=share(right - left),
            y=top,
            height=BAR,
            rx=2,
            class_=kind,
            data_n=operation.moment,
        )
        text = f"{operation.name}: {operation.text}" if operation.name else operation.text
        spot = _find_label_spot(len(text), left, right, placed)
        if spot is not None:
            line, start, stop, align_end, screen = spot
            placed.append((line, start, stop))
            yield element(
                "text", text, x=share(right if align_end else left), y=(top - 5, top + BAR + 13)[line],
                class_=f"say{' bad' * operation.decisive}{' end' * align_end}{screen}", data_n=operation.moment,
            )  # fmt: skip


def _find_label_spot(
    letters: int, left: float, right: float, placed: Sequence[tuple[int, float, float]]
) -> tuple[int, float, float, bool, str] | None:
    """Find room for a label: (0 above or 1 below, left, right, right-aligned or not, CSS class of the screen)."""
    for width, screen in ((NARROW, ""), (WIDE, " wide")):
        length = letters * LETTER / width
        for line in (0, 1):
            for align_end in (False, True):
                start, stop = (right - length, right) if align_end else (left, left + length)
                if start >= -0.01 and stop <= 1.01 and all(
                    other != line or stop < begin or start > end for other, begin, end in placed
                ):  # fmt: skip
                    return line, start, stop, align_end, screen
    return None


def _draw_wires(
    operations: Sequence[StoryOperation], axis: Axis, timed: bool, clients: dict[str, int], nodes: dict[str, int]
) -> Iterator[Markup]:
    """A line from each operation to the node that answered it."""
    for operation in operations:
        if operation.client not in clients or operation.node not in nodes:
            continue
        left, right = _bar_extent(operation, axis, timed)
        ends = sorted((clients[operation.client] + CLIENT // 2, nodes[operation.node] + NODE // 2))
        x = share((left + right) / 2)
        yield element("line", x1=x, x2=x, y1=ends[0], y2=ends[1], class_="wire", data_n=operation.moment)
