"""Deduplicates retried requests. The replicated state holds each session's last request and its outcome.

A client opens a session with a log entry, whose index becomes the session's id (Ongaro 2014, 6.3). It numbers its
requests and sends one at a time. An entry that repeats the last number gets the stored outcome instead of being applied
again. An entry with an older number is not applied at all.

The table is bounded and evicts the least recently used session. The log alone decides which that is, so all nodes
agree. A request of an evicted session is not applied. It is answered as indeterminate ("session-expired"), because its
first attempt may have succeeded.

>>> sessions = SessionTable()
>>> sessions.open(4)
>>> sessions.remember(4, 1, CommandResult(None, 5, (2, 9)))
>>> sessions.recall(4, 1), sessions.recall(4, 2)
(CommandResult(error=None, value=5, version=(2, 9)), None)

Limits: an answer above `REMEMBERED_BYTES_MAX` is not kept; its repetition is answered "answer-forgotten".
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from .messages import NOTHING, Version

SESSIONS_MAX = 1024
REMEMBERED_BYTES_MAX = 4096
EXPIRED = "session-expired"
FORGOTTEN = "answer-forgotten"
TOO_LATE = "request-superseded"


class CommandResult(NamedTuple):
    """The result of an applied entry: an error code or None, a value, and the version that it wrote or saw."""

    error: str | None
    value: Any
    version: Version


class SessionTable:
    """Each session's last request number and outcome, least recently used first."""

    def __init__(self, most: int = SESSIONS_MAX) -> None:
        self._most = most
        self._last: dict[int, tuple[int, CommandResult | None]] = {}

    def __len__(self) -> int:
        return len(self._last)

    def open(self, session: int) -> None:
        """Open a session, and evict the least recently used one if the table is full."""
        self._last[session] = (0, None)
        if len(self._last) > self._most:
            del self._last[next(iter(self._last))]

    def recall(self, session: int, number: int) -> CommandResult | None:
        """Return the outcome for a duplicate or expired request; None if the request is new and must be applied."""
        if session not in self._last:
            return CommandResult(EXPIRED, None, NOTHING)
        # Pop and reinsert, to mark the session as most recently used.
        last, outcome = self._last[session] = self._last.pop(session)
        if number > last:
            return None
        if number < last:
            return CommandResult(TOO_LATE, None, NOTHING)
        return outcome or CommandResult(FORGOTTEN, None, NOTHING)

    def remember(self, session: int, number: int, outcome: CommandResult) -> None:
        """Store the `outcome` of the request with this `session` and `number`."""
        fits = len(json.dumps(outcome.value)) <= REMEMBERED_BYTES_MAX
        self._last[session] = (number, outcome if fits else None)

    def dump(self) -> list[Any]:
        """Serialize to JSON data, in eviction order."""
        return [
            [session, number, None if outcome is None else [outcome.error, outcome.value, list(outcome.version)]]
            for session, (number, outcome) in self._last.items()
        ]

    def load(self, data: list[Any]) -> None:
        """Restore the table from the result of `dump`."""
        self._last = {}
        for session, number, kept in data:
            outcome = None if kept is None else CommandResult(kept[0], kept[1], (kept[2][0], kept[2][1]))
            self._last[session] = (number, outcome)
