"""Draws small diagrams as inline SVG: consistency models, dependency cycles, and anomalies over time.

All coordinates are in the units of each picture's `viewBox`, which are about a pixel.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from markupsafe import Markup

from splitbrain.history import Operations
from splitbrain.reports.counterexample.calls import (
    KEY_READS,
    ClientCall,
    describe_micro_op,
    normalize_micro_ops,
    read_call,
)
from splitbrain.reports.html.svg import element, group, join_classes
from splitbrain.reports.levels import BOXES, Box
from splitbrain.reports.rows import CertifiedDependency, find_rows, list_dependencies
from splitbrain.reports.text import format_name, format_time, sanitize
from splitbrain.verdicts.hierarchy import Lattice
from splitbrain.verdicts.result import FaultEvidence
from splitbrain.verdicts.states import IMPLIED, LevelState
from splitbrain.verdicts.verdict import Anomaly

SYMBOLS: Final = {"held": "✓", "broken": "✗", "unknown": "?"}


class _Point(NamedTuple):
    x: int
    y: int


def _make_svg(parts: Sequence[Markup], view_box: str, **attributes: object) -> Markup:
    return element("svg", Markup("").join(parts), viewBox=view_box, **attributes, aria_hidden="true")


# ── levels ───────────────────────────────────────────────────────────────────────────────────────────────────────────

LATTICE_WIDTH: Final = 656
LEVEL_HEIGHT: Final = 46
GAP_X: Final = 12
GAP_Y: Final = 16


def draw_levels(levels: Lattice, states: Mapping[str, LevelState]) -> Markup:
    """Draw a box for each level, and lines to those that it implies."""
    columns = 1 + max(BOXES[level].column for level in levels)
    box_width = (LATTICE_WIDTH - GAP_X * (columns - 1)) // columns
    corners = {
        level: _Point(x=BOXES[level].column * (box_width + GAP_X), y=BOXES[level].row * (LEVEL_HEIGHT + GAP_Y))
        for level in levels
    }
    lines = []
    boxes = []
    for level in levels:
        corner = corners[level]
        lines += [_connect_levels(corner, corners[weaker], box_width) for weaker in levels[level]]
        boxes.append(_draw_level(BOXES[level], states[level], corner, box_width))
    height = max(corner.y for corner in corners.values()) + LEVEL_HEIGHT
    return _make_svg(lines + boxes, f"-1 -1 {LATTICE_WIDTH + 2} {height + 2}")


def _connect_levels(stronger: _Point, weaker: _Point, box_width: int) -> Markup:
    """Draw a line between two boxes, given their top left corners. The weaker one is beside the other, or below it."""
    if weaker.y == stronger.y:
        y = stronger.y + LEVEL_HEIGHT // 2
        if weaker.x < stronger.x:
            return element("path", d=f"M{stronger.x} {y}H{weaker.x + box_width}")
        return element("path", d=f"M{stronger.x + box_width} {y}H{weaker.x}")
    start_x = stronger.x + box_width // 2
    end_x = weaker.x + box_width // 2
    turn_y = weaker.y - GAP_Y // 2
    return element("path", d=f"M{start_x} {stronger.y + LEVEL_HEIGHT}V{turn_y}H{end_x}V{weaker.y}")


def _draw_level(box: Box, known: LevelState, corner: _Point, box_width: int) -> Markup:
    x, y = corner
    parts = [
        element("title", f"{box.title}: {box.meaning}"),
        element("rect", x=x, y=y, width=box_width, height=LEVEL_HEIGHT, rx=6),
        element("text", SYMBOLS[known.state], x=x + 10, y=y + 19, class_="sign"),
        element("text", box.title, x=x + 26, y=y + 19),
        element("text", known.note, x=x + 26, y=y + 35, class_="note"),
    ]
    is_directly_violated = known.state == "broken" and known.note != IMPLIED
    return group(parts, class_=join_classes(known.state, first=is_directly_violated))


# ── cycles ───────────────────────────────────────────────────────────────────────────────────────────────────────────

TRANSACTIONS_MAX: Final = 16
MICRO_OPS_MAX: Final = 4
MICRO_OP_HEIGHT: Final = 18
LETTER_WIDTH: Final = 7
_ARROW_LABELS: Final = {  # by the kind of dependency: the arrow's label, and its explanation
    "wr": ("write-read", "T2 read what T1 wrote"),
    "ww": ("write-write", "T2’s value follows T1’s"),
    "rw": ("read-write", "T1 did not see what T2 wrote"),
    "so": ("session order", "one client ran T1 before T2"),
    "rt": ("real-time order", "T1 completed before T2 began"),
    "cm": ("another saw both", "a third transaction had to see T1, and yet read what T2 wrote"),
}

MicroOps = Sequence[list[Any]]
"""The micro-operations of a transaction, each as [function, key, value]."""


@dataclass(frozen=True)
class CycleDrawing:
    """A dependency cycle, drawn for a wide and a narrow screen. `kinds` is its legend: (kind, label, explanation)."""

    wide: Markup
    narrow: Markup
    kinds: tuple[tuple[str, str, str], ...]


class _ArrowEnds(NamedTuple):
    """The positions of the two micro-operations that a dependency connects; None means the whole transaction."""

    source_micro_op: int | None
    target_micro_op: int | None


@dataclass(frozen=True)
class _TransactionBox:
    """One transaction of a cycle.

    Attributes:
        note: Who ran it, where and when.
        index: Its invocation, by which the timeline finds it.
        outgoing_line, incoming_line: Where in `lines` its two arrows attach; None for the title.
    """

    name: str
    note: str
    lines: tuple[str, ...]
    index: int
    outgoing_line: int | None
    incoming_line: int | None

    @property
    def height(self) -> int:
        return 38 + MICRO_OP_HEIGHT * len(self.lines)


def draw_cycle(anomaly: Anomaly, operations: Operations) -> CycleDrawing | None:
    """Draw the cycle that an anomaly's certificate names; None if it names none, or one that is too long to draw."""
    edges = list_dependencies(anomaly)
    if not 2 <= len(edges) <= TRANSACTIONS_MAX:
        return None
    sources = [edge.source for edge in edges]
    is_closed = [edge.target for edge in edges] == [*sources[1:], sources[0]]
    rows = find_rows(operations, sources)
    if not is_closed or len(rows) != len(edges):
        return None
    calls = {int(operations.invoke[row]): read_call(operations, row) for row in rows}
    names = {index: f"T{number}" for number, index in enumerate(sorted(calls), 1)}

    # Begin with T1. Edge i then leaves box i, and edge i - 1 enters it.
    first = sources.index(min(sources))
    edges = edges[first:] + edges[:first]
    ends = [
        _find_arrow_ends(edge, _list_micro_ops(calls[edge.source]), _list_micro_ops(calls[edge.target]))
        for edge in edges
    ]
    boxes = [
        _make_box(
            calls[edge.source], names[edge.source], ends[position].source_micro_op, ends[position - 1].target_micro_op
        )
        for position, edge in enumerate(edges)
    ]
    legend = []
    for kind in dict.fromkeys(edge.kind for edge in edges):
        label, explanation = _ARROW_LABELS.get(kind, (sanitize(str(kind), limit=12), ""))
        legend.append((kind, label, explanation))
    return CycleDrawing(
        wide=_draw_ring(boxes, edges, width=640, box_width=220),
        narrow=_draw_ring(boxes, edges, width=340, box_width=130),
        kinds=tuple(legend),
    )


def _list_micro_ops(call: ClientCall) -> MicroOps:
    has_results = call.status == "ok" and isinstance(call.result, list)
    return normalize_micro_ops(call.result if has_results else call.argument)


def _find_arrow_ends(edge: CertifiedDependency, source: MicroOps, target: MicroOps) -> _ArrowEnds:
    if edge.kind not in {"wr", "ww", "rw"}:
        return _ArrowEnds(None, None)
    source_steps = _find_micro_ops(source, edge.key, reads=edge.kind == "rw")
    target_steps = _find_micro_ops(target, edge.key, reads=edge.kind == "wr")
    if edge.kind == "wr":  # connect the last write whose value was read with that read
        for write in reversed(source_steps):
            _, _, value = source[write]
            for read in target_steps:
                _, _, read_value = target[read]
                if value == read_value or (isinstance(read_value, list) and value in read_value):
                    return _ArrowEnds(write, read)
    # Otherwise, connect the source's first read, or its last write, with the target's first access to the key.
    choose_source = min if edge.kind == "rw" else max
    return _ArrowEnds(choose_source(source_steps, default=None), min(target_steps, default=None))


def _find_micro_ops(micro_ops: MicroOps, key: Any, *, reads: bool) -> list[int]:
    """Return the positions of the reads of a key, or else of its writes."""
    positions = []
    for position, (f, micro_op_key, _) in enumerate(micro_ops):
        if _key_as_text(micro_op_key) == _key_as_text(key) and (f in KEY_READS) == reads:
            positions.append(position)
    return positions


def _key_as_text(key: Any) -> str:
    """Keys are compared as text, so that 1 and "1" are the same."""
    return "" if key is None else format_name(key, 60)


def _make_box(
    call: ClientCall, name: str, outgoing_micro_op: int | None, incoming_micro_op: int | None
) -> _TransactionBox:
    micro_ops = _list_micro_ops(call)
    # If there are too many micro-operations, keep those with arrows, and then the earliest.
    by_importance = sorted(
        range(len(micro_ops)), key=lambda position: position not in (outgoing_micro_op, incoming_micro_op)
    )
    shown = sorted(by_importance[:MICRO_OPS_MAX])
    lines = [describe_micro_op(micro_ops[position]) for position in shown]
    if len(micro_ops) > len(shown):
        lines.append(f"and {len(micro_ops) - len(shown)} more")
    note = call.client
    if call.node:
        note += f" on {call.node}"
    if call.start_ns is not None:
        note += f", {format_time(call.start_ns, step_ns=1_000_000)}"
    return _TransactionBox(
        name=name,
        note=note,
        lines=tuple(lines),
        index=call.index,
        outgoing_line=None if outgoing_micro_op is None else shown.index(outgoing_micro_op),
        incoming_line=None if incoming_micro_op is None else shown.index(incoming_micro_op),
    )


def _draw_ring(
    boxes: Sequence[_TransactionBox], edges: Sequence[CertifiedDependency], width: int, box_width: int
) -> Markup:
    corners = _place_boxes(boxes, width, box_width)
    parts: list[Markup] = []
    for position, edge in enumerate(edges):
        parts += _draw_arrow(edge, position, boxes, corners, box_width)
    for position, box in enumerate(boxes):
        parts.append(_draw_box(box, corners[position], box_width))
    height = max(corners[position].y + box.height for position, box in enumerate(boxes)) + 2
    return _make_svg(parts, f"0 0 {width} {height}")


def _place_boxes(boxes: Sequence[_TransactionBox], width: int, box_width: int) -> dict[int, _Point]:
    """Return the top left corner of each box, by its position in the cycle.

    The boxes go clockwise in two columns, so that each arrow leads to a neighbour. With six boxes:

        0   1
        5   2
        4   3
    """
    half = (len(boxes) + 1) // 2
    right_column = list(range(1, half + 1))
    left_column = [0, *range(len(boxes) - 1, half, -1)]
    row_count = max(len(left_column), len(right_column))
    row_height = max(box.height for box in boxes) + 34  # with room for a label
    corners = {}
    for x, column in ((1, left_column), (width - box_width - 1, right_column)):
        top = 1 + (row_count - len(column)) * row_height // 2  # centres the shorter column
        for row, position in enumerate(column):
            corners[position] = _Point(x, top + row * row_height)
    return corners


def _draw_box(box: _TransactionBox, corner: _Point, width: int) -> Markup:
    x, y = corner
    parts = [
        element("rect", x=x, y=y, width=width, height=box.height, rx=8),
        element("text", box.name, x=x + 12, y=y + 22, class_="name"),
        element("text", box.note, x=x + width - 12, y=y + 22, class_="note end"),
    ]
    letters_max = (width - 22) // LETTER_WIDTH
    for number, line in enumerate(box.lines):
        text = line if len(line) <= letters_max else f"{line[: letters_max - 1]}…"
        parts.append(element("text", text, x=x + 12, y=y + 44 + MICRO_OP_HEIGHT * number, class_="step"))
    return element("a", group(parts), href=f"#op={box.index}", tabindex=-1)


def _draw_arrow(
    edge: CertifiedDependency,
    position: int,
    boxes: Sequence[_TransactionBox],
    corners: Mapping[int, _Point],
    box_width: int,
) -> Iterator[Markup]:
    """Draw a labelled arrow from a micro-operation of the transaction at this position to one of the next."""
    next_position = (position + 1) % len(boxes)
    source = corners[position]
    target = corners[next_position]
    tail_y = source.y + _find_line_middle(boxes[position].outgoing_line)
    tip_y = target.y + _find_line_middle(boxes[next_position].incoming_line)
    label, _ = _ARROW_LABELS.get(edge.kind, (str(edge.kind), ""))
    if edge.key is not None:
        label += f": {format_name(edge.key, 10)}"

    if source.x == target.x:
        # Within a column, the arrow runs along the side that faces the other column.
        is_left_column = source.x < box_width
        side_x = source.x + box_width if is_left_column else source.x
        outwards = 1 if is_left_column else -1
        distance = 17 if position % 2 else 10  # so that consecutive arrows don't overlap
        path = f"M{side_x} {tail_y}H{side_x + distance * outwards}V{tip_y}H{side_x + 2 * outwards}"
        alignment = "end" if is_left_column else None
        yield element("path", d=path, marker_end="url(#arrow)")
        yield element("text", label, x=side_x - 4 * outwards, y=max(source.y, target.y) - 13, class_=alignment)
        return

    is_rightward = source.x < target.x
    tail_x = source.x + box_width if is_rightward else source.x
    tip_x = target.x - 2 if is_rightward else target.x + box_width + 2
    # Crossing arrows are furthest apart at the left. Label a rightward arrow above, a leftward one below.
    rise = max(0, tail_y - tip_y) * 70 // abs(tip_x - tail_x)  # along 70 units, about the length of a label
    label_y = tail_y - 6 - rise if is_rightward else tip_y + 16 + rise
    yield element("path", d=f"M{tail_x} {tail_y}L{tip_x} {tip_y}", marker_end="url(#arrow)")
    yield element("text", label, x=min(tail_x, tip_x) + 8, y=label_y)


def _find_line_middle(line: int | None) -> int:
    """Return how far the middle of a line, or of the title for None, is below the top of its box."""
    return 18 if line is None else 40 + MICRO_OP_HEIGHT * line


# ── anomalies over time ──────────────────────────────────────────────────────────────────────────────────────────────

DENSITY_HEIGHT: Final = 28
BAR_HEIGHT_MIN: Final = 5


def draw_density(density: Sequence[int], faults: Sequence[FaultEvidence], end_ns: int) -> Markup:
    """Draw a histogram of anomalies over a run that ends at `end_ns`, with its faults shaded behind it.

    Args:
        density: The number of anomalies in each hundredth of the run; empty if times are unknown.
    """
    if not density or end_ns <= 0:
        return Markup("")
    shading = ""
    for fault in faults:
        left = 100 * fault.start_ns / end_ns
        right = 100 * min(fault.stop_ns or end_ns, end_ns) / end_ns
        shading += f"M{left:.2f} 0H{right:.2f}V{DENSITY_HEIGHT}H{left:.2f}z"
    peak = max(density)
    bars = ""
    for x, count in enumerate(density):
        if count:
            height = max(BAR_HEIGHT_MIN, DENSITY_HEIGHT * count / peak)
            bars += f"M{x} {DENSITY_HEIGHT}v-{height:.1f}h.6V{DENSITY_HEIGHT}z"
    parts = [element("path", d=shading, class_="fault"), element("path", d=bars, class_="bars")]
    return _make_svg(parts, f"0 0 100 {DENSITY_HEIGHT}", preserveAspectRatio="none")
