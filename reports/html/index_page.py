"""Renders `store/index.html`, the HTML index of all runs in a store.

Findings that need attention come first, then trends, then a grid of configurations and faults, then a table. A row of
the table is one configuration under one fault in one nightly run, with links to its runs. The newest rows are plain
HTML, so the page works without its script. The others are data that the script shows on request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from statistics import median
from typing import Any, Final
from urllib.parse import quote

from markupsafe import Markup

from splitbrain.archive.record import DECIDED, Record
from splitbrain.archive.triage import STATES, URGENT, Triage, TriagedFinding
from splitbrain.base.words import format_count
from splitbrain.reports.html.shell import embed_json, render_page
from splitbrain.reports.html.svg import element, group
from splitbrain.reports.nightly import count_failed_runs, find_longest_outage_s
from splitbrain.reports.text import SENTENCE_LIMIT, TITLE_LIMIT, sanitize

NEEDS_MAX: Final = 4
GRID_ROWS: Final = 40
FIRST_ROWS: Final = 30
WEEK: Final = 7
MISSING_NIGHTLIES_MAX: Final = 5
NIGHTLY_WIDTH: Final = 10
CHART_HEIGHT: Final = 100
"""These two are in the coordinates of the charts."""
CELL_HEIGHT: Final = 24
"""This is in the coordinates of a cell of the grid, where a nightly run is 5 wide."""
STATE_LABELS: Final[dict[str, str]] = {"valid": "Valid", **{state: state.capitalize() for state in STATES}}
SYMBOLS: Final = {"new": "● ", "open": "○ ", "flaky": "◐ "}
"""In front of a cell's figure, so that its state does not depend on colour."""
Combination = tuple[str, str]
"""A configuration and a fault."""


def render_index(triage: Triage, *, store: str, summary: str = "") -> bytes:
    """Return the page as self-contained HTML, in UTF-8.

    Args:
        triage: The store's runs and the states of their findings.
        store: The directory, as the commands on the page name it.
        summary: The report of the last nightly run, relative to the store; "" without one.
    """
    grid = _RunGrid(triage)
    urgent = triage.of(*URGENT)
    rows = grid.list_table_rows()
    days = {nightly: format_nightly(nightly) for nightly in sorted({row["nightly"] for row in rows})}
    counts = Counter(row["state"] for row in rows)
    return render_page(
        "index.html",
        ["index"],
        runs=sum(record.runs for record in triage.records),
        nightlies=triage.nightlies,
        days=[format_nightly(nightly) for nightly in triage.nightlies],
        urgent=len(urgent),
        needs=[describe_finding(finding) for finding in urgent[:NEEDS_MAX]],
        more=[describe_finding(finding) for finding in urgent[NEEDS_MAX:]],
        notes=list(_describe_gaps(triage)),
        violations=_draw_violations(grid),
        outages=_draw_outages(triage),
        states=[(state, STATE_LABELS[state], counts[state]) for state in (*STATES, "valid") if counts[state]],
        total=len(rows),
        faults=grid.faults,
        grid=grid.list_grid_rows(),
        hidden=max(0, len(grid.configurations) - GRID_ROWS),
        rows=rows[:FIRST_ROWS],
        words=STATE_LABELS,
        store=store,
        summary=summary,
        older=sum(record.runs for record in triage.older),
        data=embed_json({"rows": rows, "days": days, "words": STATE_LABELS}),
    )


def describe_finding(finding: TriagedFinding) -> dict[str, Any]:
    """Describe a finding for a list: what, where, how often, since when, and the run that shows it."""
    if finding.anomaly:
        frequency = f"{finding.failed} of {finding.runs} runs"
    else:
        frequency = sanitize(finding.why, TITLE_LIMIT)
    since = "since the last nightly run" if finding.state == "new" else f"since {format_nightly(finding.since)}"
    where = " · ".join(filter(None, (finding.example.label, finding.fault, frequency, since)))
    return {
        "id": finding.id,
        "state": finding.state,
        "word": finding.word.capitalize(),
        "headline": sanitize(finding.headline, TITLE_LIMIT),
        "where": sanitize(where, SENTENCE_LIMIT),
        "link": link_to_run(finding.example),
        "anomaly": finding.anomaly,
    }


def link_to_run(record: Record) -> str:
    """Return the URL of a run's HTML report, relative to the store; "" once it was pruned.

    A store may come from someone else. Quoting keeps a directory named `javascript:…` from becoming a scheme.
    """
    if not record.page:
        return ""
    return f"{quote(record.run)}/{quote(record.page, safe='#')}".lstrip("/")


def format_nightly(nightly: str) -> str:
    """Return "18 Dec", or "18 Dec 14:30" for a later nightly run of the same date."""
    pattern = "%d %b %H:%M" if "T" in nightly else "%d %b"
    return datetime.fromisoformat(nightly).strftime(pattern).removeprefix("0")


def _describe_gaps(triage: Triage) -> Iterator[str]:
    """Report the dates without runs, and whether the newest nightly run tested less."""
    if triage.missing:
        nightlies = ", ".join(format_nightly(nightly) for nightly in triage.missing[-MISSING_NIGHTLIES_MAX:])
        if len(triage.missing) > MISSING_NIGHTLIES_MAX:
            nightlies += " and before"
        yield f"No runs on {nightlies}."
    if triage.dropped:
        configuration, fault = triage.dropped[0]
        dropped = f"{configuration} under {fault}"
        if len(triage.dropped) > 1:
            dropped += f" and {format_count(len(triage.dropped) - 1, 'other combination')}"
        yield f"The newest nightly run tested less than the one before: {dropped} did not run."


class _RunGrid:
    """The runs of the recent nightly runs.

    Attributes:
        cells: For each combination, its runs by nightly run.
        faults: The columns of the grid. Those that most configurations had come first.
        configurations: Its rows. Those with the most urgent state come first.
    """

    def __init__(self, triage: Triage) -> None:
        self.triage = triage
        self._labels = triage.find_labels()
        self._findings = {
            (finding.configuration.key, finding.fault, finding.anomaly): finding for finding in triage.findings
        }
        self.cells: dict[Combination, dict[str, list[Record]]] = {}
        for record in triage.records:
            nightlies = self.cells.setdefault(record.combination, {})
            nightlies.setdefault(record.date, []).append(record)

        fault_counts = Counter(fault for _, fault in self.cells)
        self.faults = sorted(fault_counts, key=lambda fault: (-fault_counts[fault], fault))
        ranks: dict[str, list[int]] = {}
        for (configuration, _), nightlies in self.cells.items():
            ranks.setdefault(configuration, []).extend(
                _rank(self.find_state(records)) for records in nightlies.values()
            )
        self.configurations = sorted(ranks, key=lambda name: (min(ranks[name]), name))

    def find_state(self, records: Sequence[Record]) -> str:
        """Return the state of the most urgent finding of a nightly run's runs."""
        states = []
        for record in records:
            states += [self._find_anomaly_state(record, seen.anomaly) for seen in record.findings if seen.failed]
        if states:
            return min(states, key=_rank)
        return "valid" if any(record.decided for record in records) else "untested"

    def _find_anomaly_state(self, record: Record, anomaly: str) -> str:
        finding = self._findings.get((*record.combination, anomaly))
        if finding is None or record.date < finding.since:
            return "resolved"
        return finding.state

    def list_table_rows(self) -> list[dict[str, Any]]:
        """Return a row for each combination and nightly run, sorted by date (newest first), then by urgency."""
        rows = [*self._make_table_rows(self.triage.records), *self._make_table_rows(self.triage.older)]
        rows.sort(key=lambda row: (_rank(row["state"]), row["where"], row["fault"]))
        rows.sort(key=lambda row: row["nightly"], reverse=True)
        return rows

    def _make_table_rows(self, all_records: Iterable[Record]) -> Iterator[dict[str, Any]]:
        grouped: dict[tuple[str, str, str], list[Record]] = {}
        for record in all_records:
            grouped.setdefault((*record.combination, record.date), []).append(record)
        for (configuration, fault, nightly), records in grouped.items():
            worst = min(records, key=lambda record: (not record.findings, record.outcome in DECIDED))
            failed_first = sorted(records, key=lambda record: not record.findings)
            outage_s = find_longest_outage_s(records)
            yield {
                "nightly": nightly,
                "where": sanitize(self._labels[configuration]),
                "fault": sanitize(fault, limit=100),
                "state": self.find_state(records),
                "text": sanitize(worst.headline, TITLE_LIMIT),
                "runs": [[_name_run(record), _choose_symbol(record), link_to_run(record)] for record in failed_first],
                "out": None if outage_s is None else round(outage_s, 2),
            }

    def list_grid_rows(self) -> list[dict[str, Any]]:
        """Return a row for each configuration, with a cell for each fault."""
        return [
            {"name": sanitize(self._labels[name]), "cells": [self._describe_cell(name, fault) for fault in self.faults]}
            for name in self.configurations[:GRID_ROWS]
        ]

    def _describe_cell(self, configuration: str, fault: str) -> dict[str, Any] | None:
        nightlies = self.cells.get((configuration, fault))
        if nightlies is None:
            return None
        state = self.find_state(nightlies[max(nightlies)])
        last_week = [record for nightly in self.triage.nightlies[-WEEK:] for record in nightlies.get(nightly, ())]
        failed = count_failed_runs(last_week)
        runs = sum(record.runs for record in last_week)
        return {
            "state": state,
            "bars": self._draw_cell(nightlies),
            "figure": f"{SYMBOLS.get(state, '')}{failed}/{runs}" if failed else "",
            "title": f"{failed} of {format_count(runs, 'run')} failed in the last {WEEK} nightly runs",
            "fault": fault,
        }

    def _draw_cell(self, nightlies: dict[str, list[Record]]) -> Markup:
        """Draw a bar for each nightly run. All bars of one state share a path, which keeps the page small."""
        paths: dict[str, str] = {}
        for place, nightly in enumerate(self.triage.nightlies):
            if records := nightlies.get(nightly):
                state = self.find_state(records)
                height = _measure_bar(state, records)
                paths[state] = paths.get(state, "") + f"M{5 * place} {CELL_HEIGHT - height}h4v{height}h-4z"
        return group(element("path", d=path, class_=f"k-{state}") for state, path in paths.items())


def _measure_bar(state: str, records: Sequence[Record]) -> int:
    """Return the height of a nightly run's bar. For a finding, it shows the fraction of runs that failed."""
    if state == "valid":
        return 2
    if state == "untested":
        return CELL_HEIGHT // 2
    decided = sum(record.decided for record in records)
    failed_share = count_failed_runs(records) / max(1, decided)
    return max(CELL_HEIGHT // 4, min(CELL_HEIGHT, round(CELL_HEIGHT * failed_share)))


def _rank(state: str) -> int:
    """Return 0 for the most urgent state. "valid" comes last."""
    return STATES.index(state) if state in STATES else len(STATES)


def _name_run(record: Record) -> str:
    if record.kind == "run" and record.seed is not None:
        return str(record.seed)
    return f"{record.runs} × {record.kind}"


def _choose_symbol(record: Record) -> str:
    if record.findings:
        return "✗"
    return "" if record.decided else "?"


def _draw_violations(grid: _RunGrid) -> Markup:
    """Draw a bar per nightly run for the runs that failed, with known findings at the bottom and new ones on top."""
    failed_by_nightly = {nightly: Counter[str]() for nightly in grid.triage.nightlies}
    for nightlies in grid.cells.values():
        for nightly, records in nightlies.items():
            state = grid.find_state(records)
            if state != "untested":
                failed_by_nightly[nightly][state] += count_failed_runs(records)
    largest = max((failed.total() for failed in failed_by_nightly.values()), default=0) or 1

    bars = []
    for place, failed in enumerate(failed_by_nightly.values()):
        top = float(CHART_HEIGHT)
        for state in ("known", "resolved", "flaky", "open", "new"):
            if not failed[state]:
                continue
            height = CHART_HEIGHT * failed[state] / largest
            top -= height
            bar = element(
                "rect",
                element("title", f"{failed[state]} {state}"),
                class_=f"k-{state}",
                x=NIGHTLY_WIDTH * place + 1,
                y=round(top, 1),
                width=NIGHTLY_WIDTH - 2,
                height=round(height, 1),
            )
            bars.append(bar)
    return _make_chart(bars, len(failed_by_nightly), str(largest))


def _draw_outages(triage: Triage) -> Markup:
    """Draw the median and the 95th percentile of the runs' time without service, over the nightly runs."""
    outages_by_nightly: dict[str, list[float]] = {nightly: [] for nightly in triage.nightlies}
    for record in triage.records:
        if record.unavailable_s is not None:
            outages_by_nightly[record.date].append(record.unavailable_s)
    medians = {}  # by the index of the nightly run
    percentiles = {}
    for place, outages_s in enumerate(outages_by_nightly.values()):
        if outages_s:
            medians[place] = median(outages_s)
            percentiles[place] = sorted(outages_s)[int(0.95 * (len(outages_s) - 1))]
    if not medians:
        return Markup("")
    largest_s = max(percentiles.values()) or 1
    lines = [_draw_trend(percentiles, largest_s, "trend slow"), _draw_trend(medians, largest_s, "trend half")]
    return _make_chart(lines, len(outages_by_nightly), f"{largest_s:.2g} s")


def _draw_trend(values: dict[int, float], largest: float, css_class: str) -> Markup:
    points = []
    for place, value in values.items():
        x = NIGHTLY_WIDTH * place + NIGHTLY_WIDTH / 2
        y = round(CHART_HEIGHT - CHART_HEIGHT * value / largest, 1)
        points.append(f"{x:g} {y:g}")
    path = "M" + "L".join(points)
    if len(points) == 1:
        path += "h1"  # a single point would be invisible
    return element("path", d=path, class_=css_class, vector_effect="non-scaling-stroke")


def _make_chart(parts: Sequence[Markup], nightly_count: int, top_label: str) -> Markup:
    view_box = f"0 0 {NIGHTLY_WIDTH * max(nightly_count, 1)} {CHART_HEIGHT}"
    drawing = element("svg", group(parts), viewBox=view_box, preserveAspectRatio="none", aria_hidden="true")
    return Markup('<span class="largest">{}</span>{}').format(top_label, drawing)
