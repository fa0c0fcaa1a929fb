"""Prints the final report in about twenty lines: what was found, how it happened, and what to do next.

    VIOLATION ✗  Acknowledged writes were lost
    leader-follower / register on sim   seed 11   33.1 s   6,136 operations

     1  11.83 s  The network cuts n2, the leader, off from the other four.
     ...

What a run has and has not shown is never cut, even if that takes more lines. It needs 60 columns and no colour;
a terminal without Unicode gets the picture in ASCII. `--details` adds every checker's summary, fault coverage and
staleness.
"""

from __future__ import annotations

import re
import shlex
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.text import Text

from splitbrain.harness.archive.store import Run, default_store
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import flat
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.interfaces.fail_over import find_fail_over
from splitbrain.harness.interfaces.upgrades import parse_version
from splitbrain.reports.levels import find_weakest_broken
from splitbrain.reports.story import Story
from splitbrain.reports.story.nodes import describe_versions
from splitbrain.reports.story.picture import ASCII, UNICODE, draw_run, draw_story
from splitbrain.reports.strength import list_blind_spots, list_shown
from splitbrain.reports.summary import (
    ANSWER_GLYPHS,
    GLYPHS,
    describe_missing_recheck,
    describe_outcomes,
    format_outcome,
    list_facts,
    list_findings,
    sort_worst_first,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.terminal.coverage import list_coverage_lines, summarize_coverage
from splitbrain.reports.terminal.staleness import format_staleness_table
from splitbrain.reports.text import format_moment, format_name, sanitize, to_ascii

WIDEST: Final = 100
"""Wider lines are hard to read."""
LINES_MAX: Final = 20
PICTURE_MIN: Final = 3
"""The picture is omitted if fewer rows than this are left for it."""
DURATIONS_MAX: Final = 8
LABEL: Final = 7
"""The width of the labels before the last lines, in cells."""
_DATE: Final = re.compile(r"^\[?\d{4}[-/]\d\d[-/]\d\d[T ][\d:.,+Z-]+\]? +")
"""Begins a line of a log. The story gives the time already."""
_FINDING: Final = "bold red"
_STYLES: Final = {
    "valid": "bold green",
    "violation": _FINDING,
    "infrastructure": "bold magenta",
    "harness": "bold magenta",
}
_UNDECIDED: Final = "bold yellow"
_ANSWER_STYLES: Final = {"valid": "green", "unknown": "yellow", "invalid": "bold red"}


def print_verdict(
    result: Result,
    story: Story,
    run: Run | None = None,
    console: Console | None = None,
    *,
    details: bool = False,
    with_commands: bool = True,
) -> None:
    """Print the block on standard output; the console's own settings (NO_COLOR, a pipe) decide about colour.

    Args:
        result: The verdicts of all checkers.
        story: The explanation of the result.
        run: None for a history file.
        console: None for standard output.
        details: Print everything that the checkers say before it.
        with_commands: Whether it ends with the commands to try next.
    """
    console = console or make_console()
    unicode = "utf" in console.encoding.lower()
    block = _ReportWriter(result, story, min(console.width, WIDEST), unicode, run)
    for line in [*(block.details() if details else ()), *block.lines(with_commands=with_commands)]:
        is_command = line.no_wrap is False  # commands stay intact for copying; other lines are cropped
        console.print(
            line, soft_wrap=is_command, no_wrap=True, overflow="ignore" if is_command else "crop", crop=not is_command
        )


def format_run_path(path: Path) -> str:
    """Shorten a path for display: `store/latest` if that points to it, and relative to this folder if possible."""
    here = Path.cwd()
    latest = path.parent.parent / "latest"
    if latest.is_symlink() and latest.resolve() == path.resolve():
        path = latest
    return str(path.relative_to(here) if path.is_relative_to(here) else path)


def format_story(story: Story, width: int = 80) -> str:
    """The story with its picture and its reason as plain text, for JUnit and Markdown."""
    block = _ReportWriter(None, story, width, True, None)
    parts = [block.moments(), [Text()], block.picture(), [Text()], block.log(), block.why(), block.tried()]
    return "\n".join(line.plain.rstrip() for part in parts for line in part).strip("\n")


class _ReportWriter:
    """Builds the lines; each is one `Text` that fits the width."""

    def __init__(self, result: Result | None, story: Story, width: int, unicode: bool, run: Run | None) -> None:
        self.result = result
        self.story = story
        self.run = run
        self.width = max(40, width)
        self.unicode = unicode

    def lines(self, *, with_commands: bool) -> list[Text]:
        """Lay out the block. If it is too long, drop rows of the picture; if there is room, add blank lines."""
        head = self.head()
        story = self.moments()
        picture = self.picture()
        tail = [*self.groups(), *self.why(), *self.tried(), *self.versions(), *self.places(), *self.notes()]
        if with_commands:
            commands = list(self.commands(recheck=True))
            tail += commands if len(head + story + tail + commands) <= LINES_MAX else self.commands(recheck=False)
        spare = LINES_MAX - len(head) - len(story) - len(tail)
        summary = self.summary()
        if not story and spare >= len(summary):  # what held under which faults matters more than the picture
            head = head + summary
            spare = spare - len(summary)
            summary = []
        for extra in (self.checkers(), self.log(), self.states()):
            if spare >= len(extra):
                tail = extra + tail
                spare = spare - len(extra)
        picture = picture[:spare] if spare >= PICTURE_MIN else []
        parts = [part for part in (head, story, picture, tail) if part]
        spare -= len(picture)
        if spare >= len(summary) + len(parts) - 1:
            head += summary
            spare -= len(summary)
        lines: list[Text] = []
        for index, part in enumerate(parts):
            if index and spare > 0:
                lines.append(Text())
                spare -= 1
            lines += part
        return lines

    def head(self) -> list[Text]:
        """The verdict with the finding, and which run it was."""
        assert self.result is not None
        result = self.result
        glyph = GLYPHS[result.outcome][0 if self.unicode else 1]
        first = Text.assemble((f"{format_outcome(result)} {glyph}", _STYLES.get(result.outcome, _UNDECIDED)))
        first.append(
            f"  {self._truncate(self._encodable(self.story.headline), self.width - first.cell_len - 2)}", "bold"
        )
        title = self._encodable(sanitize(result.title, 120))
        parts = [self._encodable(part) for part in list_facts(result)]
        while parts and cell_len("   ".join([title, *parts])) > self.width:
            if cell_len(title) > 24:
                title = self._truncate(title, max(24, cell_len(title) - 8))
            else:
                parts.pop()
        return [first, Text(self._truncate("   ".join([title, *parts]), self.width), "dim")]

    def summary(self) -> list[Text]:
        """What one client experienced, or what held, unless another line says the same."""
        assert self.result is not None
        if not self.story.groups and self.result.outcome in ("untested", "infrastructure", "harness"):
            return []  # the headline and the reason say it all
        text = self.story.summary
        is_said = self.story.moments and text == self.story.conclusion
        return self._wrap(text, "") if text and not is_said else []

    def checkers(self) -> list[Text]:
        """The checkers that found something, and the weakest levels that they show to be broken."""
        assert self.result is not None
        verdicts = self.result.verdicts
        text = ", ".join(sanitize(verdict.checker, 40) for verdict in verdicts if verdict.answer == "invalid")
        if text and (levels := find_weakest_broken(verdicts)):
            text += f"; weakest known broken: {', '.join(levels)}"
        return self._wrap_labelled("checker", text, most=2) if text else []

    def states(self) -> list[Text]:
        """The object's possible states when the story begins, if a checker has computed them."""
        assert self.result is not None
        numbers = {moment.operation: moment.number for moment in self.story.moments}
        for anomaly in (finding.anomaly for finding in list_findings(self.result)):
            if anomaly.before and anomaly.ops and (number := numbers.get(min(anomaly.ops))):
                name = "the state" if anomaly.key is None else format_name(anomaly.key, 24)
                text = f"When line {number} begins, {name} can only be {sanitize(anomaly.before, 300)}."
                return self._wrap_labelled("state", text, most=2)
        return []

    def log(self) -> list[Text]:
        """The line of a server's log that shows the cause: a deletion, or else the last one that the story uses."""
        moments = sorted(self.story.moments, key=lambda moment: moment.form == "deletion")
        line = next((moment.log for moment in reversed(moments) if moment.log), None)
        if line is None:
            return []
        text = f"{line.file}:{line.line}: {line.text}"
        if LABEL + 2 + len(text) > self.width:
            text = f"{line.node} line {line.line}: {_DATE.sub('', line.text)}"
        return self._wrap_labelled("log", text, most=1)

    def moments(self) -> list[Text]:
        """The numbered lines; times only where the history has them."""
        moments = self.story.moments
        starts = [moment.time_ns for moment in moments if moment.time_ns is not None]
        step_ns = max(1_000_000, (max(starts) - min(starts)) // 200) if starts else 0
        times = ["" if moment.time_ns is None else format_moment(moment.time_ns, step_ns) for moment in moments]
        width = max(map(len, times), default=0)
        lines: list[Text] = []
        for moment, time in zip(moments, times, strict=True):
            lead = f" {moment.number}  {time.rjust(width)}{'  ' if width else ''}"
            wrapped = self._wrap(moment.text, lead, _FINDING if moment.decisive else "", most=3)
            wrapped[0].stylize("dim not bold", 0, len(lead))
            lines += wrapped
        if moments and self.story.conclusion:
            lines += self._wrap(self.story.conclusion, "    ", _FINDING, most=5)
        return lines

    def picture(self) -> list[Text]:
        """Draw the story or, for a run without findings, the nodes' roles over the whole run."""
        signs = UNICODE if self.unicode else ASCII
        if self.story.moments:
            return draw_story(self.story, self.width, signs)
        if self.story.groups or self.result is None:
            return []
        return draw_run(self.story, self.result.duration_ns, self.width, signs)

    def groups(self) -> Iterator[Text]:
        """All findings by kind; without one, what was looked for and what was not tested."""
        groups = self.story.groups
        if groups:
            cause = f", {groups[0].cause}" if len(groups) == 1 and groups[0].cause else ""
            yield from self._wrap_labelled("found", ", ".join(group.text for group in groups) + cause, most=2)
            return
        assert self.result is not None
        result = self.result
        if self._lacks_evidence():
            yield from self._list_gaps()
        else:
            for index, passed in enumerate(self.story.tested[:4]):
                text = f"{passed.checker}: {passed.summary}"
                yield from self._wrap_labelled("checked" if index == 0 else "", text, most=2)
        if shown := list_shown(result):
            yield from self._wrap_labelled("shown", " ".join(shown), most=None)
        elif result.plan and not result.claims:
            yield from self._wrap_labelled("faults", summarize_faults(result), most=1)
        if self.story.untested and not self._lacks_evidence():
            yield from self._wrap_labelled("limits", " ".join(self.story.untested), "yellow", most=None)
        if result.outcome == "valid" and result.blind_spots:
            yield from self._wrap_labelled("blind", " ".join(list_blind_spots(result)), "yellow", most=None)

    def _lacks_evidence(self) -> bool:
        """Whether the run is untested because of gaps in its claims, which say more than its reason."""
        assert self.result is not None
        return self.result.outcome == "untested" and any(not gap.is_tolerated for gap in self.result.gaps)

    def _list_gaps(self) -> Iterator[Text]:
        """What an untested run lacks, its commonest errors, and what to change."""
        assert self.result is not None
        gaps = [gap for gap in self.result.gaps if not gap.is_tolerated]
        yield from self._wrap_labelled("why", sanitize(" ".join(gap.detail for gap in gaps), 800), "yellow", most=4)
        for index, error in enumerate(self.result.errors):
            yield from self._wrap_labelled("errors" if index == 0 else "", sanitize(str(error), 200), most=1)
        advice = dict.fromkeys(gap.advice for gap in gaps)
        yield from self._wrap_labelled("change", sanitize(" ".join(advice), 600), "bold", most=3)

    def why(self) -> list[Text]:
        """Say whether the configuration promises the broken guarantee."""
        if self.story.why is not None:
            return self._wrap_labelled("why", self.story.why.text, most=2)
        return []

    def tried(self) -> list[Text]:
        """Say what experiments showed."""
        lines = []
        for index, sentence in enumerate(self.story.tried):
            lines += self._wrap_labelled("" if index else "tried", sentence, most=2)
        return lines

    def versions(self) -> list[Text]:
        """Say which versions each node ran, if the run has a rolling upgrade."""
        parts = [f"{row.node}: {describe_versions(row)}." for row in self.story.nodes if row.versions]
        return self._wrap_labelled("version", " ".join(parts), most=4) if parts else []

    def places(self) -> list[Text]:
        """Say where the operations of the story are in the file of another tool."""
        placed = sorted((shown.moment, shown.lines) for shown in self.story.operations if shown.moment and shown.lines)
        parts = []
        for number, lines in placed:
            noun = "line" if len(lines) == 1 else "lines"
            parts.append(f"step {number} is in {noun} {' and '.join(map(str, lines))}")
        return self._wrap_labelled("file", "; ".join(parts), most=4) if parts else []

    def notes(self) -> Iterator[Text]:
        """List the caveats of the verdict, and the definition that each violation was judged by."""
        assert self.result is not None
        for verdict in flat(self.result.verdicts):
            if verdict.answer == "invalid" and verdict.definition:
                yield from self._wrap_labelled("judged", f"by {sanitize(verdict.definition, 600)}", most=2)
            if verdict.not_rechecked:
                yield from self._wrap_labelled(
                    "note", f"{sanitize(verdict.checker, 40)}: {describe_missing_recheck(verdict)}", most=2
                )
        if self.run is not None and (product := self.run.product()):
            yield from self._describe_product(product)
        if self.run is not None and (failures := self.run.client_failures()):
            yield from self._wrap_labelled("clients", sanitize(failures, 600), "yellow", most=7)
        if self.result.reason and not self._lacks_evidence():
            yield from self._wrap_labelled("why", sanitize(self.result.reason, 600), "yellow", most=4)
        for note in self.result.notes:
            yield from self._wrap_labelled("folder", sanitize(note, 300), most=2)
        if self.result.truncated:
            yield from self._wrap_labelled("note", sanitize(self.result.truncated, 300), "yellow", most=2)

    def _describe_product(self, product: Mapping[str, str]) -> Iterator[Text]:
        """Name the versions and images that were tested, and say if one is not the official image."""
        named = " ".join(filter(None, (product.get("product"), product.get("version"))))
        if "image" in product:
            named += f", image {product['image']} ({product.get('digest', '')[-64:][:12]})"
        yield from self._wrap_labelled("tested", sanitize(named, 300), most=2)
        if "upgrade_image" in product:
            named = f"image {product['upgrade_image']} ({product.get('upgrade_digest', '')[-64:][:12]})"
            newer = [row.versions[1].version for row in self.story.nodes if len(row.versions) > 1]
            if newer and parse_version(newer[0]):
                named = f"{newer[0]}, {named}"
            yield from self._wrap_labelled("", sanitize(f"then {named}", 300), most=2)
        for name, subject in (("fall_back", "This"), ("upgrade_fall_back", "The second")):
            if name in product:
                note = f"{subject} is our own build, because {sanitize(product[name], 300)}."
                yield from self._wrap_labelled("image", note, "yellow", most=3)

    def commands(self, *, recheck: bool) -> Iterator[Text]:
        """Suggest the next commands, two on a line where they fit."""
        assert self.result is not None
        if self.run is None:
            return
        path = shlex.quote(sanitize(format_run_path(self.run.path), 1000))
        is_latest = (default_store() / "latest").resolve() == self.run.path.resolve()
        rows = [("splitbrain show --web" if is_latest else f"splitbrain show {path} --web", "the page")]
        if self.result.outcome == "violation" and not self.story.tried:
            rows.append(("splitbrain shrink" if is_latest else f"splitbrain shrink {path}", "smaller"))
        if fail_over := self._find_untried_fail_over():
            system = shlex.quote(sanitize(str(self.result.plan["system"]), 100))
            rows.append((f"splitbrain run {system} --faults {fail_over}", "change the leader"))
        if environment_traits(self.result.plan.get("on")).is_simulated:
            again = [(f"splitbrain replay {path}", "")]
        else:
            again = [(f"splitbrain run {path}/plan.json", "")]
        if recheck and self.run.history_path.exists():
            again.append((f"splitbrain check {path}", ""))
        yield from self._command_lines("next", rows)
        yield from self._command_lines("again", again)

    def _find_untried_fail_over(self) -> str:
        """The fault without which the system's leader never changes, if a valid run did not have it; else ""."""
        assert self.result is not None
        plan = self.result.plan
        if self.result.outcome != "valid" or environment_traits(plan.get("on")).attaches:
            return ""
        fail_over = find_fail_over(str(plan.get("system")))
        was_tried = any(fault.kind == fail_over for fault in self.result.faults)
        return "" if was_tried else fail_over

    def _command_lines(self, label: str, rows: Sequence[tuple[str, str]]) -> Iterator[Text]:
        line = self._label(label)
        for command, purpose in rows:
            if line.cell_len > LABEL + 2 and line.cell_len + len(command) + len(purpose) + 6 > self.width:
                yield line
                line = self._label("")
            line.append("    " if line.cell_len > LABEL + 2 else "")
            line.append(command, "cyan").append(f"  {purpose}".rstrip(), "dim")
        yield line

    def details(self) -> Iterator[Text]:
        """Every checker with what it says, how operations ended, and the circumstances of the faults."""
        assert self.result is not None
        yield from self._wrap(sanitize(self.result.headline, 600), " ")
        for verdict in sort_worst_first(self.result.verdicts):
            glyph = ANSWER_GLYPHS[verdict.answer][0 if self.unicode else 1]
            lead = f" {glyph} {sanitize(verdict.checker, 30)}  "
            lines = self._wrap(summarize_verdict(verdict) or verdict.answer, lead, most=3)
            lines[0].stylize(_ANSWER_STYLES[verdict.answer], 0, len(lead))
            yield from lines
            if proof := next((anomaly for anomaly in verdict.anomalies if anomaly.before), None):
                yield from self._wrap(sanitize(proof.sentence, 1000), "    ", most=9)
                yield from self._wrap(f"Possible states before that: {sanitize(proof.before, 300)}.", "    ", most=3)
            yield from (
                Text(f"    {self._truncate(self._encodable(line), self.width - 4)}")
                for line in format_staleness_table(verdict)
            )
        yield from self._wrap(f"{describe_outcomes(self.result)}; {summarize_faults(self.result)}", " run  ")
        if self.result.coverage:
            yield from self._wrap(summarize_coverage(self.result), " coverage  ")
            for row in list_coverage_lines(self.result):
                never = f"{' · ' if row.struck else ''}never: {row.never}" if row.never else ""
                yield from self._wrap(f"{row.struck}{never}", f"   {row.kind}  ", most=3)
        if self.run is not None and (spans := self.run.durations()):
            took = ", ".join(f"{sanitize(name, 30)} {seconds:.1f} s" for name, seconds in spans[:DURATIONS_MAX])
            yield from self._wrap(took, " took  ")
        yield Text()

    def _label(self, label: str) -> Text:
        line = Text(f" {label.ljust(LABEL)} ", "dim")
        line.no_wrap = False
        return line

    def _wrap_labelled(self, label: str, text: str, style: str = "", most: int | None = 3) -> list[Text]:
        lines = self._wrap(text, f" {label.ljust(LABEL)} ", style, most)
        lines[0].stylize("dim", 0, LABEL + 2)
        return lines

    def _wrap(self, text: str, lead: str, style: str = "", most: int | None = 6) -> list[Text]:
        """Wrap text to at most `most` lines (None: never cut it), with `lead` as a hanging prefix."""
        pieces = textwrap.wrap(
            self._encodable(text), self.width, initial_indent=lead, subsequent_indent=" " * len(lead),
            max_lines=most, placeholder=self._encodable(" …"), break_on_hyphens=False,
        )  # fmt: skip
        return [Text(piece, style) for piece in pieces or [lead]]

    def _encodable(self, text: str) -> str:
        return text if self.unicode else to_ascii(text)

    def _truncate(self, text: str, width: int) -> str:
        if cell_len(text) <= width:
            return text
        return set_cell_size(text, max(1, width - 1)).rstrip() + ("…" if self.unicode else "~")


def print_checkers(rows: Mapping[str, Sequence[Mapping[str, str]]], console: Console | None = None) -> None:
    """Print every checker with its cost and source, and every model with its checkers."""
    console = console or make_console()
    width = min(console.width, WIDEST)
    for row in rows["checkers"]:
        console.print(Text(sanitize(row["name"], 40), style="bold"))
        about = " · ".join(filter(None, (row["role"], row["cost"], row["source"])))
        for text, style in ((row["summary"], ""), (about, "dim")):
            for line in textwrap.wrap(sanitize(text, 400), width - 4):
                console.print(Text(f"    {line}", style=style), no_wrap=True, overflow="crop")
    console.print()
    name_width = max(len(row["name"]) for row in rows["models"])
    for row in rows["models"]:
        text = row["summary"] or row["checkers"]
        first = f"  {row['name'].ljust(name_width)}  "
        for number, line in enumerate(textwrap.wrap(sanitize(text, 400), width - len(first))):
            console.print(Text((first if number == 0 else " " * len(first)) + line), no_wrap=True, overflow="crop")
        for line in textwrap.wrap(sanitize(f"{row['cost']} · {row['source']}", 400), width - len(first)):
            console.print(Text(" " * len(first) + line, style="dim"), no_wrap=True, overflow="crop")
