"""Decides what the fields of a file mean, if they are not all ours.

    >>> choose_roles([{"client": 0, "op": "get", "k": "a", "host": "n1"}], parse_names(["key=k"]))
    {'k': 'key', 'client': 'process', 'op': 'f'}

A field gets a *role*: one of our fields, or a part of a record that holds a whole operation (see `foreign.records`).
It has the role that `--names` gives it, or else the one that its name usually has. The other fields are ignored, and
the report lists them. But a field that may say when an operation ran, on which key, or how it ended, could affect the
verdict. Then the file is rejected, with the advice of `foreign.advice`.

Limitations: a time or a key is recognised by its name, or else by the pattern of its values in the whole file.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache, partial
from itertools import pairwise
from typing import Any, Final, NamedTuple, TypedDict

import msgspec

from splitbrain.base.errors import UsageError
from splitbrain.formats.repeated_names import find_other_names
from splitbrain.formats.validate import (
    ASKS,
    MODELS,
    UNREADABLE,
    MalformedError,
    WrittenEvent,
    has_micro_ops,
    quote_value,
    shows_keys,
)
from splitbrain.history.op import NEMESIS

Record = dict[str, Any]
"""The fields of one line. Those of an object in it have names such as "Input.Key"."""

OURS: Final = frozenset(WrittenEvent.__struct_encode_fields__)
IGNORE: Final = "ignore"
ROLES: Final = OURS | {"start", "end", "input", "output", "old", "new", "ok", "found", "unknown", IGNORE}
COPY_OF: Final = "a copy of "
"""Begins the name under which `flatten` repeats a field that is both the start and the end."""
OUTCOMES: Final = {
    **dict.fromkeys(("ok", "success", "succeeded", "done", "completed"), "ok"),
    **dict.fromkeys(("fail", "failed", "rejected", "aborted", "mismatch"), "fail"),
    **dict.fromkeys(("info", "unknown", "indeterminate", "timeout", "timedout", "maybe", "pending", "error"), "info"),
}
"""Our type for each usual word for how an operation ended."""
NOT_FOUND: Final = ("notfound", "keynotfound", "nokey", "errnokey", "errnotfound")
ADD_ENDS: Final = "a duration is not read, so rewrite the file with the start and the end of each operation"
_TYPES: Final = {"invoke": "invoke", "ok": "ok", "fail": "fail", "info": "info", "unknown": "info"}
"""The type for each word that `--names` may give to a value of the field `type`."""
_LISTED_MAX: Final = 6
_VALUES_MAX: Final = 1_000_000

# Names are compared in lower case and without separators: `ClientId` and `client_id` are both "clientid".
_USUAL_IN_EVENTS: Final = {
    "process": "process client clientid processid proc worker workerid thread threadid",
    "f": "f op operation optype func function input.op input.operation input.type input.kind",
    "type": "type",
    "key": "key input.key",
    "value": "value",
    "time": "time",
    "index": "index",
    "final?": "final isfinal",
}
_USUAL_IN_RECORDS: Final = _USUAL_IN_EVENTS | {
    "type": "type status outcome output.status",
    "input": "input.value input arg argument",
    "output": "output.value output result",
    "old": "old expected from input.old input.expected input.from",
    "new": "new to input.new input.to",
    "error": "error err output.error output.err",
    "ok": "ok success output.ok output.success",
    "found": "found exists output.found output.exists",
    "unknown": "unknown indeterminate timedout output.unknown",
}
_TIME_ENDING: Final = r"(time|timestamp|ts|at)?(ns|nanos|us|micros|ms|millis|s)?"
_START: Final = re.compile(r"(start|started|begin|call|called|invoke|invoked|invocation)" + _TIME_ENDING)
_END: Final = re.compile(r"(end|ended|finish|finished|return|returned|complete|completed|completion)" + _TIME_ENDING)
_SESSION: Final = re.compile(r"(\w+ )*(sess(ion)? ?(id|uuid|name|key|no|num|number)?|lsid( id)?)")
"""Matches the words of a name such as session_id, clientSession or MongoDB's lsid.id."""


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


_TIME_WORDS: Final = _words(
    "t ts time timestamp stamp clock date when at tick ns nanos us micros ms millis sec secs seconds start started"
    " begin began end ended stop finish finished call called return returned ret invoke invoked complete completed sent"
    " received"
)
_DURATION_WORDS: Final = _words("latency duration elapsed took rtt timeout ttl delay")
_KEY_WORDS: Final = _words("k key keys register reg object obj variable var")
_PLACE_NAMES: Final = _words("table bucket namespace collection keyspace tenant path row item doc document account")
"""These may be a part of the key, even if there is a field `key`."""
_CIRCUMSTANCE_WORDS: Final = _words(
    "node server host replica leader peer endpoint addr address region zone dc term epoch attempt attempts retry"
    " retries phase source level size bytes code"
)
"""The values of such fields repeat as keys do, but say where and how an operation ran."""
_MEASURE_WORDS: Final = (_CIRCUMSTANCE_WORDS | _DURATION_WORDS | _words("id seq index")) - {"code", "timeout", "ttl"}
"""Such fields may be 0 or missing in an operation like any other."""
_OUTCOME_WORDS: Final = _words(
    "ok success succeeded fail failed status state outcome error err unknown timeout timed aborted committed acked"
    " applied swapped result output response returned"
)
_STATUS_WORDS: Final = _words("res resp reply ack acknowledged code rc errno")
"""These may say how an operation ended, if no other field does."""
_CLOCK_TEXT: Final = re.compile(r"\d\d:\d\d:\d\d")
_NUMBER_TEXT: Final = re.compile(r"\d+(\.\d+)?")


class Names(NamedTuple):
    """The `--names` mapping from a file's field, function and type names to ours."""

    fields: Mapping[str, str] = {}
    functions: Mapping[str, str] = {}
    types: Mapping[str, str] = {}


NO_NAMES: Final = Names()


def parse_names(pairs: Iterable[str]) -> Names:
    """Parse the value of `--names`, such as ["key=k", "get=0", "ignore=at"].

    Raises:
        UsageError: A pair is malformed, or its left side is not one of our words.
    """
    fields: dict[str, str] = {}
    functions = {}
    types = {}
    for pair in pairs:
        ours, _, theirs = pair.partition("=")
        if {ours, fields.get(theirs)} == {"start", "end"}:
            fields |= {theirs: "start", COPY_OF + theirs: "end"}
        elif theirs and ours in ROLES:
            fields[theirs] = ours
        elif theirs and any(ours in known for known in MODELS.values()):
            functions[theirs] = ours
        elif theirs and ours in _TYPES:
            types[theirs] = _TYPES[ours]
        elif ours in _DURATION_WORDS:
            raise UsageError(f"--names cannot take {pair!r}: {ADD_ENDS}.")
        else:
            raise UsageError(
                f"--names takes pairs such as key=k, not {pair!r}. On the left is an operation such as get, or one of"
                " process, session, node, type, f, key, value, version, time, index, start, end, input, output, old,"
                " new, invoke, ok, fail, unknown, found, error and ignore."
            )
    return Names(fields, functions, types)


def separate_types(records: Sequence[Record], given: Names) -> Names:
    """Resolve `ok=X` and `unknown=X`: X is a field if a record has that field, and else a value of the field `type`."""
    names = set().union(*records)
    types = {word: _TYPES[role] for word, role in given.fields.items() if role in _TYPES and word not in names}
    fields = {name: role for name, role in given.fields.items() if name not in types}
    return Names(fields, given.functions, {**given.types, **types})


def rename_types(records: Sequence[Record], roles: Mapping[str, str], types: Mapping[str, str]) -> None:
    """Replace the values of the field `type` by our words, in place.

    Raises:
        MalformedError: The file has no such field.
    """
    if not types:
        return
    name = find_field(roles, "type")
    if name is None:
        word = quote_name(next(iter(types)))
        raise MalformedError(f"--names has {word}, which is no field; if it is a value, add type=FIELD for its field")
    for record in records:
        # Where the values need explaining, so does a missing one. It must not pass for a success.
        word = to_word(record.get(name))
        record[name] = types.get(word, word)


def to_word(value: Any) -> str:
    """Write a value as it is typed in `--names`."""
    return value if isinstance(value, str) else quote_value(value)


def flatten(fields: Record, given: Names) -> Record:
    """Replace each object among the fields by its own fields, unless it has a role as a whole."""
    record = {}
    for name, value in fields.items():
        # Go encodes an error without exported fields as {}.
        has_fields = isinstance(value, dict) and (value or name.lower() != "err")
        if has_fields and name.lower() not in OURS and name not in given.fields:
            record.update({f"{name}.{inner}": item for inner, item in value.items()})
        else:
            record[name] = value
    for name in given.fields:
        if name.startswith(COPY_OF):
            record[name] = record.get(name.removeprefix(COPY_OF))
    return record


def split_words(name: str) -> list[str]:
    """Split "callTime_ns" into ["call", "time", "ns"]."""
    return [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", name)]


def join_words(value: Any) -> str:
    """Turn "Timed_Out" into "timedout"."""
    return "".join(split_words(str(value)))


def _simplify(name: str) -> str:
    return re.sub(r"[-_ ?]", "", name).lower()


# ── roles ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def choose_roles(records: Sequence[Record], given: Names) -> dict[str, str]:
    """Return the role of each field that has one, by its name in the file.

    Raises:
        MalformedError: `given` names a field that no record has, or only one of an operation's two times. Or it is
            not clear which field names the session.
    """
    names = sorted(set().union(*records))
    roles = dict(given.fields)
    for name, role in roles.items():
        if name not in names and role != IGNORE:
            raise MalformedError(f"--names has {role}={quote_name(name)}, but no operation has such a field")
    taken = set(roles.values())
    roles |= {name: name for name in names if name in OURS and name not in roles and name not in taken}

    has_events = "invoke" in given.types.values() or any(record.get("type") == "invoke" for record in records)
    if not has_events:
        roles |= _find_two_times([name for name in names if name not in roles], taken)
    if ("start" in roles.values()) != ("end" in roles.values()):
        raise MalformedError("--names must give both start and end")

    usual_names = _USUAL_IN_RECORDS if has_two_times(roles) else _USUAL_IN_EVENTS
    free_names = {_simplify(name): name for name in names if name not in roles}
    for role, usual in usual_names.items():
        matches = [free_names[word] for word in usual.split() if word in free_names]
        if matches and role not in roles.values():
            roles[matches[0]] = role
    if "session" not in roles.values():
        roles |= _find_session(records, [name for name in names if name not in roles])
    if has_two_times(roles) and "input" not in roles.values():
        roles |= _find_amount(records, [name for name in names if name not in roles], roles)
    if has_two_times(roles):  # these alone give the order
        return {name: role for name, role in roles.items() if role not in ("index", "time")}
    return roles


def _find_session(records: Sequence[Record], names: Sequence[str]) -> dict[str, str]:
    """Find the field that names the session, if there is one.

    Raises:
        MalformedError: A field may name it, but that is not certain.
    """
    certain = [name for name in names if _names_session(name)]
    possible = [name for name in names if name in certain or _may_name_session(name)]
    possible = [name for name in possible if any(type(record.get(name)) in (int, str) for record in records)]
    certain = [name for name in certain if name in possible]
    if len(certain) == 1:
        return {certain[0]: "session"}
    if possible:
        name = quote_name((certain or possible)[0])
        raise MalformedError(
            f"the field {name} may name the session; add --names session={name}, or --names ignore={name}"
        )
    return {}


def _find_amount(records: Sequence[Record], names: Sequence[str], roles: Mapping[str, str]) -> dict[str, str]:
    """Give the role `input` to a field that is named like an amount, if only increments have it."""
    for name in names:
        if _simplify(name) in ("amount", "delta"):
            functions = _list_field([record for record in records if record.get(name)], find_field(roles, "f"))
            if {str(f).lower() for f in functions} == {"increment"}:
                return {name: "input"}
    return {}


def _names_session(name: str) -> bool:
    return _SESSION.fullmatch(" ".join(split_words(name))) is not None


def _may_name_session(name: str) -> bool:
    is_time = is_named_like_a_time(name) or is_named_like_a_duration(name)
    return ("session" in name.lower() or "sid" in split_words(name)) and not is_time


def _find_two_times(names: Sequence[str], taken: Collection[str]) -> dict[str, str]:
    """Find the start and the end of operations by their usual names. Returns nothing unless one of each fits."""
    roles = {}
    for role, pattern in (("start", _START), ("end", _END)):
        if role not in taken:
            matches = [name for name in names if pattern.fullmatch(_simplify(name))]
            if len(matches) != 1:
                return {}
            roles[matches[0]] = role
    return roles


def has_two_times(roles: Mapping[str, str]) -> bool:
    """Whether each record is a whole operation, with its start and its end."""
    return "start" in roles.values()


def find_field(roles: Mapping[str, str], role: str) -> str | None:
    """Return the name of the field that has this role."""
    return next((name for name, own in roles.items() if own == role), None)


def apply_roles(record: Record, roles: Mapping[str, str]) -> Record:
    """Return the fields of a record by their roles."""
    return {roles[name]: value for name, value in record.items() if roles.get(name, IGNORE) != IGNORE}


def list_ignored(records: Sequence[Record], roles: Mapping[str, str]) -> set[str]:
    """List the fields of the clients' records that are not read."""
    names: set[str] = set().union(*(record for record in records if record.get("process") != NEMESIS))
    return {name for name in names if roles.get(name, IGNORE) == IGNORE}


def collect_values(records: Iterable[Record]) -> dict[str, list[Any]]:
    """Return the values of each field that are not null, by its name."""
    values = defaultdict(list)
    for record in records:
        for name, value in record.items():
            if value is not None:
                values[name].append(value)
    return dict(values)


def describe_reading(ignored: Iterable[str], roles: Mapping[str, str] | None = None) -> tuple[str, ...]:
    """Write the notes that say which fields were read under another name, and which were ignored."""
    notes = []
    renamed = [f"{quote_name(name)} as {role}" for name, role in (roles or {}).items() if role not in (name, IGNORE)]
    if renamed:
        notes.append(f"Read {', '.join(renamed)}.")
    outer_names = sorted({quote_name(name.partition(".")[0] or name) for name in ignored})
    if outer_names:
        more = len(outer_names) - _LISTED_MAX
        listed = ", ".join(outer_names[:_LISTED_MAX]) + (f" and {more} more" if more > 0 else "")
        notes.append(f"Ignored fields: {listed}.")
    return tuple(notes)


def quote_name(name: str) -> str:
    """Format a name for a message."""
    return quote_value(name.encode(errors="replace"))


# ── fields that may decide the verdict ───────────────────────────────────────────────────────────────────────────────


class AmbiguousFields(NamedTuple):
    """The fields without a role that could decide the verdict, by what they look like."""

    times: list[str]
    keys: list[str]
    answers: list[str]


def find_ambiguous_fields(records: Sequence[Record], roles: Mapping[str, str]) -> AmbiguousFields:
    """Find the fields without a role that look like a time, a key or an outcome."""
    unread = sorted(list_ignored(records, roles) - roles.keys())
    if not unread:
        return AmbiguousFields([], [], [])
    return _FieldReview(records, roles, unread, _Evidence()).find_ambiguous()


class _Recurrence:
    """Finds out whether the values of a field recur as keys do: neither the process nor the function fixes them.

    Different functions share a key. A retry may repeat its request id too, but rarely, and with the same function.
    """

    def __init__(self) -> None:
        self._count = 0
        self._first_functions: dict[int | str, str] = {}  # by value
        self._is_shared = False
        # For each role that has fixed the value so far, the value of each process or function.
        self._fixed_by: dict[str, dict[str, int | str]] = {"process": {}, "f": {}}

    def add(self, values: list[int | str], list_role: Callable[[str], list[Any]], *, is_universal: bool) -> bool:
        """Add the values of more requests, and return the answer so far.

        Args:
            list_role: Lists another field of these requests.
            is_universal: Whether the field occurs with every function.
        """
        if len(self._first_functions) > _VALUES_MAX:  # probably request ids, which must not fill the memory
            self._count = 0
            self._first_functions.clear()
        self._count += len(values)
        functions = list(map(repr, list_role("f")))
        self._is_shared |= list(map(self._first_functions.setdefault, values, functions)) != functions
        for role, first_values in list(self._fixed_by.items()):
            if list(map(first_values.setdefault, map(repr, list_role(role)), values)) != values:
                del self._fixed_by[role]
        repeats_often = is_universal and len(self._first_functions) < 0.9 * self._count
        return not self._fixed_by and (self._is_shared or repeats_often)


@dataclass
class _Evidence:
    """What the review of one block of a file passes on to the next."""

    has_keys: bool = False
    has_both_events: bool = False  # invocations and completions
    recurrences: defaultdict[str, _Recurrence] = field(default_factory=lambda: defaultdict(_Recurrence))


class _FieldReview:
    """Infers the possible roles of the `unread` fields in a file, or in its next block, and updates `evidence`.

    Only the records that have a field count for its pattern, so other traffic cannot hide it.
    """

    def __init__(
        self, records: Sequence[Record], roles: Mapping[str, str], unread: Iterable[str], evidence: _Evidence
    ) -> None:
        self._roles = roles
        self._unread = frozenset(unread)
        self._records = [record for record in records if record.get("process") != NEMESIS]
        self._has_times = None not in self._list_role(self._records, "time")
        self._evidence = evidence
        evidence.has_both_events = evidence.has_both_events or self._has_both_events(self._records)
        evidence.has_keys = evidence.has_keys or any(
            map(_has_key, *(self._list_role(self._records, role) for role in ("f", "key", "value")))
        )

    def find_ambiguous(self) -> AmbiguousFields:
        """Find the fields that look like a time, a key or an outcome."""
        doubts = AmbiguousFields([], [], [])
        for name in sorted(self._unread):
            is_time = self.may_be_time(name)
            if is_time or self.may_be_key(name):
                # A status may grow or recur by chance. Its name says more.
                if is_named_like_an_outcome(name) and not is_named_like_a_time(name):
                    doubts.answers.append(name)
                else:
                    (doubts.times if is_time else doubts.keys).append(name)
            elif self.may_be_outcome(name):
                doubts.answers.append(name)
        return doubts

    @cached_property
    def _records_with(self) -> defaultdict[str, list[Record]]:
        """For each unread field, the records in which it is not null."""
        records = defaultdict(list)
        for record in self._records:
            for name in self._unread.intersection(record):
                if record[name] is not None:
                    records[name].append(record)
        return records

    def _list_values(self, name: str) -> list[Any]:
        return _list_field(self._records_with[name], name)

    def _list_role(self, records: Sequence[Record], role: str) -> list[Any]:
        return _list_field(records, find_field(self._roles, role))

    def _select_invocations(self, records: Sequence[Record]) -> list[Record]:
        name: Any = find_field(self._roles, "type")
        return [record for record in records if record.get(name, "invoke") == "invoke"]

    def _has_both_events(self, records: Sequence[Record]) -> bool:
        return 0 < len(self._select_invocations(records)) < len(records)

    def may_be_time(self, name: str) -> bool:
        """Whether the field may say when operations ran, while the file does not say so otherwise."""
        if has_two_times(self._roles) or (self._has_times and self._evidence.has_both_events):
            return False
        values = self._list_values(name)
        if all(isinstance(value, str) and _CLOCK_TEXT.search(value) for value in values):
            return bool(values)
        if is_named_like_a_duration(name):
            return self._has_times and all(map(_is_numeric, values))  # with one time, it would give the other
        return all(map(_is_numeric, values)) and (is_named_like_a_time(name) or self._runs_like_a_clock(name))

    def _runs_like_a_clock(self, name: str) -> bool:
        """Whether the field grows from each event of a process to its next, and does more than count lines."""
        records = self._records_with[name]
        if self._evidence.has_both_events and not self._has_both_events(records):
            return False
        times = list(map(float, self._list_values(name)))
        if all(later - earlier == 1 for earlier, later in pairwise(times)):
            return False
        by_process = defaultdict(list)
        for process, time in zip(self._list_role(records, "process"), times, strict=True):
            by_process[repr(process)].append(time)
        steps = [later - earlier for values in by_process.values() for earlier, later in pairwise(values)]
        # A number that two events of one operation share repeats at every second event. A clock is rarely set back.
        mostly_grows = 2 * steps.count(0) < len(steps) and 100 * sum(step < 0 for step in steps) < len(steps)
        return mostly_grows and set(steps) != {1} and self._is_universal(name)

    def may_be_key(self, name: str) -> bool:
        """Whether the field may distinguish objects that would otherwise be treated as one."""
        has_keys = self._evidence.has_keys
        if _is_place(name) or (not has_keys and is_named_like_a_key(name)):
            return len(set(map(repr, self._list_values(name)))) > 1
        if has_keys or not (_CIRCUMSTANCE_WORDS | _DURATION_WORDS | _OUTCOME_WORDS).isdisjoint(split_words(name)):
            return False
        requests = self._records_with[name]
        if self._evidence.has_both_events:
            requests = self._select_invocations(requests)
        requests = [record for record in requests if type(record[name]) in (str, int)]
        return self._evidence.recurrences[name].add(
            _list_field(requests, name), partial(self._list_role, requests), is_universal=self._is_universal(name)
        )

    def _is_universal(self, name: str) -> bool:
        """Whether the field occurs with every function."""
        functions = set(map(repr, self._list_role(self._records_with[name], "f")))
        return functions.issuperset(map(repr, self._list_role(self._records, "f")))

    @cached_property
    def _exceptional_fields(self) -> set[str]:
        """The fields that are set in some operations of a function, and not in others. A failure leaves such a mark.

        Operations whose error or flags already say that they did not succeed are left out.
        """
        totals: Counter[str] = Counter()
        marks: Counter[tuple[str, str]] = Counter()
        for record in self._records:
            event = apply_roles(record, self._roles)
            if not (event.get("error") or event.get("unknown") or event.get("ok") is False or not event.get("end")):
                f = repr(event.get("f"))
                totals[f] += 1
                marks.update((f, name) for name, value in record.items() if value or value == {})
        # A single operation has nothing to be compared with but those of other functions.
        everywhere = Counter(name for _, name in marks)
        names = {
            name
            for (f, name), count in marks.items()
            if count < totals[f] or (count == everywhere[name] == 1 and len(totals) > 1)
        }
        return {name for name in names if _MEASURE_WORDS.isdisjoint(split_words(name))}

    def may_be_outcome(self, name: str) -> bool:
        """Whether the field may hold an operation's argument or outcome."""
        if not has_two_times(self._roles) and not _is_named_like_a_result(name):
            return False
        if all(value == "" for value in self._list_values(name)):
            return False
        words = split_words(name)
        if has_two_times(self._roles):
            if words[:1] in (["input"], ["output"]):  # Porcupine gives these to the model
                return True
            if "type" not in self._roles.values() and self._may_be_status(name):
                return True
            if "type" not in self._roles.values() and name in self._exceptional_fields:
                return True
            is_measure = "timeout" in words and not isinstance(self._list_values(name)[0], bool)
            return not _OUTCOME_WORDS.isdisjoint(words) and not is_measure
        events = (apply_roles(record, self._roles) for record in self._records_with[name])
        lack_values = (event.get("value") is None for event in events if _is_read(event))
        return next(lack_values, False) and all(lack_values)

    def _may_be_status(self, name: str) -> bool:
        """Whether the field has a short name for a status, or a value that says that an operation did not succeed."""
        if _STATUS_WORDS.intersection(split_words(name)[-1:]):
            return True
        texts = {value for value in self._list_values(name) if isinstance(value, str)}
        return any(OUTCOMES.get(join_words(text), "ok") != "ok" for text in texts)


def _is_numeric(value: Any) -> bool:
    if isinstance(value, str):
        return _NUMBER_TEXT.fullmatch(value) is not None
    return type(value) in (int, float) and abs(value) < 1 << 64


def to_comparable(time: Any) -> tuple[float, str]:
    """Return what a time is sorted by, be it a number or a date."""
    return (float(time), "") if _is_numeric(time) else (0.0, str(time))


def _is_read(event: Record) -> bool:
    return event.get("type") == "ok" and str(event.get("f")) in ASKS


def _list_field(records: Sequence[Record], name: Any) -> list[Any]:
    return [record.get(name) for record in records]


def _has_key(f: Any, key: Any, value: Any) -> bool:
    return key is not None or (type(value) is list and (has_micro_ops(value) or shows_keys(str(f), "invoke", value)))


def _is_named_like_a_result(name: str) -> bool:
    return _simplify(name) in ("result", "output")


def _needs_values(name: str) -> bool:
    return _is_named_like_a_result(name) or _may_name_session(name) or _names_session(name)


def _is_place(name: str) -> bool:
    return _simplify(name.rpartition(".")[2]).removesuffix("id").removesuffix("name") in _PLACE_NAMES


def is_named_like_a_time(name: str) -> bool:
    """Whether a word of the name is usual for a time or for its unit."""
    return not _TIME_WORDS.isdisjoint(split_words(name))


def is_named_like_a_duration(name: str) -> bool:
    """Whether a word of the name is usual for a length of time."""
    return not _DURATION_WORDS.isdisjoint(split_words(name))


def is_named_like_an_outcome(name: str) -> bool:
    """Whether a word of the name is usual for how an operation ended, or for its result."""
    return not (_OUTCOME_WORDS | _STATUS_WORDS).isdisjoint(split_words(name))


def is_named_like_a_key(name: str) -> bool:
    """Whether the name is usual for a key, or for a part of one."""
    return _is_place(name) or not _KEY_WORDS.isdisjoint(split_words(name))


# ── the fast path, if there is nothing to translate ──────────────────────────────────────────────────────────────────


@lru_cache(maxsize=8)
def _build_decoder(names: frozenset[str]) -> msgspec.json.Decoder[Any]:
    """Build a decoder of records that skips all other fields."""
    define_type: Any = TypedDict  # mypy accepts only literal fields
    return msgspec.json.Decoder(define_type("Fields", dict.fromkeys(names, Any), total=False))


@lru_cache(maxsize=8)
def _build_flat_decoder(names: frozenset[str]) -> msgspec.json.Decoder[Any]:
    """Build a decoder that fails unless each line has a time, and no object in one of these fields."""
    renamed = {f"field{number}": name for number, name in enumerate(names)}
    fields: list[Any] = [(alias, str | float | bool | list | None, None) for alias in renamed]
    return msgspec.json.Decoder(msgspec.defstruct("Line", [("time", int), *fields], rename=renamed, gc=False))


class HarmlessFields:
    """Reviews the fields of a file that are not ours, block by block, as long as they can simply be ignored.

    It must see each block once. If it declines one, `foreign.records` decides from the whole file.
    """

    def __init__(self) -> None:
        self._ignored: set[str] = set()
        self._evidence = _Evidence()

    @property
    def notes(self) -> tuple[str, ...]:
        """See `History.notes`."""
        return describe_reading(self._ignored)

    @property
    def counts_repeats(self) -> bool:
        """Whether it also needs the blocks that only repeat earlier values, because a field may still be the key."""
        return bool(self._evidence.recurrences)

    def accept(self, lines: bytes) -> bool:
        """Whether these lines are objects without a repeated name, whose other fields are certainly harmless."""
        if self._is_routine(lines):
            return True
        names = find_other_names(lines, OURS)
        if not names:
            return names is not None
        needed = names | {"process", "type", "f", "time", "session"}
        if not self._evidence.has_keys or any(map(_is_named_like_a_result, names)):
            needed |= {"key", "value"}
        try:
            objects = _build_decoder(frozenset(needed)).decode_lines(lines)
        except UNREADABLE:
            return False
        return self._review(objects, names)

    def accept_objects(self, objects: Sequence[Record]) -> bool:
        """Like `accept`, for lines that are decoded already."""
        names = set().union(*objects) - OURS
        return not names or self._review(objects, names)

    def _is_routine(self, lines: bytes) -> bool:
        """Whether the lines need no review. With keys and times, only the values of sessions and results matter."""
        names = frozenset(name for name in self._ignored if "." not in name and not _needs_values(name))
        if not (names and self._evidence.has_keys and self._evidence.has_both_events):
            return False
        try:
            _build_flat_decoder(names).decode_lines(lines)
        except (*UNREADABLE, ValueError):  # msgspec does not allow every name
            return False
        return find_other_names(lines, OURS | names) == set()

    def _review(self, records: Sequence[Record], names: set[str]) -> bool:
        if any(dict in map(type, _list_field(records, name)) for name in names):
            records = [flatten(fields, NO_NAMES) for fields in records]
        try:
            roles = choose_roles(records, NO_NAMES)
        except MalformedError:
            return False
        ignored = list_ignored(records, roles)
        self._ignored |= ignored
        needs_translation = any(name != role or role not in OURS for name, role in roles.items())
        # A key that has one value so far may have another in a later block.
        if needs_translation or any(map(is_named_like_a_key, ignored)):
            return False
        return not any(_FieldReview(records, roles, ignored, self._evidence).find_ambiguous())
