"""Finds a cluster that has lost all its data, and fails the final reads with the reason `no-data`.

    write 5 → ok   …   final reads on n1, n2, n3 → fail: no-data          a loss, and not an outage

One node may say so while it catches up. So it counts only if every fault is over, no node serves a final read, and that
is the last response of a majority.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from splitbrain.base.words import format_count, join_words
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.history import History
from splitbrain.history.functions import may_write
from splitbrain.history.operations import OK
from splitbrain.history.reasons import Reason, find_reason
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.final_responses import find_final_responses
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

LOST_DATA: Final = AnomalyKind(
    name="lost-data",
    headline="The cluster lost all its data",
    one="cluster says that its data does not exist",
    many="clusters say that their data does not exist",
    severity=100,
    breaks="durability",
    cause="lost write",
)
INFO: Final = CheckerInfo(name="data", guarantees=("durability",), kinds=(LOST_DATA,))


def check_data_exists(history: History, faults: Sequence[FaultWindow], node_count: int) -> Verdict | None:
    """Return a violation if the cluster says that what it has acknowledged does not exist; else None."""
    responses = find_final_responses(history.events)
    if responses.serving or any(fault.stop_ns is None for fault in faults):
        return None
    last_rejections = {node: rejections[-1] for node, rejections in responses.rejections.items()}
    denials = {node: each for node, each in last_rejections.items() if find_reason(each.error) is Reason.NO_DATA}
    if 2 * len(denials) <= node_count:
        return None
    acknowledged = [op for op in history.events if op.type == "ok" and may_write(op)]
    if not acknowledged:
        return None

    denial = next(iter(denials.values()))
    operations = history.operations
    # The data was still there at the last success, so no earlier fault has destroyed it.
    last_success = int(operations.invoke[operations.status == OK].max())
    sentence = (
        f"The cluster acknowledged {format_count(len(acknowledged), 'change')}. After all faults were over,"
        f' {join_words(list(denials))} responded that the data does not exist: "{denial.error}".'
    )
    anomaly = Anomaly(
        name=LOST_DATA.name,
        guarantee="durability",
        sentence=sentence,
        ops=(last_success, denial.read.index),
        decisive_op=denial.read.index,
    )
    verdict = Verdict(
        checker=INFO.name,
        answer="invalid",
        summary=sentence,
        anomalies=(anomaly,),
        # Total data loss violates the other guarantees even if durability is not declared.
        guarantees={"linearizability": "invalid", "durability": "invalid"},
    )
    return with_checker_info(verdict, INFO)
