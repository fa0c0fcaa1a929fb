"""Builds the lists that the viewer's tabs show, with the details of each line."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from rich.cells import set_cell_size
from rich.text import Text

from splitbrain.archive.record import Record
from splitbrain.archive.triage import STATES, Triage
from splitbrain.base import plugin_files
from splitbrain.base.words import format_count, format_number
from splitbrain.reports.counterexample.calls import ClientCall, describe_call, label_call, read_call
from splitbrain.reports.counterexample.logs import LINES_MAX
from splitbrain.reports.counterexample.structure import LogLine
from splitbrain.reports.coverage import list_met_requirements, list_undetectable_bugs
from splitbrain.reports.html.index_page import format_nightly
from splitbrain.reports.html.page import list_settings
from splitbrain.reports.summary import ROW_GLYPHS, format_fault_name, list_shown_verdicts, summarize_verdict
from splitbrain.reports.text import format_duration, format_json, format_name, sanitize
from splitbrain.reports.viewer.filters import OUTCOMES, match_line, parse_filter, select_operations
from splitbrain.reports.viewer.loaded import LoadedRun

BAD: Final = "bold red"
NEAR_LINES: Final = 4
"""How many log lines the details of an operation show."""
_OUTCOME_STYLES: Final = ("", "magenta", "yellow")
"""For ok, fail and info."""
_LOG_STYLES: Final = {"error": "red", "event": ""}
_STATE_STYLES: Final = {"new": BAD, "open": "red", "flaky": "yellow", "untested": "yellow", "known": "dim"}


@dataclass(frozen=True)
class Item:
    """A line of a tab.

    Attributes:
        details: Paragraphs that are shown while the line is selected; the first is their title.
        time_ns, row, log: Where the line leads: a time, an operation, a line of a server's log.
        fields: The fields that a filter can match.
    """

    text: str
    style: str = ""
    details: Sequence[str] = ()
    time_ns: int | None = None
    row: int | None = None
    log: LogLine | None = None
    fields: Mapping[str, Any] = field(default_factory=dict)


@dataclass
class Tab:
    """A list with a filter and a cursor. Items are made on demand, so a million of them cost nothing.

    Attributes:
        heading: Names of the columns.
        empty: The text for an empty list.
        select: Gives the numbers of the items that a filter keeps, in order.
        kept: The last result of `select`.
        cursor: An index into `kept`.
    """

    total: int
    make_item: Callable[[int], Item]
    select: Callable[[str], NDArray[np.int64]]
    heading: str = ""
    empty: str = ""
    filter: str = ""
    cursor: int = 0

    def __post_init__(self) -> None:
        self.kept: NDArray[np.int64] = np.arange(self.total)

    @property
    def number(self) -> int | None:
        """The number of the selected item; None if the list is empty."""
        return int(self.kept[self.cursor]) if len(self.kept) else None

    @property
    def current(self) -> Item:
        """The selected item, or one that says why there is none."""
        if self.number is None:
            reason = "Nothing matches the filter." if self.total else self.empty
            return Item("", details=[reason])
        return self.make_item(self.number)

    def move(self, cursor: int) -> None:
        """Move the cursor, clamped to the list."""
        self.cursor = max(0, min(cursor, len(self.kept) - 1))

    def apply(self, text: str, near: int | None = None) -> None:
        """Filter, and keep the cursor near an item. An invalid filter raises UsageError and changes nothing."""
        if near is None:
            near = self.number or 0
        self.kept = self.select(text)
        self.filter = text
        self.move(int(np.searchsorted(self.kept, near)))

    def reveal(self, number: int) -> None:
        """Select an item, and drop a filter that hides it."""
        if number not in self.kept:
            self.apply("")
        self.move(int(np.searchsorted(self.kept, number)))


def _make_tab(items: Sequence[Item], heading: str = "", empty: str = "") -> Tab:
    """Make a tab of items that all have the same fields."""
    field_names = [name for name in items[0].fields if name] if items else []

    def select(text: str) -> NDArray[np.int64]:
        terms = list(parse_filter(text, field_names))
        return np.flatnonzero([match_line(terms, {"": item.text, **item.fields}) for item in items])

    return Tab(total=len(items), make_item=items.__getitem__, select=select, heading=heading, empty=empty)


def format_details(item: Item) -> Text:
    """Format the details of an item, with a bold title."""
    paragraphs = [Text(sanitize(paragraph, limit=4000)) for paragraph in item.details]
    if paragraphs:
        paragraphs[0].style = "bold"
    return Text("\n").join(paragraphs)


def _format_time(time_ns: int | None) -> str:
    return " " * 7 if time_ns is None else f"{time_ns / 1e9:7.3f}"


# ── all runs ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def list_runs(triage: Triage) -> tuple[Tab, list[Record]]:
    """List a store's runs with their records: the newest nightly run first, and its most urgent runs on top."""
    findings = {(finding.configuration.key, finding.fault, finding.anomaly): finding for finding in triage.findings}
    by_urgency = (*STATES, "valid")

    def find_state(record: Record) -> str:
        if not record.findings:
            return "valid" if record.decided else "untested"
        states = []
        for seen in record.findings:
            finding = findings.get((*record.combination, seen.anomaly))
            states.append(finding.state if finding and record.date >= finding.since else "resolved")
        return min(states, key=by_urgency.index)

    def sort_key(record: Record) -> tuple[str, int, str]:
        return record.date, -by_urgency.index(find_state(record)), record.at

    records = sorted((*triage.older, *triage.records), key=sort_key, reverse=True)
    items = [_make_run_item(record, find_state(record)) for record in records]
    heading = f"{'state':<10}{'nightly':<14}{'found':<36}{'fault':<11}configuration"
    return _make_tab(items, heading), records


def _make_run_item(record: Record, state: str) -> Item:
    configuration, fault = record.label, record.fault
    nightly = format_nightly(record.date)
    text = f"{state:<8}  {nightly:<12}  {set_cell_size(record.headline, 34)}  {fault:<9}  {configuration}"
    seed = f"{record.runs} × {record.kind}" if record.seed is None else f"seed {record.seed}"
    details = [record.headline, f"{configuration}, {fault}, {seed}"]
    if record.reason:
        details.append(record.reason)
    details += [seen.text for seen in record.findings]
    details += ["", record.run]
    details += [f"{name} {version}" for name, version in record.versions.items()]
    fields = {
        "is": state,
        "fault": fault,
        "seed": str(record.seed),
        "nightly": record.date,
        "": f"{text} {record.headline}",  # the line has only the start of the headline
    }
    return Item(text, style=_STATE_STYLES.get(state, ""), details=details, fields=fields)


# ── one run ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def list_counterexample(run: LoadedRun) -> Tab:
    """List the numbered steps, or what was checked if there are none. The cursor begins at the last log line."""
    counterexample = run.counterexample
    ending = []
    if conclusion := counterexample.conclusion or counterexample.summary:
        ending.append(conclusion)
    if counterexample.explanation:
        ending.append(counterexample.explanation)
    if counterexample.why:
        ending.append(f"Why: {counterexample.why.text}")

    items = []
    for step in counterexample.moments:
        details = [step.text]
        if step.log:
            details.append(f"{step.log.file}, line {step.log.line}: {step.log.text}")
        item = Item(
            text=f"{step.number} {_format_time(step.time_ns)}  {step.text}",
            style=BAD if step.decisive else "",
            details=details + ending,
            time_ns=step.time_ns,
            row=run.find_row(step.operation),
            log=step.log,
        )
        items.append(item)
    items += [Item(f"{label:>9}  {text}", details=[text, *ending]) for label, text in _list_notes(run)]
    tab = _make_tab(items, empty=counterexample.headline)
    tab.move(max((index for index, item in enumerate(items) if item.log), default=0))
    return tab


def _list_notes(run: LoadedRun) -> list[tuple[str, str]]:
    """Return the lines below the counterexample's steps, as (label, text)."""
    counterexample = run.counterexample
    notes = [("why", text) for text in (run.result.reason, run.result.truncated) if text]
    notes += [("found", group.text) for group in counterexample.groups]
    notes += [(ROW_GLYPHS[row.outcome].unicode, f"{row.guarantee}: {row.detail}") for row in counterexample.guarantees]
    if not counterexample.moments:
        notes += [("coverage", text) for text in list_met_requirements(run.result)]
        notes += [("untested", text) for text in (*counterexample.untested, *list_undetectable_bugs(run.result))]
    return notes


def list_findings(run: LoadedRun) -> Tab:
    """List each anomaly type, then the stored examples by type, then each checker's summary."""
    examples_by_kind: dict[str, list[Item]] = {}
    for number, example in enumerate(run.examples, 1):
        time_ns = None if example.decisive_op is None else int(run.start_ns[example.decisive_op])
        item = Item(
            text=f"{_format_time(time_ns)}  {example.name}: {example.sentence}",
            details=[f"Anomaly {number}: {example.name}, violates {example.guarantee}", example.sentence],
            time_ns=time_ns,
            row=example.decisive_op,
        )
        examples_by_kind.setdefault(example.name, []).append(item)

    items = []
    for group in run.counterexample.groups:
        examples = examples_by_kind.get(group.name, [])
        details = [text for text in (group.text, group.cause, group.more) if text]
        details.append(f"{format_count(len(examples), 'example')} below")
        details += [f"{format_number(part.count)} {part.text}" for part in group.parts]
        first = examples[0] if examples else Item("")
        items.append(Item(group.text, style=BAD, details=details, time_ns=first.time_ns, row=first.row))
    for examples in examples_by_kind.values():
        items += examples
    for verdict in list_shown_verdicts(run.result):
        title = f"{verdict.checker}: {verdict.answer}"
        summary = summarize_verdict(verdict)
        items.append(Item(f"{title}. {summary}", style="dim", details=[title, summary]))
    return _make_tab(items, empty="No checker ran.")


def list_operations(run: LoadedRun) -> Tab:
    """List every operation of the clients. The number of an item is its row."""
    return Tab(
        total=len(run.operations),
        make_item=lambda row: _make_operation_item(run, row),
        select=lambda text: np.flatnonzero(select_operations(run, text)),
        heading=f"{'time':>7}  {'who':<4} {'key':<6} {'operation':<26} {'outcome':<13} {'by':<3} {'latency':>8}",
        empty=run.history_error or "The history has no operations.",
    )


def _make_operation_item(run: LoadedRun, row: int) -> Item:
    call = read_call(run.operations, row)
    status = int(run.operations.status[row])
    _, outcome = OUTCOMES[status]
    key = "" if call.key is None else format_name(call.key)
    what = format_json(call.result) if call.f == "txn" else label_call(call)
    took_ns = int(run.took_ns[row])
    took = format_duration(took_ns) if took_ns >= 0 else ""
    text = (
        f"{_format_time(call.start_ns)}  {call.client:<4} {set_cell_size(key, 6)} {set_cell_size(what, 26)}"
        f" {outcome:<13} {call.node:<3} {took:>8}"
    )
    style = BAD if row in run.example_of else _OUTCOME_STYLES[status]
    details = list(_describe_operation(run, call))
    return Item(text, style=style, details=details, time_ns=int(run.start_ns[row]), row=row)


def _describe_operation(run: LoadedRun, call: ClientCall) -> Iterator[str]:
    yield describe_call(call)
    if example := run.example_of.get(call.row):
        yield f"{example.name}: {example.sentence}"
    if error := run.errors[run.error[call.row]]:
        yield f"Error: {error}"
    answer = f", returned {format_json(call.result)}" if call.status == "ok" else ""
    yield f"Event {call.index}: {call.f} {format_json(call.argument)}{answer}"
    earlier_count = bisect_right(run.logs, int(run.stop_ns[call.row]), key=lambda line: line.time_ns)
    if earlier_count:
        yield ""
        yield "The last log lines before it ended:"
        for line in run.logs[max(0, earlier_count - NEAR_LINES) : earlier_count]:
            yield f"{_format_time(line.time_ns)}  {line.log.node}  {line.log.marked_text}"


def list_logs(run: LoadedRun) -> Tab:
    """List all server logs on the history's clock. A line that a step cites has the step's number in front."""
    steps_by_log = {step.log: step for step in run.counterexample.moments}
    items = []
    for line in run.logs:
        log = line.log
        number = " "
        style = _LOG_STYLES.get(line.kind, "dim")
        details = [f"nodes/{log.file}, line {log.line}", log.text]
        if step := steps_by_log.get(log):
            number = str(step.number)
            style = BAD
            details.append(f"Counterexample: {step.text}")
        text = f"{number} {_format_time(line.time_ns)}  {log.node:<4} {log.marked_text}"
        fields = {"n": log.node, "t": line.time_ns}
        items.append(Item(text, style=style, details=details, time_ns=line.time_ns, fields=fields))
    heading = f"{'time':>9}  node line"
    if len(items) >= LINES_MAX:
        heading += f" (only {format_number(LINES_MAX)} lines; nodes/ has all)"
    empty = "No log line has a time that fits the history. The run's directory nodes/ has the files, if there are any."
    return _make_tab(items, heading, empty)


def list_faults(run: LoadedRun) -> Tab:
    """List the faults with their evidence."""
    items = []
    for fault in run.result.faults:
        name = format_fault_name(fault)
        duration = "for good" if fault.stop_ns is None else format_duration(fault.stop_ns - fault.start_ns)
        text = f"{_format_time(fault.start_ns)}  {duration:>8}  {name}"
        style = ""
        if not fault.proven:
            text += ", unverified"
            style = "yellow"
        items.append(Item(text, style=style, details=[name, *fault.evidence], time_ns=fault.start_ns))
    return _make_tab(items, f"{'time':>7}  {'duration':>8}  fault", "This run had no faults.")


def list_plan(run: LoadedRun) -> Tab:
    """List the command that reproduces the run, and every setting."""
    settings = [("reproduce", plugin_files.add_to_command(run.result.repeat)), *list_settings(run.result)]
    return _make_tab([Item(f"{name:<24} {value}", details=[name, value]) for name, value in settings if value])
