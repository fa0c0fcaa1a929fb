"""Prints the terminal report of a run: what was checked, under which faults, what failed, and what to type next.

    VIOLATION ✗  Lost writes
    leader-follower / register on sim, seed 11, 33.1 s, 6,136 operations
     ✗ durability  856 of 2,923 acknowledged writes were lost.
     faults      5 partitions; 3 failovers

     1  11.83 s  A partition isolates n2, the leader, from the other four.
     ...

The guarantees, the faults, the anomaly counts, errors, advice and what was not tested are the same at any width. The
diagram and the quoted log line appear only if the report then fits on the screen. It needs no colour, and falls back to
ASCII on a terminal without Unicode. `--format details` always has both, and adds every checker's summary, the run's
coverage, a timeline of the whole run, and staleness.
"""

from __future__ import annotations

import math
import re
import shlex
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.text import Text

from splitbrain.archive.store import SHRUNK_PLAN_FILE, Run
from splitbrain.base.plugin_files import add_to_command
from splitbrain.base.words import format_count, name_services
from splitbrain.interfaces.failover import find_failover
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.nodes import describe_versions
from splitbrain.reports.counterexample.picture import ASCII, UNICODE, draw_counterexample, draw_run
from splitbrain.reports.counterexample.services import find_services
from splitbrain.reports.coverage import (
    list_advice,
    list_coverage_notes,
    list_met_requirements,
    list_undetectable_bugs,
    summarize_untested,
)
from splitbrain.reports.summary import (
    GLYPHS,
    NO_ANOMALIES,
    RESULT_GLYPHS,
    ROW_GLYPHS,
    describe_faults,
    describe_missing_verification,
    describe_outcomes,
    format_outcome,
    list_facts,
    list_shown_verdicts,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.terminal.fault_coverage import list_coverage_lines, summarize_coverage
from splitbrain.reports.terminal.staleness import format_staleness_table
from splitbrain.reports.text import (
    LABEL_LIMIT,
    PARAGRAPH_LIMIT,
    SENTENCE_LIMIT,
    TEXT_LIMIT,
    format_name,
    format_time,
    sanitize,
    to_ascii,
)
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.states import find_weakest_violated
from splitbrain.verdicts.verdict import Verdict, flatten_verdicts

if TYPE_CHECKING:
    from splitbrain.interfaces.environment_kind import EnvironmentKind

WIDEST: Final = 100
"""Wider lines are hard to read."""
SCREEN_LINES: Final = 24
"""The height of the screen if the output is not a terminal, or a smaller one."""
DURATIONS_MAX: Final = 8
NARROWEST: Final = 40
LABEL_WIDTH: Final = 11
"""The width of labels such as "faults" and "not tested", in cells."""
INDENT: Final = LABEL_WIDTH + 2
"""Where the text after a label begins."""
_DATE: Final = re.compile(r"^\[?\d{4}[-/]\d\d[-/]\d\d[T ][\d:.,+Z-]+\]? +")
"""The date at the start of a log line. The counterexample gives the time already."""
_FINDING: Final = "bold red"
_STYLES: Final = {
    "valid": "bold green",
    "violation": _FINDING,
    "infrastructure": "bold magenta",
    "harness": "bold magenta",
}
_INCONCLUSIVE: Final = "bold yellow"
_ROW_STYLES: Final = {"valid": "green", "violation": _FINDING, "inconclusive": "yellow", "untested": "yellow"}
_RESULT_STYLES: Final = {"valid": "green", "unknown": "yellow", "invalid": "bold red"}


def print_verdict(
    result: Result,
    counterexample: Counterexample,
    run: Run | None = None,
    console: Console | None = None,
    *,
    details: bool = False,
    ending: Sequence[str] | None = None,
) -> None:
    """Print the report. The console's own settings (NO_COLOR, a pipe) decide about colour.

    Args:
        run: None for a history file.
        console: None for standard output.
        details: Whether to print every checker's summary and the run's coverage first.
        ending: The formatted lines that replace the commands to try next.
    """
    console = console or make_console()
    wrapper = _LineWrapper(min(console.width, WIDEST), unicode="utf" in console.encoding.lower())
    writer = _ReportWriter(result, counterexample, run, wrapper)
    lines = list(writer.format_details()) if details else []
    height = max(SCREEN_LINES, console.height) if console.is_terminal else SCREEN_LINES
    lines += writer.lay_out(math.inf if details else height, ending)
    for line in lines:
        # The terminal wraps these itself. So a command stays intact for copying; see `_format_command`.
        if line.no_wrap is False or console.width < NARROWEST:
            console.print(line, soft_wrap=True, no_wrap=True, overflow="ignore", crop=False)
        else:
            console.print(line, soft_wrap=False, no_wrap=True, overflow="crop", crop=True)


def format_run_path(path: Path) -> str:
    """Shorten a path for display: `store/latest` if that points to it, and relative to this directory if possible."""
    latest = path.parent.parent / "latest"
    if latest.is_symlink() and latest.resolve() == path.resolve():
        path = latest
    return _format_relative(path)


def _quote_run_directory(run: Run) -> str:
    """Return a run's directory for a command. `store/latest` would not do, since the next run moves it."""
    directory = run.path.resolve() if run.path.is_symlink() else run.path
    return shlex.quote(sanitize(_format_relative(directory), PARAGRAPH_LIMIT))


def _format_relative(path: Path) -> str:
    here = Path.cwd()
    if path.is_relative_to(here):
        path = path.relative_to(here)
    return str(path)


def format_counterexample(counterexample: Counterexample, width: int = 80) -> str:
    """Format the counterexample with its timeline and its cause as plain text, for JUnit and Markdown."""
    wrapper = _LineWrapper(width, unicode=True)
    lines = _format_steps(counterexample, wrapper)
    lines.append(Text())
    if counterexample.moments:
        lines += draw_counterexample(counterexample, wrapper.width)
    lines.append(Text())
    lines += _format_log_line(counterexample, wrapper)
    lines += _format_cause(counterexample, wrapper)
    lines += _format_services(counterexample, wrapper)
    return "\n".join(line.plain.rstrip() for line in lines).strip("\n")


class _LineWrapper:
    """Fits text to the width and the character set of a terminal."""

    def __init__(self, width: int, *, unicode: bool) -> None:
        self.width = max(NARROWEST, width)
        self.unicode = unicode

    def wrap(self, lead: str, text: str, style: str = "", *, max_lines: int | None = 6) -> list[Text]:
        """Wrap text after `lead`, and indent the other lines as far. With `max_lines=None`, it is never truncated."""
        lines = textwrap.wrap(
            self.make_encodable(text),
            self.width,
            initial_indent=lead,
            subsequent_indent=" " * len(lead),
            max_lines=max_lines,
            placeholder=self.make_encodable(" …"),
            break_on_hyphens=False,
        )
        return [Text(line, style) for line in lines or [lead]]

    def label(self, label: str, text: str, style: str = "", *, max_lines: int | None) -> list[Text]:
        """Wrap text after a dimmed label."""
        lines = self.wrap(_pad_label(label), text, style, max_lines=max_lines)
        lines[0].stylize("dim", 0, INDENT)
        return lines

    def label_list(self, label: str, texts: Iterable[str], *, max_lines: int | None) -> list[Text]:
        """Start each text on a new line. Only the first gets the label."""
        lines = []
        for text in texts:
            lines += self.label(label, text, max_lines=max_lines)
            label = ""
        return lines

    def make_encodable(self, text: str) -> str:
        return text if self.unicode else to_ascii(text)

    def truncate(self, text: str, width: int) -> str:
        """Make text encodable, and truncate it to `width` cells."""
        text = self.make_encodable(text)
        if cell_len(text) <= width:
            return text
        return set_cell_size(text, max(1, width - 1)).rstrip() + self.make_encodable("…")


def _pad_label(label: str) -> str:
    return f" {label.ljust(LABEL_WIDTH)} "


# ── the parts that need only the counterexample ───────────────────────────────────────────────────────────────────────


def _format_steps(counterexample: Counterexample, wrapper: _LineWrapper) -> list[Text]:
    """Format the numbered lines and the conclusion. Times appear only if the history has them."""
    if not counterexample.moments:
        return []
    times_ns = [step.time_ns for step in counterexample.moments if step.time_ns is not None]
    # Show enough digits for a 200th of the counterexample's length, but no more than milliseconds.
    step_ns = max(1_000_000, (max(times_ns, default=0) - min(times_ns, default=0)) // 200)
    times = ["" if step.time_ns is None else format_time(step.time_ns, step_ns) for step in counterexample.moments]
    time_width = max(map(len, times))
    lines: list[Text] = []
    for step, time in zip(counterexample.moments, times, strict=True):
        lead = f" {step.number}  "
        if time_width:
            lead += f"{time.rjust(time_width)}  "
        style = _FINDING if step.decisive else ""
        wrapped = wrapper.wrap(lead, step.text, style, max_lines=None)
        wrapped[0].stylize("dim not bold", 0, len(lead))
        lines += wrapped
    if counterexample.conclusion:
        lines += wrapper.wrap("    ", counterexample.conclusion, _FINDING, max_lines=12)
    if counterexample.explanation:
        lines += wrapper.wrap("    ", counterexample.explanation, max_lines=None)
    return lines


def _format_log_line(counterexample: Counterexample, wrapper: _LineWrapper) -> list[Text]:
    """Quote a server log line: that of a deletion, or else the last one in the counterexample."""
    lines = [step.log for step in counterexample.moments if step.log]
    deletions = [step.log for step in counterexample.moments if step.log and step.form == "deletion"]
    if not lines:
        return []
    line = (deletions or lines)[-1]
    text = f"{line.file}:{line.line}: {line.text}"
    if INDENT + len(text) > wrapper.width:
        text = f"{line.node} line {line.line}: {_DATE.sub('', line.text)}"
    return wrapper.label("log", text, max_lines=2)


def _format_cause(counterexample: Counterexample, wrapper: _LineWrapper) -> list[Text]:
    """Report exchanges, forced kills, whether the violation is a bug or expected, and what experiments showed."""
    lines = wrapper.label_list("http", counterexample.exchanges, max_lines=8)
    lines += wrapper.label_list("disturbed", counterexample.disturbed, max_lines=3)
    lines += wrapper.label_list("killed", counterexample.forced_kills, max_lines=2)
    if counterexample.why is not None:
        lines += wrapper.label("why", counterexample.why.text, max_lines=None)
    lines += wrapper.label_list("tried", counterexample.tried, max_lines=4)
    return lines


def _format_services(counterexample: Counterexample, wrapper: _LineWrapper) -> list[Text]:
    """List which service each node belongs to, if services have roles."""
    services = find_services(counterexample)
    clauses = [f"{node} is {name_services(node, services)}" for node in services]
    if not clauses:
        return []
    return wrapper.label("nodes", ", ".join(clauses), max_lines=2)


def _format_versions(counterexample: Counterexample, wrapper: _LineWrapper) -> list[Text]:
    """List which versions each node ran, if the run has a rolling upgrade."""
    sentences = [f"{row.node}: {describe_versions(row)}." for row in counterexample.nodes if row.versions]
    if not sentences:
        return []
    return wrapper.label("version", " ".join(sentences), max_lines=4)


def _format_file_lines(counterexample: Counterexample, wrapper: _LineWrapper) -> list[Text]:
    """Locate the counterexample's operations in an imported history file."""
    clauses = []
    for operation in sorted(counterexample.operations, key=lambda operation: operation.moment):
        if operation.moment and operation.lines:
            noun = "line" if len(operation.lines) == 1 else "lines"
            numbers = " and ".join(map(str, operation.lines))
            clauses.append(f"step {operation.moment} is in {noun} {numbers}")
    if not clauses:
        return []
    return wrapper.label("file", "; ".join(clauses), max_lines=4)


# ── the whole report ─────────────────────────────────────────────────────────────────────────────────────────────────


class _ReportWriter:
    """Builds the lines of the report. Each is one `Text` that fits the width."""

    def __init__(self, result: Result, counterexample: Counterexample, run: Run | None, wrapper: _LineWrapper) -> None:
        self._result = result
        self._counterexample = counterexample
        self._run = run
        self._wrapper = wrapper
        self._glyphs = UNICODE if wrapper.unicode else ASCII

    def lay_out(self, height: float, ending: Sequence[str] | None) -> list[Text]:
        """Return the verdict, the counterexample and the labelled lines, with the optional parts that fit `height`."""
        counterexample = self._counterexample
        wrapper = self._wrapper

        head = [*self._format_head(), *self._format_guarantees(), *self._format_faults()]
        if self._result.counts.operations and not counterexample.groups:
            head += wrapper.label("operations", describe_outcomes(self._result), max_lines=None)
        for warning in counterexample.warnings:
            head += wrapper.label("warning", warning, _INCONCLUSIVE, max_lines=None)
        tail = self._format_findings() if counterexample.groups else list(self._format_not_tested())
        tail += self._format_weakest()
        tail += _format_cause(counterexample, wrapper)
        tail += _format_services(counterexample, wrapper)
        tail += _format_versions(counterexample, wrapper)
        tail += _format_file_lines(counterexample, wrapper)
        tail += self._format_notes()
        if self._lacks_evidence():
            advice = sanitize(" ".join(list_advice(self._result)), TEXT_LIMIT)
            tail += wrapper.label("next", advice, "bold", max_lines=None) if advice else []
        if ending is None:
            tail += self._format_commands()
        else:
            tail += [Text(wrapper.make_encodable(line), no_wrap=False) for line in ending]

        if counterexample.moments:
            steps = _format_steps(counterexample, wrapper)
            diagram = draw_counterexample(counterexample, wrapper.width, self._glyphs)
        elif counterexample.groups and counterexample.summary:
            steps = wrapper.wrap(" ", counterexample.summary, max_lines=None)
            diagram = []
        else:
            return head + tail

        # The terminal wraps a long command, so that takes several rows. The shell's prompt needs one too.
        spare = height - 1 - sum(max(1, math.ceil(line.cell_len / wrapper.width)) for line in (*head, *steps, *tail))
        if len(diagram) > spare:
            diagram = []
        spare -= len(diagram)
        log_line = _format_log_line(counterexample, wrapper)
        if len(log_line) <= spare:
            spare -= len(log_line)
            tail = log_line + tail
        lines = head
        for position, block in enumerate(filter(None, (steps, diagram, tail))):
            lines += [Text(), *block] if position < spare else block
        return lines

    def _format_head(self) -> list[Text]:
        """Format the verdict with its headline, and the subject of the run. A plain pass needs no headline."""
        result = self._result
        wrapper = self._wrapper
        verdict = f"{format_outcome(result)} {GLYPHS[result.outcome].choose(unicode=wrapper.unicode)}"
        subject = ", ".join([sanitize(result.title, limit=120), *list_facts(result)])
        if self._counterexample.groups:  # the other reports have a line for the operations
            subject += f", {format_count(result.counts.operations, 'operation')}"
        headline = self._counterexample.headline
        if headline == NO_ANOMALIES:
            lines = wrapper.wrap(f"{verdict}  ", subject, "bold", max_lines=None)
        else:
            lines = wrapper.wrap(f"{verdict}  ", headline, "bold", max_lines=None)
            lines += wrapper.wrap("", subject, "dim", max_lines=None)
        lines[0].stylize(_STYLES.get(result.outcome, _INCONCLUSIVE), 0, len(verdict))
        return lines

    def _format_faults(self) -> list[Text]:
        result = self._result
        if not result.faults and not (result.plan and result.verdicts):
            return []
        return self._wrapper.label("faults", describe_faults(result), max_lines=None)

    def _format_guarantees(self) -> Iterator[Text]:
        """Yield one row for each guarantee. On a narrow terminal, the detail wraps below the name."""
        wrapper = self._wrapper
        rows = self._counterexample.guarantees
        name_width = max((len(row.guarantee) for row in rows), default=0)
        first_with_detail: dict[str, str] = {}
        for row in rows:
            first = first_with_detail.setdefault(row.detail, row.guarantee)
            is_repeated = row.outcome == "inconclusive" and first != row.guarantee and len(row.detail) > wrapper.width
            detail = f"See {first}." if is_repeated else row.detail
            sign = f" {ROW_GLYPHS[row.outcome].choose(unicode=wrapper.unicode)} "
            if 2 * name_width + len(sign) < wrapper.width:
                lead = wrapper.make_encodable(f"{sign}{row.guarantee.ljust(name_width)}  ")
                lines = wrapper.wrap(lead, detail, max_lines=None)
            else:
                lines = wrapper.wrap(sign, f"{row.guarantee}  {detail}", max_lines=None)
            lines[0].stylize(_ROW_STYLES[row.outcome], 0, len(sign) + len(row.guarantee))
            yield from lines

    def _format_weakest(self) -> list[Text]:
        """Name the weakest violated levels, unless the guarantee rows already do."""
        levels = find_weakest_violated(self._result.verdicts)
        if {row.guarantee for row in self._counterexample.guarantees}.issuperset(levels):
            return []
        return self._wrapper.label("level", f"weakest known to be violated: {', '.join(levels)}", max_lines=2)

    def _format_possible_states(self) -> list[Text]:
        """Name the object's possible states when the counterexample begins, if a checker has computed them."""
        step_numbers = {operation.index: operation.moment for operation in self._counterexample.operations}
        for numbered in list_anomalies(self._result):
            anomaly = numbered.anomaly
            if anomaly.before and anomaly.ops and (number := step_numbers.get(min(anomaly.ops))):
                name = "the state" if anomaly.key is None else format_name(anomaly.key, 24)
                text = f"When step {number} begins, {name} can only be {sanitize(anomaly.before)}."
                return self._wrapper.label("state", text, max_lines=2)
        return []

    def _format_findings(self) -> list[Text]:
        groups = self._counterexample.groups
        text = "; ".join(group.text for group in groups)
        if len(groups) == 1 and groups[0].cause:
            text += f", {groups[0].cause}"
        return self._wrapper.label("found", text, max_lines=None)

    def _format_not_tested(self) -> Iterator[Text]:
        """For a run without findings, report the coverage gaps."""
        result = self._result
        label = self._wrapper.label
        if self._lacks_evidence():
            details = " ".join(gap.detail for gap in result.gaps if not gap.is_tolerated)
            yield from self._format_reason(details)
            errors = [sanitize(str(error), PARAGRAPH_LIMIT) for error in result.errors]
            yield from self._wrapper.label_list("errors", errors, max_lines=None)
            return
        if untested := summarize_untested(result):
            yield from label("not tested", untested, "yellow", max_lines=None)
        if notes := list_coverage_notes(result):
            yield from label("coverage", " ".join(notes), "yellow", max_lines=None)

    def _lacks_evidence(self) -> bool:
        """Whether the run is untested because of coverage gaps, which are more specific than `Result.reason`."""
        return self._result.outcome == "untested" and any(not gap.is_tolerated for gap in self._result.gaps)

    def _format_reason(self, reason: str) -> list[Text]:
        """Format the reason for the outcome, without the sentence that is already the headline."""
        rest = sanitize(reason, TEXT_LIMIT).removeprefix(f"{self._counterexample.headline}.").strip()
        if rest in ("", self._counterexample.headline):
            return []
        if any(row.is_missing and rest.startswith(row.advice) for row in self._result.guarantees):  # the row says why
            return self._wrapper.label("next", rest, "bold", max_lines=None)
        return self._wrapper.label("why", rest, "yellow", max_lines=None)

    def _format_notes(self) -> Iterator[Text]:
        """List the caveats of the verdict."""
        result = self._result
        label = self._wrapper.label
        for verdict in flatten_verdicts(result.verdicts):
            if verdict.not_rechecked:
                note = f"{sanitize(verdict.checker, LABEL_LIMIT)}: {describe_missing_verification(verdict)}"
                yield from label("note", note, max_lines=2)
        if self._run is not None:
            if product := self._run.product():
                yield from self._format_product(product)
            if failures := self._run.client_failures():
                yield from label("clients", sanitize(failures, SENTENCE_LIMIT), "yellow", max_lines=None)
        is_explained = result.outcome == "untested" and self._counterexample.why is not None
        if not self._lacks_evidence() and not is_explained:
            yield from self._format_reason(result.reason)
        for note in result.notes:
            yield from label("note", sanitize(note, SENTENCE_LIMIT), max_lines=None)
        if result.truncated:
            yield from label("note", sanitize(result.truncated), "yellow", max_lines=None)

    def _format_product(self, product: Mapping[str, str]) -> Iterator[Text]:
        """Name the versions and images that were tested, and flag any unofficial image."""
        label = self._wrapper.label
        tested = " ".join(filter(None, (product.get("product"), product.get("version"))))
        if "image" in product:
            tested += f", {_describe_image(product['image'], product.get('digest', ''))}"
        yield from label("tested", sanitize(tested), max_lines=2)
        if "upgrade_image" in product:
            from splitbrain.interfaces.upgrades import parse_version

            upgrade = _describe_image(product["upgrade_image"], product.get("upgrade_digest", ""))
            new_versions = [row.versions[1].version for row in self._counterexample.nodes if len(row.versions) > 1]
            if new_versions and parse_version(new_versions[0]):
                upgrade = f"{new_versions[0]}, {upgrade}"
            yield from label("", sanitize(f"then {upgrade}"), max_lines=2)
        for field, subject in (("fall_back", "This"), ("upgrade_fall_back", "The second")):
            if field in product:
                note = f"{subject} is an unofficial build, because {sanitize(product[field])}."
                yield from label("image", note, "yellow", max_lines=None)

    # ── what to do next ──────────────────────────────────────────────────────────────────────────────────────────────

    def _format_commands(self) -> Iterator[Text]:
        """Yield the command that reproduces a stored run, the next command to try, and the path of the HTML report."""
        if self._run is None:
            return
        result = self._result
        directory = sanitize(format_run_path(self._run.path), PARAGRAPH_LIMIT)
        path = _quote_run_directory(self._run)
        if result.outcome != "valid":
            yield self._format_reproduce_command(self._run)
        for gap in result.gaps:
            if gap.is_warning and gap.advice:
                yield from self._wrapper.label("next", sanitize(gap.advice, TEXT_LIMIT), "bold", max_lines=None)
        if result.is_worth_shrinking and not self._run.is_shrunk:
            yield _format_command("next", add_to_command(f"splitbrain shrink {path}"))
        if failover := self._find_untried_failover():
            system = shlex.quote(sanitize(str(result.plan["system"]), limit=100))
            yield _format_command("next", add_to_command(f"splitbrain run {system} --nemesis {failover}"))
        has_report = (self._run.path / "report.html").exists()
        yield _format_command("report", f"{directory}/report.html" if has_report else f"splitbrain show {path} --web")

    def _format_reproduce_command(self, run: Run) -> Text:
        path = _quote_run_directory(run)
        if run.is_shrunk:
            return _format_command("reproduce", add_to_command(f"splitbrain run {path}/{SHRUNK_PLAN_FILE}"))
        is_simulated = self._find_environment().is_simulated
        can_replay = is_simulated or self._result.outcome == "violation"
        command = f"splitbrain replay {path}" if can_replay else f"splitbrain run {path}/plan.json"
        return _format_command("reproduce", add_to_command(command))

    def _find_environment(self) -> EnvironmentKind:
        from splitbrain.interfaces.environment_kind import environment_traits  # it loads what runs need

        return environment_traits(self._result.plan.get("on"))

    def _find_untried_failover(self) -> str:
        """Return the fault type that forces a failover in this system, if a valid run omitted it; else ""."""
        plan = self._result.plan
        if self._result.outcome != "valid" or not plan or self._find_environment().attaches:
            return ""
        failover = find_failover(str(plan.get("system")))
        was_tried = any(fault.facts.effect == "fails over" for fault in self._result.faults)
        return "" if was_tried else failover

    # ── --format details ──────────────────────────────────────────────────────────────────────────────────────────────

    def format_details(self) -> Iterator[Text]:
        """Yield every checker's summary, the operation counts, and the run's coverage."""
        result = self._result
        wrap = self._wrapper.wrap
        yield from wrap(" ", sanitize(result.headline, SENTENCE_LIMIT))
        for verdict in list_shown_verdicts(result):
            if not (verdict.role == "coverage" and verdict.answer == "valid" and result.requirements):  # see "observed"
                yield from self._format_verdict(verdict)
        yield from wrap(" run  ", f"{describe_outcomes(result)}; {summarize_faults(result)}")
        yield from self._format_run_details()
        if result.coverage:
            yield from wrap(" coverage  ", summarize_coverage(result))
            for line in list_coverage_lines(result):
                never = f"never: {line.never}" if line.never else ""
                yield from wrap(f"   {line.kind}  ", " · ".join(filter(None, (line.covered, never))), max_lines=3)
        if self._run is not None and (durations := self._run.durations()):
            phases = [f"{sanitize(name, limit=30)} {seconds:.1f} s" for name, seconds in durations[:DURATIONS_MAX]]
            yield from wrap(" took  ", ", ".join(phases))
        if self._run is not None and result.outcome == "valid":  # any other report ends with it
            yield self._format_reproduce_command(self._run)
        if not self._counterexample.groups:
            yield from draw_run(self._counterexample, result.duration_ns, self._wrapper.width, self._glyphs)
        yield Text()

    def _format_run_details(self) -> Iterator[Text]:
        """Yield the full sentences that the short report abbreviates or omits."""
        result = self._result
        counterexample = self._counterexample
        if counterexample.moments and counterexample.summary != counterexample.conclusion:
            yield from self._wrapper.wrap(" example  ", counterexample.summary)
        yield from self._format_possible_states()
        if shown := list_met_requirements(result):
            yield from self._wrapper.wrap(" observed  ", " ".join(shown), max_lines=None)
        if untested := [*counterexample.untested, *list_undetectable_bugs(result)]:
            yield from self._wrapper.wrap(" not tested  ", " ".join(untested), max_lines=None)

    def _format_verdict(self, verdict: Verdict) -> Iterator[Text]:
        wrapper = self._wrapper
        glyph = RESULT_GLYPHS[verdict.answer].choose(unicode=wrapper.unicode)
        lead = f" {glyph} {sanitize(verdict.checker, limit=30)}  "
        lines = wrapper.wrap(lead, summarize_verdict(verdict) or verdict.answer, max_lines=None)
        lines[0].stylize(_RESULT_STYLES[verdict.answer], 0, len(lead))
        yield from lines
        anomaly = next((anomaly for anomaly in verdict.anomalies if anomaly.before), None)
        if anomaly is not None:
            yield from wrapper.wrap("    ", sanitize(anomaly.sentence, PARAGRAPH_LIMIT), max_lines=9)
            states = f"Possible states before that: {sanitize(anomaly.before)}."
            yield from wrapper.wrap("    ", states, max_lines=3)
        for row in format_staleness_table(verdict):
            yield Text(f"    {wrapper.truncate(row, wrapper.width - 4)}")


def _describe_image(image: str, digest: str) -> str:
    """Name an image with the first 12 of the 64 hexadecimal digits of its digest, as Docker does."""
    return f"image {image} ({digest[-64:][:12]})"


def _format_command(label: str, command: str) -> Text:
    line = Text.assemble((_pad_label(label), "dim"), (command, "cyan"))
    line.no_wrap = False  # tells `print_verdict` not to crop it
    return line
