"""Collects the client-visible symptoms of a checker's violation. See `Symptom`.

The searches run only after a violation, on at most ROWS_MAX operations.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, Protocol, runtime_checkable

from msgspec.structs import replace

from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.other_keys import find_other_keys_values
from splitbrain.checkers.core.protocol import VERIFICATION_HARD_LIMIT, Budget, Checker
from splitbrain.checkers.core.recheck import CheckerWrapper
from splitbrain.history import History, Operations
from splitbrain.verdicts.verdict import Symptom, Verdict

ROWS_MAX: Final = 200_000


@runtime_checkable
class FindsSymptoms(Protocol):
    """A checker that can describe some of its violations more simply."""

    def find_symptoms(self, history: History, verdict: Verdict, /) -> Sequence[Symptom]:
        """Search a history for the symptoms of an invalid verdict, and return the most informative first."""


def with_symptoms(history: History, verdict: Verdict, checker: Checker | None, budget: Budget) -> Verdict:
    """Add symptoms to an invalid verdict. On a timeout, the verdict is returned unchanged."""
    while isinstance(checker, CheckerWrapper):
        checker = checker.checker
    if verdict.answer != "invalid" or checker is None:
        return verdict
    if history.header.order == "session":
        return verdict  # the searches need an order between the events of different clients
    try:
        with deadline_after(budget.limit_s(VERIFICATION_HARD_LIMIT)):
            symptoms = find_other_keys_values(history, verdict, ROWS_MAX)
            if symptoms:
                summary = symptoms[0].kind.describe_count(len(symptoms[0].cases))
                return replace(verdict, symptoms=tuple(symptoms), summary=f"{summary}.")
            if isinstance(checker, FindsSymptoms):
                return replace(verdict, symptoms=tuple(checker.find_symptoms(history, verdict)))
            return verdict
    except DeadlineExceeded:
        return verdict


def read_calls_by_key(operations: Operations, keys: Iterable[Any]) -> Iterator[list[Call]]:
    """Yield the calls on each of these keys, up to ROWS_MAX calls in all."""
    for rows in operations.find_rows_by_key(keys, ROWS_MAX):
        yield [read_call(operations, row) for row in rows]


def read_call(operations: Operations, row: int) -> Call:
    """Gather one row of the history's columns into a call, without its error."""
    return Call(
        invoke=int(operations.invoke[row]),
        response=int(operations.response[row]),
        status=int(operations.status[row]),
        f=operations.fs[operations.f[row]],
        key=operations.keys[operations.key[row]],
        argument=operations.values[operations.argument[row]],
        result=operations.values[operations.result[row]],
        error="",
        process=operations.names[operations.process[row]],
    )
