"""Defines the screens of the viewer: all runs of a store, and one run. They use the same keys as the HTML reports."""

from __future__ import annotations

import os
from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Final

import numpy as np
from rich.color import parse_rgb_hex
from rich.terminal_theme import TerminalTheme
from rich.text import Text
from textual import events
from textual.app import App
from textual.binding import BindingType

from splitbrain.archive.record import Record
from splitbrain.archive.triage import URGENT, Triage
from splitbrain.base.errors import SplitbrainError
from splitbrain.base.words import format_count
from splitbrain.history.operations import OK
from splitbrain.reports.counterexample.picture import draw_counterexample
from splitbrain.reports.html.page import FILTERS
from splitbrain.reports.summary import GLYPHS, format_outcome, list_facts
from splitbrain.reports.text import PARAGRAPH_LIMIT, format_name, sanitize
from splitbrain.reports.viewer import tabs
from splitbrain.reports.viewer.frame import WIDE, TabScreen, bind, format_keys
from splitbrain.reports.viewer.loaded import LoadedRun
from splitbrain.reports.viewer.timeline import Viewport, draw_clients, draw_nodes, draw_ruler

TABS: Final = ("Counterexample", "Findings", "Operations", "Timeline", "Logs", "Faults", "Plan")
LIST_LINES: Final = 12
"""The timeline leaves at least this many lines of the screen to everything else."""
FIT_FACTOR: Final = 6
"""Fitted to an operation, the window is this many times as long as the operation."""
DARK: Final = [
    parse_rgb_hex(code) for code in ("0c1015", "ff8a7d", "6fd3a6", "f0c36a", "7fb0ff", "d9a0e8", "7fd8e0", "e9ebee")
]
"""Black, red, green, yellow, blue, magenta, cyan and white. In Textual's own dark palette, magenta is red."""
_DIRECTIONS: Final = {1: "later", -1: "earlier"}


@dataclass(frozen=True)
class Commands:
    """The callbacks that the command line gives the viewer. Each takes run directories, and may raise SplitbrainError.

    Attributes:
        open_report: Shows the run's HTML report in a browser if there is one, and returns its path.
    """

    load: Callable[[Path], LoadedRun]
    open_report: Callable[[Path], Path]


class RunsScreen(TabScreen):
    """All runs of a store."""

    BINDINGS: ClassVar[list[BindingType]] = [
        bind("enter", "open", "open the run"),
    ]
    FILTERS = (
        ("is:new|flaky", "state"),
        ("fault:kill  seed:7", "fault type, seed"),
        ("nightly:12-18", "date"),
        ("lease", "any other word, anywhere"),
    )

    def __init__(self, store: Path, triage: Triage, commands: Commands) -> None:
        super().__init__()
        self._store = store
        self._triage = triage
        self._commands = commands
        self.tab, self._records = tabs.list_runs(triage)

    def redraw(self) -> None:
        super().redraw()
        runs = format_count(sum(record.runs for record in self._records), "run")
        urgent = format_count(len(self._triage.of(*URGENT)), "finding needs", "findings need")
        self.fill("title", Text(f" splitbrain   {runs}, {urgent} a look   {sanitize(str(self._store))}"))
        self.fill("tabs")
        self.fill("picture")
        keys = {"j k": "move", "⏎": "open", "/": "filter", "?": "keys", "q": "quit"}
        self.fill("keys", format_keys(keys.items()))

    def _find_run(self) -> Record | None:
        """Return the selected run if it can be opened; otherwise say why not."""
        if self.tab.number is None:
            return None
        record = self._records[self.tab.number]
        if not record.page:
            self.say("This run's files were removed. Only its findings were retained.")
        elif record.kind != "run":
            self.say(f"This is a batch. Read {self._store / record.run / record.page}")
        else:
            return record
        return None

    async def action_open(self) -> None:
        try:
            if record := self._find_run():
                await self.app.push_screen(RunScreen(self._store / record.run, self._commands))
        except SplitbrainError as error:
            self.say(str(error))


class RunScreen(TabScreen):
    """One run. Operations and Timeline are two views of one list, so they share filter and cursor."""

    BINDINGS: ClassVar[list[BindingType]] = [
        *(bind(str(number), f"show('{name}')") for number, name in enumerate(TABS, 1)),
        bind("tab", "turn(1)", "next tab, or the one with this number", key_display="tab 1…7"),
        bind("shift+tab", "turn(-1)"),
        bind("enter", "follow", "go to the line's log line or operation"),
        bind("l", "logs", "the logs at this time"),
        bind("n", "anomaly(1)", "next, previous anomaly", key_display="n N"),
        bind("N", "anomaly(-1)"),
        bind("e", "failure(1)", "next, previous operation that did not succeed", key_display="e E"),
        bind("E", "failure(-1)"),
        bind("b", "fault(1)", "next, previous fault", key_display="b B"),
        bind("B", "fault(-1)"),
        bind("k", "only_key", "among operations: only this key; again: all"),
        bind("m", "only_anomaly", "only what shows the anomaly; again: all"),
        bind("w,plus", "zoom(0.5)", "zoom in, out", key_display="w s"),
        bind("s,minus", "zoom(2)"),
        bind("a,left", "pan(-0.25)", "move left, right", key_display="a d"),
        bind("d,right", "pan(0.25)"),
        bind("f", "fit", "fit the operation"),
        bind("0", "whole", "whole run"),
        bind("o", "open_report", "open the HTML report in the browser"),
    ]
    FILTERS = (*FILTERS, ("n:n2  t:4.2..9  dropped", "in the logs: node, seconds, any word"))

    def __init__(self, path: Path, commands: Commands) -> None:
        super().__init__()
        self._path = path
        self._commands = commands
        run = commands.load(path)
        self._run = run
        self._operations = tabs.list_operations(run)
        self._tabs = {
            "Counterexample": tabs.list_counterexample(run),
            "Findings": tabs.list_findings(run),
            "Operations": self._operations,
            "Timeline": self._operations,
            "Logs": tabs.list_logs(run),
            "Faults": tabs.list_faults(run),
            "Plan": tabs.list_plan(run),
        }
        self._shown = "Counterexample"
        self.tab = self._tabs["Counterexample"]
        self._window = Viewport(run.end_ns)
        decisive_ops = [example.decisive_op for example in run.examples if example.decisive_op is not None]
        self._decisive_ops = list(dict.fromkeys(decisive_ops))
        self._operations.move(self._decisive_ops[0] if self._decisive_ops else 0)
        self._select_log(self.tab.current)

    @property
    def _time_ns(self) -> int:
        return self.tab.current.time_ns or 0

    def redraw(self) -> None:
        super().redraw()
        self.fill("title", self._format_title())
        self.fill("tabs", self._format_tab_names())
        self.fill("picture", *self._draw_picture())
        self.fill("keys", format_keys(self._list_keys().items()))

    @property
    def _is_wide(self) -> bool:
        return self.app.size.width >= WIDE

    def _format_title(self) -> Text:
        result = self._run.result
        verdict = f"{format_outcome(result)} {GLYPHS[result.outcome].unicode}  {self._run.counterexample.headline}"
        facts = [*list_facts(result), format_count(result.counts.operations, "operation")]
        parts = [verdict, *facts, result.title] if self._is_wide else [verdict, *facts[:2]]
        return Text(sanitize(" " + "   ".join(parts), PARAGRAPH_LIMIT))

    def _format_tab_names(self) -> Text:
        line = Text()
        for number, name in enumerate(TABS, 1):
            style = "bold blue reverse" if name == self._shown else ""
            line.append(f" {number} {name} ", style)
        return line

    def _list_keys(self) -> dict[str, str]:
        """Return the most useful keys of this tab, with what they do."""
        if self.tab is self._operations:
            keys = {"n": "anomaly", "e": "failed", "k": "key", "w s": "zoom", "l": "logs"}
            if self._is_wide:
                keys |= {"b": "fault", "f": "fit", "a d": "move", "o": "page"}
        else:
            destination = "log line" if self.tab.current.log else "operation"
            keys = {"⏎": destination, "l": "logs", "n": "anomaly", "esc": "back"}
        return keys | {"/": "filter", "?": "keys", "q": "quit"}

    def _draw_picture(self) -> list[Text]:
        run = self._run
        width, height = self.app.size
        if self._shown in ("Findings", "Plan"):
            return []
        if self._shown == "Counterexample" and run.counterexample.moments:
            return draw_counterexample(run.counterexample, width - 1)
        self._window.follow(self._time_ns)
        axis = self._window.make_axis(width)
        ruler = draw_ruler(axis, self._time_ns)
        free_lines = height - LIST_LINES
        nodes = draw_nodes(run, axis, limit=max(1, free_lines // 2 - 1))
        if self._shown != "Timeline" or self.tab.number is None:
            return [*nodes, ruler]
        client_lines = min(free_lines, height * 2 // 3) - len(nodes) - 2  # the ruler and the legend take two
        *clients, legend = draw_clients(run, axis, self.tab.kept, self.tab.number, limit=max(1, client_lines))
        return [*nodes, *clients, ruler, legend]

    def action_show(self, name: str) -> None:
        self._shown = name
        self.tab = self._tabs[name]
        self.redraw()

    def action_turn(self, step: int) -> None:
        self.action_show(TABS[(TABS.index(self._shown) + step) % len(TABS)])

    def go_back(self) -> None:
        if self._shown == "Counterexample":
            super().go_back()
        else:
            self.action_show("Counterexample")

    def _show_operation(self, row: int) -> None:
        self._operations.reveal(row)
        tab_name = "Timeline" if self._shown == "Timeline" else "Operations"
        self.action_show(tab_name)

    def _show_time(self, time_ns: int, direction: int = 1) -> None:
        """Select the nearest operation after (1) or before (-1) a time, among those that the filter keeps."""
        kept = self._operations.kept
        if not len(kept):
            return
        place = int(np.searchsorted(self._run.start_ns[kept], time_ns))
        if direction < 0:
            place -= 1
        place = max(0, min(place, len(kept) - 1))
        self._show_operation(int(kept[place]))

    def action_follow(self) -> None:
        item = self.tab.current
        if item.log or self.tab is self._operations:
            self.action_logs()
        elif item.row is not None:
            self._show_operation(item.row)
        elif item.time_ns is not None:
            self._show_time(item.time_ns)
        else:
            self.action_details()

    def _select_log(self, item: tabs.Item) -> None:
        """Put the cursor of the logs on an item's own log line, or else on the last line before the item."""
        logs = self._run.logs
        last_before = bisect_right(logs, item.time_ns or 0, key=lambda line: line.time_ns) - 1
        number = next((number for number, line in enumerate(logs) if line.log == item.log), last_before)
        self._tabs["Logs"].reveal(number)

    def action_logs(self) -> None:
        if self._shown != "Logs":
            self._select_log(self.tab.current)
            self.action_show("Logs")

    def action_anomaly(self, step: int) -> None:
        row = self.tab.current.row
        decisive_ops = self._decisive_ops
        if not decisive_ops:
            self.say("No operation of this run shows an anomaly.")
        elif self.tab is self._operations and row in decisive_ops:
            self._show_operation(decisive_ops[(decisive_ops.index(row) + step) % len(decisive_ops)])
        else:
            self._show_operation(decisive_ops[0])

    def action_failure(self, step: int) -> None:
        tab = self._operations
        ahead = tab.kept[tab.cursor :: step][1:]  # the rows beyond the cursor, the nearest first
        failed = ahead[self._run.operations.status[ahead] != OK]
        if len(failed):
            self._show_operation(int(failed[0]))
        else:
            self.say(f"Every {_DIRECTIONS[step]} operation succeeded.")

    def action_fault(self, step: int) -> None:
        tab = self._operations
        starts_ns = sorted(fault.start_ns for fault in self._run.result.faults)
        places = np.searchsorted(self._run.start_ns[tab.kept], starts_ns)  # of the first operation after each start
        ahead = [start_ns for start_ns, place in zip(starts_ns, places, strict=True) if (place - tab.cursor) * step > 0]
        if not ahead:
            self.say(f"There is no {_DIRECTIONS[step]} fault.")
        elif step > 0:
            self._show_time(ahead[0])
        else:
            self._show_time(ahead[-1])

    def _toggle_filter(self, text: str) -> None:
        if self.tab.filter == text:
            text = ""
        self.apply_filter(text)

    def action_only_key(self) -> None:
        if self.tab is not self._operations:
            self.action_move(-1)  # in the other tabs, k means "up", as on every screen
        elif (row := self.tab.number) is not None:
            operations = self._run.operations
            key = format_name(operations.keys[operations.key[row]], 120)
            if not key.isalnum():
                key = f'"{key}"'
            self._toggle_filter(f"k:{key}")

    def action_only_anomaly(self) -> None:
        row = self.tab.current.row
        if row is None or row not in self._run.example_of:
            self.say("Select an anomaly with n first.")
            return
        self._show_operation(row)
        number = self._run.examples.index(self._run.example_of[row]) + 1
        self._toggle_filter(f"anomaly:{number}")

    def action_zoom(self, factor: float) -> None:
        self._window.center(self._time_ns, self._window.length_ns * factor)
        self.redraw()

    def action_pan(self, share: float) -> None:
        direction = 1 if share > 0 else -1
        self._show_time(self._time_ns + int(share * self._window.length_ns), direction)
        self.action_zoom(1)  # centres the window on the new selection

    def action_fit(self) -> None:
        if (row := self.tab.current.row) is not None:
            self._show_operation(row)
            duration_ns = int(self._run.stop_ns[row] - self._run.start_ns[row])
            self.action_zoom(FIT_FACTOR * duration_ns / self._window.length_ns)

    def action_whole(self) -> None:
        self._window = Viewport(self._run.end_ns)
        self.redraw()

    def action_open_report(self) -> None:
        try:
            self.say(str(self._commands.open_report(self._path)))
        except SplitbrainError as error:
            self.say(str(error))


class Viewer(App[None]):
    """The application, which begins with one screen."""

    ENABLE_COMMAND_PALETTE = False

    def __init__(self, first: TabScreen) -> None:
        # With NO_COLOR, Textual removes colours only in ANSI mode. Otherwise it converts them to grey.
        super().__init__(ansi_color="NO_COLOR" in os.environ)
        self._first = first

    async def on_mount(self) -> None:
        self.ansi_theme_dark = TerminalTheme(DARK[0], DARK[-1], [*DARK])
        await self.push_screen(self._first)

    async def on_event(self, event: events.Event) -> None:
        """Give keys to the filter box while it is open, before any binding sees them."""
        screen = self.screen if isinstance(event, events.Key | events.Paste) else None
        if not isinstance(screen, TabScreen) or screen.typed is None:
            await super().on_event(event)
        elif isinstance(event, events.Key):
            character = event.character if event.is_printable else None
            screen.edit_filter(event.key, character or "")
        elif isinstance(event, events.Paste):
            screen.edit_filter("", event.text)
