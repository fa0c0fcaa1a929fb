"""The probes `reads` and `writes`: is their success rate back at its baseline (`harness/health/baseline.py`)?

They pass at once if the history shows that. Otherwise they send the workload's latest operations again, with new
values, until the rate is decided. These operations come after the final reads, and are not recorded.

Nodes that served side by side before the faults must each serve again. Where only a leader served, one node suffices.
Where no further operation may be sent, as in the pytest fixture, the history alone decides.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from itertools import count, cycle, takewhile
from typing import Final

from splitbrain.harness.health.baseline import (
    DEGRADED_FAILURES,
    FAILURES_MIN,
    LIKELY_SCORE,
    RECOVERED_SCORE,
    Access,
    Attempt,
    Series,
    collect_series,
    find_serving_nodes,
    is_served,
    list_failures,
    skip_outage,
)
from splitbrain.harness.runs.recovery import FinalAnswerError, NoAnswerError, Probe
from splitbrain.history.answers import MALFORMED
from splitbrain.history.faults import fault_windows
from splitbrain.history.functions import list_steps
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.history.servers import CLUSTER

CLIENT_ERRORS: Final = ("exit:", "client:", "no-client:", "starting:", MALFORMED)
"""Errors of a client program. They say nothing about the server."""
REPEATED_MAX: Final = 50
"""How many of the latest operations are sent again, in turn."""
FAILING_TRIAL_S: Final = 2.0
TRIAL_S: Final = 20.0
"""A trial whose score is negative ends after the first of these times, and any trial after the second."""
OUTAGE_S_MIN: Final = 10.0
"""If the history alone decides, the time limit may have cut a shorter outage off."""
FIRST_VALUE: Final = 901_000_000
"""No workload writes such a number."""
STORES_VALUE: Final = ("write", "put", "append", "add", "enqueue", "push", "send", "w")


class _ServiceProbe(Probe):
    name: Access

    @property
    def may_send(self) -> bool:
        return not self.run.is_driven

    def begin(self) -> None:
        run = self.run
        self._series = collect_series(run.recorder.events)[self.name]
        self._faults = fault_windows(run.recorder.events)
        self._healed_s = max((fault.stop_ns or fault.start_ns for fault in self._faults), default=0) / 1e9
        self._values = count(FIRST_VALUE)
        self._failed_nodes: set[str] = set()
        # Concurrent writes could abort each other.
        self._turn = asyncio.Lock() if self.name == "writes" else nullcontext()
        self._nodes = [node for node in find_serving_nodes(self._series) if node in run.cluster.called] or [CLUSTER]

    def list_nodes(self) -> Sequence[str]:
        if not self._series:
            return []
        if not self.may_send:
            was_served = any(skip_outage(series.between(self._healed_s)) for series in self._series)
            if any(map(self._list_degraded, self._series)):
                return [CLUSTER]
            return list(dict.fromkeys([CLUSTER, *self._nodes])) if was_served else []
        return self._nodes

    async def ask(self, node: str) -> str:
        if not self.may_send:
            self._require_recovery_in_history(node)
            return ""
        suspects = [series for series in self._series if series.rate_at_end(series.attempts) == "degraded"]
        needed = RECOVERED_SCORE if suspects or node in self._failed_nodes else LIKELY_SCORE
        if not suspects:
            commonest = max(self._series, key=lambda each: sum(one.completion.type == "ok" for one in each.attempts))
            if self._has_recovered_in_history(commonest, node):
                return ""
            suspects = [commonest]
        for series in suspects:
            if problem := await self._try_nodes(series, [node] if node else self._rank_nodes(series), needed):
                self._failed_nodes.add(node)
                return problem
        return ""

    # ── the history ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _has_recovered_in_history(self, series: Series, node: str) -> bool:
        attempts = series.between(self._healed_s)
        own = [attempt for attempt in attempts if node in (CLUSTER, attempt.node)]
        if not any(attempt.has_committed for attempt in own[-DEGRADED_FAILURES:]):
            return False
        # A timeout names no node, so the attempts of all nodes count too.
        return series.rate_at_end(attempts) == series.rate_at_end(own) == "recovered" and own[-1].is_served

    def _require_recovery_in_history(self, node: str) -> None:
        limit_s = self.run.test.system.lifecycle.recovery.seconds
        for series in self._series:
            degraded = self._list_degraded(series) if node == CLUSTER else self._list_last_failures(series, node)
            if degraded:
                problem = series.describe_drop([attempt.completion for attempt in degraded])
                had_its_time = degraded[-1].invoked_s - self._healed_s > limit_s
                raise FinalAnswerError(problem, "timed out" if had_its_time else "abandoned")

    def _list_degraded(self, series: Series) -> Sequence[Attempt]:
        """Return the attempts which show that an operation was degraded at the end; [] if there are too few."""
        attempts = skip_outage(series.between(self._healed_s))
        if not attempts:
            failures = list(takewhile(lambda attempt: not attempt.is_served, reversed(series.attempts)))
            attempts = [attempt for attempt in reversed(failures) if not self._was_disturbed(attempt)]
        elif series.rate_at_end(attempts) != "degraded" or self._has_one_node_served(attempts):
            return []
        if self.run.is_driven:  # the test has decided when to stop trying
            return attempts if len(attempts) >= FAILURES_MIN else []
        patience_s = max(OUTAGE_S_MIN, self.run.test.system.lifecycle.recovery.seconds)
        return attempts if len(attempts) >= DEGRADED_FAILURES and self._measure_tried_s(attempts) >= patience_s else []

    def _list_last_failures(self, series: Series, node: str) -> Sequence[Attempt]:
        """Return the attempts which show that a node failed after the wait for recovery; [] if there are too few."""
        recovered_s = next(op.time or 0 for op in self.run.recorder.events if op.f == FINAL_READS) / 1e9
        own = [attempt for attempt in series.between(recovered_s) if attempt.node == node]
        if served := skip_outage(own):
            return served if series.rate_at_end(served) == "degraded" else []
        return own if len(own) >= FAILURES_MIN else []

    def _has_one_node_served(self, attempts: Sequence[Attempt]) -> bool:
        """Whether the failures are only those of followers, which did not serve before the faults either."""
        leader = next(attempt.node for attempt in reversed(attempts) if attempt.is_served)
        own = [attempt for attempt in attempts if attempt.node in (leader, None)]
        return not find_serving_nodes(self._series) and all(attempt.is_served for attempt in skip_outage(own))

    def _was_disturbed(self, attempt: Attempt) -> bool:
        return any(fault.overlaps(attempt.invocation.index, attempt.invocation.index) for fault in self._faults)

    def _measure_tried_s(self, attempts: Sequence[Attempt]) -> float:
        """Sum up the time from the first to the last of these attempts in each pause between faults."""
        starts = sorted(fault.start_index for fault in self._faults)
        times_by_pause = defaultdict(list)
        for attempt in attempts:
            times_by_pause[bisect_right(starts, attempt.invocation.index)].append(attempt.invoked_s)
        return sum(max(times_s) - min(times_s) for times_s in times_by_pause.values())

    # ── further operations ───────────────────────────────────────────────────────────────────────────────────────────

    def _rank_nodes(self, series: Series) -> list[str]:
        """Return the nodes that clients call, beginning with the one that served last."""
        last = next(attempt.completion.node for attempt in reversed(series.attempts) if attempt.is_served)
        return sorted(self.run.cluster.called, key=lambda node: (node in self.run.servers.dead, node != last))

    async def _try_nodes(self, series: Series, nodes: Sequence[str], needed: float) -> str:
        """Return "" once one node serves the operation, and otherwise the problem of the first."""
        problems = []
        for node in nodes:
            completions = await self._try_node(series, node, needed)
            if _score(series, completions) > 0:
                return ""
            errors = [completion.error or "" for completion in list_failures(completions)]
            if not all(error.startswith(CLIENT_ERRORS) for error in errors):
                problems.append(series.describe_drop(completions))
        if not problems:
            raise NoAnswerError(f'the client failed ("{errors[-1]}")')
        return problems[0]

    async def _try_node(self, series: Series, node: str, needed: float) -> list[Op]:
        """Send operations until their success rate is decided or the trial's time is up. Return their completions."""
        run = self.run
        began_s = run.now_s()
        pause_s = min(1.0, len(self._nodes) / run.test.plan.rate)  # a service may throttle a higher rate
        completions = []
        for attempt in cycle(reversed(series.attempts[-REPEATED_MAX:])):
            async with self._turn:
                completion = await run.clients.unrecorded.send(node, _renew(attempt.invocation, self._values))
            completions.append(completion)
            if is_served(completion):
                run.servers.note_served(node)
            score = _score(series, completions)
            is_failing = score < 0 and len(list_failures(completions)) > 1
            is_late = run.now_s() - began_s >= (FAILING_TRIAL_S if is_failing else TRIAL_S)
            if series.classify(score, needed) != "undecided" or is_late:
                break
            await asyncio.sleep(pause_s)
        return completions


class Reads(_ServiceProbe):
    """Reads succeed about as often as before the faults."""

    name = "reads"


class Writes(_ServiceProbe):
    """Writes succeed about as often as before the faults."""

    name = "writes"

    @property
    def may_send(self) -> bool:
        return super().may_send and self.run.test.workload.allows_further_writes


def _score(series: Series, completions: Sequence[Op]) -> float:
    return len(completions) * (1 - series.threshold) - len(list_failures(completions))


def _renew(invocation: Op, values: Iterator[int]) -> Op:
    """Copy an operation, with new values for what it stores. A system may reject a duplicate."""
    value = invocation.value
    if invocation.f == "txn":
        value = [
            [*step[:-1], next(values)] if _stores_number(step[0], step[-1]) else step for step in list_steps(value)
        ]
    elif _stores_number(invocation.f, value):
        value = next(values)
    return Op(f=invocation.f, key=invocation.key, value=value)


def _stores_number(f: str, value: object) -> bool:
    return f in STORES_VALUE and isinstance(value, int)
