"""Defines a well-formed history. Every reader applies this definition.

    event = parse_event({"process": 0, "type": "ok", "f": "read", "value": 3})     # checks the types of the fields
    EventCheck(header, place).take(event)                                       # checks sequence and value

The rules, in the order in which they are applied:

- An event has the fields of `Op`; others are ignored. A null field counts as missing, except for `value`.
- A client's event names its process, which does one thing at a time: an invocation, then at most one completion.
- The history's model has the function `f`, and `value` has the form that the function needs: see `MODELS`.
- A transaction that succeeded read the ranges and predicates that it was invoked with.

The order of events and their keys can depend on the whole file; `harness.history.normalize` decides them. Readers that
skip that step use `EventCheck.certain` to make sure that it wouldn't change anything.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, Literal, NamedTuple, TypeVar

import msgspec

from splitbrain.harness.base import registry
from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.base.output import one_line
from splitbrain.harness.history import shapes
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op, OpType
from splitbrain.harness.history.repeated_names import find_repeated_name, may_repeat_names
from splitbrain.harness.history.scans import COMPARISONS, list_queries

_Kind = TypeVar("_Kind", bound=msgspec.Struct)
UNREADABLE: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_NIL_READS: Final = ("read", "get")
"""The functions that `Header.nil_reads` is about."""
_QUOTED_MAX: Final = 60
"""How many characters of a value an error message quotes."""


class MalformedError(Exception):
    """An event or header is malformed. The reader puts the file and line before the message."""


class WrittenEvent(Op, frozen=True, gc=False):
    """An event as it was written: its `value` is UNSET where there is none, which is not the same as null.

    The other two fields are Jepsen's, for `foreign/jepsen_kafka.py`.
    """

    value: Any = msgspec.UNSET
    seeks_to_beginning: Any = msgspec.field(default=None, name="seek-to-beginning?")
    rebalance_log: Any = msgspec.field(default=None, name="rebalance-log")


_EVENTS: Final = msgspec.json.Decoder(WrittenEvent)
Broken = tuple[int, MalformedError]
"""The line number of a malformed event, and the error."""


# ── fields ───────────────────────────────────────────────────────────────────────────────────────────────────────────

_VERSION: Final = "two whole numbers, [generation, index]"
_NAME: Final = "a whole number or a name"
_WANTED: Final[Mapping[str, str]] = {
    "index": "a whole number that fits in 64 bits",
    "time": "a number of nanoseconds that fits in 64 bits",
    "process": _NAME,
    "type": "invoke, ok, fail or info",
    "f": "a name",
    "session": _NAME,
    "version": _VERSION,
    "token": _VERSION,
    "applied": _VERSION,
    "splitbrain": "1, the version of the format",
    "fail_cas": "drop, mismatch or returned",
    "nil_reads": "null or unknown",
    "level": "the name of an isolation level, or a list of names",
    "order": 'session, time, or ""',
    "final_reads": 'guessed, or ""',
    "final?": "true or false",
    "expected": "true, false or null",
}
"""What each field must be, for error messages. The default is "a name"."""


def is_header(fields: Any) -> bool:
    """Whether a decoded line is a header: it has a field of `Header`, and no `process`, `type` or `f`."""
    return isinstance(fields, dict) and not fields.keys() & _EVENT_FIELDS and bool(fields.keys() & _HEADER_FIELDS)


_EVENT_FIELDS: Final = frozenset({"process", "type", "f"})
_HEADER_FIELDS: Final = frozenset(Header.__struct_fields__)


def parse_header(fields: dict[str, Any]) -> Header:
    """Build a header from decoded JSON.

    Raises:
        MalformedError: A field has an invalid value.
    """
    header = _convert(fields, Header)
    check_header(header)
    return header


def check_header(header: Header) -> None:
    """Validate a header.

    Raises:
        MalformedError: The initial state doesn't fit the model, or the isolation level is unknown.
    """
    initial = _INITIAL.get(header.model, ANYTHING)
    if header.initial is not None and not initial.allows(header.initial):
        raise MalformedError(
            f"the initial state of a {header.model} must be {initial.text}, not {quote_value(header.initial)}"
        )
    if header.level not in ("", (), "none"):
        from splitbrain.harness.history.levels import describe_unknown, level_of

        if level_of(header.level) is None:
            raise MalformedError(describe_unknown(header.level if isinstance(header.level, str) else header.level[0]))


def parse_event(fields: Any) -> WrittenEvent:
    """Build an event from decoded JSON.

    Raises:
        MalformedError: A field has an invalid value.
    """
    if not isinstance(fields, dict):
        raise MalformedError(
            f"an event is an object with fields such as process, type and f, not {quote_value(fields)}"
        )
    fields = dict(fields)
    for name in ("error", "node"):  # other tools put any JSON value here
        if not isinstance(fields.get(name), str | None):
            fields[name] = msgspec.json.encode(fields[name]).decode()
    time = fields.get("time")
    if isinstance(time, float) and math.isfinite(time):
        fields["time"] = int(time)
    return _convert(fields, WrittenEvent)


def make_op(event: WrittenEvent, index: int) -> Op:
    """Convert an event to an `Op` with the given index. A missing value becomes None."""
    return Op(
        index,
        event.time,
        event.process,
        event.type,
        event.f,
        event.key,
        None if event.value is msgspec.UNSET else event.value,
        event.node,
        event.session,
        event.version,
        event.error,
        event.token,
        event.applied,
        event.final,
    )


def _convert(fields: dict[str, Any], kind: type[_Kind]) -> _Kind:
    # Use a fixed order, so that the error names the same field however the file orders them.
    present = [name for name in kind.__struct_encode_fields__ if name in fields]
    given = {name: fields[name] for name in present if fields[name] is not None or name == "value"}
    try:
        return msgspec.convert(given, kind)
    except msgspec.ValidationError as error:
        match = re.search(r"`\$\.(\w+\??)", str(error))
        assert match is not None, error
        name = match[1]
        raise MalformedError(
            f"the {name} must be {_WANTED.get(name, 'a name')}, not {quote_value(fields[name])}"
        ) from error


def decode_json(text: bytes) -> Any:
    """Decode a JSON text.

    Raises:
        MalformedError: The text is not JSON, or has a name twice in one object.
    """
    try:
        value = msgspec.json.decode(text)
    except UNREADABLE as error:
        raise MalformedError(f"this is not JSON ({describe_json_error(error)}): {quote_value(text)}") from error
    if (name := find_repeated_name(text)) is not None:
        raise MalformedError(
            f"an object has the field {quote_value(name)} twice, so it is ambiguous: {quote_value(text)}"
        )
    return value


def decode_event_lines(text: bytes, line: int) -> tuple[list[WrittenEvent], Broken | None]:
    """Decode whole lines, stopping at the first malformed one. `line` is the number of the first line."""
    if not may_repeat_names(text):
        with suppress(*UNREADABLE):
            return _EVENTS.decode_lines(text), None
    return decode_events((number, row) for number, row in enumerate(text.split(b"\n"), line) if row.strip())


def decode_events(texts: Iterable[tuple[int, bytes]]) -> tuple[list[WrittenEvent], Broken | None]:
    """Decode (line number, JSON text) pairs, stopping at the first malformed one."""
    events: list[WrittenEvent] = []
    for line, text in with_checkpoints(texts):
        try:
            events.append(parse_event(decode_json(text)))
        except MalformedError as error:
            return events, (line, error)
    return events, None


def describe_json_error(error: Exception) -> str:
    """Describe a JSON decoding error in a few words."""
    if isinstance(error, UnicodeDecodeError):
        return "a byte that is not UTF-8"
    if isinstance(error, RecursionError):
        return "its brackets are nested too deeply"
    return str(error).removeprefix("JSON is malformed: ").lower()


def quote_value(value: Any) -> str:
    """Format a value for an error message: one short line without control characters."""
    text = value if isinstance(value, bytes) else msgspec.json.encode(value)
    line = " ".join(text.decode("utf-8", errors="replace").split())
    line = one_line(line)
    return line if len(line) <= _QUOTED_MAX else line[:_QUOTED_MAX] + "…"


# ── what the functions of each model need ────────────────────────────────────────────────────────────────────────────


class Need(NamedTuple):
    """A requirement on a value: its wording for error messages, and its test."""

    text: str
    allows: Callable[[Any], bool]


def _need_steps(words: tuple[str, ...], example: str, short: str = "", scans: bool | None = None) -> Need:
    """Require a list of transaction steps, each `[function, key, value]`.

    Args:
        words: The functions that a step may have.
        example: Valid steps, for error messages.
        short: A function whose steps may leave out the value.
        scans: Whether range and predicate reads must have a result; None if they aren't allowed.
    """

    def is_step(step: Any) -> bool:
        if isinstance(step, list) and scans is not None and step[:1] in (["rr"], ["rp"]):
            return _is_scan(step, scans)
        whole = isinstance(step, list) and (len(step) == 3 or (len(step) == 2 and step[0] == short))
        return whole and isinstance(step[0], str) and step[0] in words

    text = f"a list of steps such as {example}"
    return Need(text, lambda value: isinstance(value, list) and all(map(is_step, value)))


def _is_scan(step: list[Any], answered: bool) -> bool:
    """Whether a step is `["rr", [first, last], {key: value}]` or `["rp", [">", 100], {key: value}]`."""
    if len(step) != 3 or not is_pair(step[1]):
        return False
    first, second = step[1]
    if step[0] == "rr":
        fits = type(first) is type(second) and type(first) in (str, int)
    else:
        fits = isinstance(first, str) and first in COMPARISONS and _is_number(second)
    return fits and (isinstance(step[2], dict) or (step[2] is None and not answered))


def _shaped(text: str, shape: Any) -> Need:
    return Need(text, partial(shapes.fits, shape))


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


ANYTHING: Final = Need("something, even null,", lambda _: True)
_CHANGE: Final = Need("[old, new]", lambda value: is_pair(value))
_ELEMENTS: Final = Need("a list", lambda value: value is None or isinstance(value, list))
_NUMBER: Final = Need("a number", _is_number)
_COUNT: Final = Need("a number", lambda value: value is None or _is_number(value))
_TEXT: Final = Need("a string", lambda value: isinstance(value, str))
_TOKEN: Final = Need("a whole number, the token of the lock", lambda value: type(value) is int)
_BOOLEAN: Final = Need("true or false", lambda value: isinstance(value, bool))
_BALANCES: Final = Need("an object with the balance of each account", lambda value: isinstance(value, dict))
_ITEMS: Final = ("r", "w", "append")
_EXAMPLE: Final = '["r", key, null], ["w", key, value]'
_TXN_CALL: Final = _need_steps(
    _ITEMS, f'{_EXAMPLE}, ["rp", [">", number], null] or ["rr", [first key, last key], null]', "r", scans=False
)
_TXN_RESULT: Final = _need_steps(
    _ITEMS,
    f'{_EXAMPLE}, ["rp", [">", number], {{key: value}}] or ["rr", [first key, last key], {{key: value}}]',
    "r",
    scans=True,
)
_REGISTER_STEPS: Final = _need_steps(("read", "r", "write", "w"), '["read", name, null]')

Functions = Mapping[str, tuple[Need | None, Need | None]]
"""For each function, the requirements on the values of its invocation and its `ok`. None accepts anything."""

_REGISTER: Final[Functions] = {"read": (None, ANYTHING), "write": (None, None), "cas": (_CHANGE, None)}
_LIST: Final[Functions] = {"append": (ANYTHING, None), "read": (None, _ELEMENTS)}
_SET: Final[Functions] = {"add": (ANYTHING, None), "read": (None, _ELEMENTS)}
_COUNTER: Final[Functions] = {"increment": (_NUMBER, None), "add": (_NUMBER, None), "read": (None, _COUNT)}
_QUEUE: Final[Functions] = {"enqueue": (ANYTHING, None), "dequeue": (None, ANYTHING)}
_LOCK: Final[Functions] = {"acquire": (None, _TOKEN), "release": (_TOKEN, None)}
_TRANSACTIONS: Final[Functions] = {
    "txn": (_TXN_CALL, _TXN_RESULT),
    "read": (None, ANYTHING),
    "write": (ANYTHING, None),
    "append": (ANYTHING, None),
}
_KEYS: Final = _shaped("a list of keys, which are strings", list[str])
_LOG_STEPS: Final = (
    _shaped('a list of steps such as ["send", "key", value] or ["poll"]', shapes.LOG_ASKED),
    _shaped('a list of ["send", "key", [offset, value]] or ["poll", {"key": [[offset, value]]}]', shapes.LOG_ANSWERED),
)
_KAFKA: Final[Functions] = {
    **dict.fromkeys(("send", "poll", "txn"), _LOG_STEPS),
    "assign": (_shaped('{"key": offset or null}', dict[str, shapes.Offset | None]), None),
    "subscribe": (_shaped('a list of keys, or {"key": 0 or null}', list[str] | dict[str, Literal[0] | None]), None),
    "drain": (_KEYS, _shaped('{"key": [[offset, value]]}', shapes.Messages)),
    "commit": (_shaped('{"key": offset}', dict[str, shapes.Offset]), None),
    "committed": (_KEYS, _shaped('{"key": offset or null}', dict[str, shapes.Offset | None])),
}
_CHANGES: Final = _shaped('a list of steps such as ["put", "key", value] or ["delete", "key"]', shapes.CHANGES)
_WATCH: Final[Functions] = {
    "put": (ANYTHING, None),
    "delete": (None, _BOOLEAN),
    "txn": (_CHANGES, _CHANGES),
    "compact": (_NUMBER, None),
    "watch": (_shaped('{"key": "k"} or {"prefix": "p"}, optionally with "from": revision', shapes.WatchFilter), None),
    "events": (None, _shaped('a list of bookmarks and of lists of ["put", "key", value, revision]', shapes.RESPONSES)),
}
MODELS: Final[Mapping[str, Functions]] = {
    "bank": {"transfer": (None, None), "read": (None, _BALANCES)},
    "cas-register": _REGISTER,
    "counter": _COUNTER,
    "counter-bounds": _COUNTER,
    "eventual-counter": _COUNTER,
    "eventual-set": _SET,
    "fenced-lock": _LOCK,
    "grow-set": _SET,
    "kafka": _KAFKA,
    "kv": {"put": (ANYTHING, None), "append": (_TEXT, None), "delete": (None, None), "get": (None, ANYTHING)},
    "list": _LIST,
    "list-append": _TRANSACTIONS,
    "lock": _LOCK,
    "log": _LIST,
    "long-fork": _TRANSACTIONS,
    "multi-register": {"txn": (_REGISTER_STEPS, _REGISTER_STEPS)},
    "mutex": {"acquire": (None, None), "release": (None, None)},
    "queue": _QUEUE,
    "register": _REGISTER,
    "rw-register": _TRANSACTIONS,
    "session": _REGISTER,
    "set": {**_SET, "remove": (ANYTHING, None), "contains": (ANYTHING, _BOOLEAN)},
    "set-final": _SET,
    "set-full": _SET,
    "stack": {"push": (ANYTHING, None), "pop": (None, ANYTHING)},
    "total-queue": {**_QUEUE, "drain": (None, _ELEMENTS)},
    "transactions": _TRANSACTIONS,
    "unique-ids": {"generate": (None, ANYTHING)},
    "watch": _WATCH,
}
"""The functions of the built-in models."""

_INITIAL: Final[Mapping[str, Need]] = {
    **dict.fromkeys(("counter", "counter-bounds", "eventual-counter"), _NUMBER),
    "eventual-set": _ELEMENTS,
    **dict.fromkeys(("grow-set", "list", "log", "queue", "set", "set-final", "set-full", "stack"), _ELEMENTS),
    "kv": _TEXT,
    "multi-register": Need("an object with the value of each register", lambda value: isinstance(value, dict)),
}
"""The requirement on each model's initial state. Null is always allowed, and means empty."""


def find_functions(model: str) -> Functions:
    """Return the functions of a built-in or plug-in model. An empty result allows any function."""
    if model in MODELS or not model:
        return MODELS.get(model, {})
    try:
        return dict.fromkeys(registry.load("models", model).fs, (None, None))
    except PlanError:  # the unknown model is reported when the history is judged
        return {}


# ── events, one after another ────────────────────────────────────────────────────────────────────────────────────────

ASKS: Final = frozenset({"read", "get", "dequeue", "pop", "drain", "acquire"})
"""Functions whose invocation has no value of its own."""


def is_pair(value: Any) -> bool:
    """Whether a value may be `[key, value]`."""
    return isinstance(value, list) and len(value) == 2


def has_steps(value: Any) -> bool:
    """Whether a value is clearly the list of steps of a transaction."""
    if not isinstance(value, list) or not value:
        return False
    return all(isinstance(step, list) and len(step) in (2, 3) and step[0] in (*_ITEMS, "rr", "rp") for step in value)


def shows_keys(f: str, kind: OpType, value: Any) -> bool:
    """Whether an event proves that the history uses independent keys: a read that is invoked with `[key, null]`.

    Args:
        f: The event's function.
        kind: Its type.
        value: Its value.
    """
    asks = kind == "invoke" and f in ASKS and is_pair(value)
    return asks and value[1] is None and not isinstance(value[0], list | dict)


NO_EVENT: Final = "the event names neither its process nor what was done; only the first line can be a header"


_KINDS: Final[tuple[OpType, ...]] = ("invoke", "ok", "fail", "info")


def _need(needs: tuple[Need | None, Need | None], kind: OpType) -> Need | None:
    return needs[0] if kind == "invoke" else needs[1] if kind == "ok" else None


class SequenceError(MalformedError):
    """An event cannot follow those before it."""


class OverlapError(SequenceError):
    """A process does two things at once."""


class EventCheck:
    """Validates the events of a history one by one, in order.

    Args:
        header: The history's header; its model is "" if unknown.
        place: Turns an event's `index` into a location for error messages, such as "line 7".
    """

    def __init__(self, header: Header, place: Callable[[int], str]) -> None:
        self.model, self.functions = header.model, find_functions(header.model)
        self._nil_reads = header.nil_reads
        self._place = place
        self._running: dict[int | str, WrittenEvent] = {}
        rules = [(kind, f, _need(needs, kind)) for f, needs in self.functions.items() for kind in _KINDS]
        self._unconstrained = {(kind, f) for kind, f, need in rules if need in (None, ANYTHING)}
        """The (type, f) pairs that accept any value. Most events are among them, and skip the check of the value."""

    def take(self, event: WrittenEvent) -> WrittenEvent:
        """Validate the next event and normalize it. For example, an `ok` cas with the value false becomes a `fail`.

        Raises:
            MalformedError: The event is malformed or out of sequence.
        """
        process = event.process
        if process == NEMESIS:
            return event
        if type(process) is int and process < 0:
            raise MalformedError("the event does not name its process" if event.f else NO_EVENT)
        if event.type == "invoke":
            running = self._running.setdefault(process, event)
            if running is not event:
                since = f"its {running.f or 'operation'} of {self._place(running.index)} is still running"
                raise OverlapError(f"process {process} invokes {event.f or 'an operation'} while {since}")
        else:
            call = self._running.pop(process, None)
            if call is None:
                raise SequenceError(f"process {process} completes {event.f or 'an operation'} that it never invoked")
            if event.f != call.f:
                if event.f:
                    raise SequenceError(f"process {process} invoked {call.f or 'nothing'} and completes {event.f}")
                event = msgspec.structs.replace(event, f=call.f)
        if event.value is msgspec.UNSET or (event.type, event.f) not in self._unconstrained:
            problem = self.problem(event.type, event.f, event.value)
            if not problem and event.type == "ok" and call is not None:
                problem = self.describe_other_scans(event.f, call.value, event.value)
            if problem:
                raise MalformedError(problem)
        if event.value is False and event.type == "ok" and event.f == "cas":
            return msgspec.structs.replace(event, type="fail", error=event.error or "mismatch")
        if event.value is None and self._nil_reads == "unknown" and event.type == "ok" and event.f in _NIL_READS:
            return msgspec.structs.replace(event, type="fail", error="nil-read")
        return event

    def problem(self, kind: OpType, f: str, value: Any) -> str:
        """Describe what is wrong with an event's function or value; "" if nothing is.

        Args:
            kind: The event's type.
            f: Its function.
            value: Its value, or UNSET if it has none.
        """
        if not f:
            return "the event does not say what was done (field f)"
        needs = self.functions.get(f)
        if needs is None:
            return self._describe_unknown_function(f) if self.functions else ""
        need = _need(needs, kind)
        if need is None or (value is not msgspec.UNSET and need.allows(value)):
            return ""
        what = f"{'an' if f[0] in 'aeiou' else 'a'} {f}{' that succeeded' if kind == 'ok' else ''}"
        if value is msgspec.UNSET:
            return f"{what} needs {need.text} as its value, and this one has none"
        return f"the value of {what} must be {need.text}, not {quote_value(value)}"

    def describe_other_scans(self, f: str, asked: Any, answered: Any) -> str:
        """Say how the scans that a well-formed operation `f` `answered` differ from those `asked`; "" if they don't."""
        if not self._may_scan(f) or list_queries(asked) == list_queries(answered):
            return ""
        wanted = quote_value(list_queries(asked))
        found = quote_value(list_queries(answered))
        return f"a txn must read the ranges and predicates of its invocation, {wanted}, not {found}"

    def _may_scan(self, f: str) -> bool:
        return f == "txn" and self.functions is _TRANSACTIONS

    def certain(self, kind: OpType, f: str, value: Any) -> bool:
        """Whether an event is well-formed and needs no normalizing. `kind`, `f` and `value` are as for `problem`."""
        if self.problem(kind, f, value) or shows_keys(f, kind, value):
            return False
        if kind in ("invoke", "ok") and self._may_scan(f) and list_queries(value):
            return False  # only `take` compares the two events
        if kind == "invoke" and f in ("read", "write") and has_steps(value):
            return False  # it may be a transaction under another name
        if kind == "invoke":
            return f != "write" or value is not msgspec.UNSET
        nil = self._nil_reads == "unknown" and f in _NIL_READS and value is None
        return kind != "ok" or not (nil or (f == "cas" and value is False))

    def _describe_unknown_function(self, f: str) -> str:
        others = [model for model, functions in MODELS.items() if f in functions]
        others = [model for model in others if MODELS[model].keys() >= self.functions.keys()] or others
        hint = f"; --model {' or '.join(others)} has it" if others else ""
        known = ", ".join(self.functions)
        return f"the operation is called {quote_value(f.encode())}, but a {self.model} has only {known}{hint}"
