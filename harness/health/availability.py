"""Availability: success rate, outages, and the time to recover from each fault.

Measures, with the units in their names:

    ok_share, ok_share_in_faults     the fraction of successful operations, of all and of those that overlap a fault
    unavailable_s_max, _total        periods without a success although clients sent operations; total: those of at
                                     least OUTAGE_S
    failover_s_p50, _max             from the injection of a fault to the first success of an operation begun after it
    recovery_s_p50, _max             from the healing of a fault to the first success of an operation begun after it

Periods are defined as in `statistics`. The certificate lists them, and for every fault:

    failover_s, recovery_s    null if the fault was not healed or nothing succeeded afterwards; idle time does not count
    read_outage_s, write_…    the longest period without a successful read, or write, that overlaps the fault
    read_dip, write_dip       the relative drop in throughput, compared with an equally long period (at least DIP_S)
                              before the fault; null if nothing succeeded in that period

Nothing is violated unless a limit is given: `ok_share_min` or `unavailable_s_max`. The second also applies to reads and
to writes separately. `recovery.py` checks the limit for a recovery.

Limitations: needs times. A fault that clients do not notice, such as one that affects a minority, recovers immediately.
Simultaneous faults are measured independently.
"""

from __future__ import annotations

import dataclasses
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

import numpy as np

from splitbrain.base.words import format_count
from splitbrain.checkers.core.calls import iterate_calls
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import record_anomaly
from splitbrain.harness.health.statistics import (
    OUTAGE_S,
    Times,
    find_busy_periods,
    find_served,
    find_unserved_periods,
    measure_lengths_s,
    measure_unavailability,
)
from splitbrain.history import History
from splitbrain.history.functions import ACCESSES, find_access, is_served
from splitbrain.history.operations import NEVER, OK, Operations
from splitbrain.observations.access import find_reads
from splitbrain.observations.faults import FaultWindow, fault_windows
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

LISTED_MAX: Final = 1000
"""The certificate lists at most this many outages, and this many faults."""
DIP_S: Final = 1.0
"""The throughput during a fault is compared with at least this many seconds before it."""

KINDS: Final = (
    AnomalyKind(
        name="unavailable",
        headline="Too few operations succeeded",
        one="success rate was too low",
        many="success rates were too low",
        severity=43,
    ),
    AnomalyKind(
        name="long-outage",
        headline="The system was unavailable for too long",
        one="outage was too long",
        many="outages were too long",
        severity=41,
    ),
)


_INFO: Final = CheckerInfo(
    name="availability",
    kinds=KINDS,
    polls_budget=True,
    cost="O(n log n)",
    source="outages and time to recover, per fault",
)


@dataclass(frozen=True)
class Availability:
    """How much the system served, and how soon it recovered from faults.

    Attributes:
        ok_share_min: The minimum fraction of successful operations, or None.
        unavailable_s_max: The maximum time without a success, or None.
    """

    ok_share_min: float | None = None
    unavailable_s_max: float | None = None

    @property
    def info(self) -> CheckerInfo:
        """The checker's properties. Without a limit, it only measures."""
        if self._count_limits() == 0:
            return dataclasses.replace(_INFO, role="measure", guarantees=())
        return _INFO

    def _count_limits(self) -> int:
        return sum(limit is not None for limit in (self.ok_share_min, self.unavailable_s_max))

    def check(self, history: History, budget: Budget) -> Verdict:
        if not len(history.operations):
            return Verdict(
                checker=self.info.name,
                answer="unknown",
                summary="No client sent an operation.",
                reason="there are no client operations",
            )
        windows = fault_windows(history.fault_events)
        unserved = find_unserved_periods(history)
        lengths_s = measure_lengths_s(unserved)
        outages_s = (unserved[lengths_s >= OUTAGE_S] / 1e9).tolist()
        per_fault = measure_faults(history, windows)

        measures = _measure_success_shares(history.operations, windows)
        if len(lengths_s):
            measures |= measure_unavailability(lengths_s)
        for name in ("failover_s", "recovery_s"):
            times_s = sorted(fault[name] for fault in per_fault if fault[name] is not None)
            if times_s:
                measures[f"{name}_p50"] = times_s[(len(times_s) - 1) // 2]
                measures[f"{name}_max"] = times_s[-1]

        anomalies = [
            *self._check_success_share(history, measures["ok_share"]),
            *(self._check_outages(unserved, "nothing succeeded") or self._check_partial_outages(history)),
        ]
        verdict = Verdict(
            checker=self.info.name,
            answer="invalid" if anomalies else "valid",
            summary=_summarize(measures, len(windows)),
            counts={
                "bounds": self._count_limits(),
                "faults": len(windows),
                "outages": len(outages_s),
                "anomalies": len(anomalies),
            },
            measures=measures,
            certificate={"outages_s": outages_s[:LISTED_MAX], "faults": per_fault[:LISTED_MAX]},
        )
        return with_anomalies(verdict, anomalies)

    def _check_success_share(self, history: History, share: float) -> list[Anomaly]:
        if self.ok_share_min is None or share >= self.ok_share_min:
            return []
        decisive_op = next(call for call in iterate_calls(history) if not call.ok)
        sentence = (
            f"{100 * share:.1f} % of {len(history.operations):,} operations succeeded; "
            f"{100 * self.ok_share_min:g} % were guaranteed."
        )
        return [record_anomaly("unavailable", "availability:share", [], decisive_op, sentence, least=self.ok_share_min)]

    def _check_outages(self, unserved: Times, problem: str) -> list[Anomaly]:
        limit_s = self.unavailable_s_max
        if limit_s is None or not len(unserved):
            return []
        longest = np.argmax(measure_lengths_s(unserved))
        start_ns, end_ns = unserved[longest].tolist()
        length_s = (end_ns - start_ns) / 1e9
        if length_s <= limit_s:
            return []
        sentence = (
            f"From {start_ns / 1e9:.2f} s on {problem} for {length_s:.2f} s, although clients sent requests; "
            f"at most {limit_s:g} s were guaranteed."
        )
        anomaly = Anomaly(
            name="long-outage",
            guarantee="availability",
            sentence=sentence,
            rule="availability:outage",
            certificate={"start_ns": start_ns, "stop_ns": end_ns, "most_s": limit_s},
            proven_ns=int(end_ns),
        )
        return [anomaly]

    def _check_partial_outages(self, history: History) -> list[Anomaly]:
        """Find the longest outage of only the reads, and of only the writes."""
        if self.unavailable_s_max is None:
            return []
        operations = history.operations
        ends = [history.events[index] for index in np.maximum(operations.completion, operations.invoke).tolist()]
        # A rejection is no outage. But it does not end one either, since a read-only node can report a CAS mismatch.
        accesses = np.array([None if op.type == "fail" and is_served(op) else find_access(op) for op in ends])
        anomalies = []
        for access in ACCESSES:
            anomalies += self._check_outages(find_unserved_periods(history, accesses == access), f"{access} failed")
        return anomalies


def _measure_success_shares(operations: Operations, windows: Sequence[FaultWindow]) -> dict[str, float]:
    succeeded = operations.status == OK
    measures = {"ok_share": int(np.count_nonzero(succeeded)) / len(operations)}
    intervals = [(each.start_index, NEVER if each.stop_index is None else each.stop_index) for each in windows]
    in_fault = operations.count_overlaps(operations.response, intervals) > 0
    if in_fault.any():
        measures["ok_share_in_faults"] = int(np.count_nonzero(succeeded & in_fault)) / int(np.count_nonzero(in_fault))
    return measures


def measure_faults(history: History, windows: Sequence[FaultWindow]) -> list[dict[str, Any]]:
    """Measure each fault as the module docstring describes. Returns [] if the history has no times."""
    busy_periods = find_busy_periods(history) if windows else []
    if not busy_periods:
        return []

    # int64, shape (successes,). For successes that ran 1–9, 2–4 and 5–6:
    #   starts_ns          [1, 2, 5]
    #   earliest_ends_ns   [4, 4, 6]    the first end among those that start here or later
    operations = history.operations
    succeeded = find_served(operations)
    by_start = np.argsort(operations.invoke_ns[succeeded], kind="stable")
    starts_ns = operations.invoke_ns[succeeded][by_start]
    ends_ns = operations.response_ns[succeeded][by_start]
    earliest_ends_ns = np.minimum.accumulate(ends_ns[::-1])[::-1]

    def measure_s_to_success(time_ns: int) -> float | None:
        first_after = int(np.searchsorted(starts_ns, time_ns))
        if first_after == len(starts_ns):
            return None
        return _measure_busy_s(busy_periods, time_ns, int(earliest_ends_ns[first_after]))

    per_fault = []
    for window in windows:
        if window.stop_ns is None:
            stop_s = None
            recovery_s = None
        else:
            stop_s = window.stop_ns / 1e9
            recovery_s = measure_s_to_success(window.stop_ns)
        measured = {
            "fault": window.id,
            "kind": window.kind,
            "start_s": window.start_ns / 1e9,
            "stop_s": stop_s,
            "failover_s": measure_s_to_success(window.start_ns),
            "recovery_s": recovery_s,
        }
        per_fault.append(measured)

    reads = find_reads(operations)
    for access, rows in (("read", reads), ("write", ~reads)):
        unserved = find_unserved_periods(history, rows)
        successes_ns = np.sort(operations.response_ns[succeeded & rows])
        for window, measured in zip(windows, per_fault, strict=True):
            end_ns = history.last_ns if window.stop_ns is None else window.stop_ns
            measured[f"{access}_outage_s"] = _measure_longest_outage_s(unserved, window)
            measured[f"{access}_dip"] = _measure_dip(successes_ns, window.start_ns, end_ns)
    return per_fault


def _measure_busy_s(busy_periods: Sequence[tuple[int, int]], start_ns: int, stop_ns: float) -> float:
    """Measure for how many seconds clients were sending operations between two times."""
    first = bisect_right(busy_periods, start_ns, key=itemgetter(1))
    last = bisect_left(busy_periods, stop_ns, key=itemgetter(0))
    overlaps_ns = [min(stop_ns, end) - max(start_ns, start) for start, end in busy_periods[first:last]]
    return sum(overlap_ns for overlap_ns in overlaps_ns if overlap_ns > 0) / 1e9


def _measure_longest_outage_s(unserved: Times, window: FaultWindow) -> float | None:
    """Measure the full length of the longest period without a success that overlaps a fault; None if none was tried."""
    starts_ns, ends_ns = unserved.T
    first = bisect_right(ends_ns, window.start_ns)
    last = len(unserved) if window.stop_ns is None else bisect_left(starts_ns, window.stop_ns)
    if first >= last:
        return None
    return float(measure_lengths_s(unserved[first:last]).max())


def _measure_dip(successes_ns: Times, start_ns: int, stop_ns: int) -> float | None:
    """Measure the relative drop in throughput between two times. `successes_ns` is ascending."""
    fault_ns = stop_ns - start_ns
    baseline_ns = max(fault_ns, round(DIP_S * 1e9))
    baseline_ns = min(baseline_ns, start_ns)  # it cannot reach back beyond the start of the run
    edges_ns = [start_ns - baseline_ns, start_ns, stop_ns]
    successes_before, successes_during = np.diff(np.searchsorted(successes_ns, edges_ns)).tolist()
    if successes_before == 0 or fault_ns <= 0:
        return None
    rate_before: float = successes_before / baseline_ns
    rate_during: float = successes_during / fault_ns
    return max(0.0, 1 - rate_during / rate_before)


def _summarize(measures: dict[str, float], fault_count: int) -> str:
    text = f"{100 * measures['ok_share']:.1f} % of operations succeeded"
    if "ok_share_in_faults" in measures:
        text += f", {100 * measures['ok_share_in_faults']:.1f} % during the {format_count(fault_count, 'fault')}"
    if "unavailable_s_max" in measures:
        text += f". Longest outage: {measures['unavailable_s_max']:.2f} s"
    if "recovery_s_max" in measures:
        text += f". Longest time from a heal to a success: {measures['recovery_s_max']:.2f} s"
    return text + "."
