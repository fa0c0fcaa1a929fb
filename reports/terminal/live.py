"""Shows the progress of a run: a live panel on a terminal, plain lines elsewhere.

    with LivePanel(plan, environment.now_ns, header=[f"repeat  {command}"]) as panel:
        panel.phase("main")
        panel.event(op)      # for every event; it only updates counters

The run's clock may be virtual, so this module never sleeps or reads real time. Rates, latencies and plain lines follow
the events' own times, and are the same for the same run. On a terminal, rich's own thread redraws the panel a few times
a second. It only reads, so it cannot affect the run. Write errors, such as a closed pipe, are ignored.

Limits: percentiles are of the latest 4,096 successful operations.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Sequence
from types import TracebackType
from typing import Any, Final, NamedTuple

from rich.cells import set_cell_size
from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.panel import Panel
from rich.spinner import Spinner
from rich.table import Table
from rich.text import Text

from splitbrain.harness.base import output
from splitbrain.harness.base.system_files import short_name
from splitbrain.harness.history.op import NEMESIS, Op, process_name
from splitbrain.harness.history.upgrades import UPGRADE
from splitbrain.harness.plan import Plan
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.text import format_count, format_duration, format_number, sanitize

PHASES: Final = (
    "provision", "set up", "main", "heal", "recover", "quiet", "final reads", "collect logs", "tear down", "judge",
    "report",
)  # fmt: skip
"""The phases of a run, in order. Any other phase is appended when it begins."""
PLAIN_NS: Final = 5_000_000_000
REFRESHES_PER_SECOND: Final = 8
SPARK_CELLS: Final = 60
SECOND_NS: Final = 1_000_000_000
_SPARKS: Final = "▁▂▃▄▅▆▇█"
_LATENCIES_MAX: Final = 4096
_FAULTS_SHOWN: Final = 3
_NODE_ROWS_MAX: Final = 9
_STRIP_S: Final = 60
"""How many seconds the fault timelines cover."""
UNDER_WAY_MAX: Final = 8
_WIDEST: Final = 116
_FRAME: Final = 4
_CLOCK: Final = 12
"""The cells beside the phases: _FRAME for the panel's border, _CLOCK for the spinner and the time."""


class _FaultWindow(NamedTuple):
    """The interval in which a fault was active. `stop_ns` is None while it still is."""

    text: str
    kind: str
    nodes: tuple[str, ...]
    start_ns: int
    stop_ns: int | None = None


class LivePanel:
    """Counts events and shows them on standard error. Use as a context manager.

    Attributes:
        counts: completed client operations, by outcome.
        faults: the descriptions of the active faults, by id.
    """

    def __init__(
        self,
        plan: Plan,
        now_ns: Callable[[], int],
        header: Sequence[str] = (),
        quiet: bool = False,
        console: Console | None = None,
    ) -> None:
        self._plan = plan
        self._now_ns = now_ns
        self._quiet = quiet
        self._header = tuple(sanitize(line, 2000) for line in header)
        self._console = console or make_console(stderr=True)
        self._unicode = "utf" in self._console.encoding.lower()
        self._live: Live | None = None
        self._origin_ns = self._phase_ns = self._last_line_ns = now_ns()
        self._phase, self._phases = "", list(PHASES)
        self._news = ("", "")
        self._spinner = Spinner("dots" if self._unicode else "line", style="cyan")
        self.counts = {"ok": 0, "fail": 0, "info": 0}
        self.faults: dict[str, str] = {}
        self._windows: dict[str, _FaultWindow] = {}
        self._log_lines: dict[str, str] = {}
        self._history_origin_ns = self._origin_ns
        self._started: dict[int | str, Op] = {}
        self._latencies: deque[int] = deque(maxlen=_LATENCIES_MAX)
        self._seconds: deque[int] = deque(maxlen=SPARK_CELLS)
        self._second = self._shown_total = 0

    def __enter__(self) -> LivePanel:
        if self._quiet:
            return self
        self._print(title_text(self._plan), "bold")
        for line in self._header:
            self._print(line, "dim")
        if self._console.is_terminal and not self._console.is_dumb_terminal:
            self._live = Live(
                get_renderable=self.picture,
                console=self._console,
                refresh_per_second=REFRESHES_PER_SECOND,
                transient=True,
                redirect_stdout=False,
            )
            self._live.start()
            output.guard("stderr")  # rich redirects stderr until `stop`, and would interpret escape sequences
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._live is not None:
            with contextlib.suppress(OSError, ValueError):
                self._live.stop()
            self._live = None

    def phase(self, name: str) -> None:
        """A phase of the run begins."""
        self._phase, self._phase_ns, self._news = sanitize(name, 40), self._now_ns(), ("", "")
        if self._phase not in self._phases:
            self._phases.append(self._phase)
        if not self._quiet and self._live is None:
            self._print_plain_line(self._phase_ns)

    def news(self, step: str, line: str) -> None:
        """Show a setup step and its latest line of output. Safe to call from any thread."""
        before = self._news[0]
        self._news = (sanitize(step, 200), sanitize(line, 200))
        if self._news[0] != before and not self._quiet and self._live is None:
            self._print(f"{'':10}{self._news[0]}")

    def logged(self, node: str, line: str) -> None:
        """Show the last line of a node's log; from any thread."""
        self._log_lines[node] = sanitize(line, 200)

    def warn(self, text: str) -> None:
        """Print a warning above the panel; from any thread.

        Without a panel it is left to the log, unless it comes while provisioning: it then concerns what is tested.
        """
        if self._live is not None or self._phase == "provision":
            self._print(sanitize(text, 400), "yellow")

    def say(self, text: str) -> None:
        """Print a line in response to a key, above the panel if there is one."""
        self._print(sanitize(text, 400))

    def next_checker(self) -> None:
        """Clear the progress text for the next checker."""
        self._news = ("", "")

    def progress(self, text: str) -> None:
        """Show a checker's progress. Its first message stays, with the latest below it. May be called often."""
        self._news = (self._news[0], sanitize(text, 200)) if self._news[0] else (sanitize(text, 200), "")

    def event(self, op: Op) -> None:
        """An event was recorded. Called for every one, so it only counts."""
        if op.process == NEMESIS and op.f == UPGRADE:
            self._announce_upgrade(op)
            return
        if op.process == NEMESIS:
            self._track_fault(op)
            return
        time_ns = op.time
        if op.type == "invoke":
            self._started[op.process] = op
            return
        self.counts[op.type] += 1
        began = self._started.pop(op.process, None)
        if time_ns is None:
            return
        if began is not None and began.time is not None and op.type == "ok":
            self._latencies.append(time_ns - began.time)
        second = time_ns // SECOND_NS
        if second != self._second or not self._seconds:
            self._advance(second)
            self._history_origin_ns = self._now_ns() - time_ns
        self._seconds[-1] += 1

    def _advance(self, second: int) -> None:
        """A new second of the run: one more cell of the sparkline, and maybe a plain line."""
        missing = second - self._second if self._seconds else 1
        self._seconds.extend([0] * max(0, min(missing, SPARK_CELLS)))
        self._second = max(second, self._second)
        now_ns = self._now_ns()
        if not self._quiet and self._live is None and now_ns - self._last_line_ns >= PLAIN_NS:
            self._print_plain_line(now_ns)

    def _announce_upgrade(self, op: Op) -> None:
        """Print a line when a node has been started in its new version."""
        if self._quiet or not isinstance(op.value, dict) or op.value.get("step") != "started":
            return
        text = sanitize(f"{op.value.get('node')} starts version {op.value.get('version')}", 100)
        self._print(f"{self.elapsed_ns / 1e9:6.1f} s  {UPGRADE:<12}  {text}")

    def _track_fault(self, op: Op) -> None:
        """Track a fault event. The dicts are replaced, not mutated, because the drawing thread may be reading them."""
        if op.type in ("invoke", "fail"):
            return
        verb, _, kind = op.f.partition("-")
        value: dict[str, Any] = op.value if isinstance(op.value, dict) else {}
        name = sanitize(str(value.get("fault") or ""), 40)
        if verb == "start" and name:
            nodes = tuple(map(str, value.get("nodes") or ()))
            where = value.get("detail") or " ".join(nodes)
            text = f"{sanitize(kind, 24)} {sanitize(str(where), 60)}".strip()
            self.faults = {**self.faults, name: text}
            self._windows = {**self._windows, name: _FaultWindow(text, sanitize(kind, 24), nodes, op.time or 0)}
        elif verb == "stop" and op.type == "ok":
            self.faults = {fault: text for fault, text in self.faults.items() if fault != name}
            if name in self._windows:
                self._windows = {**self._windows, name: self._windows[name]._replace(stop_ns=op.time or 0)}

    def _print_plain_line(self, now_ns: int) -> None:
        self._last_line_ns = now_ns
        self._print(self.plain_line())
        self._shown_total = sum(self.counts.values())

    def _print(self, text: str, style: str = "") -> None:
        with contextlib.suppress(OSError, ValueError):
            self._console.print(Text(text, style), soft_wrap=True)

    @property
    def elapsed_ns(self) -> int:
        """Run time so far, on the environment's clock."""
        return max(0, self._now_ns() - self._origin_ns)

    def rate(self) -> int:
        """Operations that completed in the last whole second of run time."""
        return self._seconds[-2] if len(self._seconds) > 1 else self._seconds[-1] if self._seconds else 0

    def latency_ns(self) -> tuple[int, int] | None:
        """Median and 99th percentile of the latest successful operations."""
        ordered = sorted(list(self._latencies))  # noqa: C414 (the copy is one step, so the run cannot change it midway)
        if not ordered:
            return None
        return ordered[len(ordered) // 2], ordered[min(len(ordered) - 1, len(ordered) * 99 // 100)]

    def plain_line(self) -> str:
        """Format the status as one plain line. The counts appear only if they changed."""
        latency = self.latency_ns()
        total = sum(self.counts.values())
        parts = [f"{self.elapsed_ns / 1e9:6.1f} s  {self._phase or 'start':<12}"]
        if total != self._shown_total:
            parts += [
                *([f"{format_number(self.rate())} ops/s"] if self._phase == "main" else []),
                ", ".join(f"{format_number(number)} {kind}" for kind, number in self.counts.items()),
                f"{len(self._started)} in flight",
            ]
        if latency and total != self._shown_total:
            parts.append(f"p50 {format_duration(latency[0])}, p99 {format_duration(latency[1])}")
        if self.faults:
            parts.append(f"faults: {', '.join(self.faults.values())}")
        return "  ".join(parts).rstrip()

    def picture(self) -> RenderableType:
        """Build the panel: phases, progress, counts, latency, open operations, nodes, faults. Its height is fixed."""
        width = min(self._console.width, _WIDEST)
        rows = [self._counts_row(), self._latency_row(), self._slow_row(), *self._fault_rows(width - _FRAME)]
        if self._news[0]:  # during setup and judging
            news = [Text(line, no_wrap=True, overflow="ellipsis") for line in self._news]
            rows = [*news, *[Text()] * (len(rows) - len(news))]
        body = Group(self._phase_row(width), self._progress_row(width), *rows)
        return Panel(body, width=width, border_style="dim", padding=(0, 1))

    def _phase_row(self, width: int) -> RenderableType:
        """Show the phases, with a spinner as a sign of life."""
        at = self._phases.index(self._phase) if self._phase in self._phases else 0
        text = Text(no_wrap=True, overflow="ellipsis")
        if sum(len(name) + 2 for name in self._phases) <= width - _FRAME - _CLOCK:
            for number, name in enumerate(self._phases):
                text.append(f"{name}  ", "bold cyan" if number == at else "green" if number < at else "dim")
        else:
            text.append(self._phase or "start", "bold cyan")
            text.append(f"  {at + 1} of {len(self._phases)}", "dim")
        row = Table.grid(padding=(0, 1), expand=True)
        row.add_column(width=1)
        row.add_column(ratio=1)
        row.add_column(justify="right", no_wrap=True)
        row.add_row(self._spinner, text, Text(f"{self.elapsed_ns / 1e9:.1f} s", "bold"))
        return row

    def _progress_row(self, width: int) -> Text:
        """Draw the progress bar of the main phase. It is readable without colour."""
        share = float(self._phase in PHASES[PHASES.index("main") :])
        if self._phase == "main":
            share = min(1.0, (self._now_ns() - self._phase_ns) / max(1.0, self._plan.time_limit_s * SECOND_NS))
        cells = width - _FRAME
        done = round(share * cells)
        full, empty = ("━", "╌") if self._unicode else ("=", ".")
        return Text.assemble((full * done, "cyan"), (empty * (cells - done), "dim"))

    def _counts_row(self) -> Text:
        line = Text(no_wrap=True, overflow="ellipsis")
        for kind, style in (("ok", "bold blue"), ("fail", "bold magenta"), ("info", "bold yellow")):
            line.append(f"{format_number(self.counts[kind])} ", style).append(f"{kind}   ")
        return line.append(f"{len(self._started)} in flight", "dim")

    def _latency_row(self) -> Text:
        latency = self.latency_ns()
        seconds = list(self._seconds)[:-1]
        line = Text(no_wrap=True, overflow="ellipsis")
        line.append(f"{format_number(self.rate())} ", "bold").append("ops/s   ")
        if latency:
            line.append("p50 ", "dim").append(f"{format_duration(latency[0])}   ")
            line.append("p99 ", "dim").append(f"{format_duration(latency[1])}   ")
        highest = max(seconds, default=0)
        if highest > 0 and self._unicode:
            line.append("".join(_SPARKS[round(count / highest * 7)] for count in seconds), "blue")
        return line

    def under_way(self) -> list[tuple[int | str, str]]:
        """Return the open operations, oldest first, as (process, description with age)."""
        now_ns = self._now_ns() - self._history_origin_ns
        started = list(self._started.values())
        ages = sorted(((now_ns - (op.time or 0), op) for op in started), key=lambda pair: -pair[0])
        return [
            (op.process, f"{sanitize(process_name(op.process), 20)} {_call_text(op)} {format_duration(max(0, age_ns))}")
            for age_ns, op in ages
        ]

    def _slow_row(self) -> Text:
        oldest = ", ".join(text for _, text in self.under_way()[:UNDER_WAY_MAX])
        return Text(f"waiting: {oldest}" if oldest else "nothing under way", "dim", no_wrap=True, overflow="ellipsis")

    def _fault_rows(self, width: int) -> list[Text]:
        """Draw the nodes with their current faults, and a timeline of each recent fault, active ones first."""
        now_ns = self._now_ns() - self._history_origin_ns
        windows = list(self._windows.values())
        nodes = self._node_rows({node: one.kind for one in windows if one.stop_ns is None for node in one.nodes})
        if not self._plan.nemesis and not self._plan.faults and not windows:
            return nodes
        recent = [fault for fault in windows if fault.stop_ns is None or fault.stop_ns > now_ns - _STRIP_S * SECOND_NS]
        recent.sort(key=lambda fault: (fault.stop_ns is not None, -fault.start_ns))
        cells = min(_STRIP_S, width // 2)
        rows = [self._window_row(window, now_ns, cells, width - cells - 1) for window in recent[:_FAULTS_SHOWN]]
        if len(recent) > len(rows):
            rows[-1] = Text(f"and {len(recent) - len(rows) + 1} more", "dim")
        if not rows:
            rows = [Text("no fault in the last minute", "dim", no_wrap=True, overflow="ellipsis")]
        return [*nodes, *rows, *[Text()] * (_FAULTS_SHOWN - len(rows))]

    def _node_rows(self, faults: dict[str, str]) -> list[Text]:
        """A row for each node, with its fault and its last log line. Many nodes share one row, without their logs."""
        rows = {node: Text(f"{node} ", no_wrap=True, overflow="ellipsis") for node in self._plan.node_names()}
        for node, row in rows.items():
            row.append(faults.get(node, "up"), "yellow" if node in faults else "dim")
        if len(rows) > _NODE_ROWS_MAX:
            return [Text("   ", no_wrap=True, overflow="ellipsis").join(rows.values())]
        for node, row in rows.items():
            row.append(" " * max(1, 15 - len(row)) + self._log_lines.get(node, ""), "dim")
        return list(rows.values())

    def _window_row(self, window: _FaultWindow, now_ns: int, cells: int, room: int) -> Text:
        """Draw a fault's name and its timeline over the last minute. The present is on the right."""
        cell_ns = _STRIP_S * SECOND_NS / cells
        first = max(0, cells - 1 - int((now_ns - window.start_ns) / cell_ns))
        last = cells if window.stop_ns is None else max(first + 1, cells - int((now_ns - window.stop_ns) / cell_ns))
        full, empty = ("▒", "╌") if self._unicode else ("#", ".")
        text = Text(set_cell_size(window.text, room) + " ", "yellow" if window.stop_ns is None else "dim", no_wrap=True)
        return text.append(empty * first, "dim").append(full * (last - first)).append(empty * (cells - last), "dim")


def _call_text(op: Op) -> str:
    """Format an operation briefly: "write k8"."""
    return sanitize(op.f if op.key is None else f"{op.f} {op.key}", 24)


def title_text(plan: Plan) -> str:
    """What is about to run, in one line."""
    faults = f"faults {', '.join(plan.nemesis)}" if plan.nemesis else "no faults"
    if plan.upgrade_options:
        faults += ", and a rolling upgrade"
    parts = (
        f"{short_name(plan.system)} / {plan.workload} on {plan.on}",
        format_count(plan.nodes, "node"),
        format_count(plan.concurrency, "client"),
        f"{plan.rate:g} ops/s for {plan.time_limit_s:g} s",
        faults,
        f"seed {plan.seed}",
    )
    return sanitize("   ".join(parts), 400)
