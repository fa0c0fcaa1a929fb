"""Drops violations that a write of an unknown value may explain.

    write → timeout, and the history does not record the value; then read → 5          5 may be that value

Checkers treat such a value as null. If they still find a legal order, the history is valid. If they find none, the
write may still explain the reads, unless they had all ended before it began.
"""

from __future__ import annotations

import msgspec

from splitbrain.history import History
from splitbrain.history.op import Op, encode_canonical
from splitbrain.history.operations import NEVER
from splitbrain.verdicts.verdict import SEARCH_INCOMPLETE, Anomaly, Verdict, flatten_verdicts, withdraw_result


def drop_explained_anomalies(history: History, verdict: Verdict) -> Verdict:
    """Drop the anomalies that a write of an unknown value may explain. If none is left, the result is "unknown"."""
    anomalies = [anomaly for part in flatten_verdicts([verdict]) for anomaly in part.anomalies]
    if not history.unknown or not anomalies:
        return verdict
    unexplained = tuple(anomaly for anomaly in anomalies if _find_explaining_write(history, verdict, anomaly) is None)
    if unexplained:
        counts = {**verdict.counts, "anomalies": len(unexplained)}
        if verdict.unlisted:  # it is unknown which of those are explained
            counts[SEARCH_INCOMPLETE] = 1
        return msgspec.structs.replace(verdict, anomalies=unexplained, unlisted={}, counts=counts)

    write = _find_explaining_write(history, verdict, anomalies[0])
    assert write is not None
    reason = (
        f"the history does not record what p{write.process} wrote (event {write.index}), which may explain this:"
        f" {anomalies[0].sentence}"
    )
    return msgspec.structs.replace(
        withdraw_result(verdict, reason),
        summary="The value of a write is not known.",
        anomalies=(),
        counts={},
        certificate={},
        parts=(),
        kinds=(),
    )


def _find_explaining_write(history: History, verdict: Verdict, anomaly: Anomaly) -> Op | None:
    """Find the first write of an unknown value that may explain an anomaly."""
    witness_end = NEVER
    if verdict.per_key and anomaly.ops:
        rows = history.operations.invoke.searchsorted(anomaly.ops)
        witness_end = int(history.operations.response[rows].max())
    for index in history.unknown:
        write = history.events[index]
        if not verdict.per_key:
            return write  # any write may matter
        if index < witness_end and encode_canonical(write.key) == encode_canonical(anomaly.key):
            return write
    return None
