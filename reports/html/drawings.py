"""Small pictures of the page that need no script: levels of consistency, cycles of transactions, bars over time."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from markupsafe import Markup

from splitbrain.harness.history import Operations
from splitbrain.harness.history.result import FaultProof
from splitbrain.harness.history.verdict import Anomaly
from splitbrain.reports.html.svg import element, group
from splitbrain.reports.levels import IMPLIED, LatticeLevel, LevelState
from splitbrain.reports.rows import find_rows, list_dependencies
from splitbrain.reports.story.calls import READS, ClientCall, describe_transaction_step, normalize_steps, read_call
from splitbrain.reports.text import format_moment, format_name, sanitize

SIGNS: Final = {"held": "✓", "broken": "✗", "unknown": "?"}
WIDTH = 656
GAP_X = 12
GAP_Y = 16
LINE = 46
WORDS: Final = {
    "wr": ("saw it", "{target} read what {source} wrote"),
    "ww": ("wrote after it", "{target}’s value follows {source}’s"),
    "rw": ("missed it", "{source} did not see what {target} wrote"),
    "so": ("same client, then", "one client ran {source} before {target}"),
    "rt": ("had ended before", "order in real time"),
    "cm": ("another saw both", "a third transaction had to see {source}, and yet read what {target} wrote"),
}
"""The label and the explanation of each kind of dependency."""
TRANSACTIONS_MAX = 16
STEPS_MAX = 4


# ── levels ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def draw_levels(levels: Sequence[LatticeLevel], states: Mapping[str, LevelState]) -> Markup:
    """A box for each level, and lines to those that it implies."""
    columns = 1 + max(level.column for level in levels)
    box_width = (WIDTH - GAP_X * (columns - 1)) // columns
    positions = {level.name: (level.column * (box_width + GAP_X), level.row * (LINE + GAP_Y)) for level in levels}
    lines = []
    boxes = []
    for level in levels:
        x, y = positions[level.name]
        for weaker in level.implies:
            left, top = positions[weaker]
            if top == y:  # beside it
                start, end = (x, left + box_width) if left < x else (x + box_width, left)
                lines.append(element("path", d=f"M{start} {y + LINE // 2}H{end}"))
            else:
                middle = top - GAP_Y // 2
                lines.append(
                    element("path", d=f"M{x + box_width // 2} {y + LINE}V{middle}H{left + box_width // 2}V{top}")
                )
        state, note = states[level.name]
        first = " first" if state == "broken" and note != IMPLIED else ""
        parts = [
            element("title", f"{level.title}: {level.meaning}"),
            element("rect", x=x, y=y, width=box_width, height=LINE, rx=6),
            element("text", SIGNS[state], x=x + 10, y=y + 19, class_="sign"),
            element("text", level.title, x=x + 26, y=y + 19),
            element("text", note, x=x + 26, y=y + 35, class_="note"),
        ]
        boxes.append(group(parts, class_=state + first))
    height = max(y for _, y in positions.values()) + LINE
    return element(
        "svg", Markup("").join([*lines, *boxes]), viewBox=f"-1 -1 {WIDTH + 2} {height + 2}", aria_hidden="true"
    )


# ── cycles ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class CycleDrawing:
    """A dependency cycle, drawn for a wide and a narrow screen, with the legend of its arrows."""

    wide: Markup
    narrow: Markup
    kinds: tuple[tuple[str, str, str], ...]


def draw_cycle(anomaly: Anomaly, operations: Operations) -> CycleDrawing | None:
    """The cycle that an anomaly's certificate names; None when it names none, or one that is too long to draw."""
    edges = list_dependencies(anomaly)
    around = [edge[0] for edge in edges]
    rows = {int(operations.invoke[row]): row for row in find_rows(operations, around)}
    closed = all(edge[1] == after for edge, after in zip(edges, [*around[1:], *around[:1]], strict=True))
    if not closed or len(rows) != len(edges) or not 2 <= len(edges) <= TRANSACTIONS_MAX:
        return None
    names = {index: f"T{number}" for number, index in enumerate(sorted(rows), 1)}
    start = around.index(min(around))
    edges = edges[start:] + edges[:start]
    steps = {index: _steps_of(read_call(operations, row)) for index, row in rows.items()}
    ends = [_ends_of(edge, steps[edge[0]], steps[edge[1]]) for edge in edges]
    boxes = [
        _Box.of(
            read_call(operations, rows[edge[0]]), names[edge[0]], steps[edge[0]], (ends[number][0], ends[number - 1][1])
        )
        for number, edge in enumerate(edges)
    ]
    kinds = {edge[2]: WORDS.get(edge[2], (sanitize(str(edge[2]), 12), "")) for edge in edges}
    return CycleDrawing(
        _draw_ring(boxes, edges, 640, 220),
        _draw_ring(boxes, edges, 340, 130),
        tuple((kind, words, meaning.format(source="T1", target="T2")) for kind, (words, meaning) in kinds.items()),
    )


def json_key(key: Any) -> str:
    """Format a key as text, for comparison."""
    return "" if key is None else format_name(key, 60)


def _steps_of(call: ClientCall) -> list[list[Any]]:
    return normalize_steps(call.result if call.status == "ok" and isinstance(call.result, list) else call.argument)


def _ends_of(edge: Any, source: Sequence[list[Any]], target: Sequence[list[Any]]) -> tuple[int | None, int | None]:
    """Return the indices of the steps that an edge connects; None if it connects whole transactions."""
    kind = edge[2]
    key = json_key(edge[3])
    if kind not in {"wr", "ww", "rw"}:
        return None, None

    def places(steps: Sequence[list[Any]], letter: str) -> list[int]:
        return [
            at
            for at, (f, step_key, _) in enumerate(steps)
            if json_key(step_key) == key and (f in READS) == (letter == "r")
        ]

    source_steps = places(source, kind[0])
    target_steps = places(target, kind[1])
    if kind == "wr":  # the write whose value was read
        for at in reversed(source_steps):
            value = source[at][2]
            for other in target_steps:
                read_value = target[other][2]
                if value == read_value or (isinstance(read_value, list) and value in read_value):
                    return at, other
    return (source_steps[0] if kind == "rw" else source_steps[-1]) if source_steps else None, target_steps[
        0
    ] if target_steps else None


@dataclass(frozen=True)
class _Box:
    """One transaction: its name, who did it when, its steps, and the index by which the timeline finds it.

    Attributes:
        leaves, enters: the indices in `steps` of the outgoing and the incoming arrow; -1 is the title line.
    """

    name: str
    note: str
    steps: tuple[str, ...]
    index: int
    leaves: int
    enters: int

    @property
    def height(self) -> int:
        return 38 + 18 * len(self.steps)

    @classmethod
    def of(cls, call: ClientCall, name: str, steps: Sequence[list[Any]], ends: tuple[int | None, int | None]) -> _Box:
        """Build a transaction's box. If it has too many steps, those with arrows come first, then the earliest."""
        shown = sorted(sorted(range(len(steps)), key=lambda at: at not in ends)[:STEPS_MAX])
        texts = [describe_transaction_step(steps[at]) for at in shown]
        if len(steps) > len(texts):
            texts.append(f"and {len(steps) - len(texts)} more")
        note = call.client + (f" on {call.node}" if call.node else "")
        if call.start_ns is not None:
            note += f", {format_moment(call.start_ns, 1_000_000)}"
        leaves, enters = (-1 if end is None else shown.index(end) for end in ends)
        return cls(name, note, tuple(texts), call.index, leaves, enters)


def _draw_ring(boxes: Sequence[_Box], edges: Sequence[Any], width: int, box_width: int) -> Markup:
    """The transactions in two columns, so that each arrow leads to a neighbour: down on the right, up on the left."""
    half = (len(boxes) + 1) // 2
    right = range(1, half + 1)
    left = [0, *range(len(boxes) - 1, half, -1)]
    positions: dict[int, tuple[int, int]] = {}
    row_height = max(item.height for item in boxes) + 34
    for x, column in ((1, left), (width - box_width - 1, right)):
        offset = (max(len(left), len(right)) - len(column)) * row_height // 2
        for number, index in enumerate(column):
            if index < len(boxes):
                positions[index] = (x, offset + number * row_height + 1)
    parts: list[Markup] = []
    for number, (_, _, kind, key) in enumerate(edges):
        parts += _draw_arrow(
            positions, boxes, number, (number + 1) % len(boxes), WORDS.get(kind, (str(kind), ""))[0], key, box_width
        )
    for number, item in enumerate(boxes):
        x, y = positions[number]
        texts = [
            element("rect", x=x, y=y, width=box_width, height=item.height, rx=8),
            element("text", item.name, x=x + 12, y=y + 22, class_="name"),
            element("text", item.note, x=x + box_width - 12, y=y + 22, class_="note end"),
            *(
                element("text", cut(text, (box_width - 22) // 7), x=x + 12, y=y + 44 + 18 * line, class_="step")
                for line, text in enumerate(item.steps)
            ),
        ]
        parts.append(element("a", group(texts), href=f"#op={item.index}", tabindex=-1))
    height = max(y + boxes[number].height for number, (_, y) in positions.items()) + 2
    return element("svg", Markup("").join(parts), viewBox=f"0 0 {width} {height}", aria_hidden="true")


def cut(text: str, letters: int) -> str:
    """Shorten text to this many characters, ending with an ellipsis."""
    return text if len(text) <= letters else f"{text[: letters - 1]}…"


def _draw_arrow(
    positions: Mapping[int, tuple[int, int]],
    boxes: Sequence[_Box],
    start: int,
    end: int,
    words: str,
    key: Any,
    box_width: int,
) -> Iterator[Markup]:
    """Draw a labelled arrow from a step of one transaction to a step of the next."""
    (x, y), (to_x, to_y) = positions[start], positions[end]
    label = words if key is None else f"{words}: {format_name(key, 10)}"
    y = y + _line_y(boxes[start].leaves)
    to_y = to_y + _line_y(boxes[end].enters)
    if x == to_x:  # same column: route the arrow along the side that faces the other column
        side, direction = (x + box_width, 1) if x < box_width else (x, -1)
        path = f"M{side} {y}H{side + (10 + start % 2 * 7) * direction}V{to_y}H{side + 2 * direction}"
        yield element("path", d=path, marker_end="url(#arrow)")
        lower = max(positions[start][1], positions[end][1])
        yield element("text", label, x=side - 4 * direction, y=lower - 13, class_="end" if direction > 0 else None)
        return
    tail, tip = (x + box_width, to_x - 2) if x < to_x else (x, to_x + box_width + 2)
    yield element("path", d=f"M{tail} {y}L{tip} {to_y}", marker_end="url(#arrow)")
    # Crossing arrows are furthest apart at the left. Label a rightward arrow above, a leftward one below.
    rise = max(0, y - to_y) * 70 // abs(tip - tail)
    yield element("text", label, x=min(tail, tip) + 8, y=y - 6 - rise if x < to_x else to_y + 16 + rise)


def _line_y(line: int) -> int:
    """The middle of a line of a box, from its top."""
    return 40 + 18 * line if line >= 0 else 18


# ── when ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def draw_density(density: Sequence[int], faults: Sequence[FaultProof], end_ns: int) -> Markup:
    """Draw a histogram of anomalies over the run, with the faults shaded behind it.

    Args:
        density: The number of anomalies in each hundredth of the run; empty if times are unknown.
        faults: The faults of the run.
        end_ns: The length of the run.
    """
    if not density or end_ns <= 0:
        return Markup("")
    peak = max(density)
    shaded = "".join(
        f"M{100 * fault.start_ns / end_ns:.2f} 0H{100 * min(fault.stop_ns or end_ns, end_ns) / end_ns:.2f}V28"
        f"H{100 * fault.start_ns / end_ns:.2f}z"
        for fault in faults[:200]
    )
    bars = "".join(
        f"M{index} 28v-{max(5, 28 * count / peak):.1f}h.6V28z" for index, count in enumerate(density) if count
    )
    parts = [element("path", d=shaded, class_="fault"), element("path", d=bars, class_="bars")]
    return element("svg", Markup("").join(parts), viewBox="0 0 100 28", preserveAspectRatio="none", aria_hidden="true")
