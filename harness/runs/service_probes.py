"""The probes `reads` and `writes`: is their success rate back at its baseline (`harness/health/baseline.py`)?

They pass immediately if the history shows that. Otherwise they send the workload's latest operations again, with new
values, until the rate is decided. These operations come after the final reads, and are not recorded.

Nodes that served concurrently before the faults must each serve again. Where only a leader served, one node suffices.
Where no further operation may be sent, as in the pytest fixture, the history alone decides.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from functools import cached_property
from itertools import count, cycle
from typing import Final

from splitbrain.harness.health.baseline import (
    FAILURES_MIN,
    LIKELY_SCORE,
    RECOVERED_SCORE,
    Access,
    Series,
    is_abort,
    is_served,
    list_failures,
)
from splitbrain.harness.health.recorded_service import RecordedService
from splitbrain.harness.runs.recovery import InconclusiveProbeError, PermanentProbeError, Probe
from splitbrain.history.functions import list_micro_ops
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason
from splitbrain.history.servers import CLUSTER

CLIENT_ERRORS: Final = (Reason.CLIENT, Reason.MALFORMED)
"""Errors of a client program. They say nothing about the server."""
REPEATED_MAX: Final = 50
"""How many of the latest operations are sent again, in turn."""
FAILING_TRIAL_S: Final = 2.0
TRIAL_S: Final = 20.0
"""A trial that is clearly failing ends after the first of these times, and any trial after the second. A service that
is too slow for a decision by then passes if its success rate in the trial is above the threshold."""
ABORTS_MAX: Final = 50
"""A trial continues for this many aborts without a commit. Other clients of the service may cause most of them."""
ONE_SUCCESS_SCORE: Final = 0.1
"""Unless something points to a problem, only the commonest operation needs more than one success."""
STORES_VALUE: Final = ("write", "put", "append", "add", "enqueue", "push", "send", "w")


class _ServiceProbe(Probe):
    name: Access

    @property
    def may_send(self) -> bool:
        return not self.run.is_driven

    def begin(self) -> None:
        run = self.run
        self._limit_s = run.test.system.lifecycle.recovery.seconds
        self._recorded = RecordedService(run.recorder.events, self.name, limit_s=self._limit_s, is_driven=run.is_driven)
        self._nodes = [node for node in self._recorded.serving_nodes if node in run.cluster.client_facing_nodes] or [
            CLUSTER
        ]
        self._pause_s = min(1.0, len(self._nodes) / run.test.plan.rate)  # a service may throttle a higher rate
        self._stuck_keys = [key for series in self._recorded.series for key in self._recorded.list_stuck_keys(series)]
        self._failed_nodes: set[str] = set()
        # Concurrent writes could abort each other.
        self._turn = asyncio.Lock() if self.name == "writes" else nullcontext()

    @cached_property
    def _values(self) -> Iterator[int]:
        """New numbers, just above the workload's. A service may reject duplicates, or much larger numbers."""
        values = [attempt.invocation.value for series in self._recorded.series for attempt in series.attempts]
        return count(_find_largest_number(values) + 1)

    def list_nodes(self) -> Sequence[str]:
        if self.may_send:
            return self._nodes if self._recorded.series else []
        if self._find_recorded_failure(CLUSTER):
            return [CLUSTER]
        if failed := [node for node in self._nodes if self._find_recorded_failure(node)]:
            return failed
        # Without evidence either way, the probe is skipped, and the report says so.
        return self._nodes if all(map(self._recorded.was_served, self._nodes)) else []

    async def check(self, node: str) -> str:
        if not self.may_send:
            if failure := self._find_recorded_failure(node):
                raise failure
            return ""
        for series, needed in self._choose_trials(node):
            if problem := await self._try_nodes(series, [node] if node else self._rank_nodes(series), needed):
                self._failed_nodes.add(node)
                return problem
        return ""

    def _choose_trials(self, node: str) -> Iterator[tuple[Series, float]]:
        """Yield each operation whose recovery the history does not show, with the score that it needs."""
        recorded = self._recorded
        is_doubtful = node in self._failed_nodes or any(map(recorded.is_suspect, recorded.series))
        commonest = max(recorded.series, key=_count_successes)
        for series in recorded.series:
            if recorded.is_suspect(series) or (series is commonest and not recorded.has_recovered(series, node)):
                yield series, RECOVERED_SCORE if is_doubtful else LIKELY_SCORE
            elif recorded.is_unconfirmed(series, node):
                yield series, RECOVERED_SCORE if is_doubtful else ONE_SUCCESS_SCORE
        for series in self._stuck_keys:
            yield series, ONE_SUCCESS_SCORE

    def _find_recorded_failure(self, node: str) -> PermanentProbeError | None:
        for series in self._recorded.series:
            if degraded := self._recorded.list_degraded(series, node):
                problem = series.describe_drop([attempt.completion for attempt in degraded])
                has_timed_out = degraded[-1].invoked_s - self._recorded.healed_s > self._limit_s
                if self.run.is_driven and not has_timed_out:
                    problem += f"; the test must show successful {self.name} after `recover()`"
                return PermanentProbeError(problem, "timed out" if has_timed_out else "abandoned")
        return None

    def _rank_nodes(self, series: Series) -> list[str]:
        """Return the nodes that clients call, beginning with the one that served last."""
        last = next((attempt.completion.node for attempt in reversed(series.attempts) if attempt.is_served), None)
        return sorted(
            self.run.cluster.client_facing_nodes, key=lambda node: (node in self.run.servers.dead, node != last)
        )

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
            raise InconclusiveProbeError(f'the client failed ("{errors[-1]}")')
        return problems[0]

    async def _try_node(self, series: Series, node: str, needed: float) -> list[Op]:
        """Send operations until their success rate is decided or the trial's time is up. Return their completions."""
        run = self.run
        began_s = run.now_s()
        completions = []
        for attempt in cycle(reversed(series.attempts[-REPEATED_MAX:])):
            async with self._turn:
                completion = await self._resend(attempt.invocation, node, keeps_key=bool(series.scope))
            completions.append(completion)
            if is_served(completion):
                run.servers.note_served(node)
            if _is_trial_over(series, completions, needed, run.now_s() - began_s):
                break
            await asyncio.sleep(self._pause_s)
        return completions

    async def _resend(self, invocation: Op, node: str, *, keeps_key: bool) -> Op:
        clients = self.run.clients.unrecorded
        op = _renew(invocation, self._values)
        if op.f == "acquire" and not keeps_key:  # the workload's lock may be held permanently, which would show little
            op = Op(f=op.f, key=f"probe-{next(self._values)}", value=op.value)
        if op.f == "cas":  # with its old value it would mismatch, which even a read-only node can report
            read = await clients.send(node, Op(f="read", key=op.key))
            if read.type == "ok" and isinstance(read.value, int):
                op = Op(f="cas", key=op.key, value=[read.value, next(self._values)])
            await asyncio.sleep(self._pause_s)
        return await clients.send(node, op)


class Reads(_ServiceProbe):
    """Reads succeed about as often as before the faults."""

    name = "reads"


class Writes(_ServiceProbe):
    """Writes succeed about as often as before the faults."""

    name = "writes"

    @property
    def may_send(self) -> bool:
        return super().may_send and self.run.test.workload.allows_further_writes


def _count_successes(series: Series) -> int:
    return sum(attempt.completion.type == "ok" for attempt in series.attempts)


def _is_trial_over(series: Series, completions: Sequence[Op], needed: float, elapsed_s: float) -> bool:
    if elapsed_s >= TRIAL_S:
        return True
    if all(map(is_abort, completions)):
        return len(completions) >= ABORTS_MAX
    score = _score(series, completions)
    failures = len(list_failures(completions))
    # Where errors were common before the faults, a few of them show nothing unless nothing succeeds.
    is_failing = score < 0 and failures >= FAILURES_MIN and (series.is_reliable or failures == len(completions))
    return series.classify(score, needed) != "undecided" or (is_failing and elapsed_s >= FAILING_TRIAL_S)


def _score(series: Series, completions: Sequence[Op]) -> float:
    return len(completions) * (1 - series.threshold) - len(list_failures(completions))


def _renew(invocation: Op, values: Iterator[int]) -> Op:
    """Copy an operation, with new values for what it stores."""
    value = invocation.value
    if invocation.f == "txn":
        value = [
            [*step[:-1], next(values)] if _stores_number(step[0], step[-1]) else step for step in list_micro_ops(value)
        ]
    elif _stores_number(invocation.f, value):
        value = next(values)
    return Op(f=invocation.f, key=invocation.key, value=value)


def _find_largest_number(value: object) -> int:
    if isinstance(value, list | tuple):
        return max(map(_find_largest_number, value), default=0)
    return value if isinstance(value, int) else 0


def _stores_number(f: str, value: object) -> bool:
    return f in STORES_VALUE and isinstance(value, int)
