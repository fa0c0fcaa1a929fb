"""Measures staleness: how far behind reads were, in writes and in time, for every node and during every fault.

The verdict is "valid" unless a limit is given:

    Staleness()                          median, 99th percentile and maximum of k and delta
    Staleness(k_max=3)                   "invalid" if a read missed more than two completed writes
    Staleness(delta_ms_max=500.0)        "invalid" if a read missed a write that had been complete for longer

    k        1 + the number of completed writes of the key that a read missed
    delta    how long the first of them had been complete when the read began
    gamma    by how much all operations of a key must be widened for it to be linearizable, for keys without
             versions. For a read: the largest such value that it takes part in

The verdict has parts with the same numbers for each node that responded and for the duration of each fault.

Cost: O(n log n) for n operations.
Source: Golab, Li, Shah (PODC 2011); Golab et al. (ICDCS 2014); P(stale after t) as in Bailis et al. (VLDB 2012).

Limitations: without versions, k and delta of a read are lower bounds. Then "valid" for a limit needs a k of the whole
key (see `checkers.staleness.zones`), and the result is "unknown" otherwise. Times come from the recorder.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.certificates.staleness import verify_staleness
from splitbrain.checkers.core.examples import EXAMPLES_MAX, group_by_name
from splitbrain.checkers.core.protocol import REGISTER_MODELS, Budget, CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain, format_version
from splitbrain.checkers.staleness.samples import Samples, collect_samples
from splitbrain.checkers.staleness.zones import FOREVER, KeyZones
from splitbrain.history import History
from splitbrain.observations.faults import fault_windows
from splitbrain.verdicts.verdict import Anomaly, Verdict

PARTS_MAX: Final = 50
AFTER_MS: Final = (0, 1, 10, 100, 1_000, 10_000)
"""For each of these times, a measure reports how often a read missed a write that had been complete for longer."""
NS_PER_MS: Final = 1_000_000
Column = NDArray[np.int64]
Mask = NDArray[np.bool_]


_INFO: Final = CheckerInfo(
    name="staleness",
    polls_budget=True,
    models=REGISTER_MODELS,
    cost="O(n log n)",
    source="Golab, Li, Shah, PODC 2011; Golab et al., ICDCS 2014",
)


@dataclass(frozen=True)
class Staleness:
    """Measures how stale reads were, in versions (k) and in time (delta), by node and by fault.

    The metrics are from Golab, Li and Shah (PODC 2011). Without a bound, the checker only measures.

    Attributes:
        k_max: The largest k allowed, where k is 1 plus the number of completed writes that a read missed.
        delta_ms_max: For how long a missed write may have been complete when the read began, in milliseconds.
    """

    k_max: int | None = None
    delta_ms_max: float | None = None
    verify = staticmethod(verify_staleness)

    @property
    def info(self) -> CheckerInfo:
        """The checker's properties. Without a bound, it only measures."""
        if self.k_max is None and self.delta_ms_max is None:
            return dataclasses.replace(_INFO, role="measure", guarantees=())
        return _INFO

    def check(self, history: History, budget: Budget) -> Verdict:
        samples = collect_samples(history)
        return _StalenessMeasurement(self, history, samples, budget).build_verdict()


class _StalenessMeasurement:
    """Measures the staleness of one history. Its arrays are int64 of shape (reads,), in the order of the samples."""

    def __init__(self, checker: Staleness, history: History, samples: Samples, budget: Budget) -> None:
        self._name = checker.info.name
        self._k_max = checker.k_max
        self._delta_ms_max = checker.delta_ms_max
        self._bounds = {"k_max": checker.k_max, "delta_ms_max": checker.delta_ms_max}
        self._history = history
        self._samples = samples
        self._budget = budget

        # A time of -1 is unknown.
        begin_ns = history.operations.invoke_ns[samples.reads.row]
        write_end_ns = _find_write_end_times(history, samples)
        self._has_times = bool(np.all(begin_ns >= 0) and np.all(write_end_ns >= 0))
        stale = np.flatnonzero((samples.missed.first >= 0) & (begin_ns >= 0))
        missed_end_ns = write_end_ns[samples.missed.first[stale]]
        self._delta_ns = np.zeros(len(begin_ns), np.int64)
        self._delta_ns[stale] = np.where(missed_end_ns >= 0, np.maximum(0, begin_ns[stale] - missed_end_ns), 0)
        self._since_first_write_ns = _measure_since_first_write(samples, begin_ns, write_end_ns)

        # `_measure_keys` fills these two in, for the keys without versions.
        self._gamma_ns = np.full(len(begin_ns), -1)
        self._least_k: dict[int, int | None] = {}

    def build_verdict(self) -> Verdict:
        """Build the verdict, with a part for each node and each fault."""
        samples = self._samples
        read_count = len(samples.reads.row)
        if not read_count:
            reason = "no read of a register can be traced to its write."
            return Verdict(self._name, "unknown", "There is nothing to measure.", reason=reason)
        key_counts, key_measures = self._measure_keys()
        counts, measures = self._measure_reads(np.ones(read_count, np.bool_))
        too_stale = np.flatnonzero(self._exceeds_limits())
        counts |= {
            "keys": samples.key_count,
            "keys_by_versions": samples.versioned_key_count,
            "reads_left_out": samples.left_out_count,
            **key_counts,
            "anomalies": len(too_stale),
        }
        measures |= key_measures
        summary = self._summarize(counts, measures, is_exact=bool(np.all(samples.is_exact)))
        verdict = Verdict(self._name, "valid", summary, counts=counts, measures=measures, parts=self._build_parts())

        if len(too_stale):
            summary = f"{len(too_stale):,} reads exceeded the staleness bound. {summary}"
            anomalies = tuple(map(self._report_read, too_stale[:EXAMPLES_MAX].tolist()))
            others = self._history.operations.invoke[samples.reads.row[too_stale[EXAMPLES_MAX:]]]
            unlisted = group_by_name(("stale-read", index) for index in others.tolist())
            return msgspec.structs.replace(
                verdict, answer="invalid", summary=summary, anomalies=anomalies, unlisted=unlisted
            )
        reason = self._explain_inconclusive()
        if reason:
            return msgspec.structs.replace(verdict, answer="unknown", reason=reason)
        worst = {"k": counts["k_max"], "delta_ns": int(self._delta_ns.max()), "reads": read_count}
        return msgspec.structs.replace(verdict, certificate={"bounds": self._bounds, "worst": worst})

    # ── metrics ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _measure_reads(self, is_chosen: Mask) -> tuple[dict[str, int], dict[str, float]]:
        """Compute the counts and measures of the chosen reads."""
        k = self._samples.missed.k[is_chosen]
        counts = {"reads": len(k), "stale_reads": int(np.count_nonzero(k > 1))}
        if not len(k):
            return counts, {}
        counts |= {"k_p50": _find_percentile(k, 50), "k_p99": _find_percentile(k, 99), "k_max": int(k.max())}
        measures = {"stale_share": counts["stale_reads"] / len(k)}
        if self._has_times:
            delta_ns = self._delta_ns[is_chosen]
            measures |= _measure_distribution("delta_ms", delta_ns)
            for after_ms in AFTER_MS:
                after_ns = after_ms * NS_PER_MS
                # A read can be that stale only if its key was first written at least that long ago.
                eligible = delta_ns[self._since_first_write_ns[is_chosen] >= after_ns]
                if len(eligible):
                    measures[f"stale_after_{after_ms}_ms"] = int(np.count_nonzero(eligible > after_ns)) / len(eligible)
        gamma_ns = self._gamma_ns[is_chosen & (self._gamma_ns >= 0)]
        if len(gamma_ns):
            measures |= _measure_distribution("gamma_ms_read", gamma_ns)
        return counts, measures

    def _measure_keys(self) -> tuple[dict[str, int], dict[str, float]]:
        """Measure k, gamma and delta of the keys without versions, and fill in the gamma of their reads."""
        counts: dict[str, int] = {}
        gamma_max_ns = 0
        delta_max_ns = 0
        times_follow_events = _are_times_monotonic(self._history)
        for key, (by_index, by_time, read_rows) in self._samples.unversioned.items():
            if self._budget.spent():
                self._least_k[key] = None
                continue
            k = KeyZones(by_index).find_least_k()
            self._least_k[key] = k
            name = "keys_k_open" if k is None else f"keys_{k}_atomic"
            counts[name] = counts.get(name, 0) + 1
            if by_time is None:
                continue
            reads = np.searchsorted(self._samples.reads.row, read_rows)
            if k == 1 and times_follow_events:  # linearizable by event order, and therefore by time
                self._gamma_ns[reads] = 0
                continue
            zones = KeyZones(by_time)
            gamma_max_ns = max(gamma_max_ns, zones.find_gamma())
            delta_max_ns = max(delta_max_ns, zones.find_delta())
            self._gamma_ns[reads] = zones.find_read_gammas()

        measures: dict[str, float] = {}
        if self._samples.unversioned and self._has_times:
            measures["gamma_ms_max"] = gamma_max_ns / NS_PER_MS
            if delta_max_ns < FOREVER:
                measures["delta_atomicity_ms_max"] = delta_max_ns / NS_PER_MS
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

    # ── limits ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _exceeds_limits(self) -> Mask:
        is_too_stale = np.zeros(len(self._delta_ns), np.bool_)
        if self._k_max is not None:
            is_too_stale |= self._samples.missed.k > self._k_max
        if self._delta_ms_max is not None:
            is_too_stale |= self._delta_ns > self._delta_ms_max * NS_PER_MS
        return is_too_stale

    def _explain_inconclusive(self) -> str:
        """Explain why a limit could not be confirmed, or return ""."""
        samples = self._samples
        if self._k_max is None and self._delta_ms_max is None:
            return ""
        if samples.left_out_count:
            return f"{samples.left_out_count:,} reads cannot be traced to one write."
        # Without versions, only the k of the whole key can confirm a limit. A limit on time needs a linearizable key.
        allowed_k = 1
        if self._k_max is not None and self._delta_ms_max is None:
            allowed_k = max(1, self._k_max)
        unconfirmed = [key for key, k in self._least_k.items() if k is None or k > allowed_k]
        if unconfirmed:
            examples = ", ".join(format_key(self._history.operations.keys[key]) for key in unconfirmed[:3])
            fraction = f"{len(unconfirmed):,} of {samples.key_count:,} keys"
            return f"without versions, the bound cannot be confirmed for {fraction}, including {examples}."
        if self._delta_ms_max is not None and not self._has_times:
            return "the history has no timestamps."
        return ""

    def _report_read(self, read: int) -> Anomaly:
        """Build the anomaly for a read that is too stale."""
        samples = self._samples
        operations = self._history.operations
        row = int(samples.reads.row[read])
        first_missed_row = samples.writes.row[samples.missed.first[read]]
        newest_missed_row = samples.writes.row[samples.missed.newest[read]]
        invocation = int(operations.invoke[row])
        invocations = operations.invoke[[row, first_missed_row, newest_missed_row]].tolist()
        return Anomaly(
            name="stale-read",
            guarantee="staleness",
            sentence=self._describe_read(read, row, int(newest_missed_row)),
            key=operations.keys[operations.key[row]],
            ops=tuple(sorted(set(invocations))),
            decisive_op=invocation,
            rule="too-stale",
            certificate={
                "read": invocation,
                "k": int(samples.missed.k[read]),
                "delta_ns": int(self._delta_ns[read]),
                "exact": bool(samples.is_exact[read]),
                "bounds": self._bounds,
            },
        )

    def _describe_read(self, read: int, row: int, newest_missed_row: int) -> str:
        operations = self._history.operations
        value = format_plain(operations.values[operations.result[row]])
        newest = format_plain(operations.values[operations.argument[newest_missed_row]])
        missed_count = int(self._samples.missed.k[read]) - 1
        missed = "1 newer write was" if missed_count == 1 else f"{missed_count:,} newer writes were"
        if self._samples.is_exact[read]:
            value += _describe_version(self._history, row)
            newest += _describe_version(self._history, newest_missed_row)
        else:
            missed = f"at least {missed}"

        key = format_key(operations.keys[operations.key[row]])
        sentence = f"At {key}, p{operations.names[operations.process[row]]} read {value}"
        node = operations.names[operations.node[row]]
        if node is not None:
            sentence += f" from {node}"
        sentence += f", although {missed} complete"
        if self._has_times:
            sentence += f", the first of them {self._delta_ns[read] / NS_PER_MS:.1f} ms before"
        return f"{sentence}; the newest is {newest}."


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


def _are_times_monotonic(history: History) -> bool:
    """Whether no event has an earlier time than one before it."""
    operations = history.operations
    is_complete = operations.completion >= 0
    events = np.concatenate([operations.invoke, operations.completion[is_complete]])
    times = np.concatenate([operations.invoke_ns, operations.response_ns[is_complete]])[np.argsort(events)]
    return bool(np.all(times[1:] >= times[:-1]))


def _measure_since_first_write(samples: Samples, begin_ns: Column, write_end_ns: Column) -> Column:
    """For each read, return the nanoseconds since the first write of its key completed; negative if none had."""
    highest_key = int(max(samples.reads.key.max(initial=0), samples.writes.key.max(initial=0)))
    first_end_ns: Column = np.full(highest_key + 1, FOREVER)
    np.minimum.at(first_end_ns, samples.writes.key, write_end_ns)
    return begin_ns - first_end_ns[samples.reads.key]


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


def _describe_version(history: History, row: int) -> str:
    generation = int(history.operations.generation[row])
    if generation < 0:
        return ""
    index = int(history.operations.log_index[row])
    return f" (version {format_version((generation, index))})"
