"""Suggests a value of `--names` for a file that is rejected for its fields.

Users paste the suggestion, so a wrong guess becomes a wrong verdict. A role is suggested only if one field
alone fits it, and a name counts for more than the pattern of the values. Anything unresolved becomes a question, with
the unmapped fields. Ignoring a field is never suggested.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from splitbrain.formats import fields
from splitbrain.formats.fields import NOT_FOUND, OUTCOMES, Names, Record, join_words, quote_name
from splitbrain.formats.key_value import USUAL_FUNCTIONS
from splitbrain.formats.validate import ASKS, MODELS
from splitbrain.history.op import NEMESIS

NAME_OUTCOMES: Final = "map each value in --names, with ok=VALUE, fail=VALUE or unknown=VALUE"
_FUNCTIONS: Final = frozenset(USUAL_FUNCTIONS).union(*MODELS.values())
_STATUSES: Final = frozenset({"invoke", *OUTCOMES, *NOT_FOUND})
_LIKELY_NAMES: Final = {
    "f": ("cmd", "command", "action", "method", "verb"),
    "process": ("conn", "connid", "connection", "connectionid", "goroutine"),
    "value": ("v", "val", "data", "payload"),
    "ok": ("ack", "acked", "acknowledged", "succeeded", "successful", "committed", "swapped"),
    "unknown": ("timeout", "timedout", "istimeout"),
}
"""Names that suggest a role, but are not usual enough to get it automatically."""
_LISTED_MAX: Final = 8
_ASKED_MAX: Final = 3


class Advice(NamedTuple):
    """Advice for a rejected file.

    Attributes:
        doubts: The fields for which it is rejected.
        meanings: The role of each field whose name or values support one.
        questions: The questions that remain for the user, as phrases.
        free: The fields that still have no role.
    """

    doubts: Sequence[str]
    meanings: Mapping[str, str]
    questions: Sequence[str]
    free: Sequence[str]

    def describe(self) -> str:
        """Write the rejection. It has an option to paste only if nothing is unresolved."""
        problem = f"unrecognized fields could affect the verdict ({_list_words(self.doubts)})"
        pairs = ",".join(f"{role}={quote_name(name)}" for name, role in self.meanings.items())
        if not self.questions:
            return f"{problem}; add --names {pairs} if that is what the file means"
        sentences = [problem]
        if pairs:
            sentences.append(f"Suggested for --names: {pairs}")
        sentences.append(f"Unresolved: {'; '.join(self.questions)}")
        if self.free:
            sentences.append(f"Unmapped fields: {_list_words(self.free)}")
        return ". ".join([*sentences, "docs/reference/other-formats.md explains how to map them with --names"])


def advise(records: Sequence[Record], given: Names) -> Advice:
    """Build the advice for records that have doubtful fields."""
    draft = _Draft(records, given)
    draft.suggest_function()
    draft.suggest_by_name("process")
    if not draft.has("input", "output"):
        draft.suggest_by_name("value")
    draft.suggest_type()
    draft.suggest_times()
    draft.suggest_flags()
    draft.suggest_error()
    draft.suggest_output()
    draft.suggest_key()

    doubts = fields.find_ambiguous_fields(records, fields.choose_roles(records, given))
    return Advice(
        doubts=[name for names in doubts for name in names],
        meanings=draft.meanings,
        questions=draft.list_questions(),
        free=draft.list_free(),
    )


class _Draft:
    """The roles of a file's fields, with the suggestions so far. Each may resolve or create ambiguities."""

    def __init__(self, records: Sequence[Record], given: Names) -> None:
        self._all_records = records
        self._records = [record for record in records if record.get("process") != NEMESIS]
        self._values = fields.collect_values(self._records)
        self._given = given
        self._roles = fields.choose_roles(records, given)
        self.meanings: dict[str, str] = {}

    def has(self, *roles: str) -> bool:
        """Whether a field has any of these roles."""
        return any(role in self._roles.values() for role in roles)

    def list_free(self) -> list[str]:
        """List the fields that have no role."""
        return sorted(fields.list_ignored(self._records, self._roles) - self._roles.keys())

    def _add(self, meanings: dict[str, str]) -> None:
        self.meanings |= meanings
        names = self._given._replace(fields={**self._given.fields, **self.meanings})
        self._roles = fields.choose_roles(self._all_records, names)

    def _suggest(self, role: str, candidates: Sequence[str]) -> None:
        if len(candidates) == 1 and not self.has(role):
            self._add({candidates[0]: role})

    def _list_values(self, name: str | None) -> list[Any]:
        return [] if name is None else self._values.get(name, [])

    def _collect_words(self, name: str | None) -> set[str]:
        return set(map(fields.to_word, self._list_values(name)))

    def _find_by_values(self, fits: Callable[[str], bool]) -> list[str]:
        return [name for name in self.list_free() if (words := self._collect_words(name)) and all(map(fits, words))]

    def _find_by_name(self, role: str) -> list[str]:
        return [name for name in self.list_free() if join_words(name) in _LIKELY_NAMES[role]]

    def _has_invocations(self) -> bool:
        return "invoke" in self._collect_words(fields.find_field(self._roles, "type"))

    def _is_read(self, record: Record) -> bool:
        word = fields.to_word(fields.apply_roles(record, self._roles).get("f"))
        return self._given.functions.get(word, word).lower() in ASKS

    def _is_function(self, word: str) -> bool:
        return word in self._given.functions or word.lower() in _FUNCTIONS

    def suggest_by_name(self, role: str) -> None:
        """Suggest the field that has a likely name for the role."""
        self._suggest(role, self._find_by_name(role))

    def suggest_function(self) -> None:
        """Suggest the field whose values are names of operations, and not only of reads."""
        names = self._find_by_values(self._is_function)
        only_reads = self._find_by_values(lambda word: word.lower() in ASKS)
        self._suggest("f", [name for name in names if name not in only_reads])
        self.suggest_by_name("f")

    def suggest_type(self) -> None:
        """Suggest the field whose values are all usual words for a type."""
        names = self._find_by_values(lambda word: join_words(word) in _STATUSES)
        self._suggest("type", [name for name in names if not _is_named_like_an_error(name)])

    def suggest_times(self) -> None:
        """Suggest the time of events, or the two times of operations."""
        times = fields.find_ambiguous_fields(self._records, self._roles).times
        time_fields = _prefer(
            [name for name in times if not fields.is_named_like_a_duration(name)], self._is_plain_time
        )
        if self._has_invocations():
            names = set(time_fields)
            are_alternatives = all(len(names.intersection(record)) <= 1 for record in self._records)
            if are_alternatives:
                self._add(dict.fromkeys(time_fields, "time"))
            return
        time_fields += [name for name, role in self._roles.items() if role == "time"]
        # That a number grows does not make it the start or the end of anything.
        if len(time_fields) == 2 and all(map(self._is_plain_time, time_fields)):
            orders = [
                (start, end) for start, end in (time_fields, time_fields[::-1]) if self._never_follows(start, end)
            ]
            if orders:
                self._add(dict(zip(orders[0], ("start", "end"), strict=True)))

    def _is_plain_time(self, name: str) -> bool:
        return fields.is_named_like_a_time(name) or all(":" in word for word in self._collect_words(name))

    def _never_follows(self, start: str, end: str) -> bool:
        if len(self._list_values(start)) < len(self._records):
            return False
        answered = [record for record in self._records if record.get(end)]
        return all(fields.to_comparable(record[start]) <= fields.to_comparable(record[end]) for record in answered)

    def suggest_flags(self) -> None:
        """Suggest the fields that say whether a write succeeded or timed out."""
        if not fields.has_two_times(self._roles):
            return
        for role in ("ok", "unknown"):
            self._suggest(role, list(filter(self._is_flag, self._find_by_name(role))))

    def _is_flag(self, name: str) -> bool:
        """Whether the field is true or false in every write of the kinds that have it."""
        f = fields.find_field(self._roles, "f") or "f"
        kinds = {repr(record.get(f)) for record in self._records if name in record}
        writes = [record for record in self._records if repr(record.get(f)) in kinds and not self._is_read(record)]
        return bool(writes) and all(type(write.get(name)) is bool for write in writes)

    def suggest_error(self) -> None:
        """Suggest the field that is named like an error, and has texts."""
        if fields.has_two_times(self._roles):
            named = filter(_is_named_like_an_error, self.list_free())
            texts = [name for name in named if {type(value) for value in self._list_values(name)} == {str}]
            self._suggest("error", texts)

    def suggest_output(self) -> None:
        """Suggest the field that only reads have, if they have no other result."""
        events = [fields.apply_roles(record, self._roles) for record in self._records if self._is_read(record)]
        if any(event.get("value") is not None for event in events):
            return
        others = [record for record in self._records if not self._is_read(record)]
        answers = fields.find_ambiguous_fields(self._records, self._roles).answers
        results = [name for name in answers if join_words(name) in ("result", "output", "response", "res", "reply")]
        if fields.has_two_times(self._roles):  # there, the result of a write may say that it failed
            results = [name for name in results if all(record.get(name) is None for record in others)]
        self._suggest("output", results)

    def suggest_key(self) -> None:
        """Suggest the key. Values that recur may be anything, so they count only if no other role is missing."""
        keys = _prefer(fields.find_ambiguous_fields(self._records, self._roles).keys, fields.is_named_like_a_key)
        if all(map(fields.is_named_like_a_key, keys)) or not self._list_missing():
            self._suggest("key", keys)

    def _list_missing(self) -> list[str]:
        missing = []
        if not self.has("f"):
            missing.append("which field names the operation (f=FIELD)")
        if not self.has("value", "input", "output"):
            missing.append("which field is the value (value=FIELD)")
        if self._has_invocations() and not self.has("process"):
            missing.append("which field is the client (process=FIELD)")
        return missing

    def list_questions(self) -> list[str]:
        """List what the suggestions leave open."""
        doubts = fields.find_ambiguous_fields(self._records, self._roles)
        questions = []
        if not self._has_invocations() and not fields.has_two_times(self._roles):
            questions.append(self._ask_for_order())
        elif doubts.times:
            questions.append(f"whether {_list_words(doubts.times)} is the time (time=FIELD, or ignore=FIELD if not)")
        if "f" in self.meanings.values():
            words = self._collect_words(fields.find_field(self._roles, "f"))
            if unknown := [word for word in words if not self._is_function(word)]:
                questions.append(f"what the operations {_list_words(unknown)} are (such as get=NAME,put=NAME)")
        if doubts.keys:
            questions.append(
                f"whether {_list_words(doubts.keys)} is the key (key=FIELD, or ignore=FIELD if not;"
                " a key of several fields must be joined in the file)"
            )
        questions += map(self._ask_for_outcome, doubts.answers[:_ASKED_MAX])
        if questions or not self.has("f"):
            return self._list_missing() + questions
        return []

    def _ask_for_order(self) -> str:
        if any(map(fields.is_named_like_a_duration, self.list_free())):
            return f"when operations ended: {fields.ADD_ENDS}"
        return (
            "when operations began and ended (start=FIELD,end=FIELD if a line is a whole operation;"
            " type=FIELD,invoke=VALUE,ok=VALUE if it is a request or a response)"
        )

    def _ask_for_outcome(self, name: str) -> str:
        quoted = quote_name(name)
        values = _list_words(self._collect_words(name))
        if fields.is_named_like_an_outcome(name) and self.has("type"):
            return f"whether {quoted} ({values}) adds to the type (error=FIELD, output=FIELD, or ignore=FIELD if not)"
        if fields.split_words(name)[:1] == ["input"]:
            return f"what {quoted} is (key=FIELD, input=FIELD, old=FIELD, new=FIELD, or ignore=FIELD if nothing)"
        return (
            f"what {quoted} ({values}) says (if it is the outcome, type={quoted} and for each value ok=VALUE,"
            " fail=VALUE or unknown=VALUE; else output=FIELD, error=FIELD or ignore=FIELD)"
        )


def _is_named_like_an_error(name: str) -> bool:
    return not {"error", "err"}.isdisjoint(fields.split_words(name))


def _prefer(names: Sequence[str], is_better: Callable[[str], bool]) -> list[str]:
    return list(filter(is_better, names)) or list(names)


def _list_words(words: Iterable[str]) -> str:
    ordered = sorted(words)
    return ", ".join(map(quote_name, ordered[:_LISTED_MAX])) + (", …" if len(ordered) > _LISTED_MAX else "")
