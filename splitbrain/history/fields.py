"""Decides what the fields of a file mean, if they are not all ours.

    >>> choose_roles([{"client": 0, "op": "get", "k": "a", "host": "n1"}], parse_names(["key=k"]))
    {'k': 'key', 'client': 'process', 'op': 'f'}

A field gets a *role*: one of our fields, or a part of a record that holds a whole operation (see `foreign.records`).
It has the role that `--names` gives it, or else the one that its name usually has. The other fields are ignored, and
the report lists them. But a field that may say when an operation ran, on which key, or how it ended, could affect the
verdict. Then the file is rejected, with the advice of `foreign.advice`.

Limitations: a time or a key is recognised by its name, or else by the pattern of its values in the first SAMPLE
records.
"""

from __future__ import annotations

import io
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property
from itertools import islice, pairwise
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.errors import UsageError
from splitbrain.history.op import NEMESIS
from splitbrain.history.repeated_names import find_other_names
from splitbrain.history.validate import (
    ASKS,
    MODELS,
    UNREADABLE,
    MalformedError,
    WrittenEvent,
    has_micro_ops,
    quote_value,
    shows_keys,
)

Record = dict[str, Any]
"""The fields of one line. Those of an object in it have names such as "Input.Key"."""

OURS: Final = frozenset(WrittenEvent.__struct_encode_fields__)
IGNORE: Final = "ignore"
ROLES: Final = OURS | {"start", "end", "input", "output", "old", "new", "ok", "found", "unknown", IGNORE}
COPY_OF: Final = "a copy of "
"""Begins the name under which `flatten` repeats a field that is both the start and the end."""
SAMPLE: Final = 200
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
_RECORDS: Final = msgspec.json.Decoder(Record)

# Names are compared in lower case and without separators: `ClientId` and `client_id` are both "clientid".
_USUAL_IN_EVENTS: Final = {
    "process": "process client clientid processid proc worker workerid thread threadid",
    "f": "f op operation optype func function input.op input.operation input.type input.kind",
    "type": "type",
    "key": "key input.key",
    "value": "value",
    "time": "time",
    "index": "index",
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
        is_error = value == {} and name.lower() == "err"  # how Go encodes an error without exported fields
        if isinstance(value, dict) and not is_error and name.lower() not in OURS and name not in given.fields:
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
    if has_two_times(roles):  # these alone give the order
        return {name: role for name, role in roles.items() if role not in ("index", "time")}
    return roles


def _find_session(records: Sequence[Record], names: Sequence[str]) -> dict[str, str]:
    """Find the field that names the session, if there is one.

    Raises:
        MalformedError: A field may name it, but that is not certain.
    """
    certain = [name for name in names if _SESSION.fullmatch(" ".join(split_words(name)))]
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
    review = _FieldReview(records, roles)
    doubts = AmbiguousFields([], [], [])
    for name in unread:
        is_time = review.may_be_time(name)
        if is_time or review.may_be_key(name):
            # A status may grow or recur by chance. Its name says more.
            if is_named_like_an_outcome(name) and not is_named_like_a_time(name):
                doubts.answers.append(name)
            else:
                (doubts.times if is_time else doubts.keys).append(name)
        elif review.may_be_outcome(name):
            doubts.answers.append(name)
    return doubts


class _FieldReview:
    """Infers the possible roles of an unmapped field from the file's other fields."""

    def __init__(self, records: Sequence[Record], roles: Mapping[str, str]) -> None:
        self._roles = roles
        self._records = [record for record in records if record.get("process") != NEMESIS]
        self._values = collect_values(self._records)
        self._sample = [(record, apply_roles(record, roles)) for record in self._records[:SAMPLE]]
        events = [event for _, event in self._sample]
        self._has_invocations = len({event.get("type", "invoke") == "invoke" for event in events}) == 2
        self._has_times = all(event.get("time") is not None for event in events)
        self._has_keys = any(map(_has_key, events))

    def _list_values(self, name: str) -> list[Any]:
        return self._values.get(name, [])

    def may_be_time(self, name: str) -> bool:
        """Whether the field may say when operations ran, while the file does not say so otherwise."""
        if has_two_times(self._roles) or (self._has_times and self._has_invocations):
            return False
        values = self._list_values(name)
        if any(isinstance(value, str) and _CLOCK_TEXT.search(value) for value in values):
            return all(isinstance(value, str) and _CLOCK_TEXT.search(value) for value in values)
        if not values or not all(map(_is_numeric, values)):
            return False
        if is_named_like_a_duration(name):
            return self._has_times  # with one time, it would give the other
        return is_named_like_a_time(name) or self._runs_like_a_clock(name)

    def _runs_like_a_clock(self, name: str) -> bool:
        """Whether the field grows from each event of a process to its next, and does more than count lines."""
        if any(record.get(name) is None for record, _ in self._sample):
            return False
        by_process = defaultdict(list)
        for record, event in self._sample:
            by_process[repr(event.get("process"))].append(float(record[name]))
        steps = [later - earlier for values in by_process.values() for earlier, later in pairwise(values)]
        line_steps = {float(later[name]) - float(earlier[name]) for (earlier, _), (later, _) in pairwise(self._sample)}
        # A number that two events of one operation share repeats at every second event.
        mostly_grows = 2 * steps.count(0) < len(steps) and min(steps) >= 0
        return mostly_grows and set(steps) != {1} and line_steps != {1}

    def may_be_key(self, name: str) -> bool:
        """Whether the field may distinguish objects that would otherwise be treated as one."""
        if len(set(map(repr, self._list_values(name)))) < 2:
            return False
        if self._has_keys:
            return _is_place(name)
        return is_named_like_a_key(name) or self._repeats_like_a_key(name)

    def _repeats_like_a_key(self, name: str) -> bool:
        """Whether every request has the field, with values that recur, and that neither process nor function fixes."""
        if not (_CIRCUMSTANCE_WORDS | _DURATION_WORDS | _OUTCOME_WORDS).isdisjoint(split_words(name)):
            return False
        requests = self._sample
        if self._has_invocations:
            requests = [(record, event) for record, event in requests if event.get("type", "invoke") == "invoke"]
        values = [record.get(name) for record, _ in requests]
        if not all(type(value) in (str, int) for value in values) or not 1 < len(set(values)) < len(values):
            return False
        for role in ("process", "f"):
            owners = [repr(event.get(role)) for _, event in requests]
            if len(set(zip(owners, values, strict=True))) == len(set(owners)):
                return False
        return True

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
        if _simplify(name) not in ("result", "output"):
            return False
        completed_reads = [event for record, event in self._sample if record.get(name) is not None and _is_read(event)]
        return bool(completed_reads) and all(event.get("value") is None for event in completed_reads)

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


def _has_key(event: Record) -> bool:
    value = event.get("value")
    return event.get("key") is not None or has_micro_ops(value) or shows_keys(str(event.get("f")), "invoke", value)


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


class HarmlessFields:
    """Collects the fields of a file that are not ours, block by block, as long as they can simply be ignored."""

    def __init__(self) -> None:
        self._seen: set[str] = set(OURS)
        self._ignored: set[str] = set()

    @property
    def notes(self) -> tuple[str, ...]:
        """See `History.notes`."""
        return describe_reading(self._ignored)

    def accept(self, lines: bytes) -> bool:
        """Whether these lines are objects without a repeated name, whose other fields are certainly harmless."""
        names = find_other_names(lines, frozenset(self._seen))
        if names is None:
            return False
        if not names:
            return True
        try:
            sample = _RECORDS.decode_lines(b"".join(islice(io.BytesIO(lines), SAMPLE)))
            objects = sample if names <= self._seen.union(*sample) else _RECORDS.decode_lines(lines)
        except UNREADABLE:
            return False
        return self._review(objects)

    def accept_objects(self, objects: Sequence[Record]) -> bool:
        """Like `accept`, for lines that are decoded already."""
        names = self._seen.union(*objects)
        if names == self._seen:
            return True
        sample = objects[:SAMPLE]
        return self._review(sample if names == self._seen.union(*sample) else objects)

    def _review(self, objects: Sequence[Record]) -> bool:
        records = [flatten(fields, NO_NAMES) for fields in objects]
        try:
            roles = choose_roles(records, NO_NAMES)
        except MalformedError:
            return False
        if any(find_ambiguous_fields(records, roles)):
            return False
        ignored = list_ignored(records, roles)
        needs_translation = any(name != role or role not in OURS for name, role in roles.items())
        # A key that has one value so far may have another in a later block.
        if needs_translation or any(map(is_named_like_a_key, ignored)):
            return False
        self._seen.update(*objects)
        self._ignored |= ignored
        return True
