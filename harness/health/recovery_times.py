"""Measures how long reads and writes took to return to their baseline after each fault."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from splitbrain.harness.health.baseline import (
    ACCESSES,
    DEGRADED_FAILURES,
    FAILURES_MIN,
    Access,
    Attempt,
    Series,
    collect_series,
    find_serving_nodes,
    measure_recovery,
    skip_reconnects,
)
from splitbrain.history import History
from splitbrain.history.faults import FaultWindow
from splitbrain.history.functions import is_read_only
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.history.servers import ProbeResult


class FaultRecovery(NamedTuple):
    """The recovery of reads or writes from one fault.

    Attributes:
        seconds: From the healing until they were back at their baseline. A lower bound unless that `was_seen`.
        is_last: Whether no further fault followed.
    """

    fault: FaultWindow
    access: Access
    seconds: float
    was_seen: bool
    is_last: bool

    def describe(self) -> str:
        """Return a sentence without its full stop."""
        state = "recovered only" if self.was_seen else "were still degraded"
        return f"{self.access.capitalize()} {state} {self.seconds:.2f} s after {self.fault.id} was healed"


def list_recovery_times(
    history: History, faults: Sequence[FaultWindow], probes: Sequence[ProbeResult] = ()
) -> list[FaultRecovery]:
    """Measure each fault after which the cluster was left alone, as far as reads or writes were tried then.

    Args:
        probes: They continue the measurement of the last fault, if the history ends before its recovery.
    """
    if not faults:
        return []
    series = collect_workload_series(history)
    times = []
    for fault in faults:
        next_fault_ns = find_next_fault_ns(fault, faults)
        if fault.stop_ns is None or next_fault_ns is None:
            continue
        healed_s = fault.stop_ns / 1e9
        is_last = next_fault_ns == math.inf
        for access in ACCESSES:
            measured = measure_recovery(series[access], healed_s, next_fault_ns / 1e9)
            was_seen = measured is not None and measured.have_recovered
            bounds_s = [] if measured is None else [measured.seconds]
            if is_last and not was_seen:
                bounds_s += [each.failed_s - healed_s for each in probes if each.probe == access and each.failed_s]
            if bounds_s:
                times.append(FaultRecovery(fault, access, max(bounds_s), was_seen, is_last))
    return times


def measure_absences(
    history: History, access: Access, healed_s: float, probes: Sequence[ProbeResult]
) -> Iterator[tuple[str, float]]:
    """Yield each node that served before the faults, with the seconds for which it served nothing after `healed_s`.

    The success rate of a large cluster hardly shows one such node.
    """
    series = collect_series(history.events)[access]
    attempts = sorted((one for each in series for one in each.between(healed_s)), key=lambda one: one.invoked_s)
    for node in find_serving_nodes(series):
        own = skip_reconnects([attempt for attempt in attempts if attempt.node == node], healed_s)
        failures = list(takewhile(lambda attempt: not attempt.is_served, own))
        probed_s = [each.failed_s for each in probes if (each.probe, each.node) == (access, node) and each.failed_s]
        if own and len(failures) == len(own) and probed_s:
            yield node, max(probed_s) - healed_s
        elif _show_outage(failures):
            yield node, failures[-1].invoked_s - healed_s


def _show_outage(failures: Sequence[Attempt]) -> bool:
    """A few failures may each be the first use of a broken connection, unless clients waited most of the time."""
    if len(failures) < FAILURES_MIN:
        return False
    waited_s = sum(attempt.completed_s - attempt.invoked_s for attempt in failures)
    return len(failures) >= DEGRADED_FAILURES or 2 * waited_s >= failures[-1].completed_s - failures[0].invoked_s


def collect_workload_series(history: History) -> dict[Access, list[Series]]:
    """Like `collect_series`, without the final reads that name a node: it may be a follower that never serves any."""

    def select_events() -> Iterator[Op]:
        is_final = False
        for op in history.events:
            is_final = is_final or op.f == FINAL_READS
            if not (is_final and op.type == "invoke" and op.node and is_read_only(op)):
                yield op

    return collect_series(select_events())


def find_longest(times: Sequence[FaultRecovery]) -> list[FaultRecovery]:
    """Return the longest recovery of reads and that of writes, as far as they were measured."""
    groups = [[each for each in times if each.access == access] for access in ACCESSES]
    return [max(group, key=lambda each: each.seconds) for group in groups if group]


def describe_longest(times: Sequence[FaultRecovery]) -> str:
    """Return a sentence such as "Time to recover: reads 0.02 s, writes at least 8.00 s."; "" without times."""
    longest = find_longest(times)
    parts = [f"{each.access} {'' if each.was_seen else 'at least '}{each.seconds:.2f} s" for each in longest]
    return f"Time to recover: {', '.join(parts)}." if parts else ""


def find_next_fault_ns(window: FaultWindow, windows: Sequence[FaultWindow]) -> float | None:
    """Find when the next fault began after this one was healed, or infinity.

    Returns None if it was not healed, or another fault was still active then.
    """
    healed_ns = window.stop_ns
    if healed_ns is None:
        return None
    next_start_ns = math.inf
    for other in windows:
        was_over = other.stop_ns is not None and other.stop_ns <= healed_ns
        if not was_over:
            next_start_ns = min(next_start_ns, other.start_ns)
    return next_start_ns if next_start_ns > healed_ns else None
