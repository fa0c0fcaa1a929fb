"""Measures staleness: how far behind reads were, in writes and in time, for every node and during every fault.

The verdict is "valid" unless a limit is given:

    Staleness()                          median, 99th percentile and maximum of k and delta
    Staleness(k_max=3)                   "invalid" if a read missed more than two completed writes
    Staleness(delta_ms_max=500.0)        "invalid" if a read missed a write that had been complete for longer

    k        1 + the number of completed writes of the key that a read missed
    delta    how long the first of them had been complete when the read began
    gamma    how much longer all operations of a key would have to be for it to be linearizable, for keys without
             versions. For a read: the largest such value that it takes part in

The verdict has parts with the same numbers for each node that answered and for the time of each fault.

Source: Golab, Li, Shah (PODC 2011); Golab et al. (ICDCS 2014); P(stale after t) as in Bailis et al. (VLDB 2012).
Limits: without versions, k and delta of a read are lower bounds. Then "valid" for a limit needs a k of the whole key
(see `checkers.staleness.zones`), and the answer is "unknown" otherwise. Times are those of the recorder.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.certificates.staleness import verify_staleness
from splitbrain.checkers.protocol import REGISTER_MODELS, Budget, CheckerInfo
from splitbrain.checkers.staleness.samples import Samples, samples_of
from splitbrain.checkers.staleness.zones import FOREVER, KeyZones
from splitbrain.checkers.wording import format_key, format_plain, format_version
from splitbrain.harness.history import History
from splitbrain.harness.history.faults import fault_windows
from splitbrain.harness.history.verdict import Anomaly, Verdict

ANOMALIES_MAX: Final = 100
PARTS_MAX: Final = 50
AFTER_MS: Final = (0, 1, 10, 100, 1_000, 10_000)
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
    """How far behind reads were, in writes (k) and in time (delta), by node and by fault."""

    k_max: int | None = None
    delta_ms_max: float | None = None
    verify = staticmethod(verify_staleness)

    @property
    def info(self) -> CheckerInfo:
        """Without a bound, it only measures."""
        if self.k_max is None and self.delta_ms_max is None:
            return dataclasses.replace(_INFO, role="measure", guarantees=())
        return _INFO

    def check(self, history: History, budget: Budget) -> Verdict:
        samples = samples_of(history)
        return _Measurement(history, samples, self.k_max, self.delta_ms_max, self.info.name, budget).verdict()


@dataclass
class _Measurement:
    """Measures the staleness of one history."""

    history: History
    samples: Samples
    k_max: int | None
    delta_ms_max: float | None
    name: str
    budget: Budget
    least_k: dict[int, int | None] = field(default_factory=dict)

    def __post_init__(self) -> None:
        o = self.history.operations
        s = self.samples
        self.begin_ns = o.invoke_ns[s.reads.row]
        ends_ns = _write_ends_ns(self.history, s)
        first = s.missed.first
        known = (first >= 0) & (self.begin_ns >= 0)
        known[known] &= ends_ns[first[known]] >= 0
        self.delta_ns = np.zeros(len(first), np.int64)
        self.delta_ns[known] = np.maximum(0, self.begin_ns[known] - ends_ns[first[known]])
        self.timed = bool(np.all(self.begin_ns >= 0) and np.all(ends_ns >= 0))
        self.gamma_ns = np.full(len(first), -1)
        self.since_ns = _since_first_write(s, self.begin_ns, ends_ns)

    def verdict(self) -> Verdict:
        """Build the verdict, with a part for each node and each fault."""
        s = self.samples
        reads = len(s.reads.row)
        if not reads:
            reason = "no read of a register can be traced to its write."
            return Verdict(self.name, "unknown", "There is nothing to measure.", reason=reason)
        of_keys, of_zones = self._measure_keys()
        counts, measures = self._summarize(np.ones(reads, np.bool_))
        measures |= of_zones
        counts |= {"keys": s.keys, "keys_by_versions": s.keys_by_versions, "reads_left_out": s.left_out}
        counts |= of_keys
        too_stale = self._exceeds_limits()
        counts["anomalies"] = int(np.count_nonzero(too_stale))
        summary = _format_summary(counts, measures, self.timed, bool(np.all(s.exact)))
        parts = tuple(self._parts())
        bounds = {"k_max": self.k_max, "delta_ms_max": self.delta_ms_max}
        if counts["anomalies"]:
            anomalies = tuple(self._explain(int(position)) for position in np.flatnonzero(too_stale)[:ANOMALIES_MAX])
            summary = f"{counts['anomalies']:,} reads were staler than allowed. {summary}"
            return Verdict(self.name, "invalid", summary, anomalies, counts, measures, parts=parts)
        if reason := self._why_inconclusive():
            return Verdict(self.name, "unknown", summary, (), counts, measures, reason, parts=parts)
        worst = {"k": counts["k_max"], "delta_ns": int(self.delta_ns.max()), "reads": reads}
        certificate = {"bounds": bounds, "worst": worst}
        return Verdict(self.name, "valid", summary, (), counts, measures, certificate=certificate, parts=parts)

    # ── figures ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _summarize(self, chosen: Mask) -> tuple[dict[str, int], dict[str, float]]:
        """Compute the counts and measures of the chosen reads."""
        k = self.samples.missed.k[chosen]
        counts = {"reads": len(k), "stale_reads": int(np.count_nonzero(k > 1))}
        if not len(k):
            return counts, {}
        counts |= {"k_p50": _percentile(k, 50), "k_p99": _percentile(k, 99), "k_max": int(k.max())}
        measures = {"stale_share": counts["stale_reads"] / len(k)}
        if self.timed:
            delta = self.delta_ns[chosen]
            measures |= {f"delta_ms_p{p}": _percentile(delta, p) / 1e6 for p in (50, 99)}
            measures["delta_ms_max"] = int(delta.max()) / 1e6
            for after_ms in AFTER_MS:
                eligible = self.since_ns[chosen] >= after_ms * 1_000_000
                if eligible.any():
                    late = int(np.count_nonzero(delta[eligible] > after_ms * 1_000_000))
                    measures[f"stale_after_{after_ms}_ms"] = late / int(np.count_nonzero(eligible))
        gamma = self.gamma_ns[chosen & (self.gamma_ns >= 0)]
        if len(gamma):
            measures |= {f"gamma_ms_read_p{p}": _percentile(gamma, p) / 1e6 for p in (50, 99)}
            measures["gamma_ms_read_max"] = int(gamma.max()) / 1e6
        return counts, measures

    def _measure_keys(self) -> tuple[dict[str, int], dict[str, float]]:
        """Measure k, gamma and delta of the keys without versions, and fill in the gamma of their reads."""
        counts: dict[str, int] = {}
        measures: dict[str, float] = {}
        gammas = [0]
        deltas = [0]
        ordered = _are_times_monotonic(self.history)
        for key, (by_index, by_time, rows) in self.samples.zones.items():
            if self.budget.spent():
                self.least_k[key] = None
                continue
            k = self.least_k[key] = KeyZones.of(by_index).least_k()
            name = "keys_k_open" if k is None else f"keys_{k}_atomic"
            counts[name] = counts.get(name, 0) + 1
            if by_time is None:
                continue
            at = np.searchsorted(self.samples.reads.row, rows)
            if k == 1 and ordered:  # linearizable by event order, and therefore by time
                self.gamma_ns[at] = 0
                continue
            zones = KeyZones.of(by_time)
            gammas.append(zones.gamma())
            deltas.append(min(zones.delta(), FOREVER))
            self.gamma_ns[at] = zones.gammas()
        if self.samples.zones and self.timed:
            measures["gamma_ms_max"] = max(gammas) / 1e6
            if max(deltas) < FOREVER:
                measures["delta_atomicity_ms_max"] = max(deltas) / 1e6
        return counts, measures

    def _parts(self) -> Iterator[Verdict]:
        """Yield the measures for every node that answered, and for every fault."""
        o = self.history.operations
        rows = self.samples.reads.row
        nodes = o.node[rows]
        groups = [(f"node {o.names[code]}", nodes == code) for code in np.unique(nodes) if o.names[code] is not None]
        begins = o.invoke[rows]
        ends = o.response[rows]
        fault_free = np.ones(len(rows), np.bool_)
        for window in fault_windows(self.history.fault_events):
            last = window.stop_index if window.stop_index is not None else np.iinfo(np.int64).max
            during = (ends >= window.start_index) & (begins <= last)
            fault_free &= ~during
            groups.append((f"during {window.id}", during))
        if not fault_free.all():
            groups.append(("outside of faults", fault_free))
        for name, chosen in groups[:PARTS_MAX]:
            counts, measures = self._summarize(chosen)
            text = _format_summary(counts, measures, self.timed, True) if counts["reads"] else "No read."
            yield Verdict(f"{self.name}: {name}", "valid", text, counts=counts, measures=measures, title=name)

    # ── bounds ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _exceeds_limits(self) -> Mask:
        too_stale = np.zeros(len(self.delta_ns), np.bool_)
        if self.k_max is not None:
            too_stale |= self.samples.missed.k > self.k_max
        if self.delta_ms_max is not None:
            too_stale |= self.delta_ns > self.delta_ms_max * 1e6
        return too_stale

    def _why_inconclusive(self) -> str:
        """Explain why a limit could not be confirmed, or return ""."""
        s = self.samples
        if self.k_max is None and self.delta_ms_max is None:
            return ""
        if s.left_out:
            return f"{s.left_out:,} reads cannot be traced to one write."
        most = 0 if self.k_max is None or self.delta_ms_max is not None else self.k_max
        unknown = [key for key, k in self.least_k.items() if k is None or k > max(most, 1)]
        if unknown:
            names = self.history.operations.keys
            examples = ", ".join(format_key(names[key]) for key in unknown[:3])
            return f"without versions it is not known of {len(unknown):,} of {s.keys:,} keys, {examples} among them."
        return "" if self.timed or self.delta_ms_max is None else "the history has no times."

    def _explain(self, position: int) -> Anomaly:
        s = self.samples
        o = self.history.operations
        read = int(s.reads.row[position])
        exact = bool(s.exact[position])
        first, newest = (int(s.writes.row[column[position]]) for column in (s.missed.first, s.missed.newest))
        k = int(s.missed.k[position])
        key = o.keys[o.key[read]]
        node = o.names[o.node[read]]
        value = format_plain(o.values[o.result[read]]) + _describe_version(self.history, read, exact)
        missed = format_plain(o.values[o.argument[newest]]) + _describe_version(self.history, newest, exact)
        at_least = "" if exact else "at least "
        gap = f", the first of them {self.delta_ns[position] / 1e6:.1f} ms before" if self.timed else ""
        sentence = (
            f"At {format_key(key)}, p{o.names[o.process[read]]} read {value}"
            f"{'' if node is None else f' from {node}'}, although {at_least}{k - 1:,} newer "
            f"{'write was' if k == 2 else 'writes were'} complete{gap}; the newest is {missed}."
        )
        ops = tuple(sorted({int(o.invoke[row]) for row in (read, first, newest)}))
        culprit = int(o.invoke[read])
        bounds = {"k_max": self.k_max, "delta_ms_max": self.delta_ms_max}
        delta_ns = int(self.delta_ns[position])
        certificate = {"read": culprit, "k": k, "delta_ns": delta_ns, "exact": exact, "bounds": bounds}
        return Anomaly("stale-read", "staleness", sentence, key, ops, culprit, "", "too-stale", certificate)


def _write_ends_ns(history: History, samples: Samples) -> Column:
    """Find when each write ended; for an indeterminate one, when the first read of it did."""
    o = history.operations
    times = o.response_ns[samples.writes.row].copy()
    own = o.response[samples.writes.row] == samples.writes.over
    if not own.all():
        sorting = np.argsort(o.completion)
        position = np.searchsorted(o.completion[sorting], samples.writes.over[~own])
        times[~own] = o.response_ns[sorting[position]]
    return times


def _are_times_monotonic(history: History) -> bool:
    """Whether no event has an earlier time than one before it."""
    o = history.operations
    completed = o.completion >= 0
    order = np.argsort(np.concatenate([o.invoke, o.completion[completed]]))
    times = np.concatenate([o.invoke_ns, o.response_ns[completed]])[order]
    return bool(np.all(times[1:] >= times[:-1]))


def _since_first_write(samples: Samples, begin_ns: Column, ends_ns: Column) -> Column:
    """For each read, the nanoseconds since the first write of its key completed; negative if none had."""
    first: Column = np.full(1 + int(max(samples.reads.key.max(initial=0), samples.writes.key.max(initial=0))), FOREVER)
    np.minimum.at(first, samples.writes.key, ends_ns)
    return np.asarray(begin_ns - first[samples.reads.key], np.int64)


def _percentile(values: Column, percent: int) -> int:
    """The nearest-rank percentile."""
    position = -(-len(values) * percent // 100) - 1
    return int(np.partition(values, max(position, 0))[max(position, 0)])


def _format_summary(counts: dict[str, int], measures: dict[str, float], timed: bool, exact: bool) -> str:
    stale = counts["stale_reads"]
    reads = counts["reads"]
    if not stale:
        return f"None of {reads:,} reads missed a completed write{'' if exact else ', as far as is certain'}."
    least = "" if exact else "at least "
    text = f"{least}{stale:,} of {reads:,} reads missed completed writes: {least}{counts['k_max'] - 1:,} at worst"
    if timed:
        text += f", {measures['delta_ms_max']:.1f} ms behind (99 of 100: {measures['delta_ms_p99']:.1f} ms)"
    return text[0].upper() + text[1:] + "."


def _describe_version(history: History, row: int, exact: bool) -> str:
    o = history.operations
    generation = int(o.generation[row])
    index = int(o.log_index[row])
    return f" (version {format_version((generation, index))})" if exact and generation >= 0 else ""
