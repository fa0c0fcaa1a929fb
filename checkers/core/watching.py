"""Looks for a violation in a history that is still being recorded, for `--stop-on-violation`.

    watcher = Watcher(header, checkers)
    watcher.read(lines)         "", or a message as soon as a violation is found

A valid run must never be stopped. So a checker is used only if it declares that no later event can explain its
anomalies: with `CheckerInfo.checks_prefixes`, or by providing its own `Watch`.

Limitations: the history may grow by a quarter before a violation is detected. Some are found only by the check after
the run.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from splitbrain.base import clock
from splitbrain.checkers.core.compose import check_in_process, is_cooperative
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.formats.validate import EventCheck, decode_event_lines, make_op
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.verdicts.verdict import Anomaly, flatten_verdicts

FIRST_CHECK_EVENTS: Final = 100
GROWTH: Final = 1.25
"""With this growth between two checks, all checks together cost five times as much as the last one."""
FOLLOW_GROWTH: Final = 1.1
"""The same for a real run, whose seconds cost more than the checks do."""
POLLS_MIN: Final = 200
EVENTS_PER_POLL: Final = 20
"""A checker may poll its budget POLLS_MIN times, and once more for this many events."""
FOLLOW_POLL_S: Final = 0.1


class Watch(Protocol):
    """Applies one checker incrementally to a growing history."""

    def event(self, op: Op) -> Sequence[Anomaly]:
        """Take the next event. Returns anomalies that no later event can explain, if it finds any."""


@runtime_checkable
class HasWatch(Protocol):
    """A checker that provides its own incremental check."""

    def watch(self, header: Header) -> Watch:
        """Create a watch for one run."""


def can_watch(checker: Checker, header: Header) -> bool:
    """Whether a checker can stop a run whose history has this header."""
    if isinstance(checker, HasWatch):
        return True
    # Without real time, a write that has not begun yet may explain a read.
    return checker.info.checks_prefixes and not header.order and is_cooperative(checker, header)


class PrefixWatch:
    """Runs a checker on the history so far, whenever that has grown by `growth`. Pending ones are indeterminate."""

    def __init__(self, checker: Checker, header: Header, growth: float) -> None:
        self._growth = growth
        self._checker = checker
        self._header = header
        self._events: list[Op] = []
        self._next_check: float = FIRST_CHECK_EVENTS

    def event(self, op: Op) -> Sequence[Anomaly]:
        # Checkers trust versions only if all of them are consistent, which a later response may disprove.
        self._events.append(replace(op, version=None))
        if len(self._events) < self._next_check:
            return ()
        self._next_check = len(self._events) * self._growth
        verdict = check_in_process(History(self._header, self._events), self._checker, self._create_budget())
        if verdict.answer != "invalid":
            return ()
        return [anomaly for part in flatten_verdicts([verdict]) for anomaly in part.anomalies]

    def _create_budget(self) -> Budget:
        """Count polls instead of time, so that a simulated run stops at the same event on every machine."""
        polls = POLLS_MIN + len(self._events) // EVENTS_PER_POLL
        one_second_per_poll = count(step=10**9)
        return Budget(seconds=polls, now_ns=one_second_per_poll.__next__)


class Watcher:
    """Passes the lines of a history to the watches of all checkers that can stop a run.

    It takes lines instead of events, so that it sees the same values as the check after the run.

    Attributes:
        has_seen_final_reads: Whether the main phase is over.
    """

    def __init__(self, header: Header, checkers: Sequence[Checker], growth: float | None = None) -> None:
        self.has_seen_final_reads = False
        self._check = EventCheck(header, lambda index: f"event {index}")
        self._watches: list[Watch] = []
        for checker in checkers:
            if isinstance(checker, HasWatch):
                self._watches.append(checker.watch(header))
            elif can_watch(checker, header):
                self._watches.append(PrefixWatch(checker, header, growth or GROWTH))

    def read(self, lines: bytes) -> str:
        """Take the next events, as complete lines of JSON. Returns a description of a violation, or "".

        Raises:
            MalformedError: An event is malformed.
        """
        events, broken = decode_event_lines(lines, line=1)
        if broken is not None:
            raise broken.error
        for event in events:
            op = make_op(self._check.take(event), event.index)
            self.has_seen_final_reads |= op.f == FINAL_READS
            for watch in self._watches:
                anomalies = watch.event(op)
                if anomalies:
                    return _describe_earliest(anomalies)
        return ""


def follow_file(path: Path, header: Header, checkers: Sequence[Checker]) -> str:
    """Watch a history file while another process writes it. Returns a violation, or "" when the final reads begin."""
    watcher = Watcher(header, checkers, FOLLOW_GROWTH)
    while not path.exists() or not path.stat().st_size:  # the cluster is still starting
        clock.sleep_s(FOLLOW_POLL_S)
    with path.open("rb") as file:
        file.readline()  # the header
        unfinished_line = b""
        while not watcher.has_seen_final_reads:
            lines, _, unfinished_line = (unfinished_line + file.read()).rpartition(b"\n")
            violation = watcher.read(lines)
            if violation:
                return violation
            clock.sleep_s(FOLLOW_POLL_S)
    return ""


def _describe_earliest(anomalies: Sequence[Anomaly]) -> str:
    """Name only the guarantee. The final analysis sees more of the history, and chooses its own example."""
    earliest = min(anomalies, key=lambda anomaly: anomaly.decisive_op or 0)
    return f"{earliest.guarantee} was violated."
