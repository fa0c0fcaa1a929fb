"""Drops violations that a write of an unknown value may explain.

    write → timeout, and the history does not say which value; then read → 5          5 may be that value

Checkers treat such a value as null. If they find an order all the same, there is one. If they find none, the write may
still explain the reads, unless they had all ended before it began.
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.history import History
from splitbrain.harness.history.op import canonical
from splitbrain.harness.history.operations import NEVER
from splitbrain.harness.history.verdict import Anomaly, Verdict, as_unknown, flat


def without_explained(history: History, verdict: Verdict) -> Verdict:
    """The verdict without the anomalies that a write of an unknown value may explain; "unknown" if none is left."""
    anomalies = [anomaly for part in flat([verdict]) for anomaly in part.anomalies]
    if not history.unknown or not anomalies:
        return verdict
    writes = [_explains(history, verdict, anomaly) for anomaly in anomalies]
    left = tuple(anomaly for anomaly, write in zip(anomalies, writes, strict=True) if write is None)
    if left:
        counts = {**verdict.counts, "anomalies": len(left)}
        return msgspec.structs.replace(verdict, anomalies=left, counts=counts)
    write = history.events[writes[0] or 0]
    reason = (
        f"the history does not say what p{write.process} wrote (event {write.index}), and that may explain this:"
        f" {anomalies[0].sentence}"
    )
    return msgspec.structs.replace(
        as_unknown(verdict, reason),
        summary="The value of a write is not known.",
        anomalies=(),
        counts={},
        certificate={},
        parts=(),
        kinds=(),
    )


def _explains(history: History, verdict: Verdict, anomaly: Anomaly) -> int | None:
    """The first write of an unknown value that may explain an anomaly."""
    events = history.events
    rows = history.operations
    if not verdict.per_key:
        return next(iter(history.unknown), None)
    end = int(rows.response[rows.invoke.searchsorted(anomaly.ops)].max(initial=0)) if anomaly.ops else NEVER
    key = canonical(anomaly.key)
    return next((index for index in history.unknown if index < end and canonical(events[index].key) == key), None)
