"""Prints the comparison of two runs: new and resolved findings first, then latency and availability."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from rich.text import Text

from splitbrain.reports.comparison import Comparison
from splitbrain.reports.summary import GLYPHS, format_outcome
from splitbrain.reports.terminal.console import make_console

_WORDS: Final = {
    "new": ("new in B", "bold red"),
    "open": ("in both", ""),
    "resolved": ("resolved in B", "green"),
    "untested": ("untested in B", "yellow"),
}


def print_comparison(comparison: Comparison) -> None:
    """Print the comparison, at most 100 columns wide."""
    console = make_console()
    for line in format_comparison(comparison):
        console.print(line)


def format_comparison(comparison: Comparison) -> Iterator[Text]:
    """The lines of a comparison, for the command and the viewer."""
    yield Text(comparison.headline, "bold")
    yield Text(comparison.lead, "dim")
    for name, side in (("A", comparison.a), ("B", comparison.b)):
        result = side.result
        yield Text(f"\n {name}  {GLYPHS[result.outcome][0]} {format_outcome(result)}  {side.story.headline}")
        yield Text(f"    {side.name}", "dim")
    for title, lines in _sections(comparison):
        if lines:
            yield Text(f"\n{title}", "bold")
            yield from lines


def _sections(comparison: Comparison) -> Iterator[tuple[str, Sequence[Text]]]:
    findings = []
    for finding in comparison.findings:
        label, style = _WORDS[finding.change]
        findings.append(Text.assemble((f" {label:<14}", style), finding.b or finding.a))
        if finding.change == "open" and finding.a != finding.b:
            findings.append(Text(f" {'':<14}in A {finding.a}", "dim"))
    yield "Findings", findings
    width = max((len(figure.name) for figure in comparison.figures), default=0)
    styles = {None: "dim", True: "green", False: "red"}
    yield (
        f"Service{'':<{max(0, width - 4)}}{'A':>9}{'B':>9}",
        [
            Text.assemble(
                f" {figure.name:<{width}}  {figure.text(figure.a):>9}{figure.text(figure.b):>9}   ",
                (figure.change, styles[figure.is_better]),
            )
            for figure in comparison.figures
        ],
    )
    for title, rows in (("Settings that differ", comparison.settings), ("Versions that differ", comparison.versions)):
        width = max((len(name) for name, _, _ in rows), default=0)
        yield title, [Text(f" {name:<{width}}  A {a}   B {b}") for name, a, b in rows]
