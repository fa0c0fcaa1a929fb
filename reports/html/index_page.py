"""`store/index.html`: all runs of a store. What needs a look comes first, then trends, then configurations × faults.

A row of the table is one configuration under one fault in one night; its runs are links. The newest rows are plain
HTML, so the page says its piece without script; the others are data that the script shows when asked.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime
from statistics import median
from typing import Any, Final
from urllib.parse import quote

from markupsafe import Markup

from splitbrain.harness.archive.record import DECIDED, Record
from splitbrain.harness.archive.triage import STATES, URGENT, Triage, TriagedFinding
from splitbrain.reports.html.shell import render_page
from splitbrain.reports.html.svg import element, group
from splitbrain.reports.night import format_frequency
from splitbrain.reports.text import format_count, format_json, sanitize

NEEDS_MAX: Final = 4
GRID_ROWS: Final = 40
FIRST_ROWS: Final = 30
WEEK: Final = 7
BAR = 10
HEIGHT = 100
"""Width and height in the coordinates of the charts."""
STATE_LABELS: Final[dict[str, str]] = {"valid": "Valid", **{state: state.capitalize() for state in STATES}}
SIGNS: Final = {"new": "● ", "open": "○ ", "flaky": "◐ "}
"""In front of a cell's figure, so that its state does not depend on colour."""
Combination = tuple[str, str]


def render_index(triage: Triage, *, store: str, token: str = "", summary: str = "") -> bytes:
    """The page.

    Args:
        triage: The store's runs and the states of their findings.
        store: The directory, as the commands on the page name it.
        token: Lets the page mark findings on the server that it comes from; "" for a page that is a file.
        summary: The page of the last night, relative to the store; "" without one.
    """
    table = _RunGrid(triage)
    urgent = triage.of(*URGENT)
    rows = table.rows()
    days = {night: format_night(night) for night in sorted({row["night"] for row in rows})}
    counts = Counter(row["state"] for row in rows)
    return render_page(
        "index.html",
        ["index"],
        connects=bool(token),
        runs=sum(record.runs for record in triage.records),
        nights=triage.nights,
        days=[format_night(night) for night in triage.nights],
        urgent=len(urgent),
        needs=[describe_finding(finding) for finding in urgent[:NEEDS_MAX]],
        more=[describe_finding(finding) for finding in urgent[NEEDS_MAX:]],
        notes=list(_notes(triage)),
        violations=_draw_violations(table),
        outages=_draw_outages(triage),
        states=[(state, STATE_LABELS[state], counts[state]) for state in (*STATES, "valid") if counts[state]],
        total=len(rows),
        faults=table.faults,
        grid=table.grid(),
        hidden=max(0, len(table.configurations) - GRID_ROWS),
        rows=rows[:FIRST_ROWS],
        words=STATE_LABELS,
        store=store,
        token=token,
        summary=summary,
        older=sum(record.runs for record in triage.older),
        data=_escaped({"rows": rows, "days": days, "words": STATE_LABELS}),
    )


def describe_finding(finding: TriagedFinding) -> dict[str, Any]:
    """A finding for a list: what, where, how often, since when, and the run that shows it."""
    share = f"{finding.failed} of {finding.runs} runs" if finding.anomaly else sanitize(finding.why, 200)
    if finding.state == "flaky":
        share = format_frequency(finding)
    since = "since last night" if finding.state == "new" else f"since {format_night(finding.since)}"
    where = " · ".join(filter(None, (finding.configuration.key, finding.fault, share, since)))
    return {
        "id": finding.id,
        "state": finding.state,
        "word": finding.word.capitalize(),
        "headline": sanitize(finding.headline, 200),
        "where": sanitize(where, 600),
        "link": link_to_run(finding.example),
        "anomaly": finding.anomaly,
    }


def link_to_run(record: Record) -> str:
    """The link to the run's page, relative to the store; "" once it was removed.

    A store may come from someone else. Quoting keeps a folder named `javascript:…` from becoming a scheme.
    """
    if not record.page:
        return ""
    return f"{quote(record.run)}/{quote(record.page, safe='#')}".lstrip("/")


def format_night(night: str) -> str:
    """ "18 Dec", or "18 Dec 14:30" for a later night of the same date."""
    return datetime.fromisoformat(night).strftime("%d %b %H:%M" if "T" in night else "%d %b").removeprefix("0")


def _notes(triage: Triage) -> Iterator[str]:
    """Where the picture has gaps."""
    if triage.missing:
        named = ", ".join(format_night(night) for night in triage.missing[-5:])
        yield f"No runs on {named}{' and before' if len(triage.missing) > 5 else ''}."
    if triage.dropped:
        configuration, fault = triage.dropped[0]
        more = f" and {format_count(len(triage.dropped) - 1, 'other combination')}" if len(triage.dropped) > 1 else ""
        yield f"The newest night tested less than the one before: {configuration} under {fault}{more} did not run."


class _RunGrid:
    """The runs by configuration, fault and night."""

    def __init__(self, triage: Triage) -> None:
        self.triage = triage
        self.states = {(*_combination(one), one.anomaly): one for one in triage.findings}
        self.cells: dict[Combination, dict[str, list[Record]]] = {}
        for record in triage.records:
            self.cells.setdefault(record.combination, {}).setdefault(record.date, []).append(record)
        kinds = Counter(fault for _, fault in self.cells)
        self.faults = [fault for fault, _ in sorted(kinds.items(), key=lambda item: (-item[1], item[0]))]
        worst: dict[str, int] = {}
        for (configuration, _), nights in self.cells.items():
            rank = min(_rank(self.state(records)) for records in nights.values())
            worst[configuration] = min(rank, worst.get(configuration, rank))
        self.configurations = sorted(worst, key=lambda name: (worst[name], name))

    def state(self, records: Sequence[Record]) -> str:
        """The state of a night's runs: that of their most urgent finding."""
        states = [
            self._state_of(record, found.anomaly) for record in records for found in record.findings if found.failed
        ]
        if states:
            return min(states, key=_rank)
        return "valid" if any(record.decided for record in records) else "untested"

    def _state_of(self, record: Record, anomaly: str) -> str:
        finding = self.states.get((*record.combination, anomaly))
        return finding.state if finding and record.date >= finding.since else "resolved"

    def rows(self) -> list[dict[str, Any]]:
        """A row for each configuration, fault and night, the newest first, then the most urgent."""
        rows = [
            self._row(combination, night, records)
            for combination, nights in self.cells.items()
            for night, records in nights.items()
        ]
        older: dict[tuple[Combination, str], list[Record]] = {}
        for record in self.triage.older:
            older.setdefault((record.combination, record.date), []).append(record)
        rows += [self._row(*key, records) for key, records in older.items()]
        rows.sort(key=lambda row: (_rank(row["state"]), row["where"], row["fault"]))
        return sorted(rows, key=lambda row: row["night"], reverse=True)

    def _row(self, combination: Combination, night: str, records: Sequence[Record]) -> dict[str, Any]:
        worst = min(records, key=lambda record: (not record.findings, record.outcome in DECIDED))
        outages = [record.unavailable_s for record in records if record.unavailable_s is not None]
        return {
            "night": night,
            "where": sanitize(combination[0], 300),
            "fault": sanitize(combination[1], 100),
            "state": self.state(records),
            "text": sanitize(worst.headline, 200),
            "runs": [
                [_name(record), _sign(record), link_to_run(record)]
                for record in sorted(records, key=lambda one: not one.findings)
            ],
            "out": round(max(outages), 2) if outages else None,
        }

    def grid(self) -> list[dict[str, Any]]:
        """Bars for each configuration and fault, the configurations with findings first."""
        return [
            {"name": sanitize(name, 300), "cells": [self._cell(name, fault) for fault in self.faults]}
            for name in self.configurations[:GRID_ROWS]
        ]

    def _cell(self, configuration: str, fault: str) -> dict[str, Any] | None:
        nights = self.cells.get((configuration, fault))
        if nights is None:
            return None
        bars: dict[str, str] = {}
        for place, night in enumerate(self.triage.nights):
            if records := nights.get(night):
                state = self.state(records)
                share = _failed(records) / max(1, sum(record.decided for record in records))
                height = 2 if state == "valid" else max(6, min(24, round(24 * share)) if state != "untested" else 12)
                bars[state] = f"{bars.get(state, '')}M{5 * place} {24 - height}h4v{height}h-4z"
        week = [record for night in self.triage.nights[-WEEK:] for record in nights.get(night, ())]
        failed = _failed(week)
        runs = sum(record.runs for record in week)
        newest = max(nights)
        return {
            "state": self.state(nights[newest]),
            "bars": group(element("path", d=path, class_=f"k-{state}") for state, path in bars.items()),
            "figure": f"{SIGNS.get(self.state(nights[newest]), '')}{failed}/{runs}" if failed else "",
            "title": f"{failed} of {format_count(runs, 'run')} failed in the last {WEEK} nights",
            "fault": fault,
        }


def _combination(finding: TriagedFinding) -> Combination:
    return finding.configuration.key, finding.fault


def _rank(state: str) -> int:
    return STATES.index(state) if state in STATES else len(STATES)


def _failed(records: Sequence[Record]) -> int:
    return sum(max((found.failed for found in record.findings), default=0) for record in records)


def _name(record: Record) -> str:
    return str(record.seed) if record.kind == "run" and record.seed is not None else f"{record.runs} × {record.kind}"


def _sign(record: Record) -> str:
    return "✗" if record.findings else "" if record.decided else "?"


def _draw_violations(table: _RunGrid) -> Markup:
    """A bar per night: how many runs failed, the known ones at the bottom, new ones on top."""
    nights = {night: Counter[str]() for night in table.triage.nights}
    for cell in table.cells.values():
        for night, records in cell.items():
            state = table.state(records)
            nights[night][state] += _failed(records) if state != "untested" else 0
    largest = max((sum(counts.values()) for counts in nights.values()), default=0) or 1
    bars = []
    for place, counts in enumerate(nights.values()):
        top = float(HEIGHT)
        for state in ("known", "resolved", "flaky", "open", "new"):
            height = HEIGHT * counts[state] / largest
            top -= height
            if height:
                shape = {"x": BAR * place + 1, "y": round(top, 1), "width": BAR - 2, "height": round(height, 1)}
                bars.append(element("rect", element("title", f"{counts[state]} {state}"), class_=f"k-{state}", **shape))
    return _chart(bars, len(nights), f"{largest}")


def _draw_outages(triage: Triage) -> Markup:
    """Two lines: the time without service in half of all runs, and in the slowest twentieth."""
    nights: dict[str, list[float]] = {night: [] for night in triage.nights}
    for record in triage.records:
        if record.unavailable_s is not None:
            nights[record.date].append(record.unavailable_s)
    known = [(place, sorted(values)) for place, values in enumerate(nights.values()) if values]
    if not known:
        return Markup("")
    slow = [(place, values[int(0.95 * (len(values) - 1))]) for place, values in known]
    half = [(place, median(values)) for place, values in known]
    largest = max(value for _, value in slow) or 1
    lines = []
    for name, points in (("slow", slow), ("half", half)):
        places = [(BAR * place + BAR / 2, round(HEIGHT - HEIGHT * value / largest, 1)) for place, value in points]
        path = "M" + "L".join(f"{x:g} {y:g}" for x, y in places) + ("h1" if len(places) == 1 else "")
        lines.append(element("path", d=path, class_=f"trend {name}", vector_effect="non-scaling-stroke"))
    return _chart(lines, len(nights), f"{largest:.2g} s")


def _chart(parts: Sequence[Markup], nights: int, largest: str) -> Markup:
    box = f"0 0 {BAR * max(nights, 1)} {HEIGHT}"
    drawing = element("svg", group(parts), viewBox=box, preserveAspectRatio="none", aria_hidden="true")
    return Markup('<span class="largest">{}</span>{}').format(largest, drawing)


def _escaped(data: Any) -> str:
    """JSON that can stand in a script element."""
    return format_json(data).replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")
