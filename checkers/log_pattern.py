"""Log pattern: no node logged a line that means a crash, of a thread or a child process, for example.

    LogPattern(folder=run.path / "nodes")         folder/<node>/<any file>

A server that exits is found by `exits.py`. PATTERN is for crashes that it survives, and matches whole reports of
runtimes, never a word: `panicked: false` is not a crash. Products add their own patterns
(`interfaces.system`): `crash_log` matches other lines that mean one, and `healthy_log` lines that do not, whatever they
look like. Tracebacks are not included, as many servers log one whenever a peer is away.

    nodes/n1/server.log:17: panic: runtime error: index out of range          a node panicked

Node logs are not part of a history, so the checker gets the folder to which the run collected them. Without it, the
answer is "unknown". Files are read line by line, up to LINE_BYTES_MAX of each line. Links are not followed.

Limits: the certificate names a file and a line; `still_there` checks that they exist. Compressed logs are skipped.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_count
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind, Verdict

PATTERN: Final = "|".join(
    (
        r"\bpanic: runtime error: ",  # Go
        r"\bhttp: panic serving \S+: ",
        r"^WARNING: DATA RACE\s*$",
        r"\bthread '[^']*' (?:\(\d+\) )?panicked at ",  # Rust
        r"\bAssertion `.*' failed\.",  # C
        r"\bPANIC:  \S|\bwas terminated by signal (?:6|11)\b",  # PostgreSQL
        r"==\d+== ?(?:ERROR|WARNING): \w+Sanitizer: ",
        r"\bSegmentation fault +\(core dumped\)|^Segmentation fault\s*$",  # a shell, about its child
    )
)
"""Matches the reports of a crash that runtimes print. Case is ignored."""
LINE_BYTES_MAX: Final = 64 * 1024
SHOWN_MAX: Final = 100
LINE_SHOWN_MAX: Final = 300
_LINES_PER_BUDGET_CHECK: Final = 4096

KINDS: Final = (
    AnomalyKind(
        name="log-line",
        headline="A server reported a crash",
        one="log line reports a crash",
        many="log lines report a crash",
        severity=44,
    ),
)


@dataclass(frozen=True)
class LogPattern:
    """No log line matches the crash pattern.

    Attributes:
        folder: Has one subfolder for each node; None if no logs were collected.
        pattern: A case-insensitive regular expression for lines that mean a crash.
        healthy: A regular expression for exceptions to `pattern`, or "".
        excused: What is not searched: a node such as "n1" or a log such as "n1/manager.log", whose program was right to
            stop, or a folder of data such as "n1/rollback".
    """

    info = CheckerInfo(
        name="log-pattern",
        guarantees=(),
        kinds=KINDS,
        polls_budget=True,
        cost="O(bytes)",
        source="a regular expression over node logs",
    )
    folder: Path | None = None
    pattern: str = PATTERN
    healthy: str = ""
    excused: frozenset[str] = frozenset()

    def check(self, history: History, budget: Budget) -> Verdict:
        """Search all files."""
        try:
            matcher = _CrashMatcher(self.pattern, self.healthy)
        except re.error as error:
            return _unknown(self.info.name, f"{error.pattern!r} is no regular expression: {error}")
        if self.folder is None or not self.folder.is_dir():
            reason = f"there are no node logs at {self.folder}" if self.folder else "no logs were given"
            return _unknown(self.info.name, reason)
        anomalies: list[Anomaly] = []
        counts = {"files": 0, "lines": 0, "anomalies": 0}
        problem = ""
        for path in sorted(path for path in self.folder.rglob("*") if path.is_file() and not path.is_symlink()):
            if problem or budget.spent():
                problem = problem or f"the time ran out after {counts['files']:,} files"
                break
            relative = path.relative_to(self.folder)
            if any(relative.is_relative_to(excused) for excused in self.excused):
                continue
            counts["files"] += 1
            try:
                problem = self._search(path, matcher, counts, anomalies, budget)
            except OSError as error:
                problem = f"{path} cannot be read: {error.strerror}"
        if anomalies:
            text = f"{counts['anomalies']:,} of {counts['lines']:,} log lines mean a crash."
            return Verdict(self.info.name, "invalid", text, tuple(anomalies), counts)
        if problem:
            return _unknown(self.info.name, problem)
        extent = f"{format_count(counts['lines'], 'log line')} from {format_count(counts['files'], 'file')}"
        text = f"No sign of a crash in {extent}."
        return Verdict(self.info.name, "valid", text, counts=counts)

    def verify(self, _: History, verdict: Verdict) -> Checks:
        """Look up the lines that anomalies name once more."""
        return [partial(_check_line, self.folder or Path(), anomaly) for anomaly in verdict.anomalies]

    def _search(
        self, path: Path, matcher: _CrashMatcher, counts: dict[str, int], anomalies: list[Anomaly], budget: Budget
    ) -> str:
        """Search one file. Returns why the search stopped early, or ""."""
        assert self.folder is not None
        relative = path.relative_to(self.folder)
        for number, line in enumerate(_lines(path), 1):
            counts["lines"] += 1
            if number % _LINES_PER_BUDGET_CHECK == 0 and budget.spent():
                return f"the time ran out in {relative}, line {number:,}"
            if not matcher.matches(line):
                continue
            counts["anomalies"] += 1
            if len(anomalies) < SHOWN_MAX:
                text = line.decode("utf-8", "backslashreplace").strip()[:LINE_SHOWN_MAX]
                sentence = f"Node {relative.parts[0]} wrote in {relative}, line {number:,}: {text}"
                certificate = {"file": str(relative), "line": number, "pattern": self.pattern, "healthy": self.healthy}
                node = relative.parts[0]
                rule = "log-pattern"
                anomalies.append(Anomaly("log-line", rule, sentence, node, rule=rule, certificate=certificate))
        return ""


def still_there(folder: Path, anomaly: Anomaly) -> bool:
    """Whether the line that an anomaly names exists and matches the pattern."""
    path = (folder / anomaly.certificate["file"]).resolve()
    if not path.is_relative_to(folder.resolve()) or not path.is_file():
        return False
    matcher = _CrashMatcher(anomaly.certificate["pattern"], anomaly.certificate["healthy"])
    numbered = enumerate(_lines(path), 1)
    return any(matcher.matches(line) for number, line in numbered if number == anomaly.certificate["line"])


def _check_line(folder: Path, anomaly: Anomaly) -> str:
    return "" if still_there(folder, anomaly) else "the line is not in the log."


class _CrashMatcher:
    """Which lines mean a crash."""

    def __init__(self, pattern: str, healthy: str) -> None:
        self.crash = re.compile(pattern.encode(), re.IGNORECASE)
        self.healthy = re.compile(healthy.encode(), re.IGNORECASE) if healthy else None

    def matches(self, line: bytes) -> bool:
        """Whether a line means a crash."""
        return self.crash.search(line) is not None and (self.healthy is None or self.healthy.search(line) is None)


def _lines(path: Path) -> Iterator[bytes]:
    """Yield the lines of a file, each truncated to LINE_BYTES_MAX."""
    with path.open("rb") as file:
        while line := file.readline(LINE_BYTES_MAX):
            yield line
            while line and not line.endswith(b"\n"):
                line = file.readline(LINE_BYTES_MAX)


def _unknown(name: str, reason: str) -> Verdict:
    return Verdict(name, "unknown", "The node logs were not searched.", reason=reason)
