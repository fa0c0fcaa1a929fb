"""Shows the progress of a run: a live panel on a terminal, plain lines elsewhere.

    with LivePanel(plan, environment.now_ns, header=[f"reproduce  {command}"]) as panel:
        panel.phase("main")
        panel.event(op)      # for every event; it only updates counters

The run's clock may be virtual, so this module never sleeps or reads real time. Rates, latencies and plain lines follow
the events' own times, and are the same for the same run. On a terminal, rich's own thread redraws the panel a few times
a second. It only reads, so it cannot affect the run. Write errors, such as a closed pipe, are ignored.

Limitations: percentiles are of the latest 4,096 successful operations.
"""

from __future__ import annotations

import contextlib
import textwrap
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

from splitbrain.base import output
from splitbrain.base.words import format_count, format_number, name_services
from splitbrain.history.op import NEMESIS, Op, process_name
from splitbrain.observations.upgrades import UPGRADE
from splitbrain.plan import Plan
from splitbrain.plan.plan import name_system
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.text import (
    LABEL_LIMIT,
    NOTE_LIMIT,
    PARAGRAPH_LIMIT,
    TEXT_LIMIT,
    TITLE_LIMIT,
    WORD_LIMIT,
    format_duration,
    sanitize,
)

PHASES: Final = (
    "provision", "set up", "main", "heal", "recover", "quiet", "final reads", "confirm", "collect logs", "tear down",
    "analyze", "report",
)  # fmt: skip
"""The phases of a run, in order. Any other phase is appended when it begins."""
PLAIN_NS: Final = 5_000_000_000
"""Without a panel, a plain line is printed this often."""
REFRESHES_PER_SECOND: Final = 8
SPARK_CELLS: Final = 60
SECOND_NS: Final = 1_000_000_000
_OUTCOME_NAMES: Final = {"ok": "ok", "fail": "failed", "info": "indeterminate"}
_SPARKS: Final = "▁▂▃▄▅▆▇█"
_LATENCIES_MAX: Final = 4096
_FAULT_ROWS: Final = 3
_NODE_ROWS_MAX: Final = 9
_STRIP_S: Final = 60
"""How many seconds the fault timelines cover."""
PENDING_MAX: Final = 8
_WIDEST: Final = 128
_BORDER_CELLS: Final = 4
"""The width of the panel's border and padding."""
_CLOCK_CELLS: Final = 12
"""The width of the spinner and the time in the row of phases."""
_LOG_COLUMN: Final = 15
"""Where the last log line begins in a node's row."""


class _SetupStep(NamedTuple):
    """The current step of the setup or of a checker, and its latest line of output."""

    title: str = ""
    line: str = ""


class Latency(NamedTuple):
    """The median and the 99th percentile of the latest successful operations."""

    p50_ns: int
    p99_ns: int


class _TrackedFault(NamedTuple):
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
        self._services = {node: sanitize(service.name, WORD_LIMIT) for node, service in plan.find_services().items()}
        self._now_ns = now_ns
        self._quiet = quiet
        self._header = tuple(sanitize(line, TEXT_LIMIT) for line in header)
        self._console = console or make_console(stderr=True)
        self._unicode = "utf" in self._console.encoding.lower()
        self._live: Live | None = None
        self._spinner = Spinner("dots" if self._unicode else "line", style="cyan")

        # These are readings of the environment's clock. The times of events count from `_history_origin_ns`.
        self._origin_ns = now_ns()
        self._history_origin_ns = self._origin_ns
        self._phase_start_ns = self._origin_ns
        self._last_line_ns = self._origin_ns

        self._phase = ""
        self._phases = list(PHASES)
        self._step = _SetupStep()
        self._log_lines: dict[str, str] = {}
        self.faults: dict[str, str] = {}
        self._windows: dict[str, _TrackedFault] = {}

        self.counts = {"ok": 0, "fail": 0, "info": 0}
        self._total_in_last_line = 0
        self._pending_invocations: dict[int | str, Op] = {}
        self._latencies_ns: deque[int] = deque(maxlen=_LATENCIES_MAX)
        self._completions_per_second: deque[int] = deque(maxlen=SPARK_CELLS)  # the last one is the current second
        self._current_second = 0

    def __enter__(self) -> LivePanel:
        if self._quiet:
            return self
        self._print(format_title(self._plan), "bold")
        for line in self._header:
            self._print(line, "dim", is_copyable=True)
        if self._console.is_terminal and not self._console.is_dumb_terminal:
            self._live = Live(
                get_renderable=self.picture,
                console=self._console,
                refresh_per_second=REFRESHES_PER_SECOND,
                transient=True,
                redirect_stdout=False,
            )
            self._live.start()
            output.guard_streams("stderr")  # rich redirects stderr until `stop`, and would interpret escape sequences
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._live is not None:
            with contextlib.suppress(OSError, ValueError):
                self._live.stop()
            self._live = None

    # ── what the run reports ─────────────────────────────────────────────────────────────────────────────────────────

    def phase(self, name: str) -> None:
        """Note that a phase of the run begins."""
        self._phase = sanitize(name, LABEL_LIMIT)
        self._phase_start_ns = self._now_ns()
        self._step = _SetupStep()
        if self._phase not in self._phases:
            self._phases.append(self._phase)
        if self._prints_plain_lines:
            self._print_plain_line(self._phase_start_ns)

    def news(self, step: str, line: str) -> None:
        """Show a setup step and its latest line of output. Safe to call from any thread."""
        previous_title = self._step.title
        self._step = _SetupStep(title=sanitize(step, TITLE_LIMIT), line=sanitize(line, TITLE_LIMIT))
        if self._step.title != previous_title and self._prints_plain_lines:
            self._print(f"{'':10}{self._step.title}")

    def logged(self, node: str, line: str) -> None:
        """Show the last line of a node's log. Safe to call from any thread."""
        self._log_lines[node] = sanitize(line, TITLE_LIMIT)

    def warn(self, text: str) -> None:
        """Print a warning above the panel. Safe to call from any thread.

        Without a panel it is left to the log, unless it precedes the workload, or says what the schedule waits for.
        """
        if self._live is not None or self._phase in ("provision", "set up") or text.startswith("schedule: "):
            self._print(sanitize(text, PARAGRAPH_LIMIT), "yellow")

    def say(self, text: str) -> None:
        """Print a line in response to a key, above the panel if there is one."""
        self._print(sanitize(text, NOTE_LIMIT))

    def next_checker(self) -> None:
        """Clear the progress text for the next checker."""
        self._step = _SetupStep()

    def progress(self, text: str) -> None:
        """Show a checker's progress. Its first message stays, with the latest below it. May be called often."""
        if self._step.title:
            self._step = self._step._replace(line=sanitize(text, TITLE_LIMIT))
        else:
            self._step = _SetupStep(title=sanitize(text, TITLE_LIMIT))

    def event(self, op: Op) -> None:
        """Count an event. The run calls this for every event, so it does little else."""
        if op.process == NEMESIS:
            if op.f == UPGRADE:
                self._announce_upgrade(op)
            else:
                self._track_fault(op)
            return
        if op.type == "invoke":
            self._pending_invocations[op.process] = op
            return
        self.counts[op.type] += 1
        invocation = self._pending_invocations.pop(op.process, None)
        time_ns = op.time
        if time_ns is None:
            return
        if invocation is not None and invocation.time is not None and op.type == "ok":
            self._latencies_ns.append(time_ns - invocation.time)
        second = time_ns // SECOND_NS
        if second != self._current_second or not self._completions_per_second:
            self._begin_second(second)
            self._history_origin_ns = self._now_ns() - time_ns
        self._completions_per_second[-1] += 1

    def _begin_second(self, second: int) -> None:
        """Add a cell to the sparkline for each second that has begun, and print a plain line if one is due."""
        new_cells = second - self._current_second if self._completions_per_second else 1
        self._completions_per_second.extend([0] * min(new_cells, SPARK_CELLS))
        self._current_second = max(second, self._current_second)
        now_ns = self._now_ns()
        if self._prints_plain_lines and now_ns - self._last_line_ns >= PLAIN_NS:
            self._print_plain_line(now_ns)

    def _announce_upgrade(self, op: Op) -> None:
        """Print a line when a node has been started in its new version."""
        if self._quiet or not isinstance(op.value, dict) or op.value.get("step") != "started":
            return
        text = sanitize(f"{op.value.get('node')} starts version {op.value.get('version')}", limit=100)
        self._print(f"{self.elapsed_ns / 1e9:6.1f} s  {UPGRADE:<12}  {text}")

    def _track_fault(self, op: Op) -> None:
        """Track a fault event. The dicts are replaced, not mutated, because the drawing thread may be reading them."""
        if op.type in ("invoke", "fail"):
            return
        verb, _, kind = op.f.partition("-")
        value: dict[str, Any] = op.value if isinstance(op.value, dict) else {}
        fault_id = sanitize(str(value.get("fault") or ""), LABEL_LIMIT)
        if verb == "start" and fault_id:
            kind = sanitize(kind, WORD_LIMIT)
            nodes = tuple(map(str, value.get("nodes") or ()))
            where = value.get("detail") or " ".join(nodes)
            text = f"{kind} {sanitize(name_services(str(where), self._services), TITLE_LIMIT)}".strip()
            window = _TrackedFault(text=text, kind=kind, nodes=nodes, start_ns=op.time or 0)
            self.faults = self.faults | {fault_id: text}
            self._windows = self._windows | {fault_id: window}
        elif verb == "stop" and op.type == "ok":
            self.faults = {fault: text for fault, text in self.faults.items() if fault != fault_id}
            if fault_id in self._windows:
                window = self._windows[fault_id]._replace(stop_ns=op.time or 0)
                self._windows = self._windows | {fault_id: window}

    # ── figures ──────────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def elapsed_ns(self) -> int:
        """Run time so far, on the environment's clock."""
        return max(0, self._now_ns() - self._origin_ns)

    @property
    def _history_now_ns(self) -> int:
        """The present, on the clock of the events."""
        return self._now_ns() - self._history_origin_ns

    def rate(self) -> int:
        """Return how many operations completed in the last whole second, or so far during the first second."""
        completions = self._completions_per_second
        if len(completions) > 1:
            return completions[-2]
        return completions[-1] if completions else 0

    def latency_ns(self) -> Latency | None:
        """Return the current percentiles; None until an operation has succeeded."""
        latencies_ns = list(self._latencies_ns)  # the copy is one step, so the run cannot change the deque midway
        if not latencies_ns:
            return None
        latencies_ns.sort()
        count = len(latencies_ns)
        return Latency(p50_ns=latencies_ns[count // 2], p99_ns=latencies_ns[count * 99 // 100])

    def pending_operations(self) -> list[tuple[int | str, str]]:
        """Return the pending operations, oldest first, as (process, description with age)."""
        now_ns = self._history_now_ns
        invocations = list(self._pending_invocations.values())
        invocations.sort(key=lambda op: op.time or 0)
        descriptions = []
        for op in invocations:
            age = format_duration(max(0, now_ns - (op.time or 0)))
            descriptions.append(
                (op.process, f"{sanitize(process_name(op.process), limit=20)} {_format_call(op)} {age}")
            )
        return descriptions

    # ── plain lines ──────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def _prints_plain_lines(self) -> bool:
        return not self._quiet and self._live is None

    def plain_line(self) -> str:
        """Format the status as one plain line. The counts appear only if they changed."""
        parts = [f"{self.elapsed_ns / 1e9:6.1f} s  {self._phase or 'start':<12}"]
        if sum(self.counts.values()) != self._total_in_last_line:
            if self._phase == "main":
                parts.append(f"{format_number(self.rate())} ops/s")
            counts = [f"{format_number(count)} {_OUTCOME_NAMES[outcome]}" for outcome, count in self.counts.items()]
            parts.append(", ".join(counts))
            parts.append(f"{len(self._pending_invocations)} in flight")
            if latency := self.latency_ns():
                parts.append(f"p50 {format_duration(latency.p50_ns)}, p99 {format_duration(latency.p99_ns)}")
        if self.faults:
            parts.append(f"faults: {', '.join(self.faults.values())}")
        return "  ".join(parts).rstrip()

    def _print_plain_line(self, now_ns: int) -> None:
        self._last_line_ns = now_ns
        self._print(self.plain_line())
        self._total_in_last_line = sum(self.counts.values())

    def _print(self, text: str, style: str = "", *, is_copyable: bool = False) -> None:
        """Print a message. On a terminal, wrap it between words, unless it is a command or a path to copy."""
        if self._console.is_terminal and not is_copyable:
            text = textwrap.fill(text, self._console.width, break_long_words=False, break_on_hyphens=False)
        with contextlib.suppress(OSError, ValueError):
            self._console.print(Text(text, style), soft_wrap=True)

    # ── the panel ────────────────────────────────────────────────────────────────────────────────────────────────────

    def picture(self) -> RenderableType:
        """Build the fixed-height panel: phases, progress, counts, latency, pending operations, nodes, faults."""
        width = min(self._console.width, _WIDEST)
        inner_width = width - _BORDER_CELLS
        rows = [self._draw_counts(), self._draw_latency(), self._draw_pending_operations()]
        rows += self._draw_nodes()
        rows += self._draw_faults(inner_width)
        step = self._step
        if step.title:  # during setup and checking
            rows = _pad([_one_line(step.title), _one_line(step.line)], len(rows))
        body = Group(self._draw_phases(inner_width), self._draw_progress(inner_width), *rows)
        return Panel(body, width=width, border_style="dim", padding=(0, 1))

    def _draw_phases(self, width: int) -> RenderableType:
        """Show all phases if they fit, or else the current one, with a spinner as a sign of life."""
        current = self._phases.index(self._phase) if self._phase in self._phases else 0
        text = _one_line()
        if sum(len(name) + 2 for name in self._phases) <= width - _CLOCK_CELLS:
            for name in self._phases[:current]:
                text.append(f"{name}  ", "green")
            text.append(f"{self._phases[current]}  ", "bold cyan")
            for name in self._phases[current + 1 :]:
                text.append(f"{name}  ", "dim")
        else:
            text.append(self._phase or "start", "bold cyan")
            text.append(f"  {current + 1} of {len(self._phases)}", "dim")
        row = Table.grid(padding=(0, 1), expand=True)
        row.add_column(width=1)
        row.add_column(ratio=1)
        row.add_column(justify="right", no_wrap=True)
        row.add_row(self._spinner, text, Text(f"{self.elapsed_ns / 1e9:.1f} s", "bold"))
        return row

    def _draw_progress(self, width: int) -> Text:
        """Draw the progress bar of the main phase. It is readable without colour."""
        if self._phase == "main":
            limit_ns = max(1.0, self._plan.time_limit_s * SECOND_NS)
            share = min(1.0, (self._now_ns() - self._phase_start_ns) / limit_ns)
        elif self._phase in PHASES[PHASES.index("main") :]:
            share = 1.0
        else:
            share = 0.0
        done = round(share * width)
        full = "━" if self._unicode else "="
        empty = "╌" if self._unicode else "."
        return Text.assemble((full * done, "cyan"), (empty * (width - done), "dim"))

    def _draw_counts(self) -> Text:
        line = _one_line()
        for outcome, style in (("ok", "bold blue"), ("fail", "bold magenta"), ("info", "bold yellow")):
            line.append(f"{format_number(self.counts[outcome])} ", style).append(f"{_OUTCOME_NAMES[outcome]}   ")
        return line.append(f"{len(self._pending_invocations)} in flight", "dim")

    def _draw_latency(self) -> Text:
        """Show the rate, the latency, and a sparkline of the rate."""
        line = _one_line()
        line.append(f"{format_number(self.rate())} ", "bold").append("ops/s   ")
        if latency := self.latency_ns():
            line.append("p50 ", "dim").append(f"{format_duration(latency.p50_ns)}   ")
            line.append("p99 ", "dim").append(f"{format_duration(latency.p99_ns)}   ")
        rates = list(self._completions_per_second)[:-1]  # the current second is not over yet
        highest = max(rates, default=0)
        if highest > 0 and self._unicode:
            sparks = [_SPARKS[round(rate / highest * (len(_SPARKS) - 1))] for rate in rates]
            line.append("".join(sparks), "blue")
        return line

    def _draw_pending_operations(self) -> Text:
        oldest = ", ".join(text for _, text in self.pending_operations()[:PENDING_MAX])
        if not oldest:
            return _one_line("nothing in flight", "dim")
        return _one_line(f"waiting: {oldest}", "dim")

    def _draw_nodes(self) -> list[Text]:
        """Draw a row for each node, with its fault and its last log line. Many nodes share one row, without logs."""
        active = [window for window in self._windows.values() if window.stop_ns is None]
        fault_kinds = {node: window.kind for window in active for node in window.nodes}
        rows = {node: _one_line(f"{name_services(node, self._services)} ") for node in self._plan.all_node_names()}
        for node, row in rows.items():
            if node in fault_kinds:
                row.append(fault_kinds[node], "yellow")
            else:
                row.append("up", "dim")
        if len(rows) > _NODE_ROWS_MAX:
            return [_one_line("   ").join(rows.values())]
        log_column = _LOG_COLUMN + max(map(len, self._services.values()), default=0)
        for node, row in rows.items():
            padding = " " * max(1, log_column - len(row))
            row.append(padding + self._log_lines.get(node, ""), "dim")
        return list(rows.values())

    def _draw_faults(self, width: int) -> list[Text]:
        """Draw a timeline of each recent fault, active ones first; nothing in a run without faults."""
        windows = list(self._windows.values())
        if not self._plan.nemesis and not self._plan.faults and not windows:
            return []
        now_ns = self._history_now_ns
        since_ns = now_ns - _STRIP_S * SECOND_NS
        recent = [window for window in windows if window.stop_ns is None or window.stop_ns > since_ns]
        recent.sort(key=lambda window: (window.stop_ns is not None, -window.start_ns))
        rows = [self._draw_fault(window, now_ns, width) for window in recent[:_FAULT_ROWS]]
        if len(recent) > _FAULT_ROWS:
            rows[-1] = Text(f"and {len(recent) - _FAULT_ROWS + 1} more", "dim")
        if not rows:
            rows = [_one_line("no fault in the last minute", "dim")]
        return _pad(rows, _FAULT_ROWS)

    def _draw_fault(self, window: _TrackedFault, now_ns: int, width: int) -> Text:
        """Draw a fault's name and its timeline over the last minute. The present is on the right."""
        cells = min(_STRIP_S, width // 2)
        cell_ns = _STRIP_S * SECOND_NS / cells
        start = max(0, cells - 1 - int((now_ns - window.start_ns) / cell_ns))
        if window.stop_ns is None:
            stop = cells
            style = "yellow"
        else:
            stop = max(start + 1, cells - int((now_ns - window.stop_ns) / cell_ns))
            style = "dim"
        full = "▒" if self._unicode else "#"
        empty = "╌" if self._unicode else "."
        row = Text(set_cell_size(window.text, width - cells - 1) + " ", style, no_wrap=True)
        row.append(empty * start, "dim")
        row.append(full * (stop - start))
        row.append(empty * (cells - stop), "dim")
        return row


def _one_line(text: str = "", style: str = "") -> Text:
    """Return a text that is truncated instead of wrapped, so that the panel keeps its height."""
    return Text(text, style, no_wrap=True, overflow="ellipsis")


def _pad(rows: list[Text], height: int) -> list[Text]:
    return rows + [Text()] * (height - len(rows))


def _format_call(op: Op) -> str:
    """Format an operation briefly: "write k8"."""
    return sanitize(op.f if op.key is None else f"{op.f} {op.key}", WORD_LIMIT)


def format_title(plan: Plan) -> str:
    """Describe in one line what is about to run."""
    faults = f"faults {', '.join(plan.nemesis)}" if plan.nemesis else "no faults"
    if plan.upgrade_options:
        faults += ", and a rolling upgrade"
    parts = (
        f"{name_system(plan.system, plan.options)} / {plan.workload} on {plan.on}",
        format_count(len(plan.all_node_names()), "node"),
        format_count(plan.concurrency, "client"),
        f"{plan.rate:g} ops/s for {plan.time_limit_s:g} s",
        faults,
        f"seed {plan.seed}",
    )
    return sanitize("   ".join(parts), NOTE_LIMIT)
