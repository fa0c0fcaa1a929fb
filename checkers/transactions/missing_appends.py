"""Finds values that transactions appended to lists, and that disappeared.

A list only grows. So a value whose append was acknowledged has to be in every list that is read later:

    T1 appends 1 to k43 → ok, then T2 reads k43 = [2]

The value is lost if no later read shows it, and there were at least READS_MIN. Fewer may all have been
served by a node that lagged behind: then the value was missed, and may or may not be lost.

This holds for strict serializability only: weaker levels may serve an old list.

Such a value is also missing from the last read of its list. So the other reads of most lists are never looked at.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Final

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.transactions.column_reader import find_table
from splitbrain.checkers.transactions.table import APPEND, NO_LIST, NULL, READ, WRITE, Ints, TransactionTable
from splitbrain.history import History
from splitbrain.history.operations import OK
from splitbrain.verdicts.hierarchy import STRICT
from splitbrain.verdicts.verdict import AnomalyKind, Symptom, SymptomCase, Verdict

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


def find_missing_appends(history: History, _verdict: Verdict) -> list[Symptom]:
    """Find the appends that all later reads lack. There are none unless the history has only lists."""
    if history.header.level not in ("", STRICT.name) or "txn" not in history.operations.fs:
        return []
    table = find_table(history)
    is_acknowledged = table.status[table.micro_op_txn] == OK
    if table.scans or (is_acknowledged & (table.micro_op_f == WRITE)).any():
        return []
    appends = np.flatnonzero(is_acknowledged & (table.micro_op_f == APPEND))
    reads = np.flatnonzero((table.micro_op_f == READ) & (table.micro_op_len != NO_LIST))
    lost: list[SymptomCase] = []
    missed: list[SymptomCase] = []
    for appends_of_key, reads_of_key in zip(_split_by_key(table, appends), _split_by_key(table, reads), strict=True):
        check_deadline()
        if len(reads_of_key) and (suspects := _select_missing(table, appends_of_key, reads_of_key[-1])):
            for case, read_count in _list_cases(table, suspects, reads_of_key):
                (lost if read_count >= READS_MIN else missed).append(case)

    total = len(appends)
    symptoms = []
    if lost:
        symptoms.append(_make_symptom(LOST_APPEND, lost, total, state="gone"))
    if missed:
        # A client that missed its own append ranks above another client's miss, but below a loss.
        yields_to = "" if lost else "missed-own-write"
        symptoms.append(_make_symptom(MISSED_APPEND, missed, total, state="missing", yields_to=yields_to))
    return symptoms


def _split_by_key(table: TransactionTable, micro_ops: Ints) -> list[Ints]:
    keys = table.micro_op_key[micro_ops]
    ends = np.cumsum(np.bincount(keys, minlength=len(table.keys)))
    return np.split(micro_ops[np.argsort(keys, kind="stable")], ends[:-1])


def _select_missing(table: TransactionTable, appends: Ints, read: int) -> list[int]:
    """Select the appends that were acknowledged before a read began, and that it lacks."""
    earlier = appends[table.response[table.micro_op_txn[appends]] < table.invoke[table.micro_op_txn[read]]]
    seen = set(table.codes_at(read))
    values = table.micro_op_value[earlier].tolist()
    if NULL in values:  # as an element, null has another code
        values = [table.encode(table.decode(value), in_list=True) for value in values]
    return [append for append, value in zip(earlier.tolist(), values, strict=True) if value not in seen]


def _list_cases(table: TransactionTable, appends: list[int], reads: Ints) -> Iterator[tuple[SymptomCase, int]]:
    """Yield a case for each append that the last reads of its list lack, with the number of those reads."""
    invokes = table.invoke[table.micro_op_txn[reads]].tolist()
    processes = table.process[table.micro_op_txn[reads]]
    last_seen: dict[int, int] = {}  # by the code of each element, the invocation of the last read that showed it
    for read, invoke in zip(reads.tolist(), invokes, strict=True):
        check_deadline()
        last_seen |= dict.fromkeys(table.codes_at(read), invoke)
    for append in appends:
        check_deadline()
        writer = table.micro_op_txn[append]
        value = table.decode(table.micro_op_value[append])
        seen = last_seen.get(table.encode(value, in_list=True), -1)
        first = bisect_right(invokes, max(int(table.response[writer]), seen))
        if first < len(invokes):
            # The writer's own first read, if it has one.
            reader = first + int(np.argmax(processes[first:] == table.process[writer]))
            key = table.keys[table.micro_op_key[append]]
            case = SymptomCase(decisive_op=invokes[reader], earlier=int(table.invoke[writer]), key=key, value=value)
            yield case, len(invokes) - first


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
