"""Reads events from the nodes' logs, and converts their times to the history's clock.

A system provides a regular expression for each event (`System.events`). These are the
known events and their optional named groups:

    elected     this node leads            generation; end_generation, end_index: where its log ended then
    deposed     it no longer leads
    standing    it stands for election     generation
    following   it follows a leader        leader, generation
    dropped     it deleted log entries     count; after: the index of the last entry that stayed
    up          its server has started     end_generation, end_index
    error       something went wrong

An index is the second number of `Op.version`, so that a deleted entry can be matched with the write that made it.

A system without patterns gets COMMON_EVENTS, the words of well-known consensus libraries.

A line begins with its time: seconds since the start of the cluster (in the simulation) or since 1970, or a date. Of a
JSON line, the time and the message are taken from their usual fields. The run recorded both clocks when the history
began (`log.jsonl`, event "history").

Limits: lines without a time are skipped. A wall clock is trusted, so the caller leaves out the logs of nodes whose
clock was changed. At most BYTES_MAX of each file are read.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history.op import LEADER_SEEN, Op, Version
from splitbrain.reports.story.structure import LogLine
from splitbrain.reports.text import sanitize

BYTES_MAX: Final = 64 << 20
TEXT_MAX: Final = 300
LINES_MAX: Final = 20_000
EPOCH_S: Final = 1e8
"""A number of seconds above this counts from 1970, not from the start of the cluster."""
_SECONDS: Final = re.compile(r"^\s*(\d+\.\d+)\s+")
_DATE: Final = re.compile(
    r"(\d{4})[-/](\d\d)[-/](\d\d)[T ](\d\d):(\d\d):(\d\d)(?:[.,](\d{1,9}))?\s*(Z|UTC|[+-]\d\d:?\d\d)?"
)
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
}


@dataclass(frozen=True)
class Origin:
    """The clock readings when the history began.

    Attributes:
        clock_ns: the environment's clock, which stamps the logs of a simulation.
        wall_ns: nanoseconds since 1970.
    """

    clock_ns: int
    wall_ns: int


@dataclass(frozen=True)
class LogEvent:
    """One event in a node's log; see the module docstring for the groups.

    An election that the harness saw itself has no `log`. It `is_inferred` if the system did not name its leader.
    """

    time_ns: int
    node: str
    kind: str
    log: LogLine | None
    generation: int = 0
    leader: str = ""
    count: int = 0
    after: int | None = None
    end: Version | None = None
    is_inferred: bool = False


@dataclass(frozen=True)
class TimedLogLine:
    """A log line with a timestamp. `kind` is "event", "error", or "" for an ordinary line."""

    time_ns: int
    log: LogLine
    kind: str


def read_origin(log: Path) -> Origin | None:
    """The clocks at the start of the history, from a run's `log.jsonl`; None when it does not say."""
    try:
        lines = [] if log.is_symlink() or not log.is_file() else log.read_bytes().splitlines()
    except OSError:
        return None
    for line in lines:
        try:
            event = msgspec.json.decode(line)
            if event["event"] == "history":
                return Origin(int(event["clock_ns"]), round(datetime.fromisoformat(event["at"]).timestamp() * 1e9))
        except (msgspec.MsgspecError, KeyError, TypeError, ValueError):
            continue
    return None


def read_events(
    nodes: Path,
    patterns: Mapping[str, str],
    origin: Origin | None,
    errors: Container[tuple[str, int]] = (),
    skipped: Container[str] = (),
) -> list[LogEvent]:
    """The events in the logs of all nodes, by time.

    Args:
        nodes: the run's folder with a folder for each node.
        patterns: a regular expression by event.
        origin: None: the logs cannot be placed beside the history, so nothing is read.
        errors: (file, line) of lines that are errors whatever the patterns say.
        skipped: nodes whose timestamps cannot be trusted.
    """
    if origin is None:
        return []
    compiled = {kind: re.compile(pattern) for kind, pattern in patterns.items()}
    events: list[LogEvent] = []
    for node, file, number, line, message in _scan_logs(nodes, skipped):
        matches = [(kind, match) for kind, pattern in compiled.items() if (match := pattern.search(message))]
        is_error = (file, number) in errors
        if not (matches or is_error) or (time_ns := _parse_time_ns(line, origin)) is None:
            continue
        log = LogLine(node, file, number, sanitize(_find_message(message), TEXT_MAX))
        if is_error:
            events.append(LogEvent(time_ns, node, "error", log))
        events += (_make_event(time_ns, node, kind, log, match.groupdict()) for kind, match in matches)
    return sorted(events, key=lambda event: event.time_ns)


def find_seen_leaders(fault_events: Iterable[Op]) -> list[LogEvent]:
    """The changes of leader that the harness recorded in a history, as elections. The first leader was there before."""
    elections: list[LogEvent] = []
    for op in fault_events:
        if op.f != LEADER_SEEN or not isinstance(op.value, dict) or not isinstance(op.value.get("node"), str):
            continue
        time_ns = (op.time or 0) if elections else -1
        is_inferred = op.value.get("known_by") in ("traffic", "answers")
        elections.append(LogEvent(time_ns, sanitize(op.value["node"], 40), "elected", None, is_inferred=is_inferred))
    return elections


def read_lines(
    nodes: Path, events: Iterable[LogEvent], origin: Origin | None, about_ns: int, skipped: Container[str] = ()
) -> list[TimedLogLine]:
    """Return the LINES_MAX log lines nearest to `about_ns`, by time, with `events` marked.

    `nodes`, `origin` and `skipped` are as for `read_events`.
    """
    if origin is None:
        return []
    kinds = {}
    for event in events:
        if event.log is not None:
            kinds[event.log.file, event.log.line] = "error" if event.kind == "error" else "event"
    lines = [
        TimedLogLine(time_ns, LogLine(node, file, number, sanitize(message, TEXT_MAX)), kinds.get((file, number), ""))
        for node, file, number, line, message in _scan_logs(nodes, skipped)
        if (time_ns := _parse_time_ns(line, origin)) is not None
    ]
    nearest = heapq.nsmallest(LINES_MAX, lines, key=lambda line: abs(line.time_ns - about_ns))
    return sorted(nearest, key=lambda line: line.time_ns)


def _scan_logs(nodes: Path, skipped: Container[str]) -> Iterator[tuple[str, str, int, str, str]]:
    """Every line of every log: (node, file, number, the line, the line without its time)."""
    for path in sorted(nodes.glob("*/*")) if nodes.is_dir() and not nodes.is_symlink() else ():
        checkpoint()
        node = path.parent.name
        size = 0
        if path.is_symlink() or path.parent.is_symlink() or not path.is_file() or node in skipped:
            continue
        with path.open("rb") as lines:
            for number, raw in enumerate(lines, 1):
                size += len(raw)
                if size > BYTES_MAX:
                    break
                line = raw.decode("utf-8", "replace").rstrip("\r\n")
                message = _SECONDS.sub("", line, count=1).removeprefix(f"{node} ")
                yield node, f"{node}/{path.name}", number, line, message


def _parse_fields(line: str) -> dict[str, Any]:
    """The fields of a JSON line; {} for any other."""
    if not line.startswith("{"):
        return {}
    try:
        return msgspec.json.decode(line, type=dict[str, Any])
    except (msgspec.MsgspecError, RecursionError):
        return {}


def _find_message(line: str) -> str:
    fields = _parse_fields(line)
    return next((fields[name] for name in MESSAGE_FIELDS if isinstance(fields.get(name), str)), line)


def _make_event(time_ns: int, node: str, kind: str, log: LogLine, groups: Mapping[str, str | None]) -> LogEvent:
    def number(name: str) -> int | None:
        text = groups.get(name)
        return int(text) if text is not None and text.isdecimal() else None

    end_index = number("end_index")
    return LogEvent(
        time_ns,
        node,
        kind,
        log,
        generation=number("generation") or 0,
        leader=groups.get("leader") or "",
        count=number("count") or 0,
        after=number("after"),
        end=None if end_index is None else (number("end_generation") or 0, end_index),
    )


def _parse_time_ns(line: str, origin: Origin) -> int | None:
    """When a line was written, since the start of the history; None when it does not say."""
    if (seconds := _SECONDS.match(line)) is not None:
        whole, _, fraction = seconds[1].partition(".")
        stamp_ns = int(whole) * 1_000_000_000 + int(fraction[:9].ljust(9, "0"))
        return stamp_ns - (origin.wall_ns if int(whole) > EPOCH_S else origin.clock_ns)
    fields = _parse_fields(line)
    stamp = next((fields[name] for name in TIME_FIELDS if name in fields), None)
    if isinstance(stamp, int | float) and EPOCH_S < stamp < 1e20:
        while stamp < EPOCH_S * 1e9:  # the unit may be seconds, milliseconds or microseconds
            stamp *= 1000
        return round(stamp) - origin.wall_ns
    if isinstance(stamp, str):
        line = stamp
    if (date := _DATE.search(line[:200])) is None:
        return None
    *parts, fraction, zone = date.groups()
    try:
        moment = datetime(*(int(part) for part in parts), tzinfo=UTC)  # type: ignore[misc, arg-type]  # six numbers
    except ValueError:
        return None
    shift_s = 0
    if zone and zone[0] in "+-":
        shift_s = int(f"{zone[0]}1") * (int(zone[1:3]) * 3600 + int(zone[-2:]) * 60)
    stamp_ns = (round(moment.timestamp()) - shift_s) * 1_000_000_000 + int((fraction or "").ljust(9, "0"))
    return stamp_ns - origin.wall_ns
