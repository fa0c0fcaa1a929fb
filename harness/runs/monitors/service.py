"""Decides when reads and writes are probed. `harness/health/recovery.py` checks what the probes recorded.

    baseline ── fault ── limit ── probes ── fault ── limit ── probes ── final reads ── confirm

If a recovery limit is declared, one read and one write per node are probed until the run ends. After the final reads,
every run also confirms that each function of its workload has recovered, and retries the keys that may be stuck.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from itertools import count, takewhile
from typing import Final, NamedTuple

from splitbrain.harness.health import outages
from splitbrain.harness.health.recovery import LIVENESS
from splitbrain.harness.health.recovery_times import find_periods_between
from splitbrain.harness.health.traffic import Attempt, Traffic, collect_traffic, group_by_key
from splitbrain.harness.runs.background import run_in_background
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.probe_loop import InconclusiveProbeError, Probe
from splitbrain.harness.runs.prober import CONDITIONAL, REJECTIONS_MIN, Prober, is_conditional
from splitbrain.history.functions import ACCESSES, FUNCTIONS, UNDOS, Access, find_access
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.observations.faults import WindowBuilder
from splitbrain.observations.servers import CLUSTER, Series, to_event
from splitbrain.observations.upgrades import find_upgrades

INTERVAL_S_MIN: Final = 0.1
INTERVAL_S_MAX: Final = 0.25
"""Within these bounds, the probes of a limit have the workload's rate."""
TRIAL_S: Final = 30.0
"""If the probes of a confirmation are still undecided after this time, the sign of their score counts."""
KEYS_MAX: Final = 20
UNUSED_NODE_KEYS_MAX: Final = 5
"""At a single node, fewer of the keys that have not failed are retried."""


class ServiceMonitor(Monitor):
    """Probes reads and writes whenever they have to work, and records the probes."""

    guarantee = LIVENESS

    def __init__(self, run: Controls) -> None:
        super().__init__(run)
        self.prober = Prober(run)
        self.interval_s = min(1.0, len(run.cluster.client_facing_nodes) / run.test.plan.rate)
        self._limit = run.test.system.lifecycle.recovery
        self._faults = WindowBuilder()
        self._fault_events: list[Op] = []
        self._healed_s: float | None = None  # None before the first fault, and infinite during one
        self._invocations: dict[int | str, Op] = {}
        self._examples: dict[Access, Op] = {}
        self._keys: set[str] = set()
        self._is_confirming = False
        self._is_over = False
        self._following = {access: asyncio.Lock() for access in ACCESSES}

    @asynccontextmanager
    async def during_run(self) -> AsyncIterator[None]:
        plan = self.run.test.plan
        if self._limit.kind == "set" and (plan.nemesis or plan.upgrade_options):
            self.run.recorder.listeners.append(self._on_event)
            async with run_in_background(self._monitor("reads")), run_in_background(self._monitor("writes")):
                yield
                self._is_over = True
                for following in self._following.values():
                    await following.acquire()  # a probe that still hangs is evidence too
            await self.run.clients.unrecorded.close()
        else:
            yield
        for series in self.prober.series:
            if series.samples:
                self.run.recorder.record(to_event(series))

    def list_probes(self) -> Sequence[Probe]:
        return [_Confirmation(self, access) for access in ACCESSES]

    def begin_confirmation(self) -> list[Traffic]:
        """End the baseline, and return the whole workload."""
        if not self._is_confirming:
            self._is_confirming = True
            self._traffic = collect_traffic(self.run.recorder.events, self.run.test.plan)
            written = [attempt.invocation.value for each in self._traffic for attempt in each.attempts]
            self.prober.reset(_find_largest_number(written) + 1)  # a server may reject much larger numbers
        return self._traffic

    def _on_event(self, event: Op) -> None:
        if event.process == NEMESIS:
            self._fault_events.append(event)
            self._faults.add(event)
            if event.f == LEADER_SEEN or (event.stops and event.type == "invoke"):
                return
            periods = find_periods_between(self._faults.windows.values(), find_upgrades(self._fault_events).values())
            self._healed_s = periods[-1].start_s if periods else None
        elif event.type == "invoke":
            self._invocations[event.process] = event
        elif event.type == "ok" and event.f not in UNDOS and (access := find_access(event)):
            self._keys.add(str(event.key))
            invocation = self._invocations[event.process]
            self._examples[access] = min(self._examples.get(access, invocation), invocation, key=is_conditional)

    def _is_before_faults(self) -> bool:
        return self._healed_s is None and not self._is_confirming

    def _is_due(self) -> bool:
        return self.run.now_s() >= (self._healed_s or math.inf) + self._limit.seconds and not self._is_over

    async def _has_own_keys(self) -> bool:
        """Whether the probes' writes are known to stay invisible to the workload."""
        if self.run.is_driven or self._examples["writes"].f in ("txn", "transfer"):
            return not self.run.test.workload.reads_ranges
        return len(self._keys) > 1 or await self.prober.sees_empty_key(self._examples.get("reads"))

    async def _monitor(self, access: Access) -> None:
        prober = self.prober
        interval_s = min(INTERVAL_S_MAX, max(INTERVAL_S_MIN, self.interval_s))
        nodes = self.run.cluster.client_facing_nodes
        # With a limit that can only expire after the workload, as in a hunt's rerun, only the nodes' roles are probed.
        is_short = self._limit.seconds < self.run.test.plan.time_limit_s
        needs_baseline = is_short or len(nodes) > 1

        def can_begin() -> bool:
            return access in self._examples and prober.can_send(access) and (needs_baseline or self._is_due())

        while not can_begin():  # noqa: ASYNC110 - one condition is a time
            await asyncio.sleep(INTERVAL_S_MIN)
        while access == "writes" and not await self._has_own_keys():  # noqa: ASYNC110 - it sends requests
            await asyncio.sleep(INTERVAL_S_MAX)

        async def measure_baseline(node: str) -> None:
            for _ in count() if is_short else range(REJECTIONS_MIN):
                if not self._is_before_faults():
                    break
                probe = prober.extend_baseline(access, self._examples[access], node, self._is_before_faults)
                await asyncio.gather(probe, asyncio.sleep(interval_s))

        await asyncio.gather(*map(measure_baseline, nodes))
        while not self._is_due():  # noqa: ASYNC110 - it waits for a deadline
            await asyncio.sleep(INTERVAL_S_MIN)
        example = self._examples[access]
        all_traffic = collect_traffic(self.run.recorder.events, self.run.test.plan)
        traffic = next((each for each in all_traffic if (each.access, each.f) == (access, example.f)), None)
        if traffic is None:
            return  # only a final read has succeeded

        async def follow(target: str) -> None:
            series = prober.begin_series(traffic, target, interval_s=interval_s)
            while not self._is_over:
                if self._is_due():
                    await prober.extend(series, traffic, example, interval_s, self._is_due)
                await asyncio.sleep(INTERVAL_S_MIN)

        async with self._following[access]:
            await asyncio.gather(*map(follow, prober.list_targets(traffic, all_traffic)))


class _Trial(NamedTuple):
    traffic: Traffic
    example: Op
    series: Series


class _Confirmation(Probe):
    """The reads, or the writes, succeed about as often as before the first fault."""

    name: Access

    def __init__(self, monitor: ServiceMonitor, access: Access) -> None:
        super().__init__(monitor.run)
        self.name = access
        self._monitor = monitor
        self._prober = monitor.prober
        self._pending: dict[str, list[_Trial]] = {}  # by node

    def begin(self) -> None:
        traffic = [
            each for each in self._monitor.begin_confirmation() if each.access == self.name and each.f not in UNDOS
        ]
        if not self._prober.can_send(self.name):
            return
        trials = []
        for each in traffic:
            candidates = reversed(_list_successes(each.attempts) or each.attempts)
            example = min((attempt.invocation for attempt in candidates), key=is_conditional)
            targets = self._prober.list_targets(each, traffic)
            trials += [_Trial(each, example, self._prober.begin_series(each, target)) for target in targets]
            for node in dict.fromkeys([CLUSTER, *targets]) if each.periods and not self.run.is_driven else ():
                trials += self._plan_key_trials(each, node)
        for trial in sorted(trials, key=lambda trial: (bool(trial.series.key), is_conditional(trial.example))):
            self._pending.setdefault(trial.series.node, []).append(trial)

    def _plan_key_trials(self, traffic: Traffic, node: str) -> list[_Trial]:
        """Choose the keys that failed after the last fault and, for writes, those unused since."""
        served = group_by_key([attempt for attempt in traffic.attempts if attempt.sample.is_served])
        if all(len(attempts) == 1 for attempts in served.values()):
            return []  # the service may not allow a second write
        is_cluster_write = node == CLUSTER and traffic.access == "writes"
        if not is_cluster_write and not all(sample.is_served for sample in traffic.select_baseline(node)):
            return []  # it may hold only some of the keys
        by_key = group_by_key([each for each in traffic.attempts if node in (CLUSTER, each.node, each.home)])
        never_served = (group_by_key(traffic.baseline) if is_cluster_write else by_key).keys() - served.keys()
        checks_unused = traffic.access == "writes" and traffic.f not in CONDITIONAL
        failures = Counter[str]()
        for key, attempts in reversed(by_key.items()):
            last = attempts[-1].sample
            is_recent = last.sent_s >= traffic.periods[-1].start_s
            if key not in never_served and (not last.is_served if is_recent else checks_unused):
                failures[key] = sum(1 for _ in takewhile(lambda each: not each.sample.is_served, reversed(attempts)))
        return [
            _Trial(traffic, by_key[key][-1].invocation, self._prober.begin_series(traffic, node, key=key))
            for rank, (key, failed) in enumerate(failures.most_common(KEYS_MAX))
            if failed or node == CLUSTER or rank < UNUSED_NODE_KEYS_MAX
        ]

    def list_nodes(self) -> Sequence[str]:
        return list(self._pending)

    async def check(self, node: str) -> str:
        pending = self._pending[node]
        while pending:
            if problem := await self._run_trial(pending[0]):
                return problem
            del pending[0]
        return ""

    async def _run_trial(self, trial: _Trial) -> str:
        """Probe until the score shows a recovery or an outage. For a key, one success is enough."""
        run = self.run
        series = trial.series
        first = len(series.samples)
        began_s = run.now_s()
        # Each further trial is another chance to pass by luck, so it needs more evidence.
        needed = -outages.PROVEN if first else outages.RECOVERED

        def score() -> float:
            if series.key and any(sample.is_served for sample in series.samples):
                return needed
            return outages.score(series.samples[first:], series.expected)

        def is_undecided() -> bool:
            limit_s = run.test.plan.op_timeout_s if run.stop.is_set() or run.servers.dead else TRIAL_S
            return needed < score() < outages.PROVEN and run.now_s() < began_s + limit_s

        await self._prober.extend(series, trial.traffic, trial.example, self._monitor.interval_s, is_undecided)
        if score() < 0:
            undo = FUNCTIONS[series.f].undone_by
            if undo and not (series.node in self._prober.undone_at or run.is_driven or series.key):
                raise InconclusiveProbeError(f"no {undo} probe was served")
            return ""
        outage = outages.find_worst_suffix(series.samples, series.expected) or series.samples[first:]
        problem = outages.describe_failures(series, outage, "probes")
        if series.is_assumed or not outages.is_proven(outage, series.expected):
            raise InconclusiveProbeError(problem)
        return problem


def _list_successes(attempts: Sequence[Attempt]) -> list[Attempt]:
    return [attempt for attempt in attempts if attempt.completion.type == "ok"]


def _find_largest_number(value: object) -> int:
    if isinstance(value, list | tuple):
        return max(map(_find_largest_number, value), default=0)
    return value if isinstance(value, int) else 0
