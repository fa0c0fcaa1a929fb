"""Finds values that transactions appended to lists, and that disappeared.

A list only grows. So a value whose append was acknowledged has to be in every list that is read later:

    T1 appends 1 to k43 → ok, then T2 reads k43 = [2]

The value is lost if no later read shows it, and there were at least READS_MIN. Fewer may all have been
served by a node that lagged behind: then the value was missed, and may or may not be lost.

This holds for strict serializability only: weaker levels may serve an old list.

Limitations: at most ROWS_MAX transactions with ELEMENTS_MAX elements in their reads.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.symptoms import ROWS_MAX, read_call
from splitbrain.history import History, Operations
from splitbrain.history.operations import Interner
from splitbrain.verdicts.hierarchy import STRICT
from splitbrain.verdicts.verdict import AnomalyKind, Symptom, SymptomCase, Verdict

ELEMENTS_MAX: Final = 5_000_000
READS_MIN: Final = 3

LOST_APPEND: Final = AnomalyKind(
    name="lost-append",
    headline="Lost appends",
    single="Lost append",
    one="appended value was lost",
    many="appended values were lost",
    severity=97,
    cause="missing at the end",
    witness="lost change",
)
MISSED_APPEND: Final = AnomalyKind(
    name="missed-append",
    headline="Stale reads: appends were missed",
    single="Stale read: an append was missed",
    one="appended value was missed by a later read",
    many="appended values were missed by a later read",
    severity=96,
    cause="stale read",
)


class _ListAppend(NamedTuple):
    """An acknowledged append. `token` is the hashable form of its value."""

    token: Any
    value: Any
    call: Call


@dataclass
class _ListHistory:
    """The acknowledged reads and appends of one list.

    Attributes:
        reads: The transactions that read it, in the order of their invocations.
        last_seen: For the token of each element, the invocation index of the last read that showed it.
    """

    key: Any
    reads: list[Call] = field(default_factory=list)
    appends: list[_ListAppend] = field(default_factory=list)
    last_seen: dict[Any, int] = field(default_factory=dict)


def find_missing_appends(history: History, _verdict: Verdict) -> list[Symptom]:
    """Find the appends that all later reads lack. There are none if the history has no lists, or is too long."""
    operations = history.operations
    if history.header.level not in ("", STRICT.name) or "txn" not in operations.fs or len(operations) > ROWS_MAX:
        return []
    lists = _collect_lists(operations)
    if lists is None:
        return []
    lost = []
    missed = []
    for list_history in lists:
        for append in list_history.appends:
            reads = _find_reads_without(list_history, append)
            if len(reads) >= READS_MIN:
                lost.append(_make_case(list_history.key, append, reads))
            elif reads:
                missed.append(_make_case(list_history.key, append, reads))

    total = sum(len(list_history.appends) for list_history in lists)
    symptoms = []
    if lost:
        symptoms.append(_make_symptom(LOST_APPEND, lost, total, state="gone"))
    if missed:
        # A client that missed its own append ranks above another client's miss, but below a loss.
        yields_to = "" if lost else "missed-own-write"
        symptoms.append(_make_symptom(MISSED_APPEND, missed, total, state="missing", yields_to=yields_to))
    return symptoms


def _collect_lists(operations: Operations) -> list[_ListHistory] | None:
    """Sort the micro-ops of all transactions by list; None if one is not on a list, or the reads are too long."""
    lists: dict[Any, _ListHistory] = {}
    element_count = 0
    for row in range(len(operations)):
        check_deadline()
        call = read_call(operations, row)
        if call.f != "txn" or not call.ok or not isinstance(call.result, list):
            continue
        for micro_op in call.result:
            if not isinstance(micro_op, list) or len(micro_op) != 3 or micro_op[0] not in ("r", "append"):
                return None
            f, key, value = micro_op
            list_history = lists.setdefault(Interner.token(key), _ListHistory(key))
            if f == "append":
                list_history.appends.append(_ListAppend(Interner.token(value), value, call))
            elif isinstance(value, list | None):
                elements = frozenset(map(Interner.token, value or ()))
                element_count += len(elements)
                list_history.reads.append(call)
                list_history.last_seen |= dict.fromkeys(elements, call.invoke)
        if element_count > ELEMENTS_MAX:
            return None
    return list(lists.values())


def _find_reads_without(list_history: _ListHistory, append: _ListAppend) -> list[Call]:
    """Return the reads that began after an append was acknowledged, and after the last read that showed its value."""
    first = bisect_right(list_history.reads, append.call.response, key=lambda read: read.invoke)
    last_seen = list_history.last_seen.get(append.token, -1)
    return [read for read in list_history.reads[first:] if read.invoke > last_seen]


def _make_case(key: Any, append: _ListAppend, reads: list[Call]) -> SymptomCase:
    """Pair an append with the first read that lacks it. A read of the same client is preferred."""
    writer = append.call
    reader = next((read for read in reads if read.process == writer.process), reads[0])
    return SymptomCase(decisive_op=reader.invoke, earlier=writer.invoke, key=key, value=append.value)


def _make_symptom(kind: AnomalyKind, cases: list[SymptomCase], total: int, state: str, yields_to: str = "") -> Symptom:
    return Symptom(
        kind=kind,
        cases=tuple(cases),
        guarantee=STRICT.name,
        out_of=total,
        yields_to=yields_to,
        shows_missing_value=True,
        summary=(
            "$earlier_client's append of $value to $name was acknowledged. "
            f"$delay $client read the list, and $value was {state}."
        ),
        ending=f". $value is {state}.",
    )
