"""Shows an exploration in the terminal: a grid that grows with each run, then a statistical summary.

Each run is one character: · valid, a letter for its first kind of anomaly, ? inconclusive or untested, ! the run itself
failed, ≠ its repetition differed.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Mapping
from typing import Any, Final, TextIO

COLUMNS: Final = 64
LETTERS: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
SIGNS: Final = {"valid": "·", "inconclusive": "?", "untested": "?", "harness": "!", "infrastructure": "!"}
WIDTH: Final = 100


class Grid:
    """Prints one character for each finished run."""

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._column = 0
        self._letters: dict[tuple[str, str], str] = {}

    def add(self, outcome: str, anomaly: tuple[str, str] | None, *, differs: bool) -> None:
        """Print the character of one run. `anomaly` is the guarantee and the name of its first anomaly."""
        self._out.write("≠" if differs else self._sign(outcome, anomaly))
        self._column += 1
        if self._column % COLUMNS == 0:
            self._out.write(f"  {self._column}\n")
        self._out.flush()

    def rate(self, seconds: float) -> None:
        """Print the speed, if a line of the grid has just ended."""
        if self._column % COLUMNS == 0 and seconds > 0:
            self._out.write(f"{'':>{COLUMNS}}  {self._column / seconds:.1f} runs/s\n")

    def end(self) -> None:
        """Complete the last line, and say what the letters mean."""
        if self._column % COLUMNS:
            self._out.write(f"{'':>{COLUMNS - self._column % COLUMNS}}  {self._column}\n")
        for (guarantee, name), letter in self._letters.items():
            self._out.write(f"  {letter}  {name} ({guarantee})\n")

    def _sign(self, outcome: str, anomaly: tuple[str, str] | None) -> str:
        if outcome != "violation" or anomaly is None:
            return SIGNS.get(outcome, "!")
        return self._letters.setdefault(anomaly, LETTERS[min(len(self._letters), len(LETTERS) - 1)])


def summary_lines(report: Mapping[str, Any], rate: str) -> Iterator[str]:
    """Summarize an exploration from the content of explore.json. `rate` says how often such runs fail."""
    runs = report["runs"]
    speed = runs / report["processor_seconds"] if report["processor_seconds"] else 0.0
    outcomes = ", ".join(f"{count} {outcome}" for outcome, count in report["outcomes"].items())
    yield ""
    yield f"{runs} runs in {report['seconds']:.1f} s ({speed:.1f} per processor second): {outcomes}"
    yield rate
    yield f"{report['compared_twice']} runs were repeated as a check; {report['odd_runs']} runs were odd."
    for odd in report["odd"][:5]:
        yield f"  ! seed {odd['seed']}: {odd['differs'] or odd['reason']}"
    for group in report["groups"]:
        yield ""
        yield f"{group['anomaly']} ({group['guarantee']}): {group['runs']} runs, first with seed {group['first_seed']}"
        yield from textwrap.wrap(group["sentence"], WIDTH, initial_indent="  ", subsequent_indent="  ")
    for kept in report["kept"][: max(3, len(report["groups"]))]:
        yield f"  {kept['replay']}"
    yield ""
    yield from _coverage_lines(report)


def _coverage_lines(report: Mapping[str, Any]) -> Iterator[str]:
    yield f"{report['states']} abstract states reached. By template:"
    for name, counts in report["templates"].items():
        yield f"  {name:<26} {counts['runs']:>5} runs {counts['new']:>5} reached new {counts['failures']:>5} failed"
    if report["schedulers"]:
        shares = ", ".join(
            f"{name} {entry['runs']} ({entry['failures']} failed)" for name, entry in report["schedulers"].items()
        )
        yield f"Runs by scheduler: {shares}."
    hit = ", ".join(" ".join(entry) for entry in report["circumstances"])
    yield from textwrap.wrap(f"Exercised (fault, role, phase): {hit or 'nothing'}.", WIDTH)
    missing = ", ".join(" ".join(entry) for entry in report["never_exercised"])
    yield from textwrap.wrap(f"Never exercised: {missing or 'nothing'}.", WIDTH)
