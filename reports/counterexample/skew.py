"""Corrects the timestamps in a node's log by the clock offsets that the faults have measured.

A skewed clock repeats timestamps. With an offset of +3 s from 5 s to 9 s, the timestamp 10 s was written at 7 s or
at 10 s:

    true time   0 ─────── 5 ─────── 9 ─────── 13
    timestamp   0 ─────── 5
                          8 ────── 12
                                    9 ─────── 13

The order of the lines in the file rules out most candidates. If several remain, the time is marked as ambiguous. We
then take the candidate that is nearest to another event in the cluster, since servers mostly log in reaction to one.

All times are nanoseconds since the start of the history.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Final, NamedTuple

from splitbrain.base.deadline import check_deadline
from splitbrain.base.memory import gc_paused
from splitbrain.history import History
from splitbrain.observations.clock_readings import ClockReadings, list_clock_readings
from splitbrain.observations.faults import FaultWindow, fault_windows

MILLISECOND_NS: Final = 1_000_000
TOLERANCE_NS: Final = 10 * MILLISECOND_NS
"""The error of a measured offset, and how far the lines of a server's threads may be out of order."""
FROZEN_RATE: Final = 0.25
"""A clock that seems to run slower than this stands still. Drift goes no lower than 0.5."""
_get_latest_ns: Final = attrgetter("latest_ns")


class CorrectedTime(NamedTuple):
    """When a line was written. If `is_ambiguous`, this is only the likeliest of several times."""

    time_ns: int
    is_ambiguous: bool = False


class _Candidate(NamedTuple):
    """An interval in which a line may have been written; a single instant unless the clock stood still."""

    earliest_ns: float
    latest_ns: float
    is_estimate: bool = False

    def clamp(self, time_ns: float) -> float:
        return min(max(time_ns, self.earliest_ns), self.latest_ns)


@dataclass(frozen=True)
class _Period:
    """A time in which a clock may have shown `offset_ns + rate * true time`. An unmeasured offset is None."""

    start_ns: float
    stop_ns: float
    offset_ns: float | None = 0.0
    rate: float = 1.0
    is_estimate: bool = False

    def bound_stamps_ns(self) -> tuple[float, float]:
        """Return a lower and an upper bound of the timestamps for which `find_candidate` succeeds."""
        margin_ns = 2 * TOLERANCE_NS  # more than enough for rounding errors
        if self.offset_ns is None:
            return -math.inf, math.inf
        if self.rate == 0:
            return self.start_ns - margin_ns, self.offset_ns + margin_ns
        first_ns = min(self.start_ns, self.stop_ns) - margin_ns  # overlapping faults leave a period that ends first
        return self.offset_ns + self.rate * first_ns, self.offset_ns + self.rate * (self.stop_ns + margin_ns)

    def find_candidate(self, stamp_ns: int) -> _Candidate | None:
        """Return when the clock showed this timestamp; None if it never did in this period."""
        if self.offset_ns is None:
            return _Candidate(self.start_ns, self.stop_ns)
        if self.rate == 0:
            # The clock was stopped during the injection, at `offset_ns` or earlier.
            was_shown = self.start_ns - TOLERANCE_NS <= stamp_ns <= self.offset_ns + TOLERANCE_NS
            return _Candidate(self.start_ns, self.stop_ns) if was_shown else None
        time_ns = (stamp_ns - self.offset_ns) / self.rate
        if not min(self.start_ns, self.stop_ns) - TOLERANCE_NS <= time_ns <= self.stop_ns + TOLERANCE_NS:
            return None
        return _Candidate(time_ns, time_ns, self.is_estimate)


@dataclass(frozen=True)
class NodeClocks:
    """Each node's clock over the course of a run.

    Attributes:
        periods: By node; none for a node whose clock was always right.
        anchors_ns: The sorted times of events to which servers may have reacted.
        true_stamps_ns: By node, the timestamp of a line that other evidence places before the first fault.
    """

    periods: Mapping[str, Sequence[_Period]] = field(default_factory=dict)
    anchors_ns: Sequence[int] = ()
    true_stamps_ns: Mapping[str, int] = field(default_factory=dict)

    def with_anchors(self, times_ns: Iterable[int]) -> NodeClocks:
        """Add the times of further events."""
        return replace(self, anchors_ns=sorted([*self.anchors_ns, *times_ns]))

    @gc_paused()
    def correct(self, node: str, stamps_ns: Sequence[int]) -> list[CorrectedTime]:
        """Return the true time for each timestamp of one log file. They must be in the order of the file."""
        if node not in self.periods:
            return [CorrectedTime(stamp_ns) for stamp_ns in stamps_ns]
        lines = _list_candidates(self.periods[node], stamps_ns)
        _rule_out_by_order(lines)
        if (true_ns := self.true_stamps_ns.get(node)) is not None and true_ns in stamps_ns:
            position = stamps_ns.index(true_ns)
            lines[position] = _keep_between(lines[position], true_ns, true_ns)
            _rule_out_by_order(lines)

        times = []
        previous_ns = -math.inf
        for stamp_ns, remaining in zip(stamps_ns, lines, strict=True):
            if not remaining:  # a coarse timestamp, or one of a process that the fault did not reach
                times.append(CorrectedTime(stamp_ns, is_ambiguous=True))
                continue
            if _is_settled(remaining):
                previous_ns = remaining[0].earliest_ns
                times.append(CorrectedTime(round(previous_ns), remaining[0].is_estimate))
                continue
            spread_ns = max(each.latest_ns for each in remaining) - min(each.earliest_ns for each in remaining)
            previous_ns = self._choose_likeliest(_keep_between(remaining, previous_ns, math.inf), stamp_ns)
            is_ambiguous = spread_ns > TOLERANCE_NS or any(each.is_estimate for each in remaining)
            times.append(CorrectedTime(round(previous_ns), is_ambiguous))
        return times

    def _choose_likeliest(self, candidates: Sequence[_Candidate], stamp_ns: int) -> float:
        """Prefer a time that explains the timestamp exactly, and then the one nearest to an anchor."""
        choices = []
        for candidate in candidates:
            is_interval = candidate.earliest_ns < candidate.latest_ns
            position = bisect_left(self.anchors_ns, candidate.earliest_ns)
            for anchor_ns in self.anchors_ns[max(0, position - 1) : position + 1] or [stamp_ns]:
                time_ns = candidate.clamp(anchor_ns)
                choices.append((is_interval, abs(time_ns - anchor_ns), time_ns))
        _, _, likeliest_ns = min(choices)
        return likeliest_ns


NO_SKEW: Final = NodeClocks()


def read_node_clocks(history: History, end_ns: float) -> NodeClocks:
    """Reconstruct the clocks from the faults of a history. No log line was written after `end_ns`."""
    readings: dict[tuple[str, str], list[ClockReadings]] = {}  # of the injection, and then of the healing
    for reading in list_clock_readings(history.fault_events):
        readings.setdefault((reading.fault, reading.node), []).append(reading)

    periods: dict[str, list[_Period]] = {}
    right_since_ns: dict[str, float] = {}
    anchors_ns = []
    for fault in fault_windows(history.fault_events, history.header.fault_kinds):
        if fault.facts.effect != "shifts clocks":
            anchors_ns += [fault.start_ns, fault.healing_ns]
            continue
        for node in fault.nodes:
            # A clock changes at some point while a fault is injected or healed, so the periods overlap there.
            measured = readings.get((fault.id, node), [])
            injected_ns = measured[0].end_ns if measured else fault.start_ns
            periods.setdefault(node, []).append(_Period(right_since_ns.get(node, -math.inf), injected_ns))
            periods[node] += _list_skewed_periods(fault, measured, end_ns)
            right_since_ns[node] = fault.healing_ns or end_ns
    for node, since_ns in right_since_ns.items():
        periods[node].append(_Period(since_ns, end_ns))
    return NodeClocks(periods).with_anchors(anchors_ns)


def _list_skewed_periods(fault: FaultWindow, measured: Sequence[ClockReadings], end_ns: float) -> Iterator[_Period]:
    """Infer from the readings how a fault changed a node's clock."""
    period = _Period(fault.start_ns, end_ns if fault.stop_ns is None else fault.stop_ns)
    if not measured:
        yield replace(period, offset_ns=None)
        return
    injection, *healings = measured
    first_offset_ns = injection.first_ms * MILLISECOND_NS
    offset_ns = injection.last_ms * MILLISECOND_NS
    if abs(offset_ns) <= TOLERANCE_NS:  # a strobe was read after a jump, and after the jump back
        yield period
        yield replace(period, offset_ns=first_offset_ns)
        return
    if not healings:  # nothing shows whether the offset stayed the same
        yield replace(period, offset_ns=offset_ns, is_estimate=True)
        return
    drift_ns = healings[0].first_ms * MILLISECOND_NS - offset_ns
    if abs(drift_ns) <= TOLERANCE_NS:
        yield replace(period, offset_ns=offset_ns)
        return
    # The rate comes from two readings whose own times are only roughly known.
    rate = 1 + drift_ns / max(1, healings[0].begin_ns - injection.end_ns)
    if rate < FROZEN_RATE:
        rate = 0
    shown_ns = injection.end_ns + offset_ns
    yield replace(period, offset_ns=shown_ns - rate * injection.end_ns, rate=rate, is_estimate=True)


def _list_candidates(periods: Sequence[_Period], stamps_ns: Sequence[int]) -> list[list[_Candidate]]:
    """List the candidates of each line. Each period is tried only on the timestamps that it may have shown."""
    lines: list[list[_Candidate]] = [[] for _ in stamps_ns]
    positions = sorted(range(len(stamps_ns)), key=stamps_ns.__getitem__)
    sorted_ns = sorted(stamps_ns)
    for period in periods:
        lowest_ns, highest_ns = period.bound_stamps_ns()
        for position in positions[bisect_left(sorted_ns, lowest_ns) : bisect_right(sorted_ns, highest_ns)]:
            check_deadline()
            if candidate := period.find_candidate(stamps_ns[position]):
                lines[position].append(candidate)
    return lines


def _is_settled(candidates: Sequence[_Candidate]) -> bool:
    """Whether only a single instant remains, as for most lines."""
    return len(candidates) == 1 and candidates[0].earliest_ns == candidates[0].latest_ns


def _rule_out_by_order(lines: list[list[_Candidate]]) -> None:
    """Remove the candidates of each line that lie before all of the previous line, or after all of the next."""
    placed = [candidates for candidates in lines if candidates]
    earliest_ns = -math.inf
    for candidates in placed:
        candidates[:] = _keep_between(candidates, earliest_ns, math.inf)
        earliest_ns = min(candidates).earliest_ns
    latest_ns = math.inf
    for candidates in reversed(placed):
        candidates[:] = _keep_between(candidates, -math.inf, latest_ns)
        latest_ns = max(map(_get_latest_ns, candidates))


def _keep_between(candidates: list[_Candidate], earliest_ns: float, latest_ns: float) -> list[_Candidate]:
    """Narrow the candidates to an interval. If none fits, the file is out of order here, and all stay."""
    if _is_settled(candidates):
        return candidates
    kept = [
        _Candidate(candidate.clamp(earliest_ns), candidate.clamp(latest_ns), candidate.is_estimate)
        for candidate in candidates
        if candidate.latest_ns >= earliest_ns - TOLERANCE_NS and candidate.earliest_ns <= latest_ns + TOLERANCE_NS
    ]
    return kept or candidates
