"""Statistics of what clients experienced: outcomes, latencies, and periods without a success. Always valid.

Counts are given for each kind of operation: `read-ok`, `read-fail`, `read-info`. Measures, with the units in their
names:

    read_ms_p50, read_ms_p95, read_ms_p99     latency of successful reads
    latency_ms_p50, ...                       the same for all operations
    ok_share                                  share of operations that succeeded
    unavailable_s_max, unavailable_s_total    periods without a success although clients sent operations

Such a period lasts from one success to the next, or from the first invocation to the first success. A pause of at least
IDLE_S in which no operation ran ends it, such as the quiet period before the final reads. The total covers periods of
at least OUTAGE_S, and `outages` counts these.

Quantiles are nearest-rank: the smallest latency that at least that share of the operations did not exceed.

Limits: latencies need times. Without them there are only counts.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.harness.history import History, Operations
from splitbrain.harness.history.operations import FAIL, INFO, OK
from splitbrain.harness.history.verdict import Verdict

IDLE_S: Final = 1.0
OUTAGE_S: Final = 1.0
MEASURED_MS: Final = 0.001
"""Latencies below this come from counted events, not from a clock. Summaries leave them out."""
QUANTILES: Final = (50, 95, 99)
_ENDS: Final = {OK: "ok", FAIL: "fail", INFO: "info"}

Times = NDArray[np.int64]


@dataclass(frozen=True)
class Statistics:
    """Counts, latencies and outages. It only measures, and never finds a violation."""

    info = CheckerInfo(
        name="statistics",
        role="measure",
        needs_real_time=False,
        polls_budget=True,
        cost="O(n log n)",
        source="counts, latencies, outages; judges nothing",
    )

    def check(self, history: History, budget: Budget) -> Verdict:
        operations = history.operations
        counts = _counts(operations)
        measures = _latencies(operations)
        ok = int(np.count_nonzero(operations.status == OK))
        total = len(operations)
        if total:
            measures["ok_share"] = ok / total
        spans = unserved_ns(operations, history)
        if len(spans):
            outages = (spans[:, 1] - spans[:, 0]) / 1e9
            long = outages[outages >= OUTAGE_S].tolist()
            measures["unavailable_s_max"] = float(outages.max())
            measures["unavailable_s_total"] = math.fsum(long)
            counts["outages"] = len(long)
        return Verdict(self.info.name, "valid", _summary(ok, total, measures), counts=counts, measures=measures)


def _summary(ok: int, total: int, measures: dict[str, float]) -> str:
    if not total:
        return "There are no client operations."
    successes = f"{100 * ok / total:.1f} % of {total:,} operations succeeded."
    timings = []
    if measures.get("latency_ms_p99", 0.0) >= MEASURED_MS:
        timings.append(f"median latency {measures['latency_ms_p50']:.3g} ms")
        timings.append(f"99th percentile {measures['latency_ms_p99']:.3g} ms")
    if measures.get("unavailable_s_max", 0.0) * 1e3 >= MEASURED_MS:
        timings.append(f"longest time without a success {measures['unavailable_s_max']:.2f} s")
    return f"{successes} {', '.join(timings).capitalize()}." if timings else successes


def _counts(operations: Operations) -> dict[str, int]:
    width = max(_ENDS) + 1
    totals = np.bincount(
        operations.f.astype(np.int64) * width + operations.status, minlength=len(operations.fs) * width
    )
    kinds = sorted(operations.function_codes(), key=lambda f: operations.fs[f])
    return {
        f"{operations.fs[f]}-{end}": int(totals[f * width + status]) for f in kinds for status, end in _ENDS.items()
    }


def _latencies(operations: Operations) -> dict[str, float]:
    """Quantiles of the successful operations, per kind and over all."""
    timed = (operations.status == OK) & (operations.invoke_ns >= 0) & (operations.response_ns >= 0)
    latencies_ns = operations.response_ns - operations.invoke_ns
    measures = _quantiles("latency", latencies_ns[timed])
    for f in sorted(set(operations.f[timed].tolist()), key=lambda f: operations.fs[f]):
        measures |= _quantiles(operations.fs[f], latencies_ns[timed & (operations.f == f)])
    return measures


def _quantiles(name: str, latencies_ns: Times) -> dict[str, float]:
    if not len(latencies_ns):
        return {}
    quantiles: Any = np.percentile(latencies_ns, QUANTILES, method="inverted_cdf")
    return {f"{name}_ms_p{q}": int(ns) / 1e6 for q, ns in zip(QUANTILES, quantiles, strict=True)}


def unserved_ns(operations: Operations, history: History) -> Times:
    """The periods without a success while clients were busy: shape (n, 2), in nanoseconds since the run began."""
    known = operations.invoke_ns >= 0
    if not known.any():
        return np.zeros((0, 2), np.int64)
    ended = operations.response_ns[known]
    served = np.sort(ended[(operations.status == OK)[known]])
    stretches = []
    for start, end in asked_ns(operations, history):
        inside = served[np.searchsorted(served, start) : np.searchsorted(served, end, side="right")]
        edges = np.concatenate([[start], inside, [end]])
        stretches.append(np.stack([edges[:-1], edges[1:]], axis=1))
    return np.concatenate(stretches)


def asked_ns(operations: Operations, history: History) -> list[tuple[int, int]]:
    """The periods (start, end) in which clients were sending operations, in nanoseconds since the run began."""
    known = operations.invoke_ns >= 0
    if not known.any():
        return []
    ended = np.where(operations.response_ns < 0, history.last_ns, operations.response_ns)
    return _merge_intervals(operations.invoke_ns[known], ended[known])


def _merge_intervals(began: Times, ended: Times) -> list[tuple[int, int]]:
    """Merge intervals that overlap or are less than IDLE_S apart."""
    order = np.argsort(began, kind="stable")
    starts = began[order]
    reach = np.maximum.accumulate(ended[order])
    pauses = np.flatnonzero(starts[1:] - reach[:-1] >= IDLE_S * 1e9)
    first = np.concatenate(([0], pauses + 1))
    last = np.concatenate((pauses, [len(starts) - 1]))
    return [(int(starts[i]), int(reach[j])) for i, j in zip(first, last, strict=True)]
