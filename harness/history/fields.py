"""Decides what the fields of a file mean, if they are not all ours.

    >>> choose_roles([{"client": 0, "op": "get", "k": "a", "host": "n1"}], parse_names(["key=k"]))
    {'k': 'key', 'client': 'process', 'op': 'f'}

A field gets a *role*: one of our fields, or a part of a record that holds a whole operation (see `foreign.records`).
It has the role that `--names` gives it, or else the one that its name usually has. The other fields are ignored, and
the report lists them. But a field that may say when an operation ran, on which key, or how it ended, could decide the
verdict. Then the file is refused, with the option that settles it.

Limits: a time or a key is recognised by its name, or else by how its values run in the first SAMPLE records.
"""

from __future__ import annotations

import io
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import islice, pairwise
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.history.op import NEMESIS
from splitbrain.harness.history.repeated_names import find_other_names
from splitbrain.harness.history.validate import (
    ASKS,
    MODELS,
    UNREADABLE,
    MalformedError,
    WrittenEvent,
    has_steps,
    quote_value,
    shows_keys,
)

Record = dict[str, Any]
"""The fields of one line. Those of an object in it have names such as "Input.Key"."""

OURS: Final = frozenset(WrittenEvent.__struct_encode_fields__)
IGNORE: Final = "ignore"
ROLES: Final = OURS | {"start", "end", "input", "output", "old", "new", "ok", "found", "unknown", IGNORE}
SAMPLE: Final = 200
_LISTED_MAX: Final = 6
_RECORDS: Final = msgspec.json.Decoder(Record)

# Names are compared in small letters and without separators: `ClientId` and `client_id` are both "clientid".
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
_OUTCOME_WORDS: Final = _words(
    "ok success succeeded fail failed status state outcome error err unknown timeout timed aborted committed acked"
    " applied swapped result output response returned"
)
_CLOCK_TEXT: Final = re.compile(r"\d\d:\d\d:\d\d")
_NUMBER_TEXT: Final = re.compile(r"\d+(\.\d+)?")


class Names(NamedTuple):
    """What a file calls things, as `--names` says: our word for each of its fields, and for each of its functions."""

    fields: Mapping[str, str] = {}
    functions: Mapping[str, str] = {}


NO_NAMES: Final = Names()


def parse_names(pairs: Iterable[str]) -> Names:
    """Parse the value of `--names`, such as ["key=k", "get=0", "ignore=at"].

    Raises:
        UsageError: A pair is malformed, or its left side is not one of our words.
    """
    fields = {}
    functions = {}
    for pair in pairs:
        ours, _, theirs = pair.partition("=")
        if theirs and ours in ROLES:
            fields[theirs] = ours
        elif theirs and any(ours in known for known in MODELS.values()):
            functions[theirs] = ours
        else:
            raise UsageError(
                f"--names takes pairs such as key=k, not {pair!r}. On the left is an operation such as get, or one of"
                " process, type, f, key, value, time, index, start, end, input, output, old, new, ok, found, unknown,"
                " error and ignore."
            )
    return Names(fields, functions)


def flatten(fields: Record, given: Names) -> Record:
    """Replace each object among the fields by its own fields, unless it has a role as a whole."""
    record = {}
    for name, value in fields.items():
        if isinstance(value, dict) and name.lower() not in OURS and name not in given.fields:
            record.update({f"{name}.{inner}": item for inner, item in value.items()})
        else:
            record[name] = value
    return record


def split_words(name: str) -> list[str]:
    """Split "callTime_ns" into ["call", "time", "ns"]."""
    return [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", name)]


def _simplify(name: str) -> str:
    return re.sub(r"[-_ ?]", "", name).lower()


# ── roles ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def choose_roles(records: Sequence[Record], given: Names) -> dict[str, str]:
    """Return the role of each field that has one, by its name in the file.

    Raises:
        MalformedError: `given` names a field that no record has, or only one of an operation's two times.
    """
    names = sorted(set().union(*records))
    roles = dict(given.fields)
    for name, role in roles.items():
        if name not in names and role != IGNORE:
            raise MalformedError(f"--names has {role}={_quote(name)}, but no operation has such a field")
    taken = set(roles.values())
    roles |= {name: name for name in names if name in OURS and name not in roles and name not in taken}

    if not any(record.get("type") == "invoke" for record in records):
        roles |= _find_two_times([name for name in names if name not in roles], taken)
    if ("start" in roles.values()) != ("end" in roles.values()):
        raise MalformedError("--names must give both start and end")

    usual_names = _USUAL_IN_RECORDS if has_two_times(roles) else _USUAL_IN_EVENTS
    free_names = {_simplify(name): name for name in names if name not in roles}
    for role, usual in usual_names.items():
        matches = [free_names[word] for word in usual.split() if word in free_names]
        if matches and role not in roles.values():
            roles[matches[0]] = role
    if has_two_times(roles):  # these alone give the order
        return {name: role for name, role in roles.items() if role not in ("index", "time")}
    return roles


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


def apply_roles(record: Record, roles: Mapping[str, str]) -> Record:
    """Return the fields of a record by their roles."""
    return {roles[name]: value for name, value in record.items() if roles.get(name, IGNORE) != IGNORE}


def list_ignored(records: Sequence[Record], roles: Mapping[str, str]) -> set[str]:
    """List the fields of the clients' records that are not read."""
    names: set[str] = set().union(*(record for record in records if record.get("process") != NEMESIS))
    return {name for name in names if roles.get(name, IGNORE) == IGNORE}


def describe_reading(ignored: Iterable[str], roles: Mapping[str, str] | None = None) -> tuple[str, ...]:
    """Write the notes that say which fields were read under another name, and which were ignored."""
    notes = []
    renamed = [f"{_quote(name)} as {role}" for name, role in (roles or {}).items() if role not in (name, IGNORE)]
    if renamed:
        notes.append(f"Read {', '.join(renamed)}.")
    outer_names = sorted({_quote(name.partition(".")[0] or name) for name in ignored})
    if outer_names:
        more = len(outer_names) - _LISTED_MAX
        listed = ", ".join(outer_names[:_LISTED_MAX]) + (f" and {more} more" if more > 0 else "")
        notes.append(f"Ignored fields: {listed}.")
    return tuple(notes)


def _quote(name: str) -> str:
    return quote_value(name.encode(errors="replace"))


# ── fields that may decide the verdict ───────────────────────────────────────────────────────────────────────────────


def refuse_doubtful_fields(records: Sequence[Record], roles: Mapping[str, str]) -> None:
    """Raise `MalformedError` if a field without a role looks like a time, a key or an outcome."""
    unread = sorted(list_ignored(records, roles) - roles.keys())
    if not unread:
        return
    review = _FieldReview(records, roles)
    times = [name for name in unread if review.may_be_time(name)]
    keys = [name for name in unread if name not in times and review.may_be_key(name)]
    answers = [name for name in unread if name not in (*times, *keys) and review.may_be_answer(name)]
    doubts = [f"{_quote(name)} looks like a time" for name in times]
    doubts += [f"{_quote(name)} looks like a key" for name in keys]
    doubts += [f"{_quote(name)} looks like a part of the request or the answer" for name in answers]
    if not doubts:
        return

    meanings = review.suggest_times(times) | dict.fromkeys(keys[:1], "key")
    meanings |= {name: review.suggest_answer(name) for name in answers[:1]}
    doubtful = [*times, *keys, *answers]
    reading = [f"{role}={_quote(name)}" for name, role in (dict.fromkeys(doubtful, IGNORE) | meanings).items()]
    ignoring = [f"{IGNORE}={_quote(name)}" for name in doubtful]
    advice = f"add --names {','.join(ignoring)} if that means nothing"
    if reading != ignoring:
        advice = f"add --names {','.join(reading)} to read that, or --names {','.join(ignoring)} if it means nothing"
    raise MalformedError(f"the field {' and '.join(doubts)}, which could decide the verdict; {advice}")


class _FieldReview:
    """Says what a field without a role may be, given what the other fields of the file already say."""

    def __init__(self, records: Sequence[Record], roles: Mapping[str, str]) -> None:
        self._roles = roles
        self._records = [record for record in records if record.get("process") != NEMESIS]
        self._sample = [(record, apply_roles(record, roles)) for record in self._records[:SAMPLE]]
        events = [event for _, event in self._sample]
        self._has_invocations = len({event.get("type", "invoke") == "invoke" for event in events}) == 2
        self._has_times = all(event.get("time") is not None for event in events)
        self._has_keys = any(map(_has_key, events))

    def _list_values(self, name: str) -> list[Any]:
        return [record[name] for record in self._records if record.get(name) is not None]

    def may_be_time(self, name: str) -> bool:
        """Whether the field may say when operations ran, while the file does not say so otherwise."""
        if has_two_times(self._roles) or (self._has_times and self._has_invocations):
            return False
        values = self._list_values(name)
        if any(isinstance(value, str) and _CLOCK_TEXT.search(value) for value in values):
            return all(isinstance(value, str) and _CLOCK_TEXT.search(value) for value in values)
        if not values or not all(map(_is_numeric, values)):
            return False
        words = split_words(name)
        if not _DURATION_WORDS.isdisjoint(words):
            return self._has_times  # with one time, it would give the other
        return not _TIME_WORDS.isdisjoint(words) or self._runs_like_a_clock(name)

    def _runs_like_a_clock(self, name: str) -> bool:
        """Whether the field grows from each event of a process to its next, and does more than count lines."""
        if any(record.get(name) is None for record, _ in self._sample):
            return False
        by_process = defaultdict(list)
        for record, event in self._sample:
            by_process[repr(event.get("process"))].append(float(record[name]))
        steps = [later - earlier for values in by_process.values() for earlier, later in pairwise(values)]
        line_steps = {float(later[name]) - float(earlier[name]) for (earlier, _), (later, _) in pairwise(self._sample)}
        # A number that two events of one operation share stands still at every second step.
        mostly_grows = 2 * steps.count(0) < len(steps) and min(steps) >= 0
        return mostly_grows and set(steps) != {1} and line_steps != {1}

    def may_be_key(self, name: str) -> bool:
        """Whether the field may tell objects apart that would otherwise be taken for one."""
        if len(set(map(repr, self._list_values(name)))) < 2:
            return False
        if self._has_keys:
            return _is_place(name)
        return _is_named_like_a_key(name) or self._repeats_like_a_key(name)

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

    def may_be_answer(self, name: str) -> bool:
        """Whether the field may say what an operation asked for, or how it ended."""
        if all(value == "" for value in self._list_values(name)):
            return False
        words = split_words(name)
        if has_two_times(self._roles):
            if words[:1] in (["input"], ["output"]):  # Porcupine gives these to the model
                return True
            is_measure = "timeout" in words and not isinstance(self._list_values(name)[0], bool)
            return not _OUTCOME_WORDS.isdisjoint(words) and not is_measure
        if _simplify(name) not in ("result", "output"):
            return False
        answered_reads = [event for record, event in self._sample if record.get(name) is not None and _is_read(event)]
        return bool(answered_reads) and all(event.get("value") is None for event in answered_reads)

    def suggest_times(self, names: Sequence[str]) -> dict[str, str]:
        """Suggest the roles of fields that look like times."""
        if self._has_invocations:
            are_alternatives = all(sum(name in record for name in names) <= 1 for record, _ in self._sample)
            return dict.fromkeys(names if are_alternatives else names[:1], "time")
        moments = [name for name in names if _DURATION_WORDS.isdisjoint(split_words(name))]
        if self._has_times and len(moments) == 1:
            moments += [name for name, role in self._roles.items() if role == "time"]
        if len(moments) != 2:
            return dict.fromkeys(moments[:1], "time")
        first, second = moments
        answered = [record for record in self._records if record.get(first) is not None and record.get(second)]
        if any(_to_comparable(record[first]) > _to_comparable(record[second]) for record in answered):
            first, second = second, first
        return {first: "start", second: "end"}

    def suggest_answer(self, name: str) -> str:
        """Suggest the role of a field that looks like a part of the answer."""
        words = split_words(name)
        if words[:1] == ["input"]:
            return IGNORE
        if all(isinstance(value, bool) for value in self._list_values(name)):
            return "unknown" if {"timeout", "timed", "unknown"} & set(words) else IGNORE
        if {"status", "state", "outcome"} & set(words):
            return "type"
        return IGNORE if "output" in self._roles.values() else "output"


def _is_numeric(value: Any) -> bool:
    if isinstance(value, str):
        return _NUMBER_TEXT.fullmatch(value) is not None
    return type(value) in (int, float) and abs(value) < 1 << 64


def _to_comparable(time: Any) -> tuple[float, str]:
    return (float(time), "") if _is_numeric(time) else (0.0, str(time))


def _is_read(event: Record) -> bool:
    return event.get("type") == "ok" and str(event.get("f")) in ASKS


def _has_key(event: Record) -> bool:
    value = event.get("value")
    return event.get("key") is not None or has_steps(value) or shows_keys(str(event.get("f")), "invoke", value)


def _is_place(name: str) -> bool:
    return _simplify(name.rpartition(".")[2]).removesuffix("id").removesuffix("name") in _PLACE_NAMES


def _is_named_like_a_key(name: str) -> bool:
    return _is_place(name) or not _KEY_WORDS.isdisjoint(split_words(name))


# ── the short way, if there is nothing to translate ──────────────────────────────────────────────────────────────────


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
            refuse_doubtful_fields(records, roles)
        except MalformedError:
            return False
        ignored = list_ignored(records, roles)
        needs_translation = any(name != role or role not in OURS for name, role in roles.items())
        # A key that has one value so far may have another in a later block.
        if needs_translation or any(map(_is_named_like_a_key, ignored)):
            return False
        self._seen.update(*objects)
        self._ignored |= ignored
        return True
