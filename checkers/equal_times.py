"""Drops violations that rest on the order of two simultaneous events.

    p0: write 1 ends at 5 ms, and its next operation begins        p1: an operation ends at 5 ms, and a read begins

Each process follows itself, so one list of events cannot let both overlap the other. The reader puts one of them first,
and says so in the header (`"order": "time"`). A valid verdict stands, since that order may be the true one.
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.history import History
from splitbrain.harness.history.operations import NEVER
from splitbrain.harness.history.verdict import Anomaly, Verdict, as_unknown, flat


def without_ties(history: History, verdict: Verdict) -> Verdict:
    """The verdict without the anomalies that another order of simultaneous events may explain; "unknown" if all may."""
    anomalies = [anomaly for part in flat([verdict]) for anomaly in part.anomalies]
    if history.header.order != "time" or not anomalies:
        return verdict
    left = tuple(anomaly for anomaly in anomalies if not _rests_on_a_tie(history, anomaly))
    if len(left) == len(anomalies):
        return verdict
    if left:
        return msgspec.structs.replace(verdict, anomalies=left, counts={**verdict.counts, "anomalies": len(left)})
    reason = f"operations end and begin at the same time, and another order may explain this: {anomalies[0].sentence}"
    return msgspec.structs.replace(
        as_unknown(verdict, reason),
        summary="The times are too coarse. Give each event an index.",
        anomalies=(),
        counts={},
        certificate={},
        parts=(),
        kinds=(),
    )


def _rests_on_a_tie(history: History, anomaly: Anomaly) -> bool:
    """Whether one of its operations precedes that of another process, which begins at the time at which it ends."""
    operations = history.operations
    rows = [row for row in operations.invoke.searchsorted(anomaly.ops).tolist() if row < len(operations)]
    for earlier in rows:
        if operations.response[earlier] == NEVER:
            continue
        for later in rows:
            is_tie = operations.response_ns[earlier] == operations.invoke_ns[later]
            is_other = operations.process[earlier] != operations.process[later]
            if is_tie and is_other and operations.response[earlier] < operations.invoke[later]:
                return True
    return False
