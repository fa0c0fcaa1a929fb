"""Reads Jepsen's two text forms of a history: `history.txt`, and the lines of `jepsen.log` that are operations.

One line is one event: process, type, function, value and perhaps an error, with tabs or blanks between them.

    3	:invoke	:cas	[1 2]                                                                          history.txt
    2024-01-06 15:07:52,664{GMT}	INFO	[jepsen worker 3] jepsen.util: 3	:invoke	:cas	[1 2]      jepsen.log
    INFO [2024-01-06 15:07:52,664] jepsen worker 3 - jepsen.print 3	:invoke	:cas	[1 2]          the console
    INFO  jepsen.util - 3	:info	:cas	:timed-out                                                     Porcupine

The value is EDN and the error is any text. Both may span several lines. A keyword instead of the value of a
failure is its error.
By Porcupine's convention, a failed compare-and-set in its files means that the register held another value.

    >>> [event.f for event in read_text("4\\t:invoke\\t:read\\tnil\\n").events]
    ['read']

Sources: `op->str` of Jepsen; https://github.com/anishathalye/porcupine, test_data/jepsen.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.formats.foreign.edn import EdnError, read_edn
from splitbrain.formats.foreign.jepsen_kafka import NOT_RECORDED
from splitbrain.formats.validate import WrittenEvent, quote_value
from splitbrain.history.op import NEMESIS

_LOGGER: Final = re.compile(r"\bjepsen\.(?:util|print)\b(?::| +-)?[ \t]+")
_ANY_LOGGER: Final = re.compile(r"\b(?:INFO|WARN)\b.{0,200}\bjepsen\.[a-z]")
_PORCUPINE: Final = re.compile(r"INFO +jepsen\.util - ")
_EVENT: Final = re.compile(r"[ \t]*(?P<process>\S+)[ \t]+:(?P<type>\w+)[ \t]+:(?P<f>\S+)[ \t]*(?P<rest>.*)", re.DOTALL)
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:[,.]\d+)?")
_PROCESS: Final = re.compile(r"[0-9]{1,18}|:nemesis")
_RUN_BEGINS: Final = re.compile(r"\bjepsen\.core\b[ :-]+Running test\b")
_TYPES: Final = ("invoke", "ok", "fail", "info")


class TextError(Exception):
    """A line should be an event, but cannot be parsed."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(problem)
        self.line = line


@dataclass
class ParsedText:
    """The events of a text.

    Attributes:
        lines: The line number of each event.
        is_porcupines: Whether the lines have the form of Porcupine's files.
        truncated_line: The number of the last line, if the text ends inside its event.
    """

    events: list[WrittenEvent] = field(default_factory=list)
    lines: list[int] = field(default_factory=list)
    is_porcupines: bool = False
    truncated_line: int | None = None


def is_table(text: str) -> bool:
    """Whether a text begins like `history.txt`."""
    return _EVENT.match(text.lstrip()[:4096]) is not None


def is_log(text: str) -> bool:
    """Whether Jepsen has logged any line of a text."""
    return _LOGGER.search(text) is not None or _ANY_LOGGER.search(text) is not None


def read_text(text: str) -> ParsedText:
    """Parse a table or a log. The events of a log get the times of their lines, counted from the first event.

    Raises:
        TextError: A value is not EDN, a process or a type is invalid, a table has a line that is not an event, or a
            log has the events of two runs.
    """
    in_log = not is_table(text)
    lines = text.split("\n")
    parsed = ParsedText()
    first_timestamp = None
    second_run_line = 0  # where another run begins, if one does
    consumed_until = 0  # the last line of the latest value that spans several lines
    for number, line in enumerate(with_deadline_checks(lines), 1):
        if number <= consumed_until or not line.strip():
            continue

        # Find the event in the line, or skip the line.
        if in_log:
            logger = _LOGGER.search(line)
            if logger is None:
                if parsed.events and not second_run_line and _RUN_BEGINS.search(line):
                    second_run_line = number
                continue
            match = _EVENT.match(line.rstrip(), logger.end())
            if match is None:
                continue  # another message
            timestamp = _parse_time(line[: logger.start()])
        else:
            if parsed.events and _may_continue(parsed.events[-1]) and not _begins_event(line):
                continue
            match = _EVENT.match(line.rstrip())
            timestamp = None
        if second_run_line:
            raise TextError(second_run_line, "a second run starts here; split the file into one run per file")

        # Its value may continue in the next lines.
        if match is not None:
            continuation = _list_rest_of_value(match["rest"], lines, number)
            if continuation:
                consumed_until = number + len(continuation)
                match = _EVENT.match("\n".join([line, *continuation]).rstrip(), match.start())

        try:
            event = _parse_event(number, line, match)
        except TextError:
            lacks_line_feed = number == len(lines)
            if not lacks_line_feed or not parsed.events:
                raise
            parsed.truncated_line = number
            break
        if timestamp is not None:
            first_timestamp = first_timestamp or timestamp
            elapsed_us = (timestamp - first_timestamp) // timedelta(microseconds=1)
            event = msgspec.structs.replace(event, time=max(0, elapsed_us * 1000))
        parsed.is_porcupines = _PORCUPINE.match(line) is not None
        parsed.events.append(msgspec.structs.replace(event, index=len(parsed.events)))
        parsed.lines.append(number)
    return parsed


def _may_continue(event: WrittenEvent) -> bool:
    """Whether an event ends in free text, which the next line may continue."""
    return bool(event.error) or event.process == NEMESIS


def _begins_event(line: str) -> bool:
    match = _EVENT.match(line)
    return match is not None and _PROCESS.fullmatch(match["process"]) is not None


def _list_rest_of_value(beginning: str, lines: list[str], number: int) -> list[str]:
    """List the lines after line `number` that continue the value at its end; none if that value is complete."""
    end = number
    while end < len(lines) and lines[end] and not _begins_event(lines[end]) and not is_log(lines[end]):
        end += 1
    if end == number or "\t" in beginning:
        return []
    try:
        is_truncated = read_edn(beginning).truncated_at is not None
    except EdnError:
        return []
    return lines[number:end] if is_truncated else []


def _parse_time(prefix: str) -> datetime | None:
    match = _TIME.search(prefix)
    if match is None:
        return None
    try:
        return datetime.fromisoformat(match[0])
    except ValueError:
        return None


def _parse_event(number: int, line: str, match: re.Match[str] | None) -> WrittenEvent:
    if match is None:
        raise TextError(
            number, f"found {quote_value(line.encode())}; expected a process, a type, a function and a value"
        )
    is_nemesis = match["process"] == ":nemesis"
    if match["type"] not in _TYPES or not _PROCESS.fullmatch(match["process"]):
        found = f"process {quote_value(match['process'].encode())} and type :{match['type']}"
        raise TextError(number, f"found {found}; expected a number or :nemesis, and :invoke, :ok, :fail or :info")
    kind: Any = match["type"]
    if is_nemesis:
        try:
            value, _ = _parse_value(number, "ok", match["rest"])
        except TextError:  # a nemesis may return any object, and no verdict depends on it
            value = match["rest"]
        return WrittenEvent(process=NEMESIS, type=kind, f=match["f"], value=value)
    value, error = _parse_value(number, kind, match["rest"])
    process = int(match["process"])
    return WrittenEvent(
        process=process, type=kind, f=match["f"], value=value, error=error or None, seeks_to_beginning=NOT_RECORDED
    )


def _parse_value(number: int, kind: str, rest: str) -> tuple[Any, str]:
    """Split the rest of a line into the value and the error."""
    text, _, error = rest.partition("\t")  # Clojure escapes a tab inside a value
    try:
        edn = read_edn(text)
    except EdnError as problem:
        raise TextError(number, f"its value is not EDN: {problem.problem}") from problem
    if edn.truncated_at is not None:
        raise TextError(number, f"its value is not EDN: {text[:40]!r} ends too early")
    values = edn.values
    if kind in ("invoke", "ok"):  # anything after the value is a remark, such as one of Porcupine's hints
        value = values[0] if values else msgspec.UNSET
        return value, ""
    error = error.strip().removeprefix(":")
    if text.startswith(":") and not error:  # a keyword in place of the value is the error
        return None, " ".join(map(str, values))
    value = values[0] if values else None
    return value, error or " ".join(map(str, values[1:]))
