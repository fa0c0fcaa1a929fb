"""Turns records with other fields than ours into events. `splitbrain.formats.fields` determines what each field means.

A record is one event, or a whole operation with its two times, as recorders in Go and Porcupine have it:

    {"client": 0, "op": "get", "key": "a", "value": "x", "call_ns": 30, "return_ns": 40, "status": "ok"}
    {"ClientId": 0, "Input": {"Op": "get", "Key": "a"}, "Call": 30, "Output": {"Value": "x"}, "Return": 40}

Such an operation succeeded unless the record says otherwise. Without an end, or with an error that is not explained,
it is indeterminate.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from fractions import Fraction
from itertools import count
from typing import Any, Final, NamedTuple

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.base.words import format_count
from splitbrain.formats import fields
from splitbrain.formats.fields import NOT_FOUND, OUTCOMES, Names, Record, join_words
from splitbrain.formats.foreign.advice import NAME_OUTCOMES, Advice, advise
from splitbrain.formats.foreign.results import ResultReader, find_function, separate_fields
from splitbrain.formats.foreign.value_shapes import reshape_micro_ops
from splitbrain.formats.normalize import may_be_counts, name_connection, reject_ambiguous_pairs
from splitbrain.formats.outcomes import NO_RESPONSE, TAKES, means_empty
from splitbrain.formats.validate import ASKS, MalformedError, WrittenEvent, parse_event, quote_value
from splitbrain.history.functions import READING_MICRO_OPS, list_micro_ops
from splitbrain.history.op import NEMESIS

_TIME_ROLES: Final = ("time", "start", "end")
_NANOSECONDS: Final = {"ns": 1, "nanos": 1, "us": 10**3, "micros": 10**3, "ms": 10**6, "millis": 10**6, "s": 10**9}
_NEVER_NS: Final = 1 << 62
"""An end from here on stands for a missing response. Recorders write the largest int64."""
_NO_ENDS: Final = (0, -1)
"""Other recorders write these for a missing response."""
_OTHER_UNIT_RATIO: Final = 500
"""Units are 1000 apart. Ends that are this many times the latest start suggest another unit."""
_SAME_UNIT: Final = "rewrite the file with the unit at the end of each name, as in start_ms and end_ns"
_WHOLE_NUMBER: Final = re.compile(r"[0-9]{1,19}")
_FRACTION_OF_SECOND: Final = re.compile(r"(?<=:\d\d)[.,](\d+)")
_WITH_RESULTS: Final = ASKS | {"contains", "generate", "read-at"}
_CIRCUMSTANCES: Final = ("process", "f", "key", "node", "session", "final?")
"""The fields that both events of an operation have."""


class RecordError(MalformedError):
    """The record at the position `row` is malformed."""

    def __init__(self, row: int, problem: object) -> None:
        super().__init__(str(problem))
        self.row = row


class Translation(NamedTuple):
    """The events of some records.

    Attributes:
        events: The fields of each event, by our names.
        rows: For each event, the position of its record.
        notes: See `History.notes`.
        has_mismatches: Whether each cas that failed without an error saw another value than it expected.
    """

    events: Sequence[Any]
    rows: Sequence[int]
    notes: tuple[str, ...] = ()
    has_mismatches: bool = False


def translate(objects: Sequence[Record], given: Names) -> Translation:
    """Turn the objects of a file into events.

    Raises:
        MalformedError: A field may decide the verdict, and is not understood.
        RecordError: A record is malformed.
    """
    records = [fields.flatten(record, given) for record in with_deadline_checks(objects)]
    separate_fields(records, given)
    given = fields.separate_types(records, given)
    roles = fields.choose_roles(records, given)
    fields.rename_types(records, roles, given.types)
    if any(fields.find_ambiguous_fields(records, roles)):
        raise MalformedError(_validate_advice(advise(records, given), records, given).describe())
    return _translate_records(records, roles, given)


def _validate_advice(advice: Advice, records: Sequence[Record], given: Names) -> Advice:
    """Return the advice. If the file cannot be read by it, the reason becomes an open question."""
    if advice.questions:
        return advice
    names = given._replace(fields={**given.fields, **advice.meanings})
    try:
        for event in _translate_records(records, fields.choose_roles(records, names), names).events:
            parse_event(event)
    except MalformedError as error:
        return advice._replace(questions=[f"with the suggested names, {error}"])
    return advice


def _translate_records(records: Sequence[Record], roles: Mapping[str, str], given: Names) -> Translation:
    notes = fields.describe_reading(fields.list_ignored(records, roles), roles)
    _convert_times(records, [name for name, role in roles.items() if role in _TIME_ROLES])
    records = [fields.apply_roles(record, roles) for record in with_deadline_checks(records)]
    for row, record in enumerate(records):
        _name_function(row, record, given.functions)
    if "session" in roles.values():
        notes += _normalize_sessions(records)
    if not fields.has_two_times(roles):
        return Translation(list(map(_complete_event, records)), range(len(records)), notes)

    for row, record in enumerate(records):
        _convert_flags(row, record)
    _reject_ambiguous_increments(records, roles)
    answers = ResultReader(records, roles)
    operations = []
    for row, record in enumerate(with_deadline_checks(records)):
        try:
            operations.append(_split_operation(record, answers))
        except MalformedError as error:
            raise RecordError(row, error) from error
    _reject_other_units(operations)
    if "input" not in roles.values():
        reject_ambiguous_pairs(
            WrittenEvent(type=end["type"], f=str(end.get("f")), key=end.get("key"), value=end.get("value"))
            for _, end in operations
        )
    _separate_processes(operations)
    # Where times are equal, the events of a process keep the order in which they are listed.
    rows = sorted(range(len(operations)), key=lambda row: operations[row].times)
    events = [event for row in rows for event in operations[row]]
    return Translation(events, [row for row in rows for _ in range(2)], notes + answers.notes, answers.has_mismatches)


def _name_function(row: int, record: Record, functions: Mapping[str, str]) -> None:
    f = record.get("f")
    word = fields.to_word(f)
    if word in functions:
        record["f"] = functions[word]
    elif isinstance(f, int):
        raise RecordError(
            row, f"the operation is called {word}; map the numbers to names, as in --names get=0,put=1,append=2"
        )


def _normalize_sessions(records: Sequence[Record]) -> tuple[str, ...]:
    """Write each session as text, in place, so that session 1 is not client 1. Returns a note if some have none."""
    for record in records:
        session = record.pop("session", None)
        if session not in (None, ""):
            record["session"] = str(session) if type(session) is int else session
    missing = sum("session" not in record and record.get("process") != NEMESIS for record in records)
    if not missing:
        return ()
    return (f"The session is missing in {format_count(missing, 'record')}; by default, each client is a separate one.",)


def _complete_event(event: Record) -> Record:
    """Give an event its value, if `--names` says that it stands in other fields."""
    if "old" in event and "new" in event:
        event["value"] = [event["old"], event["new"]]
    role = "input" if event.get("type", "invoke") == "invoke" else "output"
    if role in event:
        event["value"] = event[role]
    return event


# ── times ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _convert_times(records: Sequence[Record], names: Sequence[str]) -> None:
    """Turn the fields `names` into integer nanoseconds, in place. Invalid times are left to validation."""
    numbers = [record[name] for record in records for name in names if _is_number(record.get(name))]
    # If the name has no unit, integers are nanoseconds. Fractions have the largest unit at which all fit.
    usual_scale = 1
    if any(number % 1 for number in numbers):
        largest = max(abs(number) for number in numbers if number < _NEVER_NS)
        usual_scale = next((scale for scale in (10**9, 10**6, 10**3) if largest * scale < _NEVER_NS), 1)
    units = {name: "".join(fields.split_words(name)[-1:]) for name in names}
    unclear = [name for name, unit in units.items() if unit not in _NANOSECONDS]
    if unclear:
        if numbers and len(unclear) < len(names):
            raise MalformedError(f"the unit of {fields.quote_name(unclear[0])} is not clear; {_SAME_UNIT}")
        units = dict.fromkeys(names, "")
    for name, unit in units.items():
        scale = _NANOSECONDS.get(unit, usual_scale)
        for record in records:
            if name in record:
                record[name] = _to_nanoseconds(record[name], scale)


def _is_number(value: Any) -> bool:
    return type(value) is int or (type(value) is float and math.isfinite(value))


def _to_nanoseconds(time: Any, scale: int) -> Any:
    if isinstance(time, str):
        return int(time) * scale if _WHOLE_NUMBER.fullmatch(time) else _parse_date(time)
    if type(time) is int:
        return time * scale
    return round(Fraction(time) * scale) if _is_number(time) else time


def _parse_date(text: str) -> int | str:
    """Parse a time of RFC 3339, with all its nanoseconds. Any other text is returned unchanged."""
    fraction = _FRACTION_OF_SECOND.search(text)
    try:
        timestamp = datetime.fromisoformat(_FRACTION_OF_SECOND.sub("", text))
    except ValueError:
        return text
    seconds = int(timestamp.replace(tzinfo=timestamp.tzinfo or UTC).timestamp())
    nanoseconds = int(fraction[1][:9].ljust(9, "0")) if fraction else 0
    return seconds * 10**9 + nanoseconds


# ── whole operations ─────────────────────────────────────────────────────────────────────────────────────────────────


class _EventPair(NamedTuple):
    invocation: Record
    completion: Record

    @property
    def times(self) -> tuple[int, int]:
        return self.invocation["time"], self.completion["time"]


def _split_operation(record: Record, answers: ResultReader) -> _EventPair:
    start = record.get("start")
    end = record.get("end")
    if type(start) is not int or start < 0:
        raise MalformedError(f"the start must be a time that is not negative, not {quote_value(start)}")
    if end is not None and type(end) is not int:
        raise MalformedError(f"the end must be a time or null, not {quote_value(end)}")
    has_end = end is not None and start <= end < _NEVER_NS
    if end is not None and end < start and end not in _NO_ENDS:
        raise MalformedError("the operation ends before it starts")

    f = find_function(record)
    outcome = answers.settle(record, _find_outcome(record, f, has_end=has_end))
    if outcome == "ok" and not has_end:
        raise MalformedError("the operation succeeded, but has no end")
    if not has_end and _has_only_result(record, f):
        raise MalformedError("the operation has a result, but no end")
    shared = {name: record[name] for name in _CIRCUMSTANCES if name in record}
    invocation = shared | _find_argument(record, f) | {"type": "invoke", "time": start}
    # An indeterminate operation may take effect at any time, so its end says nothing.
    completion = invocation | {"type": outcome, "time": end if has_end and outcome != "info" else start}
    completion |= {name: record[name] for name in ("version", "token", "applied") if name in record}
    if outcome == "ok":
        completion.pop("value", None)
        completion |= _find_result(record, f)
    elif _has_error(record):
        completion["error"] = record["error"]
    return _EventPair(invocation, completion)


def _has_only_result(record: Record, f: str) -> bool:
    """Whether a read has a result, and no outcome. Go fills a missing result with "" or 0."""
    says_how = record.get("type") is not None or record.get("unknown") or _has_error(record)
    return f in ASKS and not says_how and bool(_find_result(record, f).get("value"))


def _reject_other_units(operations: Sequence[_EventPair]) -> None:
    """Raise `MalformedError` if the ends seem to have a smaller unit than the starts. Then everything would overlap."""
    returned = [operation for operation in operations if operation.completion["type"] == "ok"]
    clients = {repr(operation.invocation.get("process")) for operation in returned}
    if len(clients) == len(returned):  # clients with one operation each may well all run concurrently
        return
    starts, ends = zip(*(operation.times for operation in returned), strict=True)
    if max(starts) > 0 and min(ends) >= _OTHER_UNIT_RATIO * max(starts):
        raise MalformedError(f"all operations end long after the last start, as if in another unit; {_SAME_UNIT}")


def _reject_ambiguous_increments(records: Sequence[Record], roles: Mapping[str, str]) -> None:
    """Raise `MalformedError` if the values of the increments may be the counts that they returned, and not amounts."""
    increments = [record for record in records if record.get("f") == "increment"]
    if any("input" in record or "output" in record for record in increments):
        return
    if increments and may_be_counts([(record.get("f"), record.get("key"), record.get("value")) for record in records]):
        name = fields.quote_name(fields.find_field(roles, "value") or "value")
        raise MalformedError(
            f"the {name} of an increment may be its amount, or the new count after adding 1. For a count, add --names"
            f" output={name}. For an amount, name the operation add, as in --names add=increment"
        )


def _convert_flags(row: int, record: Record) -> None:
    try:
        record |= {name: _to_flag(name, record[name]) for name in ("ok", "found", "unknown") if name in record}
    except MalformedError as error:
        raise RecordError(row, error) from error


def _to_flag(name: str, value: Any) -> bool | None:
    """Read a field that says yes or no. Recorders also write 0 and 1, or the words as text."""
    if value is None:
        return None
    flag = {"true": True, "1": True, "false": False, "0": False}.get(str(value).lower())
    if flag is None:
        raise MalformedError(f"the field for {name!r} must be true or false, not {quote_value(value)}")
    return flag


def _has_error(record: Record) -> bool:
    if record.get("error") == {}:  # how Go encodes an error without exported fields
        return True
    return bool(record.get("error")) and join_words(record["error"]) not in ("ok", "nil")


def _reports_absence(record: Record, f: str) -> bool:
    """Whether the status or the error says that there is no such key, or no element."""
    words = (record.get("type"), record.get("error"))
    return any(join_words(word) in NOT_FOUND or (f in TAKES and means_empty(word)) for word in words)


def _find_outcome(record: Record, f: str, *, has_end: bool) -> str:
    """Return "ok", "fail" or "info"."""
    if record.get("unknown"):
        return "info"
    status = record.get("type")
    if f in ASKS and _reports_absence(record, f):
        return "ok"
    if status is not None:
        outcome = OUTCOMES.get(join_words(status))
        if outcome is None:
            raise MalformedError(f"the outcome must be ok, fail or unknown, not {quote_value(status)}; {NAME_OUTCOMES}")
        if outcome == "fail" and NO_RESPONSE.search(str(record.get("error"))):
            return "info"
        if outcome != "ok":
            return outcome
    elif _has_error(record) or not has_end:
        return "info"
    if record.get("ok") is not False:
        return "ok"
    if f == "cas":
        return "fail"
    if f in ASKS and "found" in record:
        return "ok"
    if f in ASKS or "unknown" in record:
        raise MalformedError(
            "the operation is not ok, and has no error. Add --names found=FIELD if that field says whether a read found"
            " something, or --names ignore=FIELD if it means nothing here"
        )
    return "info"


def _find_argument(record: Record, f: str) -> Record:
    """Return the field `value` of the invocation, or nothing if the record does not say."""
    if f in ASKS:
        return {"value": None}
    if f == "cas" and "old" in record:
        for name in ("new", "input", "value"):
            if name in record:
                return {"value": [record["old"], record[name]]}
    for name in ("input", "value"):
        if name in record:
            return {"value": record[name]}
    return {"value": 1} if f == "increment" else {}


def _find_result(record: Record, f: str) -> Record:
    """Return the field `value` of an `ok`, or nothing if the record does not say."""
    if f in ASKS and (record.get("found") is False or _reports_absence(record, f)):
        return {"value": None}
    has_no_result = f in ("put", "append", "enqueue", "push", "cas")
    if "output" in record and not has_no_result and (record["output"] is not None or "value" not in record):
        return {"value": record["output"]}
    if f == "increment":  # without an input, the value is the amount
        return {"value": record.get("value") if "input" in record else None}
    if f in ("contains", "read-at") and "input" not in record:  # the value is the argument
        return {}
    # An argument may stand in for the result only if nobody checks that result.
    steps = list_micro_ops(reshape_micro_ops(record.get("input")))
    if f in _WITH_RESULTS or any(step[0] in READING_MICRO_OPS for step in steps):
        return {"value": record["value"]} if "value" in record else {}
    return _find_argument(record, f)


def _separate_processes(operations: Sequence[_EventPair]) -> None:
    """Spread the overlapping operations of a client over processes that share its session, in place.

    The client defaults to the session. An operation that has neither gets its own process.
    """
    clients = (operation.invocation.get("process") for operation in operations)
    unused = count(1 + max((client for client in clients if type(client) is int), default=-1))
    ends_by_client = defaultdict[str, list[int]](list)  # when each process of a client becomes free
    for invocation, completion in sorted(operations, key=lambda operation: operation.times):
        session = invocation.get("session")
        client = session if invocation.get("process") is None else invocation["process"]
        if client is None:
            client = next(unused)
        # An operation that begins just when another ends follows it, so it takes the same process.
        ends = ends_by_client[repr(client)]
        start = invocation["time"]
        free = [number for number, end in enumerate(ends) if end <= start]
        number = min(free, key=lambda number: ends[number] != start, default=len(ends))
        ends[number : number + 1] = [completion["time"]]
        invocation["process"] = completion["process"] = name_connection(client, number)
        if number and session is None:
            invocation["session"] = completion["session"] = client
