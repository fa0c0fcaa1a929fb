"""Verifies verdicts on the durability of transactions.

Definition (the D of ACID: Härder and Reuter, "Principles of transaction-oriented database recovery", 1983). A committed
append to a list survives every later fault: a final read of the list shows it.

    valid        for each list, the certificate names final `reads` that together show every committed append
    lost-commit  the anomaly's first operation committed the append of `element`, no final read shows it, and every
                 node that serves final reads responded for this list

Final reads are those that began after the mark, the event "final-reads". Only appends committed before it count.
"""

from collections.abc import Collection, Mapping
from functools import partial
from typing import NamedTuple

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.certificates import Checks, refute
from splitbrain.checkers.certificates.events import NEVER, entries, json_of, operations, select
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.verdicts.verdict import Anomaly, Verdict


class _FinalRead(NamedTuple):
    invoke: int
    node: str | None
    elements: frozenset[bytes]


class _CommittedAppend(NamedTuple):
    invoke: int
    element: bytes


def verify_durable_appends(history: History, verdict: Verdict) -> Checks:
    """Check each list that was read at the end, or each anomaly."""
    appends, reads = _collect_micro_ops(history)
    if verdict.answer == "invalid":
        return [partial(_check_loss, anomaly, appends, reads) for anomaly in verdict.anomalies]
    due = [key for key in appends if key in reads]
    if not due:
        return [refute("no list with a committed append was read at the end.")]
    named = entries(verdict.certificate, "reads")
    return [partial(_check_list, appends[key], reads[key], named.get(key) or ()) for key in due]


def _collect_micro_ops(history: History) -> tuple[dict[bytes, list[_CommittedAppend]], dict[bytes, list[_FinalRead]]]:
    """The appends that were committed before the mark, and the reads that began after it, by key."""
    marks = (event.index for event in history.events if event.process == NEMESIS and event.f == FINAL_READS)
    mark = next(marks, NEVER)
    appends: dict[bytes, list[_CommittedAppend]] = {}
    reads: dict[bytes, list[_FinalRead]] = {}
    for op in with_deadline_checks(select(operations(history), "txn", kinds=["ok"])):
        assert op.end is not None
        for micro_op in op.result:
            f, key, value = [*micro_op, None][:3]  # a read may leave out its value
            if f == "append" and op.response < mark:
                append = _CommittedAppend(invoke=op.invoke, element=json_of(value))
                appends.setdefault(json_of(key), []).append(append)
            elif f == "r" and op.invoke > mark and isinstance(value, list | None):
                elements = frozenset(map(json_of, value or ()))
                read = _FinalRead(invoke=op.invoke, node=op.begin.node or op.end.node, elements=elements)
                reads.setdefault(json_of(key), []).append(read)
    return appends, reads


def _check_list(appends: list[_CommittedAppend], reads: list[_FinalRead], named: Collection[int]) -> str:
    shown: set[bytes] = set()
    for read in reads:
        if read.invoke in named:
            shown |= read.elements
    for append in appends:
        if append.element not in shown:
            return f"no final read in the certificate shows the append of operation {append.invoke}."
    return ""


def _check_loss(
    anomaly: Anomaly, appends: Mapping[bytes, list[_CommittedAppend]], reads: Mapping[bytes, list[_FinalRead]]
) -> str:
    if anomaly.rule != "lost-commit":
        return f"there is no rule {anomaly.rule!r}."
    key = json_of(anomaly.key)
    element = json_of(anomaly.certificate["element"])
    if _CommittedAppend(invoke=anomaly.ops[0], element=element) not in appends.get(key, ()):
        return f"operation {anomaly.ops[0]} did not commit that append before the final reads."
    finals = reads.get(key, [])
    if any(element in read.elements for read in finals):
        return "a final read shows the append."
    serving = {read.node for of_key in reads.values() for read in of_key}
    if not finals or {read.node for read in finals} != serving:
        return "a node that serves final reads did not respond for that list."
    return ""
