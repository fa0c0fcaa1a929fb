"""The workload's reads and writes, as series of requests.

They provide the probes' baseline, and the time to recover. They prove no violation, because clients also fail for
reasons of their own: they are idle, keep broken connections, and conflict with each other.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from statistics import median
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.base.memory import gc_paused
from splitbrain.harness.health import outages
from splitbrain.harness.health.recovery_times import HealedPeriod, list_healed_periods
from splitbrain.history.events import intern_strings
from splitbrain.history.functions import READING_MICRO_OPS, UNDOS, WRITES, Access, find_access, is_served
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from splitbrain.history.reasons import Reason
from splitbrain.observations.faults import fault_windows
from splitbrain.observations.final_responses import served_concurrently
from splitbrain.observations.servers import CLUSTER, Sample, Series
from splitbrain.plan import Plan


class Attempt(NamedTuple):
    """A read or a write that has completed. `home` is its client's first node, if a timeout names none."""

    sample: Sample
    invocation: Op
    completion: Op
    home: str | None = None

    @property
    def node(self) -> str | None:
        """The node that was contacted, or else the one that responded. A timeout may name neither."""
        return self.invocation.node or self.completion.node


@dataclass(frozen=True)
class Traffic:
    """The attempts of one function, in the order of their invocations.

    Attributes:
        baseline: Those that completed before the first fault; in a run without faults, the first quarter.
        periods: The times without faults after the first one.
    """

    access: Access
    f: str
    attempts: Sequence[Attempt]
    baseline: Sequence[Attempt]
    periods: Sequence[HealedPeriod]

    @cached_property
    def serving_nodes(self) -> list[str]:
        """The nodes that served the same keys concurrently in the baseline; [] if only leaders served."""
        return _list_concurrent_nodes(self.baseline)

    @cached_property
    def is_shared(self) -> bool:
        """Whether several nodes served the same keys concurrently at any time without a fault."""
        return bool(self.serving_nodes) or any(
            _list_concurrent_nodes(self._select(period.start_s, period.end_s)) for period in self.periods
        )

    def _select(self, start_s: float, end_s: float) -> Sequence[Attempt]:
        first, last = (bisect_left(self.attempts, time_s, key=_get_sent_s) for time_s in (start_s, end_s))
        return self.attempts[first:last]

    def was_served_during(self, outage: Sequence[Sample]) -> bool:
        """Whether the nodes that failed these requests served their other requests meanwhile."""
        failed = set(outage)
        attempts = self._select(outage[0].sent_s, outage[-1].sent_s)
        nodes = {each.node for each in attempts if each.sample in failed}
        others = [each.sample for each in attempts if each.sample not in failed and nodes & {each.node, None}]
        return outages.score(others, self.series.expected) <= outages.RECOVERED

    @cached_property
    def _nodes(self) -> list[str]:
        return sorted({attempt.node for attempt in self.baseline if attempt.node})

    def select_baseline(self, node: str) -> list[Sample]:
        """Select the requests of the baseline that went to a node, or may have."""
        return [attempt.sample for attempt in self.baseline if attempt.node in (node, None)]

    def estimate_rate(self, node: str) -> float:
        """Return the expected success rate at a node. For the CLUSTER, it is that of the best node."""
        overall = outages.estimate_rate(_list_samples(self.baseline))
        if node == CLUSTER:
            return max([overall, *map(self.estimate_rate, self._nodes)])
        own = self.select_baseline(node)
        # The other nodes' requests are evidence too, as far as this node seems to be like them.
        return max(outages.estimate_rate(own), min(overall, outages.estimate_rate(own, standard_errors=1)))

    @cached_property
    def series(self) -> Series:
        """Its attempts at all nodes that should serve."""
        expected = outages.estimate_rate(_list_samples(self._skip_followers(self.baseline)))
        samples = _list_samples(self._skip_followers(self.attempts))
        return Series(access=self.access, f=self.f, expected=expected, samples=samples)

    def _skip_followers(self, attempts: Sequence[Attempt]) -> Sequence[Attempt]:
        """Where only leaders serve, keep only the attempts at the node that served last."""
        if self.serving_nodes or len(self._nodes) < 2:
            return attempts
        kept = []
        leader = None
        for attempt in attempts:
            leader = attempt.node if attempt.sample.is_served else leader
            if attempt.node in (leader, None):
                kept.append(attempt)
        return kept

    @cached_property
    @gc_paused()
    def all_series(self) -> list[Series]:
        """`series`, then one for each serving node and for each key. The overall rate can hide one that fails."""
        parts = [self.series]
        for node in self.serving_nodes:
            expected = outages.cap_rate(self.series.expected, self.select_baseline(node))
            samples = [attempt.sample for attempt in self.attempts if (attempt.node or attempt.home) == node]
            parts.append(replace(self.series, node=node, expected=expected, samples=samples))
        if self.f != "txn":  # conflicts make the rate of a hot key arbitrary
            baselines = group_by_key(self._skip_followers(self.baseline))
            for key, attempts in group_by_key(self._skip_followers(self.attempts)).items():
                expected = outages.cap_rate(self.series.expected, _list_samples(baselines[key]))
                parts.append(replace(self.series, key=key, expected=expected, samples=_list_samples(attempts)))
        return parts


@gc_paused()
def collect_traffic(events: Sequence[Op], plan: Plan) -> list[Traffic]:
    """Group the reads and the writes of a history by function. One that was never served is left out."""
    groups: dict[tuple[Access, str], list[Attempt]] = defaultdict(list)
    invocations: dict[int | str, Op] = {}
    fault_events = []
    is_final = False
    for op in events:
        if op.process == NEMESIS:
            fault_events.append(op)
            is_final = is_final or op.f == FINAL_READS
        elif op.type == "invoke":
            invocations[op.process] = op
        elif (invocation := invocations.pop(op.process, None)) and (access := find_access(invocation)):
            if is_final and (op.f in UNDOS or (invocation.node and op.f not in WRITES)):
                continue  # the final reads also visit followers that never serve
            sample = Sample((invocation.time or 0) / 1e9, (op.time or 0) / 1e9, is_served(op), op.error or "")
            is_unnamed = op.node is None and op.reason is Reason.TIMEOUT
            home = plan.find_home_node(op.process) if is_unnamed and isinstance(op.process, int) else None
            groups[access, invocation.f].append(Attempt(sample, intern_strings(invocation), intern_strings(op), home))

    first_fault = min((fault.start_index for fault in fault_windows(fault_events)), default=None)
    traffic = []
    for (access, f), attempts in sorted(groups.items()):
        latencies_s = [each.sample.latency_s for each in attempts if each.sample.is_served]
        if not latencies_s:
            continue
        # Some clients give up early on purpose. That is no failure of a service which is always slower.
        usual_s = median(latencies_s)
        attempts = [
            each
            for each in attempts
            if each.sample.latency_s >= usual_s or each.completion.reason is not Reason.TIMEOUT
        ]
        attempts.sort(key=_get_sent_s)
        if first_fault is None:
            baseline = attempts[: math.ceil(len(attempts) / 4)]
        else:
            baseline = [attempt for attempt in attempts if attempt.completion.index < first_fault]
        traffic.append(Traffic(access, f, attempts, baseline, list_healed_periods(fault_events)))
    return traffic


def group_by_key(attempts: Sequence[Attempt]) -> defaultdict[str, list[Attempt]]:
    """Group attempts by their key. A transaction belongs to each key that it writes."""
    groups = defaultdict(list)
    for attempt in attempts:
        op = attempt.invocation
        keys = [step[1] for step in op.value if step[0] not in READING_MICRO_OPS] if op.f == "txn" else [op.key]
        for key in dict.fromkeys(str(key) for key in keys if key is not None):
            groups[key].append(attempt)
    return groups


def _list_samples(attempts: Sequence[Attempt]) -> list[Sample]:
    return [attempt.sample for attempt in attempts]


def _list_concurrent_nodes(attempts: Sequence[Attempt]) -> list[str]:
    successes = [each.completion for each in attempts if each.completion.type == "ok" and each.completion.node]
    nodes_by_key = defaultdict(list)
    for op in successes:
        nodes_by_key[str(op.key)].append(op.node)
    # A key that only moves on to other nodes may have one leader at a time.
    has_returned = any(len(list(groupby(nodes))) > len(set(nodes)) for nodes in nodes_by_key.values())
    return sorted({str(op.node) for op in successes}) if has_returned and served_concurrently(successes) else []


def _get_sent_s(attempt: Attempt) -> float:
    return attempt.sample.sent_s
