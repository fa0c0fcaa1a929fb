"""Adds the supporting operations that a counterexample needs.

the example has                              it gets
T1 appends 1 to x, T2 appends 2 to x         the read that shows their order: p3 reads x: [2, 1]
T1 writes 2 to x, T2 reads x: 1              the write of 1, which came first
a get that nothing explains                  the last change of its key that had finished, and a read that settles
                                             whether another change came after it
a read of an older value, or a cas from it   the write or the cas that left this value
a read of what a failed change wrote         that change, with its error
a list that has an element twice             the append of that element
a change without a response                   the read that shows that it happened
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import numpy as np

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.history import Operations
from splitbrain.history.functions import WRITES
from splitbrain.history.operations import FAIL, OK
from splitbrain.reports.counterexample.calls import ClientCall, normalize_micro_ops, read_call
from splitbrain.reports.counterexample.examples import (
    CALLS_MAX,
    ROWS_MAX,
    AnomalyExample,
    read_calls_by_key,
    sort_calls,
    written_value,
)
from splitbrain.reports.rows import find_forcing_readers, find_rows, list_dependencies


def add_supporting_operations(operations: Operations, example: AnomalyExample) -> AnomalyExample:
    """Return the example with as many supporting operations as fit."""
    calls = {call.index: call for call in example.calls}
    if (append := _find_repeated_append(operations, example)) is not None:
        return replace(example, calls=sort_calls({**calls, append.index: append}.values()))
    for find in (_find_reads_of_indeterminate, _find_reads_of_order, _find_older_writes, _find_origin_of_state):
        for call in find(operations, example):
            if len(calls) < CALLS_MAX:
                calls.setdefault(call.index, call)
    example = replace(example, calls=sort_calls(calls.values()))
    sources = {call.index: call for call in _find_sources(operations, example) if call.index not in calls}
    return replace(example, sources=tuple(sources.values())[: CALLS_MAX + 1 - len(calls)])


def _find_repeated_append(operations: Operations, example: AnomalyExample) -> ClientCall | None:
    """Return the transaction that appended a list's duplicate element, if the example shows one."""
    anomaly = example.anomaly
    if anomaly is None or anomaly.certificate.get("found") != "duplicate-elements":
        return None
    element = anomaly.certificate.get("element")
    for row in with_deadline_checks(range(min(len(operations), ROWS_MAX))):
        call = read_call(operations, row)
        if element in _list_appends(call, anomaly.key):
            return call
    return None


def _find_sources(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    """Yield the changes that wrote the values that the example's reads and swaps found, the most important first.

    The only source of the decisive read always matters. Any other does if it overlaps a change of the example.
    """
    changes = [call for call in example.calls if not call.is_read]
    for read in sorted(example.calls, key=lambda call: call is not example.decisive):
        if read.observed is None:
            continue
        rows = np.flatnonzero((operations.key == operations.key[read.row]) & (operations.invoke < read.response))
        if len(rows) > ROWS_MAX:
            continue
        writes = _list_writes_of(read.observed, operations, rows.tolist())
        sources = [call for call in writes if call.status != "fail"]
        is_decisive = read is example.decisive
        if is_decisive and not any(call.status == "fail" for call in changes):
            failed = (read_call(operations, row) for row in rows[operations.status[rows] == FAIL].tolist())
            doubtful = [call for call in failed if call.is_doubtful_failure and _may_show(read, call)]
            if doubtful and doubtful[0].f in ("add", "increment") and isinstance(read.result, int):
                excess = read.result - _sum_adds_before(read, operations, rows.tolist())
                doubtful = [call for call in doubtful if min(0, excess) <= _get_amount(call) <= max(0, excess)]
            yield from doubtful[-1:] or ([] if sources else writes[-1:])
        if is_decisive and len(sources) == 1:
            changes += sources
            yield from sources
        elif not any(call in changes for call in sources):
            yield from [call for call in sources if any(map(call.overlaps, changes))][-1:]


def _sum_adds_before(read: ClientCall, operations: Operations, rows: list[int]) -> float:
    calls = (read_call(operations, row) for row in rows if operations.status[row] == OK)
    return sum(_get_amount(call) for call in calls if call.response < read.index)


def _get_amount(call: ClientCall) -> float:
    return call.argument if not call.is_read and isinstance(call.argument, int | float) else 0


def _list_writes_of(value: Any, operations: Operations, rows: list[int]) -> list[ClientCall]:
    arguments = [operations.values[code] for code in operations.argument[rows].tolist()]
    calls = [
        read_call(operations, row)
        for row, argument in zip(rows, arguments, strict=True)
        if argument == value or (isinstance(argument, list | tuple) and value in argument)
    ]
    return [call for call in calls if call.f in ("write", "put", "cas") and written_value(call) == value]


def _may_show(read: ClientCall, change: ClientCall) -> bool:
    """Whether the result of a read may include a change to a register, a collection, a string or a counter."""
    if change.f not in ("append", "add", "increment"):
        return not change.is_read and written_value(change) == read.result
    if isinstance(read.result, str):
        return str(change.argument) in read.result
    return not isinstance(read.result, list | tuple) or change.argument in read.result


def _find_reads_of_indeterminate(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    """For each indeterminate cas, yield the first read that shows its value, unless the example has one."""
    shown_values = [call.result for call in example.calls if call.f == "read"]
    for change in example.calls:
        value = written_value(change)
        if change.f != "cas" or not change.is_indeterminate or value in shown_values:
            continue
        for calls in read_calls_by_key(operations, [change.key]):
            reads = [call for call in calls if call.f == "read" and call.status == "ok" and call.result == value]
            yield from reads[:1]


def _find_origin_of_state(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    """Yield the operations that fixed the state before the example, which a search for an order takes as given.

    That is the last finished change. If concurrent or indeterminate changes may have followed it, the last read tells
    which of them did.
    """
    anomaly = example.anomaly
    if anomaly is None or anomaly.rule != "no-order":
        return
    start = min(call.index for call in example.calls)
    for calls in read_calls_by_key(operations, [anomaly.key]):
        changes = [call for call in calls if call.f in WRITES and call.status != "fail" and call.index < start]
        last = [change for change in changes if change.response < start][-1:]
        if len(example.calls) == 1:
            yield from last
        since = last[0].index if last else -1
        candidates = [change for change in changes if change.response > since]
        reads = [call for call in calls if call.is_read and call.status == "ok" and since < call.response < start]
        if reads and candidates != last and anomaly.before:
            yield reads[-1]
            yield from [change for change in candidates if _may_show(reads[-1], change)][-1:]


def _find_reads_of_order(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    """Yield the reads that put two writers of a cycle, or two appends of one transaction, into their order."""
    anomaly = example.anomaly
    if anomaly is None or not anomaly.rule.startswith("txn-"):
        return
    for row in find_rows(operations, find_forcing_readers(anomaly).values()):
        yield read_call(operations, row)
    calls = {call.index: call for call in example.calls}
    for source, target, kind, key in list_dependencies(anomaly):
        if kind == "ww" and source in calls and target in calls:
            earlier = _list_appends(calls[source], key)
            later = _list_appends(calls[target], key)
            yield from _find_read_of_order(operations, key, earlier, later)
    if anomaly.certificate.get("found") == "write-order":  # a read shows one transaction's appends in the wrong order
        appends = _list_appends(example.decisive, anomaly.key)
        yield from _find_read_of_order(operations, anomaly.key, earlier=appends[1:], later=appends[:-1])


def _find_older_writes(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    """Yield the writes that a proof orders before its cycle's writes. A read that missed a cycle's write saw one."""
    anomaly = example.anomaly
    if anomaly is None or anomaly.rule != "txn-proof":
        return
    older_writes = []
    for decision in anomaly.certificate.get("proof", {}).get("decisions", ()):
        if decision["then"] in anomaly.ops and decision["key"] in example.keys:
            older_writes.append(decision["first"])
    for row in find_rows(operations, older_writes):
        yield read_call(operations, row)


def _list_appends(call: ClientCall, key: Any) -> list[Any]:
    return [value for f, step_key, value in normalize_micro_ops(call.argument) if f == "append" and step_key == key]


def _find_read_of_order(operations: Operations, key: Any, earlier: list[Any], later: list[Any]) -> list[ClientCall]:
    """Return at most one read of a list that has one of the `earlier` elements before one of the `later` ones.

    If there is none, a read that contains an earlier element but not a later one is enough.
    """
    if not earlier or not later:
        return []
    fallback: list[ClientCall] = []
    for row in with_deadline_checks(range(min(len(operations), ROWS_MAX))):
        if operations.status[row] != OK:
            continue
        for f, step_key, elements in normalize_micro_ops(operations.values[operations.result[row]]):
            if f != "r" or step_key != key or not isinstance(elements, list):
                continue
            place = next((place for place, element in enumerate(elements) if element in earlier), None)
            if place is None:
                continue
            if any(element in elements[place + 1 :] for element in later):
                return [read_call(operations, row)]
            if not fallback and any(element not in elements for element in later):
                fallback = [read_call(operations, row)]
    return fallback
