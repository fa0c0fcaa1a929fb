"""Searches the logs of the nodes for crashes that a server survived, such as a crashed thread or child process.

    nodes/n1/server.log:17: panic: runtime error: index out of range          a node panicked

`exits` finds the servers that did not survive. PATTERN matches whole reports of runtimes, never a single word:
`panicked: false` is not a crash. It leaves out tracebacks, as many servers log one whenever a peer is away. A system
can declare more patterns (`interfaces.lifecycle`): `crash_log` for other lines that mean a crash, and `harmless_log`
for lines that do not, whatever they look like.

An allowed exit exempts the report of the crash that caused it, and nothing else in the log. So its status must
be one that crashes give, and the report must be among the last lines before the exit. A crash that a server survived is
exempt only on a node that a fault has damaged, and only if the report, or a line just before it, names such damage.
Reports of a sanitizer or a race detector are never exempt.

Logs are not part of a history, so the checker gets the directory to which the run collected them, with one subdirectory
for each node. Without it, the result is "unknown".

Limitations: only the first LINE_BYTES_MAX of each line are read. Links are not followed, and compressed logs are not
unpacked. The certificate names a file and a line, and the verifier only checks that this line matches.
"""

from __future__ import annotations

import errno
import re
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from splitbrain.base.memory import FILE_BYTES_MAX
from splitbrain.base.words import format_count
from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.history import History
from splitbrain.observations.exit_reasons import FATAL_LINES, SEARCHED_LINES, is_stack_frame, make_signature
from splitbrain.observations.log_notes import DROPPED, EXIT_NOTE, NOTE_PREFIX
from splitbrain.observations.servers import CRASHED
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

LOG_PATTERN: Final = "log-pattern"
"""The name of the checker, of its rule, and of what its anomalies break."""
_DETECTORS: Final = (
    r"\bWARNING: DATA RACE\s*$",  # Go
    r"\bWARNING: ThreadSanitizer: .*\(pid=\d+\)",
    r"==\d+== ?(?:ERROR|WARNING): \w+Sanitizer: (?!.*(?:out of memory|failed to allocate|layout is incompatible))",
    r"\.(?:[ch]|cc|hh|[chi]pp|cxx|inc|tcc):\d+(?::\d+)?: runtime error: ",  # UndefinedBehaviorSanitizer
)
_CRASH_SIGNAL: Final = "(?:Aborted|Segmentation fault|Bus error|Illegal instruction|Floating point exception)"
"""Not "Killed" or "Terminated", which is what a shell says after the faults that we inject."""
_DEAD_PYTHON_THREAD: Final = r'^Exception in thread [^"].*:\s*$'
_CRASHES: Final = (
    r"\bpanic: runtime error: ",  # Go
    r"\bhttp: panic serving \S+: ",
    r"\bthread '[^']*' (?:\(\d+\) )?panicked at ",  # Rust
    r"\bAssertion `.*' failed\.",  # C
    r'\bException in thread "[^"]+"',  # Java
    r"(?:^|[\]\d:] ?|\b(?:UTC|GMT) )PANIC:  \S+ \S|\bwas terminated by signal (?:6|11)\b",  # PostgreSQL
    _DEAD_PYTHON_THREAD,
    rf"^Fatal Python error: {_CRASH_SIGNAL}\s*$",
    rf"\b{_CRASH_SIGNAL} +\(core dumped\)|^{_CRASH_SIGNAL}\s*$",  # a shell, about its child
    rf"^\S+: line \d+: +\d+ {_CRASH_SIGNAL}(?:  |\s*$)|^ {{5}} *\d+ {_CRASH_SIGNAL} +\| ",  # bash, also in a pipeline
    r"^(?:free|malloc|realloc|munmap_chunk|malloc_consolidate)\(\): (?:double free|invalid|corrupted|unaligned) ",
    r"^double free or corruption \(|^corrupted (?:size vs\. prev_size|double-linked list)",  # glibc, as the last one
    r"\*\*\* (?:stack smashing|buffer overflow) detected \*\*\*|^Fatal glibc error: ",
)
PATTERN: Final = f"(?-i:{'|'.join((*_DETECTORS, *_CRASHES))})"
"""Matches the reports of a crash that runtimes print, in the case in which they print them."""
_KEYWORDS: Final = re.compile(
    rb"DATA RACE|Sanitizer: |runtime error: |panic|Assertion `|Exception in thread |PANIC:|by signal |Aborted"
    rb"|Segmentation fault|Bus error|Illegal instruction|Floating point|\(\): |corrupt|\*\*\* |Fatal glibc"
)
"""Every match of PATTERN must contain one of these. Searching for them first is over ten times as fast."""
DETECTOR_REPORT: Final = re.compile("|".join(_DETECTORS).encode())
CRASH_STATUSES: Final = CRASHED | {1, 2, 101, 255}
"""The exit statuses that follow a crash report: those of signals, and those of Java, Go, Rust and `exit(-1)`."""
DAMAGE: Final = re.compile(
    rb"no space left|ENOSPC|disk (?:is )?full|quota exceeded|read-only file ?system|EROFS|input/output error|\bEIO\b"
    rb"|I/?O ?(?:error|exception)|sync ?failed|out ?of ?memory|cannot allocate|corrupt|checksum|\bcrc|unexpected EOF",
    re.IGNORECASE,
)
"""Matches error messages about a failing disk, a damaged file or a lack of memory."""
PYTHON_REPORT: Final = re.compile(_DEAD_PYTHON_THREAD.encode())
PYTHON_TRACEBACK: Final = re.compile(rb"\s|Traceback \(|During handling of the above|The above exception")
"""Matches the lines of a traceback, except those that name an exception. These follow an indented line."""
JAVA_EXCEPTION: Final = re.compile(rb"(?:[a-z]\w*\.)+[\w$]*(?:Exception|Error)\b")
"""Matches the line that Java's loggers write below their message, such as "java.io.IOException: Disk full"."""
LINES_BEFORE_REPORT: Final = 5
"""How far before the report of a crash its cause may appear."""
REPORT_GAP_MAX: Final = 50
"""How many lines apart two lines of one crash report may be."""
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
        counted="anomalies",
    ),
)


@dataclass(frozen=True)
class LogPattern:
    """Checks that no log line matches the crash pattern.

    Attributes:
        directory: Has one subdirectory for each node; None if no logs were collected.
        pattern: A case-insensitive regular expression for lines that mean a crash.
        healthy: A regular expression for exceptions to `pattern`, or "".
        skipped: The directories that hold data and are not searched, such as "n1/rollback".
        damaged: The nodes whose servers had a reason to crash, such as a failing disk.
        allowed_exits: By log, such as "n1/manager.log": the statuses of the allowed exits of its program.
    """

    info = CheckerInfo(
        name=LOG_PATTERN,
        guarantees=(),
        kinds=KINDS,
        polls_budget=True,
        cost="O(bytes)",
        source="a regular expression over node logs",
    )
    directory: Path | None = None
    pattern: str = PATTERN
    healthy: str = ""
    skipped: frozenset[str] = frozenset()
    damaged: frozenset[str] = frozenset()
    allowed_exits: Mapping[str, Collection[int]] = field(default_factory=dict)

    def check(self, history: History, budget: Budget) -> Verdict:
        try:
            matcher = _CrashMatcher(self.pattern, self.healthy)
        except re.error as error:
            return self._build_unknown(f"{error.pattern!r} is not a valid regular expression: {error}")
        if self.directory is None:
            return self._build_unknown("no logs were given")
        if not self.directory.is_dir():
            return self._build_unknown(f"there are no node logs at {self.directory}")

        anomalies: list[Anomaly] = []
        counts = {"files": 0, "lines": 0, "anomalies": 0}
        problem = ""
        paths = [path for path in self.directory.rglob("*") if path.is_file() and not path.is_symlink()]
        for path in sorted(paths):
            if budget.spent():
                problem = f"the time ran out after {counts['files']:,} files"
                break
            relative = path.relative_to(self.directory)
            if any(relative.is_relative_to(skipped) for skipped in self.skipped):
                continue
            counts["files"] += 1
            try:
                problem = self._search_file(path, matcher, counts, anomalies, budget)
            except OSError as error:
                problem = f"{path} cannot be read: {error.strerror}"
            if problem:
                break

        if anomalies:
            return Verdict(
                checker=self.info.name,
                answer="invalid",
                summary=f"{counts['anomalies']:,} of {counts['lines']:,} log lines report a crash.",
                anomalies=tuple(anomalies),
                counts=counts,
            )
        if problem:
            return self._build_unknown(problem)
        lines = format_count(counts["lines"], "log line")
        files = format_count(counts["files"], "file")
        summary = f"No sign of a crash in {lines} from {files}."
        caveat = "only the end of a long log was searched" if "truncated" in counts else ""
        return Verdict(checker=self.info.name, answer="valid", summary=summary, counts=counts, caveat=caveat)

    def verify(self, _: History, verdict: Verdict) -> Checks:
        """Look up the lines that the anomalies name once more."""
        return [partial(_check_line, self.directory or Path(), anomaly) for anomaly in verdict.anomalies]

    def _search_file(
        self, path: Path, matcher: _CrashMatcher, counts: dict[str, int], anomalies: list[Anomaly], budget: Budget
    ) -> str:
        """Add to `counts` and `anomalies`. Returns why the search stopped early, or ""."""
        assert self.directory is not None
        relative = path.relative_to(self.directory)
        exempt_lines = _find_exempt_lines(path, matcher, self.allowed_exits.get(relative.as_posix(), ()))
        if relative.parts[0] in self.damaged:
            exempt_lines += _find_lines_about_damage(path)
        for number, (line, following) in enumerate(_read_ahead(path), 1):
            counts["lines"] += 1
            if number == 1 and line.strip() == DROPPED.strip():
                counts["truncated"] = counts.get("truncated", 0) + 1
            if number % _LINES_PER_BUDGET_CHECK == 0 and budget.spent():
                return f"the time ran out in {relative}, line {number:,}"
            if not matcher.matches(line):
                continue
            is_exempt = any(number in lines for lines in exempt_lines)
            if not is_exempt or DETECTOR_REPORT.search(line):
                counts["anomalies"] += 1
                if len(anomalies) < SHOWN_MAX:
                    message = _find_message(following) if line.rstrip().endswith(b":") else b""
                    anomalies.append(self._describe_line(relative, number, line, message))
        return ""

    def _describe_line(self, relative: Path, number: int, line: bytes, message: bytes) -> Anomaly:
        node = relative.parts[0]
        parts = [part.decode("utf-8", "backslashreplace").strip() for part in (line, message) if part]
        shown = " ".join(part[:LINE_SHOWN_MAX] for part in parts)
        return Anomaly(
            name="log-line",
            guarantee=LOG_PATTERN,
            sentence=f"Node {node} wrote in {relative}, line {number:,}: {shown}",
            key=node,
            rule=LOG_PATTERN,
            signature=make_signature(" ".join(parts)),
            # What a sanitizer reports was in the program before the run began.
            proven_ns=-1 if DETECTOR_REPORT.search(line) else None,
            certificate={"file": str(relative), "line": number, "pattern": self.pattern, "healthy": self.healthy},
        )

    def _build_unknown(self, reason: str) -> Verdict:
        summary = "The node logs were not searched."
        return Verdict(checker=self.info.name, answer="unknown", summary=summary, reason=reason)


def _find_message(following: Iterable[bytes]) -> bytes:
    """Return the message below the first line of a crash report: Rust's panic, or Python's last chained exception."""
    message = b""
    expects_message = True
    for line in filter(bytes.strip, following):
        if line.startswith((b"During handling of the above", b"The above exception")):
            expects_message = True
        elif not expects_message or line.startswith(NOTE_PREFIX.encode()):
            break
        elif not PYTHON_TRACEBACK.match(line):
            message = line
            expects_message = False
    return message


def _find_exempt_lines(path: Path, matcher: _CrashMatcher, allowed_exits: Collection[int]) -> list[range]:
    """Return the numbers of the lines that lead up to each allowed exit which a crash can have caused."""
    statuses = CRASH_STATUSES.intersection(allowed_exits)
    if not statuses:
        return []
    exempt = []
    has_notes = False
    last_lines = deque[int](maxlen=FATAL_LINES)  # since the previous exit, without stack traces
    report: list[int] = []  # the first and the last line of the latest crash report
    number = 0
    for number, line in enumerate(_read_lines(path), 1):
        if note := EXIT_NOTE.search(line.decode(errors="replace")):
            if int(note[1]) in statuses:
                exempt.append(range(min(last_lines, default=number), number))
                # A handler of the signal may print a long stack trace in any format, while other threads continue
                # logging.
                if int(note[1]) in CRASHED and report and number - report[-1] <= SEARCHED_LINES:
                    exempt.append(range(report[0], number))
            has_notes = True
            last_lines.clear()
            report = []
        elif not is_stack_frame(line.decode(errors="replace").rstrip()):
            last_lines.append(number)
            if matcher.matches(line):
                is_same_report = report and number - report[-1] <= REPORT_GAP_MAX
                report = [report[0], number] if is_same_report else [number]
    if not has_notes:  # the logs of compose and of the simulation don't show where a program exited
        return [range(number + 1)]
    return exempt


def _find_lines_about_damage(path: Path) -> list[range]:
    """Return the numbers of the lines at which a crash report may begin that has damage as its cause."""
    ranges: list[range] = []
    paragraph_start = 0
    is_python = False
    previous = b""
    for number, line in enumerate(_read_lines(path), 1):
        continues_traceback = is_python and (PYTHON_TRACEBACK.match(line) or previous.startswith(b" "))
        continues_message = number == paragraph_start + 1 and JAVA_EXCEPTION.match(line)
        if not continues_traceback and not continues_message and not line.startswith((b" ", b"\t", b"Caused by")):
            paragraph_start = number
            is_python = PYTHON_REPORT.match(line) is not None
        if DAMAGE.search(line):
            # Rust prints its message on the line after "panicked at FILE:".
            first = number - 1 if previous.rstrip().endswith(b":") else number
            first = min(first, paragraph_start)
            if ranges and first in ranges[-1]:
                first = ranges.pop().start
            ranges.append(range(first, number + LINES_BEFORE_REPORT + 1))
        previous = line
    return ranges


def is_line_in_log(directory: Path, anomaly: Anomaly) -> bool:
    """Whether the line that an anomaly names exists and matches the pattern."""
    path = (directory / anomaly.certificate["file"]).resolve()
    if not path.is_relative_to(directory.resolve()) or not path.is_file():
        return False
    matcher = _CrashMatcher(anomaly.certificate["pattern"], anomaly.certificate["healthy"])
    for number, line in enumerate(_read_lines(path), 1):
        if number == anomaly.certificate["line"]:
            return matcher.matches(line)
    return False


def _check_line(directory: Path, anomaly: Anomaly) -> str:
    return "" if is_line_in_log(directory, anomaly) else "the line is not in the log."


class _CrashMatcher:
    def __init__(self, pattern: str, healthy: str) -> None:
        self.crash = re.compile(pattern.encode(), re.IGNORECASE)
        others = pattern.replace(PATTERN, r"\A(?!)")  # this never matches
        self.without_keywords = re.compile(others.encode(), re.IGNORECASE)
        self.healthy = re.compile(healthy.encode(), re.IGNORECASE) if healthy else None

    def matches(self, line: bytes) -> bool:
        """Whether a line means a crash."""
        crash = self.crash if _KEYWORDS.search(line) else self.without_keywords
        if not crash.search(line):
            return False
        if line.startswith(NOTE_PREFIX.encode()):
            return False
        return self.healthy is None or not self.healthy.search(line)


def _read_ahead(path: Path) -> Iterator[tuple[bytes, Iterable[bytes]]]:
    """Yield each line with up to REPORT_GAP_MAX following ones. These are valid only until the next iteration."""
    lines = deque[bytes]()
    failure = None
    try:
        for line in _read_lines(path):
            lines.append(line)
            if len(lines) > REPORT_GAP_MAX:
                yield lines.popleft(), lines
    except OSError as error:
        failure = error  # the lines before it may hold a crash report
    while lines:
        yield lines.popleft(), lines
    if failure is not None:
        raise failure


def _read_lines(path: Path) -> Iterator[bytes]:
    """Yield the lines of a file, each truncated to LINE_BYTES_MAX. Raises OSError for a line without an end."""
    with path.open("rb") as file:
        while line := file.readline(LINE_BYTES_MAX):
            yield line
            skipped = 0
            while line and not line.endswith(b"\n"):  # skip the rest of a long line
                line = file.readline(LINE_BYTES_MAX)
                skipped += len(line)
                if skipped > FILE_BYTES_MAX:
                    raise OSError(errno.EFBIG, f"a line is longer than the limit of {FILE_BYTES_MAX >> 20} MiB")
