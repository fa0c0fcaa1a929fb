"""Re-checks verdicts on the durability of transactions.

    valid     for each list, the certificate names final reads that together show every committed append
    invalid   the append was committed, no final read shows it, and every node that serves final reads was asked

Final reads are those that began after the history's mark. Only appends that were committed before it count.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.events import NEVER, entries, group, json_of, operations, select
from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.history import History
from splitbrain.harness.history.op import FINAL_READS, NEMESIS
from splitbrain.harness.history.verdict import Anomaly, Verdict


class _Read(NamedTuple):
    invoke: int
    node: str | None
    elements: frozenset[bytes]


class _Append(NamedTuple):
    invoke: int
    element: bytes


def verify_durable_appends(history: History, verdict: Verdict) -> Checks:
    """Check each list that was read at the end, or each anomaly."""
    marks = (event.index for event in history.events if event.process == NEMESIS and event.f == FINAL_READS)
    mark = next(marks, NEVER)
    all_reads = []
    all_appends = []
    for op in with_checkpoints(select(operations(history), "txn", kinds=("ok",))):
        assert op.end is not None
        for f, key, value in ([*step, None][:3] for step in op.result):
            if f == "append" and op.response < mark:
                all_appends.append((json_of(key), _Append(op.invoke, json_of(value))))
            elif f == "r" and op.invoke > mark and isinstance(value, list | None):
                elements = frozenset(map(json_of, value or ()))
                all_reads.append((json_of(key), _Read(op.invoke, op.begin.node or op.end.node, elements)))
    reads = group(all_reads)
    appends = group(all_appends)
    if verdict.answer == "invalid":
        return [partial(_check_loss, anomaly, appends, reads) for anomaly in verdict.anomalies]
    due = [key for key in appends if key in reads]
    if not due:
        return [lambda: "no list with a committed append was read at the end."]
    named = entries(verdict.certificate, "reads")
    return [partial(_check_list, appends[key], reads[key], named.get(key) or ()) for key in due]


def _check_list(appends: list[_Append], reads: list[_Read], named: Any) -> str:
    shown = {element for read in reads if read.invoke in named for element in read.elements}
    for append in appends:
        if append.element not in shown:
            return f"no final read in the certificate shows the append of event {append.invoke}."
    return ""


def _check_loss(anomaly: Anomaly, appends: Mapping[bytes, list[_Append]], reads: Mapping[bytes, list[_Read]]) -> str:
    key = json_of(anomaly.key)
    element = json_of(anomaly.certificate["element"])
    if _Append(anomaly.ops[0], element) not in appends.get(key, ()):
        return f"event {anomaly.ops[0]} did not commit that append before the final reads."
    finals = reads.get(key, [])
    if any(element in read.elements for read in finals):
        return "a final read shows the append."
    serving = {read.node for of_key in reads.values() for read in of_key}
    if not finals or {read.node for read in finals} != serving:
        return "a node that serves final reads did not answer for that list."
    return ""
