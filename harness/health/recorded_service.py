"""Reports whether a history alone shows that an operation has recovered, or that it was still degraded at the end."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import takewhile
from typing import Final

from splitbrain.harness.health.baseline import (
    DEGRADED_FAILURES,
    FAILURES_MIN,
    Access,
    Attempt,
    Series,
    collect_series,
    find_serving_nodes,
    skip_outage,
)
from splitbrain.history.faults import fault_windows
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.history.servers import CLUSTER

OUTAGE_S_MIN: Final = 10.0
"""Shorter outages are ignored: the run may have ended before they did."""
STUCK_KEYS_MAX: Final = 5


class RecordedService:
    """The reads or the writes of a history whose final reads have begun. Times are in seconds on its clock.

    Args:
        limit_s: How long a recovery may take.
        is_driven: Whether a test sent the operations, and so has decided when to stop trying.

    Attributes:
        series: One for each operation.
        serving_nodes: The nodes that must each serve again; [] if one suffices.
        healed_s: When the last fault was healed.
    """

    def __init__(self, events: Sequence[Op], access: Access, *, limit_s: float, is_driven: bool) -> None:
        self.series = collect_series(events)[access]
        self.serving_nodes = find_serving_nodes(self.series)
        self._faults = fault_windows(events)
        self.healed_s = max((fault.stop_ns or fault.start_ns for fault in self._faults), default=0) / 1e9
        self._final_reads_s = next(op.time or 0 for op in reversed(events) if op.f == FINAL_READS) / 1e9
        self._limit_s = limit_s
        self._is_driven = is_driven

    def was_served(self, node: str) -> bool:
        """Whether a node, or the CLUSTER, has served anything since the last fault."""
        return any(each.is_served for series in self.series for each in _select(series.between(self.healed_s), node))

    def has_recovered(self, series: Series, node: str) -> bool:
        """Whether the latest attempts at a node, or the CLUSTER, are back at the baseline."""
        attempts = series.between(self.healed_s)
        own = _select(attempts, node)
        if not any(attempt.has_committed for attempt in own[-DEGRADED_FAILURES:]):
            return False
        # A timeout names no node, so the attempts of all nodes count too.
        return series.rate_at_end(attempts) == series.rate_at_end(own) == "recovered" and own[-1].is_served

    def is_suspect(self, series: Series) -> bool:
        """Whether an operation was degraded at the end, or was reliable and has only failed since the last fault."""
        attempts = series.between(self.healed_s)
        has_only_failed = bool(attempts) and not any(attempt.is_served for attempt in attempts)
        return (series.is_reliable and has_only_failed) or series.rate_at_end(series.attempts) == "degraded"

    def is_unconfirmed(self, series: Series, node: str) -> bool:
        """Whether an operation was reliable at a node, or in the CLUSTER, and has not committed since the faults."""
        was_reliable = series.is_reliable and bool(_select(series.baseline, node))
        return was_reliable and not any(each.has_committed for each in _select(series.between(self.healed_s), node))

    def list_stuck_keys(self, series: Series) -> list[Series]:
        """Return a series for each key on which a reliable operation only failed in the end, the longest run first.

        One key of many hardly changes the success rate, yet a lock or a shard may be stuck. An error that also occurred
        before the faults, such as "not found", shows no such thing.
        """
        if not series.is_reliable or not self._faults:
            return []
        usual_errors = {attempt.completion.error for attempt in series.baseline if not attempt.is_served}
        failures_by_key: dict[str, list[Attempt]] = defaultdict(list)
        for attempt in series.attempts:
            key = attempt.invocation.key
            if attempt.has_committed:
                failures_by_key.pop(str(key), None)
            elif key is not None and attempt.completion.error not in usual_errors:
                failures_by_key[str(key)].append(attempt)
        stuck = [
            replace(series, attempts=failures, scope=f" on the key {key}")
            for key, failures in failures_by_key.items()
            if len(failures) >= FAILURES_MIN
        ]
        return sorted(stuck, key=lambda each: -len(each.attempts))[:STUCK_KEYS_MAX]

    def list_degraded(self, series: Series, node: str) -> Sequence[Attempt]:
        """Return the attempts which show that a node, or the CLUSTER, was degraded at the end; [] if too few do."""
        attempts = self._list_degraded_in_cluster(series) if node == CLUSTER else self._list_degraded_at(series, node)
        if self._is_driven:
            return attempts if len(attempts) >= FAILURES_MIN else []
        is_long = self._measure_tried_s(attempts) >= max(OUTAGE_S_MIN, self._limit_s)
        return attempts if is_long and len(attempts) >= DEGRADED_FAILURES else []

    def _list_degraded_in_cluster(self, series: Series) -> Sequence[Attempt]:
        if attempts := skip_outage(series.between(self.healed_s)):
            is_degraded = series.rate_at_end(attempts) == "degraded" and not self._have_only_followers_failed(attempts)
            return attempts if is_degraded else []
        failures = list(takewhile(lambda attempt: not attempt.is_served, reversed(series.attempts)))
        return [attempt for attempt in reversed(failures) if not self._was_disturbed(attempt)]

    def _list_degraded_at(self, series: Series, node: str) -> Sequence[Attempt]:
        # A test may give up on a node that is still starting, so only its calls after the recovery count.
        own = _select(series.between(self._final_reads_s if self._is_driven else self.healed_s), node)
        if attempts := skip_outage(own):
            return attempts if series.rate_at_end(attempts) == "degraded" else []
        return own

    def _have_only_followers_failed(self, attempts: Sequence[Attempt]) -> bool:
        """That is normal if they did not serve before the faults either."""
        leader = next(attempt.node for attempt in reversed(attempts) if attempt.is_served)
        own = [attempt for attempt in attempts if attempt.node in (leader, None)]
        return not self.serving_nodes and all(attempt.is_served for attempt in skip_outage(own))

    def _was_disturbed(self, attempt: Attempt) -> bool:
        return any(fault.overlaps(attempt.invocation.index, attempt.invocation.index) for fault in self._faults)

    def _measure_tried_s(self, attempts: Sequence[Attempt]) -> float:
        """Sum up the time from the first to the last of these attempts in each pause between faults."""
        starts = sorted(fault.start_index for fault in self._faults)
        times_by_pause = defaultdict(list)
        for attempt in attempts:
            times_by_pause[bisect_right(starts, attempt.invocation.index)].append(attempt.invoked_s)
        return sum(max(times_s) - min(times_s) for times_s in times_by_pause.values())


def _select(attempts: Sequence[Attempt], node: str) -> list[Attempt]:
    return [attempt for attempt in attempts if node in (CLUSTER, attempt.node)]
