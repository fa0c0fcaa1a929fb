"""Adds to an example the operations without which it would prove nothing to a reader.

T1 appends 1 to x, T2 appends 2 to x         the read that shows their order: p3 reads x: [2, 1]
T1 writes 2 to x, T2 reads x: 1              the write of 1, which came first
a get that nothing explains                  the last change of its key that had finished
a change without an answer                   the read that shows that it happened
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.history import Operations
from splitbrain.harness.history.functions import WRITES
from splitbrain.harness.history.operations import OK
from splitbrain.reports.rows import find_forcing_readers, find_rows, list_dependencies
from splitbrain.reports.story.calls import ClientCall, normalize_steps, read_call
from splitbrain.reports.story.examples import CALLS_MAX, ROWS_MAX, AnomalyExample, read_calls_by_key, written_value


def add_observers(operations: Operations, example: AnomalyExample) -> AnomalyExample:
    """Return the example with these operations, as far as it has room for them."""
    if example.fault:
        return example
    calls = {call.index: call for call in example.calls}
    for find in (_find_reads_of_unanswered, _find_reads_of_order, _find_older_writes, _find_last_change):
        for call in find(operations, example):
            if len(calls) < CALLS_MAX:
                calls.setdefault(call.index, call)
    return replace(example, calls=tuple(calls[index] for index in sorted(calls)))


def _find_reads_of_unanswered(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    shown = [call.result for call in example.calls if call.f == "read"]
    for change in example.calls:
        is_unanswered = change.f == "cas" and change.status not in ("ok", "fail")
        if not is_unanswered or written_value(change) in shown:
            continue
        for of_key in read_calls_by_key(operations, [change.key]):
            reads = [call for call in of_key if call.f == "read" and call.status == "ok"]
            yield from [read for read in reads if read.result == written_value(change)][:1]


def _find_last_change(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    """A search for an order may blame one answer alone, because it begins with the state that others left."""
    anomaly = example.anomaly
    if anomaly is None or anomaly.rule != "no-order" or len(example.calls) > 1:
        return
    for of_key in read_calls_by_key(operations, [anomaly.key]):
        changes = [call for call in of_key if call.f in WRITES and call.status == "ok"]
        yield from [change for change in changes if change.response < example.decisive.index][-1:]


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
            yield from _find_list(operations, key, _list_appends(calls[source], key), _list_appends(calls[target], key))
    if anomaly.name == "write-order":
        appends = _list_appends(example.decisive, anomaly.key)
        yield from _find_list(operations, anomaly.key, appends[1:], appends[:-1])


def _find_older_writes(operations: Operations, example: AnomalyExample) -> Iterator[ClientCall]:
    """Yield the writes that a proof has put before those of its cycle. A read that missed the latter returned one."""
    anomaly = example.anomaly
    if anomaly is None or anomaly.rule != "txn-proof":
        return
    decisions = anomaly.certificate.get("proof", {}).get("decisions", ())
    older = [one["first"] for one in decisions if one["then"] in anomaly.ops and one["key"] in example.keys]
    yield from (read_call(operations, row) for row in find_rows(operations, older))


def _list_appends(call: ClientCall, key: Any) -> list[Any]:
    return [value for f, step_key, value in normalize_steps(call.argument) if f == "append" and step_key == key]


def _find_list(operations: Operations, key: Any, firsts: list[Any], seconds: list[Any]) -> list[ClientCall]:
    """Return a read of a list with one of `firsts` before one of `seconds`; or else one that lacks the latter."""
    lacking: list[ClientCall] = []
    if not firsts or not seconds:
        return lacking
    for row in with_checkpoints(range(min(len(operations), ROWS_MAX))):
        if operations.status[row] != OK:
            continue
        for f, step_key, elements in normalize_steps(operations.values[operations.result[row]]):
            if f != "r" or step_key != key or not isinstance(elements, list):
                continue
            place = next((place for place, element in enumerate(elements) if element in firsts), None)
            if place is None:
                continue
            if any(second in elements[place + 1 :] for second in seconds):
                return [read_call(operations, row)]
            if not lacking and any(second not in elements for second in seconds):
                lacking = [read_call(operations, row)]
    return lacking
