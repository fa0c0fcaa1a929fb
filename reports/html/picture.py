"""Draws a counterexample for the HTML report: its numbered steps, the nodes, and the operations of the clients.

It uses the logarithmic axis of the terminal's picture (`reports/counterexample/picture.py`), so the last row states the
length of each interval. It works without JavaScript and in print.

Labels are laid out for a wide screen and for a phone. A label that fits only the wide screen is hidden on the phone.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise, product
from typing import Final, NamedTuple

from markupsafe import Markup

from splitbrain.base.words import format_number
from splitbrain.reports.counterexample.nodes import label_condition
from splitbrain.reports.counterexample.picture import (
    IN_ROW,
    Axis,
    build_axis,
    find_span,
    group_by_client,
    is_timed,
    limit_nodes,
    list_other_faults,
    place_steps,
    shorten_label,
)
from splitbrain.reports.counterexample.structure import (
    Counterexample,
    CounterexampleOperation,
    LogMark,
    NodeFault,
    NodeRow,
)
from splitbrain.reports.html.svg import element, format_share, group, join_classes
from splitbrain.reports.text import format_pause

HEAD_ROW_PX: Final = 30
NODE_ROW_PX: Final = 36
CLIENT_ROW_PX: Final = 62
FAULT_ROWS_MAX: Final = 4
FAULT_ROW_PX: Final = 22
FOOT_ROW_PX: Final = 20
BAR_PX: Final = 18
"""The height of the bar of an operation or a role."""
WIDE_PX: Final = 440
NARROW_PX: Final = 270
"""The minimum width of the picture on a wide screen, and on a phone."""
LETTER_PX: Final = 7.3
"""How wide a letter is at most."""
AXIS_UNITS: Final = 1000
GAP_UNITS: Final = 90
"""The axis is AXIS_UNITS long, and two steps are at least GAP_UNITS apart."""
NUMBER_UNITS: Final = 70
"""The width of a step's number on a phone."""
BAR_SHARE_MIN: Final = 0.012
"""Even the shortest operation takes this fraction of the width, so that it can be seen."""
LABEL_MARGIN_SHARE: Final = 0.02
_ROLE_LABELS: Final = {"leader": ("leader", "leads"), "replaced": ("still acts as leader", "replaced"), "follower": ()}


@dataclass(frozen=True)
class RowLabel:
    """A name in front of the picture, and the height of its row."""

    name: str
    note: str
    height: int


@dataclass
class CounterexamplePicture:
    """The template's input: names on the left, and the drawing beside them."""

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


class _Extent(NamedTuple):
    """A horizontal interval. Both ends are fractions of the picture's width."""

    left: float
    right: float

    @property
    def width(self) -> float:
        return self.right - self.left


class _DrawnFault(NamedTuple):
    """A fault that gets its own row, with the nodes of the picture that it hit."""

    condition: str
    extent: _Extent
    nodes: list[str]


def draw_counterexample(counterexample: Counterexample) -> CounterexamplePicture | None:
    """Draw the picture of a counterexample; None if it has too few steps."""
    axis = build_axis(counterexample, AXIS_UNITS + 1, GAP_UNITS)
    if axis is None:
        return None
    timed = is_timed(counterexample)
    involved = [row for row in counterexample.nodes if row.place and timed]
    nodes = limit_nodes(counterexample, involved)
    faults = _select_faults(counterexample, nodes, axis)

    # The clients stand between the first node and the others.
    picture = CounterexamplePicture()
    picture.add(HEAD_ROW_PX, _draw_numbers(counterexample, axis))
    node_tops = {}
    operation_tops: dict[int, int] = {}
    for row in nodes[:1]:
        node_tops[row.node] = picture.height
        picture.add(NODE_ROW_PX, _draw_node(row, axis), *_name_node(row))
    for client, own_operations in group_by_client(counterexample).items():
        for operations in _split_into_rows(own_operations, axis, timed):
            operation_tops |= {operation.index: picture.height for operation in operations}
            picture.add(CLIENT_ROW_PX, _draw_operations(operations, axis, timed), client, "client")
    for row in nodes[1:]:
        node_tops[row.node] = picture.height
        picture.add(NODE_ROW_PX, _draw_node(row, axis), *_name_node(row))
    for fault in faults:
        picture.add(FAULT_ROW_PX, _draw_fault(fault), "fault")

    body_px = picture.height - HEAD_ROW_PX
    background = [_draw_rectangle(fault.extent, y=HEAD_ROW_PX, height=body_px, class_="band") for fault in faults]
    background += _draw_rules(counterexample, axis, body_px)
    background += _draw_connectors(counterexample.operations, axis, timed, operation_tops, node_tops)
    picture.parts.insert(0, group(background))
    picture.add(FOOT_ROW_PX, _draw_durations(axis, timed))
    return picture


def _name_node(row: NodeRow) -> tuple[str, str]:
    """Return the name and the note of a node's row. A service has the name that the counterexample's text gives it."""
    return (row.service, row.node) if row.service else (row.node, "")


def _position(axis: Axis, time: int) -> float:
    """Return where a time is, as a fraction of the width."""
    return axis.column(time) / AXIS_UNITS


def _draw_rectangle(extent: _Extent, **attributes: object) -> Markup:
    return element("rect", x=format_share(extent.left), width=format_share(extent.width), **attributes)


def _draw_top_border() -> Markup:
    return element("line", x1=0, x2="100%", y1=0, y2=0, class_="line")


def _fit_label(texts: Sequence[str], room: float, css_class: str, **attributes: object) -> Iterator[Markup]:
    """For each size of screen, draw the first text that fits into `room`, a fraction of the width."""
    wide = _find_fitting_text(texts, room * WIDE_PX)
    narrow = _find_fitting_text(texts, room * NARROW_PX)
    if wide == narrow:
        variants = [(wide, css_class)]
    else:
        variants = [(wide, f"{css_class} wide"), (narrow, f"{css_class} narrow")]
    for text, classes in variants:
        if text:
            yield element("text", text, class_=classes, **attributes)


def _find_fitting_text(texts: Sequence[str], room_px: float) -> str:
    return next((text for text in texts if len(text) * LETTER_PX <= room_px), "")


def _label_bar(texts: Sequence[str], extent: _Extent, css_class: str, y: int) -> Iterator[Markup]:
    return _fit_label(texts, extent.width - LABEL_MARGIN_SHARE, css_class, x=format_share(extent.left), dx=6, y=y)


# ── steps ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _draw_numbers(counterexample: Counterexample, axis: Axis) -> Iterator[Markup]:
    for step, column in place_steps(counterexample, axis, NUMBER_UNITS):
        x = format_share(column / AXIS_UNITS)
        circle = element("circle", cx=x, cy=13, r=9)
        number = element("text", str(step.number), x=x, y=17)
        css_class = "n bad" if step.decisive else "n"
        yield group([circle, number], class_=css_class, data_n=step.number)


def _draw_rules(counterexample: Counterexample, axis: Axis, height: int) -> Iterator[Markup]:
    """Draw a vertical line at the time of each step."""
    top = HEAD_ROW_PX - 8
    bottom = HEAD_ROW_PX + height
    for step, column in place_steps(counterexample, axis, spacing=0):
        x = format_share(column / AXIS_UNITS)
        css_class = "rule bad" if step.decisive else "rule"
        yield element("line", x1=x, x2=x, y1=top, y2=bottom, class_=css_class, data_n=step.number)


def _draw_durations(axis: Axis, timed: bool) -> Iterator[Markup]:
    """Label each interval with its duration, since the picture is not to scale."""
    if not timed:
        yield element("text", "in order of events; this history has no times", x=0, y=15, class_="note")
        return
    for (start, stop), (left, right) in zip(pairwise(axis.times), pairwise(axis.columns), strict=True):
        room = (right - left) / AXIS_UNITS
        middle = (left + right) / 2 / AXIS_UNITS
        yield from _fit_label([format_pause(stop - start)], room, "note mid", x=format_share(middle), y=15)


# ── nodes and faults ─────────────────────────────────────────────────────────────────────────────────────────────────


def _clip(axis: Axis, start_ns: int, stop_ns: int | None) -> _Extent | None:
    """Return the visible part of an interval; None if it is outside the picture."""
    first_ns = axis.times[0]
    last_ns = axis.times[-1]
    if stop_ns is None:
        stop_ns = last_ns
    if stop_ns <= first_ns or start_ns > last_ns:
        return None
    left = 0.0 if start_ns < first_ns else _position(axis, start_ns)
    right = 1.0 if stop_ns >= last_ns else _position(axis, stop_ns)
    return _Extent(left, right)


def _clip_faults(row: NodeRow, axis: Axis) -> Iterator[tuple[NodeFault, _Extent]]:
    for fault in row.troubles:
        if extent := _clip(axis, fault.start_ns, fault.stop_ns):
            yield fault, extent


def _draw_node(row: NodeRow, axis: Axis) -> Iterator[Markup]:
    """Draw, from back to front: the faults that left the node running, its roles, its downtime, its deletions."""
    middle = NODE_ROW_PX // 2
    yield _draw_top_border()
    for fault, fault_extent in _clip_faults(row, axis):
        if fault.condition not in IN_ROW:
            pattern = f"url(#fault-{fault.family})"
            yield _draw_rectangle(fault_extent, y=1, height=NODE_ROW_PX - 1, fill=pattern, class_="hit")
    for role in row.roles:
        if extent := _clip(axis, role.start_ns, role.stop_ns):
            height = 2 if role.state == "follower" else BAR_PX
            yield _draw_rectangle(extent, y=middle - height / 2, height=height, rx=2, class_=role.state)
            labels = ("leader?",) if role.is_inferred and role.state == "leader" else _ROLE_LABELS[role.state]
            yield from _label_bar(labels, extent, f"on-{role.state}", y=middle + 4)
    for fault, extent in _clip_faults(row, axis):
        if fault.condition in IN_ROW:
            yield _draw_rectangle(extent, y=middle - BAR_PX / 2, height=BAR_PX, rx=2, class_=f"node-{fault.condition}")
            yield from _label_bar([label_condition(fault.condition)], extent, "note", y=middle + 4)
    for mark in row.marks:
        if mark.form == "deleted" and axis.times[0] <= mark.time_ns <= axis.times[-1]:
            yield _draw_deletion(mark, axis)


def _draw_deletion(mark: LogMark, axis: Axis) -> Markup:
    text = f"−{format_number(mark.count)}" if mark.count else "deleted"
    x = _position(axis, mark.time_ns)
    if x > 0.8:  # near the right edge, the text goes to the left of its position
        return element("text", text, x=format_share(x), dx=-5, y=13, class_="lost end")
    return element("text", text, x=format_share(x), dx=5, y=13, class_="lost")


def _select_faults(counterexample: Counterexample, nodes: Sequence[NodeRow], axis: Axis) -> list[_DrawnFault]:
    """Select the first few faults on these nodes, and each that is a step and has no bar in a node's row."""
    by_id: dict[str, _DrawnFault] = {}
    for row in nodes:
        for fault, extent in _clip_faults(row, axis):
            if fault.condition not in IN_ROW:
                drawn = by_id.setdefault(fault.fault, _DrawnFault(label_condition(fault.condition), extent, nodes=[]))
                drawn.nodes.append(row.service or row.node)
    for fault in list_other_faults(counterexample, nodes):
        if visible := _clip(axis, fault.start_ns, fault.stop_ns):
            by_id[fault.fault] = _DrawnFault(label_condition(fault.condition), visible, nodes=[])
    kept = {*list(by_id)[:FAULT_ROWS_MAX], *(step.fault for step in counterexample.moments)}
    return [drawn for fault_id, drawn in by_id.items() if fault_id in kept]


def _draw_fault(fault: _DrawnFault) -> Iterator[Markup]:
    yield _draw_top_border()
    yield _draw_rectangle(fault.extent, y=5, height=FAULT_ROW_PX - 9, rx=2, class_="fault")
    long_label = " ".join([*fault.nodes, fault.condition])
    yield from _label_bar([long_label, fault.condition], fault.extent, "note ink", y=15)


# ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────────


class _LabelSpot(NamedTuple):
    """Where the label of an operation goes."""

    extent: _Extent
    is_below: bool
    is_right_aligned: bool
    needs_wide_screen: bool

    def collides_with(self, other: _LabelSpot) -> bool:
        is_apart = self.extent.right < other.extent.left or self.extent.left > other.extent.right
        return self.is_below == other.is_below and not is_apart


def _measure_operation(operation: CounterexampleOperation, axis: Axis, timed: bool) -> _Extent:
    """Compute the extent of an operation. Without a response, it reaches the right edge."""
    start, stop = find_span(operation, timed)
    left = _position(axis, start)
    if stop is None:
        return _Extent(left, max(1.0, left + BAR_SHARE_MIN))
    return _Extent(left, max(_position(axis, stop), left + BAR_SHARE_MIN))


def _split_into_rows(
    operations: Sequence[CounterexampleOperation], axis: Axis, timed: bool
) -> list[Sequence[CounterexampleOperation]]:
    """Keep the operations of a client in one row, unless that hides a bar or a label."""
    bars = [_measure_operation(operation, axis, timed) for operation in operations]
    are_apart = all(first.right <= then.left for first, then in pairwise(bars))
    if are_apart and len(_place_labels(operations, axis, timed)) == len(operations):
        return [operations]
    return [[operation] for operation in operations]


def _label_operation(operation: CounterexampleOperation) -> str:
    return shorten_label(f"{operation.name}: {operation.text}" if operation.name else operation.text)


def _place_labels(operations: Sequence[CounterexampleOperation], axis: Axis, timed: bool) -> dict[int, _LabelSpot]:
    """Return the spots of the labels that fit, by operation. The decisive one has the first choice."""
    spots: dict[int, _LabelSpot] = {}
    for operation in sorted(operations, key=lambda operation: not operation.decisive):
        bar = _measure_operation(operation, axis, timed)
        if spot := _find_label_spot(len(_label_operation(operation)), bar, list(spots.values())):
            spots[operation.index] = spot
    return spots


def _draw_operations(operations: Sequence[CounterexampleOperation], axis: Axis, timed: bool) -> Iterator[Markup]:
    """Draw one client's operations, each with a label above or below it if there is room."""
    top = (CLIENT_ROW_PX - BAR_PX) // 2 + 2
    yield _draw_top_border()
    spots = _place_labels(operations, axis, timed)
    for operation in operations:
        bar = _measure_operation(operation, axis, timed)
        status = "info" if operation.status == "running" else operation.status
        classes = join_classes("op", status, bad=operation.decisive)
        yield _draw_rectangle(bar, y=top, height=BAR_PX, rx=2, class_=classes, data_n=operation.moment)

        if spot := spots.get(operation.index):
            text = _label_operation(operation)
            x = bar.right if spot.is_right_aligned else bar.left
            y = top + BAR_PX + 13 if spot.is_below else top - 5
            classes = join_classes(
                "say", bad=operation.decisive, end=spot.is_right_aligned, wide=spot.needs_wide_screen
            )
            yield element("text", text, x=format_share(x), y=y, class_=classes, data_n=operation.moment)


def _find_label_spot(letters: int, bar: _Extent, taken: Sequence[_LabelSpot]) -> _LabelSpot | None:
    """Find room for a label. Prefer a spot that fits a phone, then one above the bar, then one at its left end."""
    for needs_wide_screen, is_below, is_right_aligned in product((False, True), repeat=3):
        screen_px = WIDE_PX if needs_wide_screen else NARROW_PX
        length = letters * LETTER_PX / screen_px
        extent = _Extent(bar.right - length, bar.right) if is_right_aligned else _Extent(bar.left, bar.left + length)
        spot = _LabelSpot(extent, is_below, is_right_aligned, needs_wide_screen)
        is_inside = extent.left >= -0.01 and extent.right <= 1 + BAR_SHARE_MIN
        if is_inside and not any(spot.collides_with(other) for other in taken):
            return spot
    return None


def _draw_connectors(
    operations: Sequence[CounterexampleOperation],
    axis: Axis,
    timed: bool,
    operation_tops: dict[int, int],
    node_tops: dict[str, int],
) -> Iterator[Markup]:
    """Draw a line from each operation to the node that served it."""
    for operation in operations:
        if operation.node not in node_tops:
            continue
        bar = _measure_operation(operation, axis, timed)
        x = format_share((bar.left + bar.right) / 2)
        client_y = operation_tops[operation.index] + CLIENT_ROW_PX // 2
        node_y = node_tops[operation.node] + NODE_ROW_PX // 2
        top, bottom = sorted((client_y, node_y))
        yield element("line", x1=x, x2=x, y1=top, y2=bottom, class_="wire", data_n=operation.moment)
