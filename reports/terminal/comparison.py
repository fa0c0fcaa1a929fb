"""Prints the comparison of two runs: new and resolved findings first, then latency and availability."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from rich.text import Text

from splitbrain.reports.comparison import ComparedFinding, ComparedSetting, Comparison, Figure
from splitbrain.reports.summary import GLYPHS, format_outcome
from splitbrain.reports.terminal.console import make_console

_CHANGE_LABELS: Final = {
    "new": ("new in B", "bold red"),
    "open": ("in both", ""),
    "resolved": ("resolved in B", "green"),
    "untested": ("untested in B", "yellow"),
}


_FIGURE_STYLES: Final = {None: "dim", True: "green", False: "red"}
"""By `Figure.is_better`."""


def print_comparison(comparison: Comparison) -> None:
    """Print the comparison on standard output."""
    console = make_console()
    for line in format_comparison(comparison):
        console.print(line)


def format_comparison(comparison: Comparison) -> Iterator[Text]:
    """Yield the lines of a comparison, for the command and the viewer."""
    yield Text(comparison.headline, "bold")
    yield Text(comparison.lead, "dim")
    for letter, side in (("A", comparison.a), ("B", comparison.b)):
        glyph = GLYPHS[side.result.outcome].unicode
        yield Text(f"\n {letter}  {glyph} {format_outcome(side.result)}  {side.story.headline}")
        yield Text(f"    {side.name}", "dim")
    yield from _format_findings(comparison.findings)
    yield from _format_figures(comparison.figures)
    yield from _format_differences("Settings that differ", comparison.settings)
    yield from _format_differences("Versions that differ", comparison.versions)


def _format_findings(findings: Sequence[ComparedFinding]) -> Iterator[Text]:
    if findings:
        yield Text("\nFindings", "bold")
    for finding in findings:
        label, style = _CHANGE_LABELS[finding.change]
        yield Text.assemble((f" {label:<14}", style), finding.b or finding.a)
        if finding.change == "open" and finding.a != finding.b:
            yield Text(f" {'':<14}in A {finding.a}", "dim")


def _format_figures(figures: Sequence[Figure]) -> Iterator[Text]:
    if not figures:
        return
    width = max(len(figure.name) for figure in figures)
    yield Text(f"\n{'Service':<{width + 3}}{'A':>9}{'B':>9}", "bold")
    for figure in figures:
        values = f" {figure.name:<{width}}  {figure.format(figure.a):>9}{figure.format(figure.b):>9}   "
        yield Text.assemble(values, (figure.change, _FIGURE_STYLES[figure.is_better]))


def _format_differences(title: str, differences: Sequence[ComparedSetting]) -> Iterator[Text]:
    if not differences:
        return
    yield Text(f"\n{title}", "bold")
    width = max(len(difference.name) for difference in differences)
    for difference in differences:
        yield Text(f" {difference.name:<{width}}  A {difference.a}   B {difference.b}")
