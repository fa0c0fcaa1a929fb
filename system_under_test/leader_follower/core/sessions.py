"""Deduplicates retried requests. The replicated state holds each session's last request and its result.

A client opens a session with a log entry, whose index becomes the session's id (Raft thesis, 6.3). It numbers its
requests and sends one at a time. An entry that repeats the last number gets the stored result instead of being applied
again. An entry with an older number is not applied at all.

The table is bounded and evicts the least recently used session. The log alone decides which that is, so all nodes
agree. A request of an evicted session is not applied. Its outcome is indeterminate ("session-expired"), because its
first attempt may have succeeded.

>>> sessions = SessionTable()
>>> sessions.open(4)
>>> sessions.remember(4, 1, CommandResult(None, 5, (2, 9)))
>>> sessions.recall(4, 1), sessions.recall(4, 2)
(CommandResult(error=None, value=5, version=(2, 9)), None)

Limitations: a response above `REMEMBERED_BYTES_MAX` is not cached; a retry gets "response-not-cached".
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from .messages import NO_VERSION, Version

SESSIONS_MAX = 1024
REMEMBERED_BYTES_MAX = 4096
EXPIRED = "session-expired"
FORGOTTEN = "response-not-cached"
TOO_LATE = "request-superseded"


class CommandResult(NamedTuple):
    """The result of an applied entry: an error code or None, a value, and the version that it wrote or saw."""

    error: str | None
    value: Any
    version: Version


class SessionTable:
    """Each session's last request number and result, least recently used first."""

    def __init__(self) -> None:
        self._last_requests: dict[int, tuple[int, CommandResult | None]] = {}

    def __len__(self) -> int:
        return len(self._last_requests)

    def open(self, session: int) -> None:
        """Open a session, and evict the least recently used one if the table is full."""
        self._last_requests[session] = (0, None)
        if len(self._last_requests) > SESSIONS_MAX:
            least_recently_used = next(iter(self._last_requests))
            del self._last_requests[least_recently_used]

    def recall(self, session: int, number: int) -> CommandResult | None:
        """Return the result for a duplicate or expired request; None if the request is new and must be applied."""
        if session not in self._last_requests:
            return CommandResult(error=EXPIRED, value=None, version=NO_VERSION)
        # Pop and reinsert, to mark the session as most recently used.
        last_number, result = self._last_requests.pop(session)
        self._last_requests[session] = (last_number, result)
        if number > last_number:
            return None
        if number < last_number:
            return CommandResult(error=TOO_LATE, value=None, version=NO_VERSION)
        return result or CommandResult(error=FORGOTTEN, value=None, version=NO_VERSION)

    def remember(self, session: int, number: int, result: CommandResult) -> None:
        """Store the `result` of the request with this `session` and `number`."""
        fits = len(json.dumps(result.value)) <= REMEMBERED_BYTES_MAX
        kept_result = result if fits else None
        self._last_requests[session] = (number, kept_result)

    def dump(self) -> list[Any]:
        """Serialize to JSON data, in eviction order."""
        rows = []
        for session, (number, result) in self._last_requests.items():
            dumped_result = None
            if result is not None:
                dumped_result = [result.error, result.value, list(result.version)]
            rows.append([session, number, dumped_result])
        return rows

    def load(self, data: list[Any]) -> None:
        """Restore the table from the result of `dump`."""
        self._last_requests = {}
        for session, number, dumped_result in data:
            result = None
            if dumped_result is not None:
                error, value, (generation, index) = dumped_result
                result = CommandResult(error, value, (generation, index))
            self._last_requests[session] = (number, result)
