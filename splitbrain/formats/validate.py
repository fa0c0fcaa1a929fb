"""Defines a well-formed history. Every reader applies this definition.

    event = parse_event({"process": 0, "type": "ok", "f": "read", "value": 3})     # checks the types of the fields
    EventCheck(header, place).take(event)                                          # checks sequence and value

The rules, in the order in which they are applied:

- An event has the fields of `Op`; `fields` decides about others. A null field counts as missing, except for `value`.
- A client's event names its process, which does one thing at a time: an invocation, then at most one completion.
- A value that states an outcome, such as false or "empty", becomes that outcome: see `outcomes`.
- The history's model has the function `f`, and `value` has the form that the function needs: see `MODELS`.
- A transaction that succeeded read the ranges and predicates that it was invoked with.

The order of events and their keys can depend on the whole file; `normalize` decides them. Readers that
skip that step use `EventCheck.is_certain` to make sure that it wouldn't change anything.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final, Literal, NamedTuple, TypeVar

import msgspec

from splitbrain.base import registry
from splitbrain.base.deadline import with_deadline_checks
from splitbrain.base.errors import PlanError
from splitbrain.base.output import escape_line, warn
from splitbrain.formats.outcomes import AmbiguousResultError, OutcomeReader, is_plain
from splitbrain.formats.repeated_names import find_other_names, find_repeated_name
from splitbrain.history import shapes
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, Op, OpType, to_text
from splitbrain.history.scans import COMPARISONS, SCANS, list_queries
from splitbrain.verdicts.hierarchy import describe_unknown, level_of

_Struct = TypeVar("_Struct", bound=msgspec.Struct)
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


class MalformedLine(NamedTuple):
    """The line number of a malformed event, and the error."""

    line: int
    error: MalformedError


# ── fields ───────────────────────────────────────────────────────────────────────────────────────────────────────────

_VERSION: Final = "a whole number, or two: [generation, index]"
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
    "initial_unknown": "true or false",
    "expected": "true, false or null",
}
"""The expected type of each field, for error messages. The default is "a name"."""

_EVENT_FIELDS: Final = frozenset({"process", "type", "f", "client", "op", "operation", "key", "value", "input"})
"""In lower case. These show that a line is an event, in our format or another."""
_HEADER_FIELDS: Final = frozenset(Header.__struct_fields__)


def is_header(fields: Any) -> bool:
    """Whether a decoded line is a header: it has a field of `Header`, and none of an event."""
    if not isinstance(fields, dict):
        return False
    return _EVENT_FIELDS.isdisjoint(map(str.lower, fields)) and not _HEADER_FIELDS.isdisjoint(fields)


def parse_header(fields: dict[str, Any]) -> Header:
    """Build a header from decoded JSON.

    Raises:
        MalformedError: A field has an invalid value.
    """
    header = _convert(fields, Header)
    check_header(header)
    if unknown := sorted(fields.keys() - _HEADER_FIELDS):
        warn(f"Ignored header fields: {_shorten(', '.join(unknown))}.")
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
    if header.level not in ("", (), "none") and level_of(header.level) is None:
        name = header.level if isinstance(header.level, str) else header.level[0]
        raise MalformedError(describe_unknown(name))


def parse_event(fields: Any) -> WrittenEvent:
    """Build an event from decoded JSON.

    Raises:
        MalformedError: A field has an invalid value.
    """
    if not isinstance(fields, dict):
        raise MalformedError(
            f"an event is an object with fields such as process, type and f, not {quote_value(fields)}"
        )
    try:
        return msgspec.convert(fields, WrittenEvent)
    except msgspec.ValidationError:
        fields = dict(fields)
    for name in ("error", "node"):
        fields[name] = to_text(fields.get(name))
    for name in ("version", "token", "applied"):
        if type(fields.get(name)) is int:
            fields[name] = (0, fields[name])
    time = fields.get("time")
    if isinstance(time, float) and math.isfinite(time):
        fields["time"] = int(time)
    return _convert(fields, WrittenEvent)


def make_op(event: WrittenEvent, index: int) -> Op:
    """Convert an event to an `Op` with the given index. A missing value becomes None."""
    value = None if event.value is msgspec.UNSET else event.value
    # This runs once per event, and positional arguments are faster than keywords.
    return Op(
        index,
        event.time,
        event.process,
        event.type,
        event.f,
        event.key,
        value,
        event.node,
        event.session,
        event.version,
        event.error,
        event.token,
        event.applied,
        event.final,
        event.http_exchange,
        event.exchange_status,
        event.unmet,
    )


def _convert(fields: dict[str, Any], struct_type: type[_Struct]) -> _Struct:
    # Use a fixed order, so that the error names the same field however the file orders them.
    present = [name for name in struct_type.__struct_encode_fields__ if name in fields]
    given = {name: fields[name] for name in present if fields[name] is not None or name == "value"}
    try:
        return msgspec.convert(given, struct_type)
    except msgspec.ValidationError as error:
        # msgspec names the field like this: "Expected `int`, got `str` - at `$.index`".
        match = re.search(r"`\$\.(\w+\??)", str(error))
        assert match is not None, error
        name = match[1]
        wanted = _WANTED.get(name, "a name")
        raise MalformedError(f"the {name} must be {wanted}, not {quote_value(fields[name])}") from error


def decode_json(text: bytes) -> Any:
    """Decode a JSON text.

    Raises:
        MalformedError: The text is not JSON, or has a name twice in one object.
    """
    try:
        value = msgspec.json.decode(text)
    except UNREADABLE as error:
        raise MalformedError(f"this is not JSON ({describe_json_error(error)}): {quote_value(text)}") from error
    name = find_repeated_name(text)
    if name is not None:
        raise MalformedError(
            f"an object has the field {quote_value(name)} twice, so it is ambiguous: {quote_value(text)}"
        )
    return value


def decode_plain_lines(text: bytes) -> list[WrittenEvent] | None:
    """Decode lines in bulk, ignoring other fields. Returns None if a field needs converting, or is malformed."""
    try:
        return _EVENTS.decode_lines(text)
    except UNREADABLE:
        return None


def decode_event_lines(text: bytes, line: int) -> tuple[list[WrittenEvent], MalformedLine | None]:
    """Decode whole lines, stopping at the first malformed one. `line` is the number of the first line."""
    events = None if find_other_names(text) is None else decode_plain_lines(text)
    if events is not None:
        return events, None
    # Go line by line, to convert what other tools write and to find the line that is malformed.
    return decode_events(number_lines(text, line))


def number_lines(text: bytes, first: int) -> list[tuple[int, bytes]]:
    """Return the number and the text of each line that is not blank."""
    return [(number, content) for number, content in enumerate(text.split(b"\n"), first) if content.strip()]


def decode_events(texts: Iterable[tuple[int, bytes]]) -> tuple[list[WrittenEvent], MalformedLine | None]:
    """Decode (line number, JSON text) pairs, stopping at the first malformed one."""
    events: list[WrittenEvent] = []
    for line, text in with_deadline_checks(texts):
        try:
            events.append(parse_event(decode_json(text)))
        except MalformedError as error:
            return events, MalformedLine(line, error)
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
    line = escape_line(line)
    return line if len(line) <= _QUOTED_MAX else line[:_QUOTED_MAX] + "…"


def _shorten(name: object) -> str:
    return quote_value(str(name).encode(errors="replace"))


# ── what the functions of each model need ────────────────────────────────────────────────────────────────────────────


class ValueRule(NamedTuple):
    """A requirement on a value: its wording for error messages, and its test."""

    text: str
    allows: Callable[[Any], bool]


class FunctionRule(NamedTuple):
    """The requirements on the values of a function's invocation and of its `ok`. None accepts anything."""

    invoke: ValueRule | None = None
    ok: ValueRule | None = None

    def select(self, event_type: OpType) -> ValueRule | None:
        """Return the requirement on one type of event. A `fail` or an `info` may have any value."""
        if event_type == "invoke":
            return self.invoke
        if event_type == "ok":
            return self.ok
        return None


def _require_micro_ops(
    functions: tuple[str, ...], example: str, short: str = "", scans: bool | None = None
) -> ValueRule:
    """Require a list of micro-operations, each `[function, key, value]`.

    Args:
        functions: The functions that a micro-operation may have.
        example: Valid micro-operations, for error messages.
        short: A function whose micro-operations may leave out the value.
        scans: Whether range and predicate reads must have a result; None if they aren't allowed.
    """

    def is_micro_op(micro_op: Any) -> bool:
        if not isinstance(micro_op, list):
            return False
        if scans is not None and micro_op and micro_op[0] in SCANS:
            return _is_scan(micro_op, needs_result=scans)
        has_all_parts = len(micro_op) == 3 or (len(micro_op) == 2 and micro_op[0] == short)
        return has_all_parts and micro_op[0] in functions

    def are_micro_ops(value: Any) -> bool:
        return isinstance(value, list) and all(map(is_micro_op, value))

    return ValueRule(f"a list of steps such as {example}", are_micro_ops)


def _is_scan(micro_op: list[Any], needs_result: bool) -> bool:
    """Whether this is `["rr", [first, last], {key: value}]` or `["rp", [">", 100], {key: value}]`."""
    if len(micro_op) != 3:
        return False
    f, query, rows = micro_op
    if not is_pair(query):
        return False
    if f == "rr":
        first_key, last_key = query
        is_query_valid = type(first_key) is type(last_key) and type(first_key) in (str, int)
    else:
        comparison, bound = query
        is_query_valid = isinstance(comparison, str) and comparison in COMPARISONS and _is_number(bound)
    if rows is None:
        return is_query_valid and not needs_result
    return is_query_valid and isinstance(rows, dict)


def _require_shape(text: str, shape: Any) -> ValueRule:
    return ValueRule(text, partial(shapes.fits, shape))


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def is_pair(value: Any) -> bool:
    """Whether a value is a list of two, such as `[key, value]` or `[old, new]`."""
    return isinstance(value, list) and len(value) == 2


ANYTHING: Final = ValueRule("something, even null,", lambda _: True)
_CHANGE: Final = ValueRule("[old, new]", is_pair)
_ELEMENTS: Final = ValueRule("a list", lambda value: value is None or isinstance(value, list))
_NUMBER: Final = ValueRule("a number", _is_number)
_COUNT: Final = ValueRule("a number", lambda value: value is None or _is_number(value))
_TEXT: Final = ValueRule("a string", lambda value: isinstance(value, str))
_TOKEN: Final = ValueRule("a whole number, the token of the lock", lambda value: type(value) is int)
_BOOLEAN: Final = ValueRule("true or false", lambda value: isinstance(value, bool))
_BALANCES: Final = ValueRule("an object with the balance of each account", lambda value: isinstance(value, dict))
_ITEM_MICRO_OPS: Final = ("r", "w", "append")
_EXAMPLE: Final = '["r", key, null], ["w", key, value]'
_TXN_CALL: Final = _require_micro_ops(
    _ITEM_MICRO_OPS,
    example=f'{_EXAMPLE}, ["rp", [">", number], null] or ["rr", [first key, last key], null]',
    short="r",
    scans=False,
)
_TXN_RESULT: Final = _require_micro_ops(
    _ITEM_MICRO_OPS,
    example=f'{_EXAMPLE}, ["rp", [">", number], {{key: value}}] or ["rr", [first key, last key], {{key: value}}]',
    short="r",
    scans=True,
)
_REGISTER_MICRO_OPS: Final = _require_micro_ops(("read", "r", "write", "w"), example='["read", name, null]')
_KEYS: Final = _require_shape("a list of keys, which are strings", list[str])
_OFFSETS: Final = _require_shape('{"key": offset}', dict[str, shapes.Offset])
_OFFSETS_OR_NULLS: Final = _require_shape('{"key": offset or null}', dict[str, shapes.Offset | None])
_SUBSCRIPTION: Final = _require_shape('a list of keys, or {"key": 0 or null}', list[str] | dict[str, Literal[0] | None])
_MESSAGES: Final = _require_shape('{"key": [[offset, value]]}', shapes.Messages)
_LOG_CALL: Final = _require_shape('a list of steps such as ["send", "key", value] or ["poll"]', shapes.LOG_REQUEST)
_LOG_RESULT: Final = _require_shape(
    'a list of ["send", "key", [offset, value]] or ["poll", {"key": [[offset, value]]}]', shapes.LOG_RESPONSE
)
_CHANGES: Final = _require_shape('a list of steps such as ["put", "key", value] or ["delete", "key"]', shapes.CHANGES)
_REVISION: Final = ValueRule("a revision, from 1 on", lambda value: type(value) is int and value > 0)
_FILTER: Final = _require_shape('{"key": "k"} or {"prefix": "p"}, optionally with "from": revision', shapes.WatchFilter)
_RESPONSES: Final = _require_shape(
    'a list of bookmarks and of lists of ["put", "key", value, revision]', shapes.RESPONSES
)

Functions = Mapping[str, FunctionRule]
"""The functions of a model, by name."""

_UNCONSTRAINED: Final = FunctionRule()
_TAKES_VALUE: Final = FunctionRule(invoke=ANYTHING)
_RETURNS_VALUE: Final = FunctionRule(ok=ANYTHING)
_RETURNS_ELEMENTS: Final = FunctionRule(ok=_ELEMENTS)

_REGISTER: Final[Functions] = {"read": _RETURNS_VALUE, "write": _UNCONSTRAINED, "cas": FunctionRule(invoke=_CHANGE)}
_LIST: Final[Functions] = {"append": _TAKES_VALUE, "read": _RETURNS_ELEMENTS}
_SET: Final[Functions] = {"add": _TAKES_VALUE, "read": _RETURNS_ELEMENTS}
_COUNTER: Final[Functions] = {
    "increment": FunctionRule(invoke=_NUMBER),
    "add": FunctionRule(invoke=_NUMBER),
    "read": FunctionRule(ok=_COUNT),
}
_QUEUE: Final[Functions] = {"enqueue": _TAKES_VALUE, "dequeue": _RETURNS_VALUE}
_LOCK: Final[Functions] = {"acquire": FunctionRule(ok=_TOKEN), "release": FunctionRule(invoke=_TOKEN)}
_KEY_VALUE: Final[Functions] = {
    "put": _TAKES_VALUE,
    "append": FunctionRule(invoke=_TEXT),
    "delete": _UNCONSTRAINED,
    "get": _RETURNS_VALUE,
    "cas": FunctionRule(invoke=_CHANGE),
}
_TRANSACTIONS: Final[Functions] = {
    "txn": FunctionRule(invoke=_TXN_CALL, ok=_TXN_RESULT),
    "read": _RETURNS_VALUE,
    "write": _TAKES_VALUE,
    "append": _TAKES_VALUE,
}
_KAFKA: Final[Functions] = {
    **dict.fromkeys(("send", "poll", "txn"), FunctionRule(invoke=_LOG_CALL, ok=_LOG_RESULT)),
    "assign": FunctionRule(invoke=_OFFSETS_OR_NULLS),
    "subscribe": FunctionRule(invoke=_SUBSCRIPTION),
    "drain": FunctionRule(invoke=_KEYS, ok=_MESSAGES),
    "commit": FunctionRule(invoke=_OFFSETS),
    "committed": FunctionRule(invoke=_KEYS, ok=_OFFSETS_OR_NULLS),
}
_WATCH: Final[Functions] = {
    "put": _TAKES_VALUE,
    "delete": FunctionRule(ok=_BOOLEAN),
    "txn": FunctionRule(invoke=_CHANGES, ok=_CHANGES),
    "compact": FunctionRule(invoke=_NUMBER),
    "read-at": FunctionRule(invoke=_REVISION, ok=ANYTHING),
    "watch": FunctionRule(invoke=_FILTER),
    "events": FunctionRule(ok=_RESPONSES),
}
MODELS: Final[Mapping[str, Functions]] = {
    "bank": {"transfer": _UNCONSTRAINED, "read": FunctionRule(ok=_BALANCES)},
    "cas-register": _REGISTER,
    "comments": {"write": _UNCONSTRAINED, "read": _UNCONSTRAINED},
    "counter": _COUNTER,
    "counter-bounds": _COUNTER,
    "eventual-counter": _COUNTER,
    "eventual-set": _SET,
    "fenced-lock": _LOCK,
    "grow-set": _SET,
    "kafka": _KAFKA,
    "kv": _KEY_VALUE,
    "list": _LIST,
    "list-append": _TRANSACTIONS,
    "lock": _LOCK,
    "log": _LIST,
    "long-fork": _TRANSACTIONS,
    "multi-register": {"txn": FunctionRule(invoke=_REGISTER_MICRO_OPS, ok=_REGISTER_MICRO_OPS)},
    "mutex": {"acquire": _UNCONSTRAINED, "release": _UNCONSTRAINED},
    "queue": _QUEUE,
    "register": _REGISTER,
    "rw-register": _TRANSACTIONS,
    "session": _REGISTER,
    "set": {**_SET, "remove": _TAKES_VALUE, "contains": FunctionRule(invoke=ANYTHING, ok=_BOOLEAN)},
    "set-final": _SET,
    "set-full": _SET,
    "stack": {"push": _TAKES_VALUE, "pop": _RETURNS_VALUE},
    "total-queue": {**_QUEUE, "drain": _RETURNS_ELEMENTS},
    "transactions": _TRANSACTIONS,
    "unique-ids": {"generate": _RETURNS_VALUE},
    "watch": _WATCH,
}
"""The functions of the built-in models."""

_INITIAL: Final[Mapping[str, ValueRule]] = {
    **dict.fromkeys(("counter", "counter-bounds", "eventual-counter"), _NUMBER),
    "eventual-set": _ELEMENTS,
    **dict.fromkeys(("grow-set", "list", "log", "queue", "set", "set-final", "set-full", "stack"), _ELEMENTS),
    "kv": ValueRule("a string or a number", lambda value: isinstance(value, str) or _is_number(value)),
    "multi-register": ValueRule("an object with the value of each register", lambda value: isinstance(value, dict)),
}
"""The requirement on each model's initial state. Null is always allowed, and means empty."""


def find_functions(model: str) -> Functions:
    """Return the functions of a built-in or plugin model. An empty result allows any function."""
    if not model:
        return {}
    if model in MODELS:
        return MODELS[model]
    try:
        declared = registry.load("models", model)
    except PlanError:  # the unknown model is reported when the history is checked
        return {}
    return dict.fromkeys(getattr(declared, "fs", ()), _UNCONSTRAINED)  # and so is one that is not a `Model`


def advise_names(unknown: Sequence[str], known: Collection[str]) -> str:
    """Say which option makes unknown functions fit a model that has the `known` ones. The text has no full stop."""
    pairs = [f"{next((name for name in known if name in f.lower()), 'OPERATION')}={_shorten(f)}" for f in unknown]
    return (
        f"Map each operation with --names {','.join(pairs)}, or skip one that cannot affect the data with --names"
        f" ignore={_shorten(unknown[0])}"
    )


# ── events, one after another ────────────────────────────────────────────────────────────────────────────────────────

ASKS: Final = frozenset({"read", "get", "dequeue", "pop", "drain", "acquire"})
"""Functions whose invocation takes no argument."""
NO_EVENT: Final = (
    "the event names neither its process nor what was done; only the first line can be a header. If its fields have"
    " other names, map them, as in --names process=FIELD,f=FIELD,type=FIELD; each needs a field of its own"
    " (see docs/reference/other-formats.md)"
)
_NO_PROCESS: Final = "the event does not name its process. If another field does, add --names process=FIELD"
_NO_FUNCTION: Final = (
    "the event does not say what was done (field f). If another field does, add --names f=FIELD. If one has the steps"
    " of a transaction, add --names value=FIELD"
)
_NAME_VALUE: Final = "If another field has it, add --names value=FIELD"
_EVENT_TYPES: Final[tuple[OpType, ...]] = ("invoke", "ok", "fail", "info")
_ALL_MICRO_OPS: Final = (*_ITEM_MICRO_OPS, *SCANS)


def has_micro_ops(value: Any) -> bool:
    """Whether a value is clearly a list of micro-operations."""
    if not isinstance(value, list) or not value:
        return False
    return all(
        isinstance(micro_op, list) and len(micro_op) in (2, 3) and micro_op[0] in _ALL_MICRO_OPS for micro_op in value
    )


def shows_keys(f: str, event_type: OpType, value: Any) -> bool:
    """Whether an event proves that the history uses independent keys: a read that is invoked with `[key, null]`."""
    if event_type != "invoke" or f not in ASKS or not is_pair(value):
        return False
    key, argument = value
    return argument is None and not isinstance(key, list | dict)


class SequenceError(MalformedError):
    """An event cannot follow those before it."""


class OverlapError(SequenceError):
    """A process has two concurrent operations."""


class EventCheck:
    """Validates the events of a history one by one, in order.

    Args:
        header: The history's header; its model is "" if unknown.
        place: Turns an event's `index` into a location for error messages, such as "line 7".
    """

    def __init__(self, header: Header, place: Callable[[int], str]) -> None:
        self.model = header.model
        self.functions = find_functions(header.model)
        self._nil_reads = header.nil_reads
        self._place = place
        self._pending: dict[int | str, WrittenEvent] = {}
        self._outcomes = OutcomeReader(header)
        # A run records outcomes as such, and the values of a plugin's model may mean anything.
        is_literal = header.plan or header.model not in ("", *MODELS)
        self._with_outcomes = frozenset() if is_literal else OutcomeReader.FUNCTIONS
        # The (type, f) pairs that accept any value. Most events are among them, and skip the check of the value.
        self._unconstrained: set[tuple[OpType, str]] = set()
        for f, rule in self.functions.items():
            for event_type in _EVENT_TYPES:
                if rule.select(event_type) in (None, ANYTHING):
                    self._unconstrained.add((event_type, f))

    def take(self, event: WrittenEvent) -> WrittenEvent:
        """Validate the next event and normalize it. For example, an `ok` cas with the value false becomes a `fail`.

        Raises:
            MalformedError: The event is malformed or out of sequence.
        """
        # This runs once per event, so its three steps are not separate methods.
        process = event.process
        if process == NEMESIS:
            return event
        if type(process) is int and process < 0:
            raise MalformedError(_NO_PROCESS if event.f else NO_EVENT)

        # The sequence: each process alternates between invocations and completions.
        if event.type == "invoke":
            call = None
            pending = self._pending.setdefault(process, event)
            if pending is not event:
                since = f"its {pending.f or 'operation'} of {self._place(pending.index)} is still running"
                raise OverlapError(
                    f"process {_shorten(process)} invokes {_shorten(event.f or 'an operation')} while {since}"
                )
        else:
            call = self._pending.pop(process, None)
            if call is None:
                f = _shorten(event.f or "an operation")
                raise SequenceError(f"process {_shorten(process)} completes {f} that it never invoked")
            if event.f != call.f:
                if event.f:
                    raise SequenceError(
                        f"process {_shorten(process)} invoked {_shorten(call.f or 'nothing')}"
                        f" and completes {_shorten(event.f)}"
                    )
                event = msgspec.structs.replace(event, f=call.f)

        # The value.
        if event.f in self._with_outcomes:
            event = self._read_outcome(call, event)
        if event.value is msgspec.UNSET or (event.type, event.f) not in self._unconstrained:
            problem = self.describe_problem(event.type, event.f, event.value)
            if not problem and event.type == "ok" and call is not None:
                problem = self.describe_other_scans(event.f, call.value, event.value)
            if problem:
                raise MalformedError(problem)

        # Other tools write some failures as `ok`.
        if event.value is False and event.type == "ok" and event.f == "cas":
            return msgspec.structs.replace(event, type="fail", error=event.error or "mismatch")
        if event.value is None and self._nil_reads == "unknown" and event.type == "ok" and event.f in _NIL_READS:
            return msgspec.structs.replace(event, type="fail", error="nil-read")
        return event

    def _read_outcome(self, call: WrittenEvent | None, event: WrittenEvent) -> WrittenEvent:
        if call is None:
            self._outcomes.begin(event)
            return event
        try:
            return self._outcomes.complete(call, event)
        except AmbiguousResultError as error:
            raise MalformedError(f"this {event.f} returned {quote_value(event.value)}, {error}") from error

    def describe_problem(self, event_type: OpType, f: str, value: Any) -> str:
        """Describe what is wrong with an event's function or value (UNSET if it has none); "" if nothing is."""
        if not f:
            return _NO_FUNCTION
        if not self.functions:
            return ""
        function_rule = self.functions.get(f)
        if function_rule is None:
            return self._describe_unknown_function(f)
        rule = function_rule.select(event_type)
        if rule is None or (value is not msgspec.UNSET and rule.allows(value)):
            return ""
        article = "an" if f[0] in "aeiou" else "a"
        subject = f"{article} {f}"
        if event_type == "ok":
            subject += " that succeeded"
        if value is msgspec.UNSET:
            return f"{subject} needs {rule.text} as its value, and this one has none. {_NAME_VALUE}"
        return f"the value of {subject} must be {rule.text}, not {quote_value(value)}"

    def describe_other_scans(self, f: str, requested: Any, returned: Any) -> str:
        """Describe how the scans in a well-formed response differ from the requested scans; "" if they don't."""
        if not self._may_scan(f) or list_queries(requested) == list_queries(returned):
            return ""
        wanted = quote_value(list_queries(requested))
        found = quote_value(list_queries(returned))
        return f"a txn must read the ranges and predicates of its invocation, {wanted}, not {found}"

    def _may_scan(self, f: str) -> bool:
        return f == "txn" and self.functions is _TRANSACTIONS

    def is_certain(self, event_type: OpType, f: str, value: Any) -> bool:
        """Whether an event is well-formed and needs no normalizing, whatever else its history contains."""
        if self.describe_problem(event_type, f, value) or shows_keys(f, event_type, value):
            return False
        if f in self._with_outcomes and not is_plain(event_type, f, value, self.model):
            return False
        if event_type in ("fail", "info"):
            return True
        if self._may_scan(f) and list_queries(value):
            return False  # only `take` compares the two events
        if event_type == "invoke":
            may_be_transaction = f in ("read", "write") and has_micro_ops(value)
            is_valueless_write = f == "write" and value is msgspec.UNSET
            return not may_be_transaction and not is_valueless_write
        # `take` turns these two into failures.
        is_unknown_read = self._nil_reads == "unknown" and f in _NIL_READS and value is None
        is_failed_cas = f == "cas" and value is False
        return not is_unknown_read and not is_failed_cas

    def _describe_unknown_function(self, f: str) -> str:
        with_function = [model for model, functions in MODELS.items() if f in functions]
        # Prefer the models that also have every function of this one.
        supersets = [model for model in with_function if MODELS[model].keys() >= self.functions.keys()]
        others = supersets or with_function
        hint = f"; --model {' or '.join(others)} has it" if others else f". {advise_names([f], self.functions)}"
        known = ", ".join(self.functions)
        return f"the operation is called {quote_value(f.encode())}, but a {self.model} has only {known}{hint}"
