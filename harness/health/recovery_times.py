"""Measures how long reads and writes took to return to their baseline after each fault, and their outages."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from splitbrain.harness.health.baseline import (
    ACCESSES,
    DEGRADED_FAILURES,
    FAILURES_MIN,
    Access,
    Attempt,
    Series,
    collect_series,
    find_serving_nodes,
    skip_outage,
)
from splitbrain.history import History
from splitbrain.history.faults import FaultWindow
from splitbrain.history.functions import is_read_only
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.history.servers import CAUGHT_UP, ProbeResult
from splitbrain.plan import Plan

UNOBSERVED_S_MAX: Final = 1.0
"""If nothing was tried for longer before the first success, it is unknown when the recovery came."""


class _Measurement(NamedTuple):
    """One recovery, as measured from the history. The fields are those of a `FaultRecovery`."""

    seconds: float
    was_seen: bool


class FaultRecovery(NamedTuple):
    """The recovery of reads or writes from one fault.

    Attributes:
        seconds: From the healing until they were back at their baseline. A lower bound unless that `was_seen`.
        proven_s: The part of it in which the system was certainly degraded. Limits apply to this time.
        is_last: Whether no further fault followed.
    """

    fault: FaultWindow
    access: Access
    seconds: float
    proven_s: float
    was_seen: bool
    is_last: bool

    def describe(self) -> str:
        """Return a sentence without its full stop."""
        state = "recovered only" if self.was_seen else "were still degraded"
        return f"{self.access.capitalize()} {state} {self.seconds:.2f} s after {self.fault.id} was healed"


def list_recovery_times(
    history: History, faults: Sequence[FaultWindow], probes: Sequence[ProbeResult] = (), plan: Plan | None = None
) -> list[FaultRecovery]:
    """Measure each fault after which the cluster was left alone, as far as reads or writes were tried then.

    Args:
        probes: They continue the measurement of the last fault, if the history ends before its recovery.
        plan: Gives the number of clients and nodes, which makes `proven_s` more careful.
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
            measured = _measure_recovery(series[access], healed_s, next_fault_ns / 1e9)
            was_seen = measured is not None and measured.was_seen
            probed_s = _list_probed_s(probes, access, healed_s) if is_last and not was_seen else []
            if measured is not None:
                seconds = max([measured.seconds, *probed_s])
                proven_s = max([_prove_degraded_s(series[access], healed_s, next_fault_ns / 1e9, plan), *probed_s])
                times.append(FaultRecovery(fault, access, seconds, proven_s, was_seen, is_last))
            elif probed_s:
                times.append(FaultRecovery(fault, access, max(probed_s), max(probed_s), was_seen, is_last))
    return times


def _list_probed_s(probes: Sequence[ProbeResult], access: Access, healed_s: float) -> list[float]:
    """List how long after the healing each probe last saw these operations fail. The wait for replicas also reads."""
    names = (access, CAUGHT_UP) if access == "reads" else (access,)
    return [each.failed_s - healed_s for each in probes if each.probe in names and each.failed_s]


def _measure_recovery(series: Sequence[Series], healed_s: float, until_s: float) -> _Measurement | None:
    """Measure the time from the end of a fault until all these operations are back at their baseline.

    Time in which no client tried them counts only if they failed again afterwards:

        healed   fail   fail   (idle)   ├─ ok ─┤
        ├──────────────┤                ├──────┤    the sum of both

    Args:
        until_s: When the next fault began.

    Returns:
        None if none was tried early enough to show anything.
    """
    attempts: list[Attempt] = []
    degraded_until_s = healed_s
    is_still_degraded = False
    for each in series:
        own = _skip_reconnects(each.between(healed_s, until_s), healed_s)
        attempts += own
        if last := each.find_last_degraded(own):
            degraded_until_s = max(degraded_until_s, last.invoked_s)
            is_still_degraded |= last is own[-1] or each.rate_at_end(skip_outage(own)) == "degraded"
    if not attempts:
        return None

    later = [attempt for attempt in attempts if attempt.invoked_s >= degraded_until_s]
    served_s = min((attempt.completed_s for attempt in later if attempt.is_served), default=math.inf)
    end_s = min(served_s, until_s)
    waits_s = [min(attempt.completed_s, end_s) - attempt.invoked_s for attempt in later if attempt.invoked_s <= end_s]
    seconds = degraded_until_s - healed_s + max(waits_s)
    is_exact = served_s < min(until_s, healed_s + seconds + UNOBSERVED_S_MAX)
    if not is_exact and seconds < UNOBSERVED_S_MAX and all(attempt.is_served for attempt in attempts):
        return None
    return _Measurement(seconds, was_seen=is_exact and not is_still_degraded)


def _prove_degraded_s(series: Sequence[Series], healed_s: float, until_s: float, plan: Plan | None) -> float:
    """Like `_measure_recovery`, but without the failures that clients also see of a system that has recovered:

    - the wait for a request that was lost, while new ones would have succeeded;
    - one failure for each client, whose connection broke while it was idle;
    - the rejections of followers, while the leader serves or gets no requests.
    """
    windows = [_skip_reconnects(each.between(healed_s, until_s), healed_s) for each in series]
    attempts = [attempt for window in windows for attempt in window]
    serving = {attempt.node for attempt in attempts if attempt.is_served}
    asked = {attempt.node for attempt in attempts}
    may_miss_leader = plan is not None and None not in asked and not asked.issuperset(plan.client_facing_nodes())
    if not serving and may_miss_leader and not find_serving_nodes(series):
        return 0.0

    degraded_until_s = healed_s
    for each, window in zip(series, windows, strict=True):
        if serving and not each.is_reliable:
            window = [attempt for attempt in window if attempt.node in (*serving, None)]
        outage = list(takewhile(lambda attempt: not attempt.is_served, window))
        evidence = outage + _drop_failures(window[len(outage) :], 0 if plan is None else plan.concurrency)
        if last := each.find_last_degraded(evidence):
            degraded_until_s = max(degraded_until_s, last.invoked_s)

    served = [attempt for attempt in attempts if attempt.is_served and attempt.invoked_s >= degraded_until_s]
    end_s = min([until_s, *(attempt.completed_s for attempt in served)])
    return degraded_until_s - healed_s + max([0.0, *(end_s - attempt.invoked_s for attempt in served)])


def _drop_failures(attempts: Sequence[Attempt], count: int) -> list[Attempt]:
    """Drop the first `count` failures."""
    failures = [position for position, attempt in enumerate(attempts) if not attempt.is_served]
    dropped = set(failures[:count])
    return [attempt for position, attempt in enumerate(attempts) if position not in dropped]


def _skip_reconnects(attempts: Sequence[Attempt], healed_s: float) -> list[Attempt]:
    """Drop the failures of connections that broke while they were idle.

    These come right after a pause, and a success follows within a second or a few attempts. They do not show an outage
    during the pause:

        ok   (idle)   fail fail ok ok        both failures are dropped
        ok   fail fail   (idle)   ok         both are kept
    """
    kept: list[Attempt] = []
    failures: list[Attempt] = []
    busy_until_s = healed_s
    resumed_s = resumed_position = -math.inf
    for position, attempt in enumerate(attempts):
        is_after_pause = attempt.invoked_s > busy_until_s + UNOBSERVED_S_MAX
        is_soon = attempt.invoked_s <= resumed_s + UNOBSERVED_S_MAX or position < resumed_position + DEGRADED_FAILURES
        if is_after_pause or not is_soon:
            kept += failures
            failures = []
        if is_after_pause:
            resumed_s = attempt.invoked_s
            resumed_position = position
        busy_until_s = max(busy_until_s, attempt.completed_s)
        if attempt.is_served:
            kept.append(attempt)
            failures = []
        else:
            failures.append(attempt)
    return kept + failures


def measure_absences(
    series: Sequence[Series], access: Access, healed_s: float, probes: Sequence[ProbeResult]
) -> Iterator[tuple[str, float]]:
    """Yield each node that served before the faults, with the seconds for which it served nothing after `healed_s`.

    The success rate of a large cluster hardly shows one such node.
    """
    attempts = sorted((one for each in series for one in each.between(healed_s)), key=lambda one: one.invoked_s)
    for node in find_serving_nodes(series):
        own = _skip_reconnects([attempt for attempt in attempts if attempt.node == node], healed_s)
        # A mismatch does not end an absence, since a read-only node can report one.
        until_success = list(takewhile(lambda attempt: attempt.completion.type != "ok", own))
        failures = [attempt for attempt in until_success if not attempt.is_served]
        probed_s = [each.failed_s for each in probes if (each.probe, each.node) == (access, node) and each.failed_s]
        if failures and len(until_success) == len(own) and probed_s:
            yield node, max(probed_s) - healed_s
        elif _is_outage(failures):
            yield node, failures[-1].invoked_s - healed_s


def _is_outage(failures: Sequence[Attempt]) -> bool:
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
            is_final_read = is_final and op.type == "invoke" and (is_read_only(op) or op.f == "acquire")
            if not (is_final_read and op.node):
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


def list_outages(series: Sequence[Series]) -> list[tuple[float, float]]:
    """List the periods (start, end) in which clients tried these operations and none was served, in seconds.

    A long run of failures of one operation counts too. A read-only node can still report a CAS mismatch.
    """
    outages = _list_unserved([attempt for each in series for attempt in each.attempts], failures_min=0)
    for each in series:
        outages += _list_unserved(each.attempts, failures_min=DEGRADED_FAILURES)
    return outages


def _list_unserved(attempts: Sequence[Attempt], failures_min: int) -> list[tuple[float, float]]:
    """List each period from the first invocation after a success to a later completion. Periods may overlap.

    ok   fail   fail   ok        gives three periods, which all begin with the first failure
    """
    periods = []
    served_s = 0.0
    start_s = math.inf
    failed_s = 0.0
    failures = 0
    for attempt in sorted(attempts, key=lambda attempt: attempt.completed_s):
        if attempt.is_served and attempt.invoked_s > failed_s:
            start_s = math.inf  # the outage may have ended at any time since the last failure
        start_s = max(served_s, min(start_s, attempt.invoked_s))
        failures += not attempt.is_served
        if failures >= failures_min:
            periods.append((start_s, attempt.completed_s))
        if attempt.is_served:
            served_s = attempt.completed_s
            start_s = math.inf
            failures = 0
        else:
            failed_s = attempt.completed_s
    return periods
