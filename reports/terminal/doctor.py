"""Prints what `splitbrain doctor` found: all environments on one screen, or the details of one."""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from rich.console import Console
from rich.text import Text

from splitbrain.reports.summary import RESULT_GLYPHS
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.text import NAME_LIMIT, PARAGRAPH_LIMIT, sanitize, to_ascii

if TYPE_CHECKING:
    from splitbrain.interfaces.diagnosis import Diagnosis
    from splitbrain.verdicts.verdict import Answer

WIDEST: Final = 100
LABEL_MAX: Final = 24
OVERVIEW_LINES: Final = 2
"""The overview shortens each text to so many lines."""


def print_overview(diagnoses: Sequence[Diagnosis], console: Console | None = None) -> None:
    """Print for each environment whether it works, and which faults it lacks or what to do."""
    by_environment = defaultdict(list)
    for diagnosis in diagnoses:
        by_environment[diagnosis.environment].append(diagnosis)
    table = _DoctorTable(console or make_console(), list(by_environment), OVERVIEW_LINES)
    for environment, checks in by_environment.items():
        obstacles = [check for check in checks if check.is_obstacle]
        if obstacles:
            table.add(environment, obstacles[0].detail, available=False, remedy=obstacles[0].remedy)
            continue
        table.add(environment, checks[0].detail, available=True)
        faults = [check for check in checks if check.kind == "fault"]
        if faults:
            table.add_note(_summarize_faults(faults))
    table.console.print()
    table.console.print("Details of one environment: splitbrain doctor NAME", highlight=False)


def print_details(diagnoses: Sequence[Diagnosis], console: Console | None = None) -> None:
    """Print every check of one environment. Faults share a row if the same holds for them."""
    checks = [diagnosis for diagnosis in diagnoses if diagnosis.kind != "fault"]
    labels = ["faults", *(check.capability for check in checks)]
    table = _DoctorTable(console or make_console(), labels, lines_max=None)
    for check in checks:
        table.add(check.capability, check.detail, available=check.available, remedy=check.remedy)
    faults = [diagnosis for diagnosis in diagnoses if diagnosis.kind == "fault"]
    faults.sort(key=lambda fault: (not fault.available, fault.detail))
    alike = defaultdict(list)
    for fault in faults:
        alike[fault.available, fault.detail, fault.remedy].append(fault.capability)
    for (available, detail, remedy), names in alike.items():
        text = ", ".join(names)
        if detail:
            text += f": {detail}"
        table.add("faults", text, available=available, remedy=remedy)


def _summarize_faults(faults: Sequence[Diagnosis]) -> str:
    missing = [fault.capability for fault in faults if not fault.available]
    text = f"{len(faults) - len(missing)} of {len(faults)} faults"
    if missing:
        text += f"; not {', '.join(missing)}"
    return text


class _DoctorTable:
    """Rows of a sign, a label and a text that wraps below itself."""

    def __init__(self, console: Console, labels: Sequence[str], lines_max: int | None) -> None:
        self.console = console
        self._is_unicode = "utf" in console.encoding.lower()
        self._label_width = min(LABEL_MAX, max(map(len, labels), default=0))
        self._indent = " " * (self._label_width + 4)
        self._lines_max = lines_max

    def add(self, label: str, text: str, *, available: bool, remedy: str = "") -> None:
        answer: Answer = "valid" if available else "invalid"
        sign = RESULT_GLYPHS[answer].choose(unicode=self._is_unicode)
        sign_style = "bold green" if available else "bold red"
        lines = self._wrap(f"{sign} {sanitize(label, NAME_LIMIT):<{self._label_width}}  ", text)
        lines[0].stylize(sign_style, 0, len(sign))
        if remedy and not available:
            arrow = "→" if self._is_unicode else ">"
            lines += self._wrap(f"{self._indent}{arrow} ", remedy, "yellow")
        self._print(lines)

    def add_note(self, text: str) -> None:
        self._print(self._wrap(self._indent, text, "dim"))

    def _wrap(self, lead: str, text: str, style: str = "") -> list[Text]:
        text = sanitize(text, PARAGRAPH_LIMIT)
        if not self._is_unicode:
            text = to_ascii(text)
        pieces = textwrap.wrap(
            text,
            min(self.console.width, WIDEST),
            initial_indent=lead,
            subsequent_indent=self._indent,
            break_on_hyphens=False,
            max_lines=self._lines_max,
            placeholder=" ...",
        )
        return [Text(piece.rstrip(), style) for piece in pieces or [lead]]

    def _print(self, lines: Sequence[Text]) -> None:
        for line in lines:
            self.console.print(line, no_wrap=True, overflow="crop")
