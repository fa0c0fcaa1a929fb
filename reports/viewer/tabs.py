"""What the tabs of the viewer list, and the details of each line."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from rich.cells import set_cell_size
from rich.text import Text

from splitbrain.harness.archive.record import Record
from splitbrain.harness.archive.triage import STATES, Triage
from splitbrain.reports.html.index_page import format_night
from splitbrain.reports.html.page import list_settings
from splitbrain.reports.story.calls import describe_call, label_call, read_call
from splitbrain.reports.story.logs import LINES_MAX
from splitbrain.reports.story.structure import LogLine
from splitbrain.reports.strength import list_blind_spots, list_shown
from splitbrain.reports.summary import format_fault_name, sort_worst_first, summarize_verdict
from splitbrain.reports.text import format_count, format_duration, format_json, format_name, format_number, sanitize
from splitbrain.reports.viewer.filters import OUTCOMES, match_line, parse_filter, select_operations
from splitbrain.reports.viewer.loaded import LoadedRun

BAD: Final = "bold red"
NEAR_LINES: Final = 4
_STATE_STYLES: Final = {"new": BAD, "open": "red", "flaky": "yellow", "untested": "yellow", "known": "dim"}


@dataclass(frozen=True)
class Item:
    """A line of a tab.

    Attributes:
        details: Paragraphs that are shown while the line is selected; the first is their title.
        time_ns, row, log: Where the line leads: a moment, an operation, a line of a server's log.
        fields: What a filter can ask for by name.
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
        empty: What to say if there are no items.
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
            return Item("", details=["Nothing matches the filter." if self.total else self.empty])
        return self.make_item(self.number)

    def move(self, cursor: int) -> None:
        """Move the cursor, clamped to the list."""
        self.cursor = max(0, min(cursor, len(self.kept) - 1))

    def apply(self, text: str, near: int | None = None) -> None:
        """Filter, and keep the cursor near an item. An invalid filter raises UsageError and changes nothing."""
        before = (self.number or 0) if near is None else near
        self.kept = self.select(text)
        self.filter = text
        self.move(int(np.searchsorted(self.kept, before)))

    def reveal(self, number: int) -> None:
        """Select an item, and drop a filter that hides it."""
        if number not in self.kept:
            self.apply("")
        self.move(int(np.searchsorted(self.kept, number)))


def _make_tab(items: Sequence[Item], heading: str = "", empty: str = "") -> Tab:
    def select(text: str) -> NDArray[np.int64]:
        terms = list(parse_filter(text, [name for item in items[:1] for name in item.fields if name]))
        return np.flatnonzero([match_line(terms, {"": item.text, **item.fields}) for item in items])

    return Tab(len(items), items.__getitem__, select, heading, empty)


def format_details(item: Item) -> Text:
    """The details of an item, with a bold title."""
    return Text("\n").join(
        Text(sanitize(part, 4000), "" if index else "bold") for index, part in enumerate(item.details)
    )


def _format_time(time_ns: int | None) -> str:
    return " " * 7 if time_ns is None else f"{time_ns / 1e9:7.3f}"


def list_runs(triage: Triage) -> tuple[Tab, list[Record]]:
    """The runs of a store, the newest night first and its most urgent runs on top; and the record of each item."""
    findings = {(one.configuration.key, one.fault, one.anomaly): one for one in triage.findings}

    def find_state(record: Record) -> str:
        own = [findings.get((*record.combination, found.anomaly)) for found in record.findings]
        states = [one.state if one and record.date >= one.since else "resolved" for one in own]
        return min(states, key=STATES.index) if states else "valid" if record.decided else "untested"

    runs = [(record, find_state(record)) for record in (*triage.older, *triage.records)]
    runs.sort(key=lambda run: (run[0].date, -(*STATES, "valid").index(run[1]), run[0].at), reverse=True)
    items = []
    for record, state in runs:
        where, fault = record.combination
        seed = f"{record.runs} × {record.kind}" if record.seed is None else f"seed {record.seed}"
        text = f"{state:<8}  {format_night(record.date):<12}  {set_cell_size(record.headline, 34)}  {fault:<9}  {where}"
        details = [record.headline, f"{where}, {fault}, {seed}", *filter(None, [record.reason])]
        details += [*(found.text for found in record.findings), "", record.run]
        details += [f"{name} {version}" for name, version in record.versions.items()]
        fields = {
            "is": state,
            "fault": fault,
            "seed": str(record.seed),
            "night": record.date,
            "": f"{text} {record.headline}",
        }
        items.append(Item(text, _STATE_STYLES.get(state, ""), details, fields=fields))
    heading = f"{'state':<10}{'night':<14}{'found':<36}{'fault':<11}configuration"
    return _make_tab(items, heading), [record for record, _ in runs]


def list_story(run: LoadedRun) -> Tab:
    """The numbered moments, or what was checked if there are none. The cursor begins at the last log line."""
    story = run.story
    items = []
    ending = [text for text in (story.conclusion or story.summary, story.why and f"Why: {story.why.text}") if text]
    for moment in story.moments:
        source = [f"{moment.log.file}, line {moment.log.line}: {moment.log.text}"] if moment.log else []
        text = f"{moment.number} {_format_time(moment.time_ns)}  {moment.text}"
        style = BAD if moment.decisive else ""
        row = run.find_row(moment.operation)
        items.append(Item(text, style, [moment.text, *source, *ending], moment.time_ns, row, moment.log))
    notes = [("why", text) for text in (run.result.reason, run.result.truncated) if text]
    notes += [("found", group.text) for group in story.groups]
    if not story.moments:
        notes += [("checked", f"{passed.checker}: {passed.summary}") for passed in story.tested]
        notes += [("shown", text) for text in list_shown(run.result)]
        notes += [("untested", text) for text in (*story.untested, *list_blind_spots(run.result))]
    items += [Item(f"{name:>9}  {text}", details=[text, *ending]) for name, text in notes]
    tab = _make_tab(items, empty=story.headline)
    tab.move(max((index for index, item in enumerate(items) if item.log), default=0))
    return tab


def list_findings_tab(run: LoadedRun) -> Tab:
    """Each kind of anomaly with its stored examples, then what each checker says."""
    examples: dict[str, list[Item]] = {}
    for number, example in enumerate(run.examples, 1):
        time_ns = None if example.culprit is None else int(run.start_ns[example.culprit])
        details = [f"Anomaly {number}: {example.name}, breaks {example.guarantee}", example.sentence]
        text = f"{_format_time(time_ns)}  {example.name}: {example.sentence}"
        examples.setdefault(example.name, []).append(Item(text, "", details, time_ns, example.culprit))
    items = []
    for group in run.story.groups:
        own = examples.get(group.name, [])
        details = [*filter(None, (group.text, group.cause, group.more)), f"{format_count(len(own), 'example')} below"]
        details += [f"{format_number(part.count)} {part.text}" for part in group.parts]
        first = own[0] if own else Item("")
        items.append(Item(group.text, BAD, details, first.time_ns, first.row))
    items += [item for own in examples.values() for item in own]
    for verdict in sort_worst_first(run.result.verdicts):
        title = f"{verdict.checker}: {verdict.answer}"
        items.append(Item(f"{title}. {summarize_verdict(verdict)}", "dim", [title, summarize_verdict(verdict)]))
    return _make_tab(items, empty="No checker judged this run.")


def list_operations(run: LoadedRun) -> Tab:
    """Every operation of the clients; the number of an item is its row."""

    def make_item(row: int) -> Item:
        call = read_call(run.operations, row)
        status = int(run.operations.status[row])
        took_ns = int(run.took_ns[row])
        key = set_cell_size("" if call.key is None else format_name(call.key), 6)
        what = set_cell_size(format_json(call.result) if call.f == "txn" else label_call(call), 26)
        took = format_duration(took_ns) if took_ns >= 0 else ""
        ending = f"{OUTCOMES[status][1]:<9} {call.node:<3} {took:>8}"
        text = f"{_format_time(call.start_ns)}  {call.client:<4} {key} {what} {ending}"
        style = BAD if row in run.example_of else ("", "magenta", "yellow")[status]
        return Item(text, style, list(_describe_operation(run, row)), int(run.start_ns[row]), row)

    heading = f"{'second':>7}  {'who':<4} {'key':<6} {'what':<26} {'outcome':<9} {'by':<3} {'took':>8}"
    empty = run.trouble or "The history has no operations."
    return Tab(
        len(run.operations), make_item, lambda text: np.flatnonzero(select_operations(run, text)), heading, empty
    )


def _describe_operation(run: LoadedRun, row: int) -> Iterator[str]:
    call = read_call(run.operations, row)
    yield describe_call(call)
    if example := run.example_of.get(row):
        yield f"{example.name}: {example.sentence}"
    if error := run.errors[run.error[row]]:
        yield f"Error: {error}"
    answer = f", answered {format_json(call.result)}" if call.status == "ok" else ""
    yield f"Event {call.index}: {call.f} {format_json(call.argument)}{answer}"
    if after := bisect_right(run.logs, int(run.stop_ns[row]), key=lambda line: line.time_ns):
        yield from ("", "The last log lines before it ended:")
        for line in run.logs[max(0, after - NEAR_LINES) : after]:
            yield f"{_format_time(line.time_ns)}  {line.log.node}  {line.log.text}"


def list_logs(run: LoadedRun) -> Tab:
    """The logs of all servers on the clock of the history. A line of the story has its number in front."""
    moments = {moment.log: moment for moment in run.story.moments}
    items = []
    for line in run.logs:
        log = line.log
        moment = moments.get(line.log)
        text = f"{moment.number if moment else ' '} {_format_time(line.time_ns)}  {log.node:<4} {log.text}"
        details = [f"nodes/{log.file}, line {log.line}", log.text, *([f"Story: {moment.text}"] if moment else [])]
        style = BAD if moment else {"error": "red", "event": ""}.get(line.kind, "dim")
        items.append(Item(text, style, details, line.time_ns, fields={"n": log.node, "t": line.time_ns}))
    limit = f" (only {format_number(LINES_MAX)} lines; nodes/ has all)" if len(items) >= LINES_MAX else ""
    empty = "No log line has a time that fits the history. The run's folder nodes/ has the files, if there are any."
    return _make_tab(items, f"{'second':>9}  node line{limit}", empty)


def list_faults(run: LoadedRun) -> Tab:
    """The faults with their evidence."""
    items = []
    for fault in run.result.faults:
        length = "for good" if fault.stop_ns is None else format_duration(fault.stop_ns - fault.start_ns)
        text = f"{_format_time(fault.start_ns)}  {length:>8}  "
        text += f"{format_fault_name(fault)}{'' if fault.proven else ', unproven'}"
        items.append(
            Item(text, "" if fault.proven else "yellow", [format_fault_name(fault), *fault.evidence], fault.start_ns)
        )
    return _make_tab(items, f"{'second':>7}  {'lasted':>8}  fault", "This run had no faults.")


def list_plan(run: LoadedRun) -> Tab:
    """The command that repeats the run, and every setting."""
    settings = [("run it again", run.result.repeat), *list_settings(run.result)]
    return _make_tab([Item(f"{name:<24} {value}", details=[name, value]) for name, value in settings if value])
