"""Reads the operations out of a log of `jepsen.util`, the form in which Porcupine keeps its register histories.

One line is one event: process, type, function and value, with tabs or blanks between them; other lines are left out.

    INFO  jepsen.util - 3	:invoke	:cas	[1 2]
    INFO  jepsen.util - 3	:info	:cas	:timed-out

A keyword instead of the value, or anything after the value, is the error. Such a log has one register. By Porcupine's
convention, a failed compare-and-set means that the register held another value.

    >>> [(line, op.f) for line, op in read_jepsen_log("INFO  jepsen.util - 4\\t:invoke\\t:read\\tnil\\n")]
    [(1, 'read')]

Source: https://github.com/anishathalye/porcupine, test_data/jepsen.
"""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.history.edn import EdnError, read_edn
from splitbrain.harness.history.op import NEMESIS
from splitbrain.harness.history.validate import Event

_EVENT: Final = re.compile(
    r"^.*?\bjepsen\.util\b[\s:-]+(?P<process>\d+|:nemesis)\s+"
    r":(?P<type>invoke|ok|fail|info)\s+:(?P<f>\S+)[ \t]*(?P<rest>.*)$"
)


_NEAR_MISS: Final = re.compile(r"^.*?\bjepsen\.util\b[\s:-]+(?P<process>\S+)\s+(?P<type>:\w+)\s+:[a-z]\S*(?:[ \t]|$)")
"""Matches a line that looks like an event but has an invalid process or type."""


class LogError(Exception):
    """A line looks like an event but cannot be parsed."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(problem)
        self.line, self.problem = line, problem


def looks_like_jepsen_log(text: str) -> bool:
    """Whether a line near the top is an event of such a log."""
    return any(_EVENT.match(line) for line in text.splitlines()[:200])


def read_jepsen_log(text: str) -> list[tuple[int, Event]]:
    """Parse a log into (line number, event) pairs.

    Raises:
        LogError: A value is not EDN, or an event has an invalid process or type.
    """
    parsed = (
        (number, _parse_event(number, line)) for number, line in enumerate(with_checkpoints(text.splitlines()), 1)
    )
    return [(number, op) for number, op in parsed if op is not None]


def _parse_event(number: int, line: str) -> Event | None:
    match = _EVENT.match(line)
    if match is None:
        odd = _NEAR_MISS.match(line)
        if odd is not None:
            found = f"process {odd['process']} and type {odd['type']}"
            raise LogError(number, f"found {found}; wanted a number or :nemesis, and :invoke, :ok, :fail or :info")
        return None
    try:
        edn = read_edn(match["rest"])
    except EdnError as error:
        raise LogError(number, f"its value is not EDN: {error.problem}") from error
    if edn.cut_at is not None:
        raise LogError(number, f"its value is not EDN: {match['rest'][:40]!r} ends too early")
    values = edn.values
    process: Any = NEMESIS if match["process"] == ":nemesis" else int(match["process"])
    if match["type"] in {"invoke", "ok"}:  # anything after the value is a remark, such as one of Porcupine's hints
        value, rest = values[0] if values else msgspec.UNSET, []
    elif match["rest"].startswith(":"):
        value, rest = None, values
    else:
        value, rest = values[0] if values else None, values[1:]
    reason = " ".join(map(str, rest)) or None
    return Event(process=process, type=match["type"], f=match["f"], value=value, error=reason)  # type: ignore[arg-type]  # the pattern says so
