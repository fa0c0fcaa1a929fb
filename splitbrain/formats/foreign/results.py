"""Interprets the results of writes, in a file with one record for each operation.

Our models take no result from a put, an append or a delete, and only yes or no from a cas. A recorder may still write
one. It may say that the operation failed, or show the state. So each such result is read as the outcome, mentioned in a
note, or rejected. The user resolves a rejection with a name such as `append:result`: the field `result` of appends
alone.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

from splitbrain.formats import fields
from splitbrain.formats.fields import NOT_FOUND, OUTCOMES, Names, Record, join_words, quote_name
from splitbrain.formats.key_value import USUAL_FUNCTIONS
from splitbrain.formats.validate import MalformedError, quote_value

_CHANGES: Final = ("put", "append", "delete", "cas", "enqueue", "push")
"""The functions that return no value."""
_BLANKS: Final = (None, "", 0)
"""Go's zero values, which stand for an unset part of a result."""
_REGISTER_FUNCTIONS: Final = ("read", "write", "cas")
_MISMATCHES: Final = "Unless --fail-cas says otherwise, a cas that returned false saw another value."
_DROPPED: Final = "Failed CAS operations are ignored; --fail-cas mismatch treats them as failed comparisons."


def find_function(record: Record) -> str:
    """Return the usual name of the function of a record, whose fields are named by their roles."""
    f = str(record.get("f")).lower()
    return USUAL_FUNCTIONS.get(f, f)


def separate_fields(records: Sequence[Record], given: Names) -> None:
    """Give a field the name "put:result" in the records of puts, in place, if `--names` calls it so."""
    if not any(":" in name for name in given.fields):
        return
    present = set().union(*records)
    usual = given._replace(fields={name: role for name, role in given.fields.items() if name in present})
    f_name = fields.find_field(fields.choose_roles(records, usual), "f") or "f"
    for record in records:
        word = fields.to_word(record.get(f_name))
        f = given.functions.get(word, word)
        for name in [name for name in record if f"{f}:{name}" in given.fields]:
            record[f"{f}:{name}"] = record.pop(name)


class ResultReader:
    """Interprets the results in one file. Its records have their fields by role, and their flags as booleans."""

    def __init__(self, records: Sequence[Record], roles: Mapping[str, str]) -> None:
        self._roles = roles
        self._notes: dict[str, None] = {}
        self._mismatch_kinds: set[bool] = set()  # for the failed compare-and-sets, whether they certainly ran
        self._outputs: defaultdict[str, set[str]] = defaultdict(set)  # by function, as JSON, without null
        self._found: defaultdict[str, set[bool | None]] = defaultdict(set)
        self._has_empty_value = False
        self._is_false_a_failure = False
        # The model of registers tells "" from null. That of key-value stores does not.
        self._is_register = all(record.get("f") in _REGISTER_FUNCTIONS for record in records)
        self._is_set = any(record.get("f") in ("add", "contains") for record in records)
        self._has_null_errors = any(record.get("error", "") is None for record in records)
        for record in records:
            f = find_function(record)
            self._found[f].add(record.get("found"))
            if f in _CHANGES and record.get("output") is not None:
                self._outputs[f].add(quote_value(record["output"]))
            if f in ("put", "append", "cas"):
                self._has_empty_value |= record.get("new", record.get("input", record.get("value"))) == ""
            if f in ("put", "append") and not record.get("error"):
                self._is_false_a_failure |= _indicates_failure(record)

    @property
    def has_mismatches(self) -> bool:
        """Whether a cas ran and did not match, and so did every other that failed without an error."""
        return self._mismatch_kinds == {True}

    @property
    def notes(self) -> tuple[str, ...]:
        """See `History.notes`."""
        if not self._mismatch_kinds:
            return tuple(self._notes)
        return (*self._notes, _MISMATCHES if self.has_mismatches else _DROPPED)

    def settle(self, record: Record, outcome: str) -> str:
        """Return the outcome of an operation, given the one that its status, flags and error say.

        Raises:
            MalformedError: The operation has a result that is not understood, or that no model can check.
        """
        f = find_function(record)
        if self._is_set:  # its model checks what a remove returns
            return outcome
        if outcome == "ok" and self._has_null_errors and record.get("error") == "" and record.get("type") is None:
            self._note('An operation with the error "" was treated as indeterminate, since others have null.')
            return "info"
        if outcome == "ok" and f == "get":
            self._review_empty_value(record)
        if outcome == "ok" and f in _CHANGES:
            outcome = self._read_output(record, f)
        if outcome == "ok" and f == "delete":
            self._review_found(record)
        if outcome == "fail" and f == "cas" and _may_be_mismatch(record.get("error")):
            self._mismatch_kinds.add(bool(record.get("error")) or self._has_compared(record))
        if outcome == "info" and f == "delete" and join_words(record.get("error")) in NOT_FOUND:
            self._note("Deletes that reported a missing key were not checked.")
        return outcome

    def _note(self, note: str) -> None:
        self._notes[note] = None

    def _name_field(self, record: Record, role: str) -> str:
        return quote_name(f"{record.get('f')}:{fields.find_field(self._roles, role)}")

    def _read_output(self, record: Record, f: str) -> str:
        output = record.get("output")
        if output is False and f == "cas":
            return "fail"
        if output is True:
            if f == "delete":
                self._note("A delete that returned true succeeded; whether its key existed was not checked.")
            return "ok"
        if output is False and f != "delete":
            return self._doubt(f, output)
        if output is not False and output in _BLANKS:
            return self._read_blank(record, f, output)
        if f != "append" and _is_echo(record):  # an append may return the whole value
            return "ok"
        outcome = OUTCOMES.get(join_words(output)) if isinstance(output, str) else None
        if outcome is None:
            raise self._reject_output(record)
        return self._doubt(f, output) if outcome == "info" else outcome

    def _read_blank(self, record: Record, f: str, output: Any) -> str:
        """A blank result means nothing if the function never has another. Otherwise the response may be missing."""
        if output == 0 and f == "cas" and record.get("ok") is None:
            raise self._reject_output(record)
        is_confirmed = record.get("type") is not None or record.get("ok") is True
        if is_confirmed or self._outputs[f] <= {quote_value(output)}:
            return "ok"
        return self._doubt(f, output)

    def _doubt(self, f: str, output: Any) -> str:
        self._note(f"Each {f} that returned {quote_value(output)} was treated as indeterminate.")
        return "info"

    def _reject_output(self, record: Record) -> MalformedError:
        name = self._name_field(record, "output")
        return MalformedError(
            f"the result {quote_value(record['output'])} of this {record['f']} is not recognized, and could affect the"
            f" verdict. Add --names ignore={name} to ignore such results, if they all mean success; or"
            f" ok={name} if they are booleans; or error={name} if they are errors"
        )

    def _review_found(self, record: Record) -> None:
        is_never_set = False in self._found["put"] and True not in self._found["delete"]
        if record.get("found") is not None and not is_never_set:
            raise MalformedError(
                "this delete says whether it found its key, which no model here checks."
                f" Add --names ignore={self._name_field(record, 'found')} to check without that"
            )

    def _review_empty_value(self, record: Record) -> None:
        if self._is_register or record.get("found") is None:
            return
        if self._has_empty_value:
            self._note("An empty string is treated as a missing key, so the `found` flag of gets was ignored.")
        elif record["found"] and record.get("output", record.get("value")) in ("", None):
            raise MalformedError(
                "this get found its key with an empty value, which nobody wrote. Here that is the same as finding"
                f" nothing. Add --names ignore={self._name_field(record, 'found')} to check by the values alone"
            )

    def _has_compared(self, record: Record) -> bool:
        """Whether a failed cas certainly ran. A bare `ok` that is false may also mean that it was rejected."""
        status = join_words(record.get("type"))
        if "mismatch" in (status, join_words(record.get("output"))):
            return True
        if record.get("type") is not None:
            return OUTCOMES.get(status) == "ok" and _indicates_failure(record)
        # Porcupine gives the whole Output to the model.
        is_response = fields.split_words(fields.find_field(self._roles, "ok") or "")[:1] == ["output"]
        return not self._is_false_a_failure and (
            record.get("output") is False or (is_response and _indicates_failure(record))
        )


def _may_be_mismatch(error: Any) -> bool:
    """See `Header.is_mismatch`."""
    return str(error).startswith("mismatch") or (not error and error != {})


def _indicates_failure(record: Record) -> bool:
    return record.get("ok") is False or record.get("output") is False


def _is_echo(record: Record) -> bool:
    """Whether the result only repeats the request."""
    requests = [record.get("input"), record.get("value"), [record.get("old"), record.get("new")]]
    return record["output"] in requests
