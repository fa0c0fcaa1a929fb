"""Statistics of what clients experienced: outcomes, latencies, and periods without a success. Always valid.

Counts are given for each operation type: `read-ok`, `read-fail`, `read-info`. Measures, with the units in their
names:

    read_ms_p50, read_ms_p95, read_ms_p99     latency of successful reads
    latency_ms_p50, ...                       the same for all operations
    ok_share                                  fraction of operations that succeeded
    unavailable_s_max, unavailable_s_total    periods without a success although clients sent operations

Such a period lasts from one success to the next, or from the first invocation to the first success. A pause of at least
IDLE_S in which no operation ran ends it, such as the quiet period before the final reads. The total covers periods of
at least OUTAGE_S, and `outages` counts these.

Quantiles are nearest-rank: the smallest latency that at least that fraction of the operations did not exceed.

Limitations: latencies need times. Without them there are only counts.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.history import History, Operations
from splitbrain.history.operations import FAIL, INFO, OK
from splitbrain.observations.access import find_empty_polls
from splitbrain.verdicts.verdict import Verdict

IDLE_S: Final = 1.0
OUTAGE_S: Final = 1.0
MEASURED_MS: Final = 0.001
"""Latencies below this come from counted events, not from a clock. Summaries leave them out."""
QUANTILES: Final = (50, 95, 99)
_OUTCOMES: Final = {OK: "ok", FAIL: "fail", INFO: "info"}

Times = NDArray[np.int64]
"""Nanoseconds since the run began."""


@dataclass(frozen=True)
class Statistics:
    """Counts, latencies and outages. It only measures, and never finds a violation."""

    info = CheckerInfo(
        name="statistics",
        role="measure",
        needs_real_time=False,
        polls_budget=True,
        cost="O(n log n)",
        source="counts, latencies, outages; checks nothing",
    )

    def check(self, history: History, budget: Budget) -> Verdict:
        operations = history.operations
        counts = _count_by_function(operations)
        measures = _measure_latencies(operations)
        successes = int(np.count_nonzero(operations.status == OK))
        if len(operations):
            measures["ok_share"] = successes / len(operations)
        lengths_s = measure_lengths_s(find_unserved_periods(history))
        if len(lengths_s):
            measures |= measure_unavailability(lengths_s)
            counts["outages"] = int(np.count_nonzero(lengths_s >= OUTAGE_S))
        summary = _summarize(successes, len(operations), measures)
        return Verdict(checker=self.info.name, answer="valid", summary=summary, counts=counts, measures=measures)


def build_count_verdict(events: Counter[tuple[str, str]]) -> Verdict:
    """Build the verdict on a history of which only the number of events is known, by function and type."""
    counts = {}
    for f in sorted({f for f, _ in events}):
        counts[f"{f}-ok"] = events[f, "ok"]
        counts[f"{f}-fail"] = events[f, "fail"]
        counts[f"{f}-info"] = events[f, "invoke"] - events[f, "ok"] - events[f, "fail"]
    successes = sum(count for (_, event_type), count in events.items() if event_type == "ok")
    total = sum(counts.values())
    measures = {"ok_share": successes / total} if total else {}
    summary = _summarize(successes, total, measures)
    summary += " Latencies were not measured, because the history was checked in groups of keys."
    return Verdict(checker=Statistics.info.name, answer="valid", summary=summary, counts=counts, measures=measures)


def _summarize(successes: int, total: int, measures: dict[str, float]) -> str:
    if not total:
        return "There are no client operations."
    summary = f"{100 * successes / total:.1f} % of {total:,} operations succeeded."
    timings = []
    if measures.get("latency_ms_p99", 0.0) >= MEASURED_MS:
        timings.append(f"median latency {measures['latency_ms_p50']:.3g} ms")
        timings.append(f"99th percentile {measures['latency_ms_p99']:.3g} ms")
    if measures.get("unavailable_s_max", 0.0) * 1e3 >= MEASURED_MS:
        timings.append(f"longest time without a success {measures['unavailable_s_max']:.2f} s")
    if timings:
        summary += f" {', '.join(timings).capitalize()}."
    return summary


def _count_by_function(operations: Operations) -> dict[str, int]:
    # One pass counts all pairs of function and status, with each pair encoded as one number.
    width = max(_OUTCOMES) + 1
    pairs = operations.f.astype(np.int64) * width + operations.status
    totals = np.bincount(pairs, minlength=len(operations.fs) * width)
    counts = {}
    for code in sorted(operations.function_codes(), key=lambda code: operations.fs[code]):
        for status, outcome in _OUTCOMES.items():
            counts[f"{operations.fs[code]}-{outcome}"] = int(totals[code * width + status])
    return counts


def _measure_latencies(operations: Operations) -> dict[str, float]:
    """Compute the quantiles of the successful operations, over all and for each function."""
    timed = (operations.status == OK) & (operations.invoke_ns >= 0) & (operations.response_ns >= 0)
    latencies_ns = operations.response_ns - operations.invoke_ns
    measures = _compute_quantiles("latency", latencies_ns[timed])
    codes = set(operations.f[timed].tolist())
    for code in sorted(codes, key=lambda code: operations.fs[code]):
        measures |= _compute_quantiles(operations.fs[code], latencies_ns[timed & (operations.f == code)])
    return measures


def _compute_quantiles(name: str, latencies_ns: Times) -> dict[str, float]:
    if not len(latencies_ns):
        return {}
    values_ns: Any = np.percentile(latencies_ns, QUANTILES, method="inverted_cdf")
    return {f"{name}_ms_p{percent}": int(ns) / 1e6 for percent, ns in zip(QUANTILES, values_ns, strict=True)}


def find_unserved_periods(history: History, rows: NDArray[np.bool_] | None = None) -> Times:
    """Find the periods without a success while clients were busy. An empty poll is no success.

    Args:
        rows: As for `find_busy_periods`.

    Returns:
        Shape (periods, 2); a row is [start, end]. If clients were busy from 0 to 9 and succeeded at 2 and 3, the rows
        are [0, 2], [2, 3] and [3, 9].
    """
    operations = history.operations
    served = find_served(operations)
    successes_ns = np.sort(operations.response_ns[served if rows is None else served & rows])
    periods: list[Times] = [np.zeros((0, 2), np.int64)]
    for start, end in find_busy_periods(history, rows):
        first = np.searchsorted(successes_ns, start)
        last = np.searchsorted(successes_ns, end, side="right")
        edges = np.concatenate([[start], successes_ns[first:last], [end]])
        periods.append(np.stack([edges[:-1], edges[1:]], axis=1))
    return np.concatenate(periods)


def find_served(operations: Operations) -> NDArray[np.bool_]:
    """Mark the successes that have times, except for empty polls."""
    has_times = (operations.invoke_ns >= 0) & (operations.response_ns >= 0)
    served: NDArray[np.bool_] = has_times & (operations.status == OK) & ~find_empty_polls(operations)
    return served


def measure_lengths_s(periods: Times) -> NDArray[np.float64]:
    """Convert the rows of `find_unserved_periods` to their lengths in seconds."""
    return (periods[:, 1] - periods[:, 0]) / 1e9


def measure_unavailability(lengths_s: NDArray[np.float64]) -> dict[str, float]:
    """Compute `unavailable_s_max` and `unavailable_s_total` from the lengths of at least one period."""
    outages_s = lengths_s[lengths_s >= OUTAGE_S].tolist()
    return {"unavailable_s_max": float(lengths_s.max()), "unavailable_s_total": math.fsum(outages_s)}


def find_busy_periods(history: History, rows: NDArray[np.bool_] | None = None) -> list[tuple[int, int]]:
    """Find the periods (start, end) in which clients were sending operations, in nanoseconds since the run began.

    Args:
        rows: The operations that count. By default all but empty polls, which may only mean that there is no record.
    """
    operations = history.operations
    has_time = (operations.invoke_ns >= 0) & (~find_empty_polls(operations) if rows is None else rows)
    if not has_time.any():
        return []
    ends = np.where(operations.response_ns < 0, history.last_ns, operations.response_ns)
    return _merge_intervals(operations.invoke_ns[has_time], ends[has_time])


def _merge_intervals(starts: Times, ends: Times) -> list[tuple[int, int]]:
    """Merge intervals that overlap or are less than IDLE_S apart."""
    by_start = np.argsort(starts, kind="stable")
    starts = starts[by_start]
    latest_ends = np.maximum.accumulate(ends[by_start])  # entry i is the latest end of the intervals 0 … i
    before_pause = np.flatnonzero(starts[1:] - latest_ends[:-1] >= IDLE_S * 1e9)
    # Each merged interval runs from the interval after one pause to the interval before the next.
    firsts = np.concatenate(([0], before_pause + 1))
    lasts = np.concatenate((before_pause, [len(starts) - 1]))
    return [(int(starts[first]), int(latest_ends[last])) for first, last in zip(firsts, lasts, strict=True)]
