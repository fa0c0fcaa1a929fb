"""Reads the outcome of an operation from its value. Many clients record `ok` for every call that returned.

    acquire ok false         fail
    enqueue ok false         info, since it is not clear that nothing was stored
    dequeue ok "empty"       ok null
    dequeue fail :exhausted  fail with the error "empty"
    dequeue ok [1, 2]        rejected, unless lists were enqueued

A value that repeats the argument, or that was enqueued, is always data. So is any other element of the usual type.
"""

from __future__ import annotations

import re
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from splitbrain.history.header import Header
from splitbrain.history.op import Op, OpType

Event = TypeVar("Event", bound=Op)

NO_RESPONSE: Final = re.compile(r"time.?.?out|deadline|unknown|maybe|eof|reset|broken pipe", re.IGNORECASE)
"""Many recorders call every error a failure. After these, the request may still have arrived."""
TAKES: Final = ("dequeue", "pop")
_INSERTS: Final = ("enqueue", "push")
_LOCKS: Final = ("acquire", "release")
_WRITES: Final = ("write", "put", "append")
_TYPES: Final = {int: "number", float: "number", bool: "boolean", str: "string", list: "list", dict: "object"}

# These match the text of a value, without case and punctuation.
_EMPTY: Final = re.compile(
    r"(err)?(queue|stack)?(is)?(empty|exhausted|drained|no(such|more)?(message|element|item|job)s?)(queue|stack)?"
)
_BLANK: Final = re.compile(r"|false|nil|null|none|nothing|notfound")
_REFUSED: Final = re.compile(
    r"false|no|fail(ed)?|rejected|refused|denied|busy|(queue)?full|already(held|locked)|not(acquired|held|holder|owner)"
    r"|(held|locked)by(an)?other\w*"
)
_UNKNOWN: Final = re.compile(r"timed?out|unknown|error")


class AmbiguousResultError(Exception):
    """A result is neither data nor a known outcome. The message is a clause that follows the quoted value."""


class OutcomeReader:
    """Rewrites completions whose value is an outcome. It must see the invocations too, in order."""

    FUNCTIONS: Final = frozenset({*TAKES, *_INSERTS, *_LOCKS, *_WRITES, "drain"})

    def __init__(self, header: Header) -> None:
        self._model = header.model
        self._element_types: set[str | None] = set()
        self._element_words: set[str] = set()  # only those that look like outcomes, so that memory stays bounded
        self._acquire_flags: set[str] = set()
        for element in header.initial if isinstance(header.initial, list) else ():
            self._add_element(element)

    def begin(self, invocation: Op) -> None:
        """Take note of an invocation."""
        if invocation.f in _INSERTS:
            self._add_element(invocation.value)

    def complete(self, invocation: Op, event: Event) -> Event:
        """Return a completion as our own clients would have recorded it.

        Raises:
            AmbiguousResultError: Its value is not understood.
        """
        if event.type == "fail" and event.f in TAKES and means_empty(event.error or event.value):
            return replace(event, value=None, error="empty")
        if event.type == "ok" and event.f == "acquire" and self._model == "mutex":
            return self._read_status(invocation, event)
        if event.type != "ok" or is_plain(event.type, event.f, event.value, self._model):
            return event
        if event.f in TAKES:
            return self._read_element(event)
        if event.f == "drain":  # its dequeues were recorded one by one
            return replace(event, value=[]) if means_empty(event.value) else event
        return self._read_status(invocation, event)

    def _add_element(self, element: Any) -> None:
        self._element_types.add(_TYPES.get(type(element)))
        if _matches(element, _EMPTY, _BLANK, _UNKNOWN):
            self._element_words.add(str(element))

    def _read_element(self, event: Event) -> Event:
        if str(event.value) in self._element_words:
            return event
        if _matches(event.value, _EMPTY, _BLANK):
            return replace(event, value=None)
        if _matches(event.value, _UNKNOWN):
            return replace(event, type="info", value=None, error=event.value)
        type_name = _TYPES.get(type(event.value))
        if self._element_types and type_name not in self._element_types:
            raise AmbiguousResultError(
                f"but no {type_name} was inserted; record one {event.f} for each element, and null if there was none"
            )
        return event

    def _read_status(self, invocation: Op, event: Event) -> Event:
        value = event.value
        is_echo = value is not None and repr(value) == repr(invocation.value)
        is_written_value = event.f == "write" and invocation.value is msgspec.UNSET
        if is_echo or is_written_value:
            return event
        if event.f in _LOCKS and isinstance(value, dict) and any(field is False for field in value.values()):
            raise AmbiguousResultError("which may mean that it failed; record only true or false")
        if _matches(value, _REFUSED, _UNKNOWN):
            # The error is not "held", because a try-lock may also give up on a lock that is free.
            is_definite = event.f in _LOCKS and _matches(value, _REFUSED)
            error = event.error or f"returned {str(value).lower()}"
            return replace(event, type="fail" if is_definite else "info", value=invocation.value, error=error)
        if event.f == "acquire" and self._model == "mutex" and value in (None, 0, 1):
            self._acquire_flags.add(str(value))
            if self._acquire_flags >= {"None", "True"} or self._acquire_flags >= {"0", "1"}:
                raise AmbiguousResultError("unlike an earlier one; record true if it got the lock, and false if not")
        return event


def is_plain(event_type: OpType, f: str, value: Any, model: str) -> bool:
    """Whether a value is certainly not an outcome. The result is the same for all strings, and for all numbers."""
    if event_type in ("invoke", "info") or value is msgspec.UNSET or f not in OutcomeReader.FUNCTIONS:
        return True
    if f in _WRITES:
        return value is not False
    if f in TAKES:
        return value is None or type(value) in (int, float)
    if f == "acquire" and model == "mutex":
        return value is None
    return value is not False and not isinstance(value, str)


def means_empty(value: Any) -> bool:
    """Whether a value or an error is a usual word for an empty queue."""
    return _matches(value, _EMPTY)


def _matches(value: Any, *patterns: re.Pattern[str]) -> bool:
    if not (isinstance(value, str | bool) or value in ([], {})):
        return False
    word = re.sub(r"[-_ .:\[\]{}]", "", str(value)).lower()
    return any(pattern.fullmatch(word) for pattern in patterns)
