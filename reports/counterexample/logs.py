"""Reads events from the nodes' logs, and converts their times to the history's clock.

A system provides a regular expression for each event (`System.events`). These are the
known events and their optional named groups:

    elected     this node became leader            generation; end_generation, end_index: where its log ended then
    deposed     it stepped down
    standing    it stands for election     generation
    following   it follows a leader        leader, generation
    dropped     it deleted log entries     count; after: the index of the last entry that stayed
    restored    it gets the snapshot of another node
    up          its server has started     end_generation, end_index
    error       something went wrong

An index is the second number of `Op.version`, so that a deleted entry can be matched with the write that made it.

A system without patterns gets COMMON_EVENTS, the words of well-known consensus libraries.

A line begins with its time: seconds since the start of the cluster (in the simulation) or since 1970, or a date. In a
JSON line, the time and the message are taken from their usual fields. The run recorded both clocks when the history
began (`log.jsonl`, event "history"). `skew.py` corrects the times of a node whose clock a fault has changed.

Limitations: a line without a time announces no event. At most BYTES_MAX and FILE_LINES_MAX of each file are read.
"""

from __future__ import annotations

import heapq
import math
import re
from collections import defaultdict, deque
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.deadline import check_deadline
from splitbrain.base.memory import read_bounded
from splitbrain.history.op import Op
from splitbrain.observations.profile import INFERRED, list_leader_observations, read_shard_leaders
from splitbrain.reports.counterexample.skew import NO_SKEW, CorrectedTime, NodeClocks
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import LogLine
from splitbrain.reports.text import LABEL_LIMIT, sanitize

BYTES_MAX: Final = 256 << 20
LINE_BYTES_MAX: Final = 64 << 20
FILE_LINES_MAX: Final = 1_000_000
TEXT_MAX: Final = 300
LINES_MAX: Final = 20_000
UNTIMED_LINES_MAX: Final = 500
"""How many lines are shown from the end of a file that has no times."""
UNTIMED: Final = "untimed"
EPOCH_S: Final = 1e8
"""A number of seconds above this counts from 1970, not from the start of the cluster."""
SECOND_NS: Final = 1_000_000_000
DISTANCE_NS_MAX: Final = 365 * 86_400 * SECOND_NS
"""A number or a date that is further from the run is not the time of its line."""
_SECONDS: Final = re.compile(r"^\s*(\d{1,10}\.\d+)\s+")
_NUMBER: Final = re.compile(r"\d{1,19}")
_DATE: Final = re.compile(
    r"(\d{4})[-/](\d\d)[-/](\d\d)[T ](\d\d):(\d\d):(\d\d)(?:[.,](\d{1,9}))?\s*(Z|UTC|[+-]\d\d:?\d\d)?"
)
_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_DAY_FIRST: Final = re.compile(rf"\b(\d\d) ({'|'.join(_MONTHS)}) (\d{{4}})")
"""A date as Redis writes it: 30 Dec 2026."""
_JSON_LINE: Final = msgspec.json.Decoder(dict[str, Any])
MESSAGE_FIELDS: Final = ("msg", "message", "@message", "MESSAGE")
TIME_FIELDS: Final = ("ts", "time", "timestamp", "@timestamp", "t")
COMMON_EVENTS: Final = {
    # Only what a node says about itself: "elected leader n2" also stands in the log of n1.
    "elected": (
        r"(?i)\b(?:entering leader state|bec[ao]me (?:the )?leader|becoming (?:the )?leader|i am (?:now )?the leader"
        r"|won (?:the )?election|(?:transition(?:ed|ing)?|chang(?:ed|ing) state|candidate) to leader)\b"
    ),
    "deposed": (
        r"(?i)\b(?:entering follower state|bec[ao]me (?:a )?follower|becoming (?:a )?follower|stepp(?:ed|ing) down"
        r"|lost leadership|no longer (?:the )?leader|(?:transition(?:ed|ing)?|chang(?:ed|ing) state) to follower)\b"
    ),
    "dropped": (
        r"(?i)\b(?:clearing log suffix|found conflict at index|truncat(?:ed|ing) (?:conflicting|uncommitted)"
        r"|roll(?:ed|ing) back (?:the )?(?:log|entries|\d+ entries))"
    ),
    "restored": r"(?i)\b(?:installed|applied|received) (?:a |the )?(?:remote|incoming|leader(?:'s)?) snapshot\b",
}


@dataclass(frozen=True)
class Origin:
    """The clock readings when the history began.

    Attributes:
        clock_ns: the environment's clock, which stamps the logs of a simulation.
        wall_ns: nanoseconds since 1970.
        collected_ns: how much later the logs had been collected, in real time.
    """

    clock_ns: int
    wall_ns: int
    collected_ns: float = math.inf


@dataclass(frozen=True)
class TimedLogLine:
    """A log line. `kind` is "event", "error", "" for an ordinary line, or UNTIMED if it has no timestamp."""

    time_ns: int
    log: LogLine
    kind: str


class LogFile(NamedTuple):
    """A node's log. `stamps_ns` has the uncorrected time of each line that is not empty; None if it has none."""

    path: Path
    stamps_ns: list[int | None]


class _RawLine(NamedTuple):
    """A line as it is in the file. `message` is the line without leading seconds and the node's name."""

    node: str
    file: str
    number: int
    text: str
    message: str

    def to_log_line(self, text: str, time: CorrectedTime) -> LogLine:
        return LogLine(
            node=self.node,
            file=self.file,
            line=self.number,
            text=sanitize(text, TEXT_MAX),
            is_time_ambiguous=time.is_ambiguous,
        )


def read_origin(log: Path) -> Origin | None:
    """Read the clocks at the start of the history from a run's `log.jsonl`; None if it does not say."""
    try:
        if log.is_symlink() or not log.is_file():
            return None
        lines = read_bounded(log).splitlines()
    except OSError:
        return None
    origin = None
    for line in lines:
        try:
            event = msgspec.json.decode(line)
            wall_ns = round(datetime.fromisoformat(event["at"]).timestamp() * 1e9)
            if origin is None and event["event"] == "history":
                origin = Origin(clock_ns=int(event["clock_ns"]), wall_ns=wall_ns)
            elif origin is not None and event.get("name") == "tear down":
                return replace(origin, collected_ns=wall_ns - origin.wall_ns)
        except (msgspec.MsgspecError, KeyError, TypeError, ValueError, RecursionError):
            continue
    return origin


def index_logs(directory: Path, origin: Origin | None) -> list[LogFile]:
    """Find the logs and parse their timestamps. The run directory may be someone else's, so no link is followed.

    Args:
        directory: Holds a directory of logs for each node.
        origin: If None, the logs cannot be placed beside the history, so no line has a time.
    """
    if not directory.is_dir() or directory.is_symlink():
        return []
    logs = []
    for path in sorted(directory.glob("*/*")):
        if path.is_symlink() or path.parent.is_symlink() or not path.is_file() or path.suffix == ".pcap":
            continue
        stamps_ns = [None if origin is None else _parse_time_ns(line.text, origin) for line in _read_file(path)]
        logs.append(LogFile(path, stamps_ns))
    return logs


def read_events(
    logs: Iterable[LogFile],
    patterns: Mapping[str, str],
    errors: Container[tuple[str, int]] = (),
    clocks: NodeClocks = NO_SKEW,
) -> list[LogEvent]:
    """Return the events in the logs of all nodes, by time.

    Args:
        patterns: A regular expression for each event type.
        errors: The (file, line number) of lines that are errors whatever the patterns say.
    """
    compiled = {kind: re.compile(pattern) for kind, pattern in patterns.items()}
    events: list[LogEvent] = []
    for line, time in _scan_logs(logs, clocks):
        if time is None:
            continue
        matches = [(kind, match) for kind, pattern in compiled.items() if (match := pattern.search(line.message))]
        is_error = (line.file, line.number) in errors
        if not matches and not is_error:
            continue
        log = line.to_log_line(_find_message(line.message), time)
        if is_error:
            events.append(LogEvent(time_ns=time.time_ns, node=line.node, kind="error", log=log))
        for kind, match in matches:
            events.append(_make_event(time.time_ns, kind, log, match.groupdict()))
    return sorted(events, key=lambda event: event.time_ns)


def find_seen_leaders(fault_events: Iterable[Op]) -> list[LogEvent]:
    """Return the leader changes that the harness recorded in a history, as elections.

    In a sharded system, one that has lost its shard to an unknown successor gets the event "deposed".
    """
    events: list[LogEvent] = []
    earlier: dict[str, int] = {}  # leader → its shard
    for op in list_leader_observations(fault_events):
        if not isinstance(op.value.get("node"), str):
            continue
        leaders = read_shard_leaders(op) or {op.value["node"]: 0}
        is_inferred = op.value.get("known_by") in INFERRED
        changes = [("elected", node, shard) for node, shard in leaders.items() if earlier.get(node) != shard]
        for node, shard in earlier.items():
            if shard not in leaders.values() and node not in leaders:
                changes.append(("deposed", node, shard))
        # The first leaders were elected before the history began.
        time_ns = (op.time or 0) if earlier else -1
        for kind, node, shard in changes:
            name = sanitize(node, LABEL_LIMIT)
            events.append(LogEvent(time_ns, node=name, kind=kind, log=None, is_inferred=is_inferred, shard=shard))
        earlier = leaders
    return events


def read_lines(
    logs: Iterable[LogFile], events: Iterable[LogEvent], about_ns: int, clocks: NodeClocks = NO_SKEW
) -> list[TimedLogLine]:
    """Return the LINES_MAX log lines nearest to `about_ns`, by time, and mark the lines of `events`.

    A line without a time gets that of the line before it, as in a stack trace. Those that have none before them are
    UNTIMED. `clocks` corrects the timestamps.
    """
    kinds = {}
    for event in events:
        if event.log is not None:
            kinds[event.log.file, event.log.line] = "error" if event.kind == "error" else "event"
    untimed: dict[str, deque[_RawLine]] = defaultdict(lambda: deque(maxlen=UNTIMED_LINES_MAX))

    def scan_timed_lines() -> Iterator[tuple[_RawLine, CorrectedTime]]:
        last_times = {}  # by file
        for line, own_time in _scan_logs(logs, clocks):
            if own_time is not None:
                last_times[line.file] = own_time
            if time := last_times.get(line.file):
                yield line, time
            else:
                untimed[line.file].append(line)

    shown = []
    for line, time in heapq.nsmallest(LINES_MAX, scan_timed_lines(), key=lambda pair: abs(pair[1].time_ns - about_ns)):
        kind = kinds.get((line.file, line.number), "")
        shown.append(TimedLogLine(time_ns=time.time_ns, log=line.to_log_line(line.message, time), kind=kind))
    for line in islice(chain.from_iterable(untimed.values()), LINES_MAX):
        log = LogLine(
            node=line.node, file=line.file, line=line.number, text=sanitize(line.text, TEXT_MAX), is_time_ambiguous=True
        )
        shown.append(TimedLogLine(time_ns=0, log=log, kind=UNTIMED))
    return sorted(shown, key=lambda line: line.time_ns)


def _scan_logs(logs: Iterable[LogFile], clocks: NodeClocks) -> Iterator[tuple[_RawLine, CorrectedTime | None]]:
    """Yield every log line with its time, if any."""
    for path, stamps_ns in logs:
        times = iter(clocks.correct(path.parent.name, [stamp_ns for stamp_ns in stamps_ns if stamp_ns is not None]))
        for line, stamp_ns in zip(_read_file(path), stamps_ns, strict=False):  # the file may have grown
            yield line, None if stamp_ns is None else next(times)


def _read_file(path: Path) -> Iterator[_RawLine]:
    """Yield the lines that are not empty."""
    check_deadline()
    node = path.parent.name
    file = f"{node}/{path.name}"
    size = 0
    with path.open("rb") as log:
        for number, raw in enumerate(iter(lambda: log.readline(LINE_BYTES_MAX + 1), b""), 1):
            size += len(raw)
            if size > BYTES_MAX or len(raw) > LINE_BYTES_MAX or number > FILE_LINES_MAX:
                break
            text = raw.decode("utf-8", "replace").rstrip("\r\n")
            if text:
                message = _SECONDS.sub("", text, count=1).removeprefix(f"{node} ")
                yield _RawLine(node, file, number, text, message)


def _parse_fields(line: str) -> dict[str, Any]:
    """Return the fields of a JSON line; {} for any other line."""
    if not line.startswith("{"):
        return {}
    try:
        return _JSON_LINE.decode(line)
    except (msgspec.MsgspecError, RecursionError):
        return {}


def _find_message(line: str) -> str:
    """Return the message of a JSON line, or else the whole line."""
    fields = _parse_fields(line)
    for name in MESSAGE_FIELDS:
        message = fields.get(name)
        if isinstance(message, str):
            return message
    return line


def _make_event(time_ns: int, kind: str, log: LogLine, groups: Mapping[str, str | None]) -> LogEvent:
    texts = {name: text for name, text in groups.items() if name != "leader" and text}
    numbers = {name: int(text) for name, text in texts.items() if _NUMBER.fullmatch(text)}
    log_end = None
    if "end_index" in numbers:
        log_end = (numbers.get("end_generation", 0), numbers["end_index"])
    return LogEvent(
        time_ns=time_ns,
        node=log.node,
        kind=kind,
        log=log,
        generation=numbers.get("generation", 0),
        leader=groups.get("leader") or "",
        count=numbers.get("count", 0),
        after=numbers.get("after"),
        log_end=log_end,
    )


def _parse_time_ns(line: str, origin: Origin) -> int | None:
    """Return when a line was written, counted from the start of the history; None if it does not say."""
    time_ns = _parse_stamp_ns(line, origin)
    return None if time_ns is None or abs(time_ns) > DISTANCE_NS_MAX else time_ns


def _parse_stamp_ns(line: str, origin: Origin) -> int | None:
    seconds = _SECONDS.match(line)
    if seconds is not None:
        whole, _, fraction = seconds[1].partition(".")
        origin_ns = origin.wall_ns if int(whole) > EPOCH_S else origin.clock_ns
        return int(whole) * SECOND_NS + _parse_fraction_ns(fraction) - origin_ns

    fields = _parse_fields(line)
    stamp = next((fields[name] for name in TIME_FIELDS if name in fields), None)
    if isinstance(stamp, int | float) and EPOCH_S < stamp < 1e20:
        while stamp < EPOCH_S * SECOND_NS:  # the unit may be seconds, milliseconds or microseconds
            stamp *= 1000
        return round(stamp) - origin.wall_ns

    date_ns = _parse_date_ns(stamp if isinstance(stamp, str) else line)
    return None if date_ns is None else date_ns - origin.wall_ns


def _parse_date_ns(text: str) -> int | None:
    """Find a date near the start of a text, and return it in nanoseconds since 1970. The default time zone is UTC."""
    text = _DAY_FIRST.sub(lambda date: f"{date[3]}-{_MONTHS.index(date[2]) + 1:02}-{date[1]}", text[:200])
    date = _DATE.search(text)
    if date is None:
        return None
    *numbers, fraction, zone = date.groups()
    year, month, day, hour, minute, second = map(int, numbers)
    try:
        seconds = round(datetime(year, month, day, hour, minute, second, tzinfo=UTC).timestamp())
    except ValueError:
        return None
    if zone and zone[0] in "+-":  # "+02:00" or "+0200"
        offset_s = int(zone[1:3]) * 3600 + int(zone[-2:]) * 60
        seconds -= offset_s if zone[0] == "+" else -offset_s
    return seconds * SECOND_NS + _parse_fraction_ns(fraction or "")


def _parse_fraction_ns(digits: str) -> int:
    """Convert the digits after the decimal point of a number of seconds: "25" is 250,000,000 ns."""
    return int(digits[:9].ljust(9, "0"))
