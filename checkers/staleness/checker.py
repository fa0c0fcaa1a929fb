"""Measures staleness: how far behind reads were, in writes and in time, for every node and during every fault.

    k        1 + the number of completed writes of the key that a read missed
    delta    how long the first of them had been complete when the read began

The verdict has the median, the 99th percentile and the maximum of both. Its parts have the same numbers for each node
that responded and for the duration of each fault. It is never "invalid", and has no certificate.

Cost: O(n log n) for n operations.
Source: Golab, Li, Shah (PODC 2011).

Limitations: without versions, k and delta of a read are lower bounds. Times come from the recorder.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.core.protocol import REGISTER_MODELS, Budget, CheckerInfo
from splitbrain.checkers.staleness.samples import Samples, collect_samples
from splitbrain.history import History
from splitbrain.observations.faults import fault_windows
from splitbrain.verdicts.verdict import Verdict

PARTS_MAX: Final = 50
NS_PER_MS: Final = 1_000_000
Column = NDArray[np.int64]
Mask = NDArray[np.bool_]


@dataclass(frozen=True)
class Staleness:
    """Measures how stale reads were, in versions (k) and in time (delta), by node and by fault.

    The metrics are from Golab, Li and Shah (PODC 2011). The checker only measures, and reports no violations.
    """

    info = CheckerInfo(
        name="staleness",
        role="measure",
        polls_budget=True,
        models=REGISTER_MODELS,
        cost="O(n log n)",
        source="Golab, Li, Shah, PODC 2011",
    )

    def check(self, history: History, budget: Budget) -> Verdict:
        samples = collect_samples(history)
        return _StalenessMeasurement(self.info.name, history, samples).build_verdict()


class _StalenessMeasurement:
    """Measures the staleness of one history. Its arrays are int64 of shape (reads,), in the order of the samples."""

    def __init__(self, name: str, history: History, samples: Samples) -> None:
        self._name = name
        self._history = history
        self._samples = samples

        # A time of -1 is unknown.
        begin_ns = history.operations.invoke_ns[samples.reads.row]
        write_end_ns = _find_write_end_times(history, samples)
        self._has_times = bool(np.all(begin_ns >= 0) and np.all(write_end_ns >= 0))
        stale = np.flatnonzero((samples.missed.first >= 0) & (begin_ns >= 0))
        missed_end_ns = write_end_ns[samples.missed.first[stale]]
        self._delta_ns = np.zeros(len(begin_ns), np.int64)
        self._delta_ns[stale] = np.where(missed_end_ns >= 0, np.maximum(0, begin_ns[stale] - missed_end_ns), 0)

    def build_verdict(self) -> Verdict:
        """Build the verdict, with a part for each node and each fault."""
        samples = self._samples
        read_count = len(samples.reads.row)
        if not read_count:
            reason = "no read of a register can be traced to its write."
            return Verdict(self._name, "unknown", "There is nothing to measure.", reason=reason)
        counts, measures = self._measure_reads(np.ones(read_count, np.bool_))
        counts |= {
            "keys": samples.key_count,
            "keys_by_versions": samples.versioned_key_count,
            "reads_left_out": samples.left_out_count,
        }
        summary = self._summarize(counts, measures, is_exact=bool(np.all(samples.is_exact)))
        return Verdict(self._name, "valid", summary, counts=counts, measures=measures, parts=self._build_parts())

    def _measure_reads(self, is_chosen: Mask) -> tuple[dict[str, int], dict[str, float]]:
        """Compute the counts and measures of the chosen reads."""
        k = self._samples.missed.k[is_chosen]
        counts = {"reads": len(k), "stale_reads": int(np.count_nonzero(k > 1))}
        if not len(k):
            return counts, {}
        counts |= {"k_p50": _find_percentile(k, 50), "k_p99": _find_percentile(k, 99), "k_max": int(k.max())}
        measures = {"stale_share": counts["stale_reads"] / len(k)}
        if self._has_times:
            measures |= _measure_distribution("delta_ms", self._delta_ns[is_chosen])
        return counts, measures

    def _build_parts(self) -> tuple[Verdict, ...]:
        """Return the statistics for every node that responded, and for every fault."""
        parts = []
        for title, is_chosen in islice(self._walk_groups(), PARTS_MAX):
            counts, measures = self._measure_reads(is_chosen)
            summary = self._summarize(counts, measures, is_exact=True) if counts["reads"] else "No read."
            name = f"{self._name}: {title}"
            parts.append(Verdict(name, "valid", summary, counts=counts, measures=measures, title=title))
        return tuple(parts)

    def _walk_groups(self) -> Iterator[tuple[str, Mask]]:
        """Yield the title of each part, and which reads belong to it."""
        operations = self._history.operations
        rows = self._samples.reads.row
        nodes = operations.node[rows]
        for code in np.unique(nodes):
            if operations.names[code] is not None:
                yield f"node {operations.names[code]}", nodes == code

        began = operations.invoke[rows]
        ended = operations.response[rows]
        is_fault_free = np.ones(len(rows), np.bool_)
        for window in fault_windows(self._history.fault_events):
            overlaps = ended >= window.start_index
            if window.stop_index is not None:
                overlaps &= began <= window.stop_index
            is_fault_free &= ~overlaps
            yield f"during {window.id}", overlaps
        if not is_fault_free.all():
            yield "outside of faults", is_fault_free

    def _summarize(self, counts: dict[str, int], measures: dict[str, float], is_exact: bool) -> str:
        stale = counts["stale_reads"]
        reads = counts["reads"]
        if not stale:
            qualifier = "" if is_exact else ", as far as can be determined"
            return f"None of {reads:,} reads missed a completed write{qualifier}."
        at_least = "" if is_exact else "at least "
        worst = counts["k_max"] - 1
        summary = f"{at_least}{stale:,} of {reads:,} reads missed completed writes: {at_least}{worst:,} at worst"
        if self._has_times:
            summary += f", {measures['delta_ms_max']:.1f} ms behind (p99: {measures['delta_ms_p99']:.1f} ms)"
        return f"{summary[0].upper()}{summary[1:]}."


def _find_write_end_times(history: History, samples: Samples) -> Column:
    """Return when each write ended, in nanoseconds. An indeterminate one ends with the first read of its value."""
    operations = history.operations
    writes = samples.writes
    end_ns = operations.response_ns[writes.row]
    is_indeterminate = operations.response[writes.row] != writes.ended
    if is_indeterminate.any():
        by_completion = np.argsort(operations.completion)
        places = np.searchsorted(operations.completion[by_completion], writes.ended[is_indeterminate])
        end_ns[is_indeterminate] = operations.response_ns[by_completion[places]]
    return end_ns


def _find_percentile(values: Column, percent: int) -> int:
    """Return the nearest-rank percentile of at least one value."""
    index = math.ceil(len(values) * percent / 100) - 1
    return int(np.partition(values, index)[index])


def _measure_distribution(name: str, values_ns: Column) -> dict[str, float]:
    """Return the median, the 99th percentile and the maximum, in milliseconds."""
    return {
        f"{name}_p50": _find_percentile(values_ns, 50) / NS_PER_MS,
        f"{name}_p99": _find_percentile(values_ns, 99) / NS_PER_MS,
        f"{name}_max": int(values_ns.max()) / NS_PER_MS,
    }
