"""Finds the periods without faults, and measures how long the workload took to recover in each."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from splitbrain.harness.health import outages
from splitbrain.history.functions import ACCESSES, Access
from splitbrain.history.op import Op
from splitbrain.observations.faults import FaultWindow, fault_windows
from splitbrain.observations.servers import Series
from splitbrain.observations.upgrades import NodeUpgrade, find_upgrades


class HealedPeriod(NamedTuple):
    """The time from a heal until the next fault, in seconds on the history's clock.

    Attributes:
        start_s: Infinite if the fault is still active.
        end_s: Infinite if no fault followed.
        fault: The id of the fault that was healed last, or a phrase such as "the upgrade of n1".
    """

    start_s: float
    end_s: float
    fault: str


def list_healed_periods(fault_events: Sequence[Op]) -> list[HealedPeriod]:
    """List the periods in order; [] if nothing has disturbed the cluster. The upgrade of a node counts as a fault."""
    return find_periods_between(fault_windows(fault_events), find_upgrades(fault_events).values())


def find_periods_between(faults: Iterable[FaultWindow], upgrades: Iterable[NodeUpgrade]) -> list[HealedPeriod]:
    """List the periods between these faults and upgrades, and the one after them."""
    intervals = [(fault.start_ns, fault.stop_ns or math.inf, fault.id) for fault in faults]
    for upgrade in upgrades:
        if upgrade.stopping_ns is not None:
            intervals.append((upgrade.stopping_ns, upgrade.started_ns or math.inf, f"the upgrade of {upgrade.node}"))
    periods: list[HealedPeriod] = []
    for start_ns, stop_ns, name in sorted(intervals):
        following = HealedPeriod(stop_ns / 1e9, math.inf, name)
        if periods and start_ns / 1e9 <= periods[-1].start_s:  # the faults overlap
            following = max(periods.pop(), following)
        elif periods:
            periods[-1] = periods[-1]._replace(end_s=start_ns / 1e9)
        periods.append(following)
    return periods


class FaultRecovery(NamedTuple):
    """The recovery of one function from one fault.

    Attributes:
        seconds: From the heal until the last failure of the outage that followed it; 0 without one.
        is_complete: Whether a request was served afterwards. If not, `seconds` is a lower bound.
    """

    fault: str
    access: Access
    seconds: float
    is_complete: bool


def measure_recoveries(series: Series, periods: Sequence[HealedPeriod]) -> Iterator[FaultRecovery]:
    """Measure each period that has requests."""
    for period in periods:
        samples = outages.select(series.samples, period.start_s, period.end_s)
        outage = outages.find_worst_prefix(samples, series.expected)
        worst = outages.find_worst(samples, series.expected)
        if outages.score(worst, series.expected) >= outages.PROVEN:
            outage = worst
        elif outages.score(outage, series.expected) < outages.SUSPECTED / 2:
            outage = []  # a few errors are usual
        if outage:
            yield FaultRecovery(
                period.fault, series.access, outage[-1].sent_s - period.start_s, outage[-1] != samples[-1]
            )
        elif samples:
            yield FaultRecovery(period.fault, series.access, 0.0, is_complete=True)


def describe_longest(times: Sequence[FaultRecovery]) -> str:
    """Return a sentence such as "Time to recover: reads 0.02 s, writes at least 8.00 s."; "" without times."""
    parts = []
    for access in ACCESSES:
        if longest := max(
            (each for each in times if each.access == access), key=lambda each: each.seconds, default=None
        ):
            parts.append(f"{access} {'' if longest.is_complete else 'at least '}{longest.seconds:.2f} s")
    return f"Time to recover: {', '.join(parts)}." if parts else ""
