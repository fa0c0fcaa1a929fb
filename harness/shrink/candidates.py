"""Runs the candidates of a search for a smaller plan, and says how each fails.

    with candidates(frozenset({("linearizability", "stale-read")}), jobs=2, slowness=1.5) as trials:
        shrink(plan, trials, trials.now_ns, budget_s=60, width=trials.width)

The result doesn't depend on the number of processes: of the candidates that fail, the first one is taken.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from splitbrain.harness.base import clock
from splitbrain.harness.base.workers import workers
from splitbrain.harness.plan import Plan
from splitbrain.harness.randomness.moments import format_memory
from splitbrain.harness.runs.cost import limit_s
from splitbrain.harness.runs.simulated import Judged, run_judged
from splitbrain.harness.shrink.failure import Failure, failure_of

Wanted = frozenset[tuple[str, str]]
"""Guarantee and name of the anomalies that count."""


def failure_in(judged: Judged, wanted: Wanted) -> Failure | None:
    """Describe the run's smallest wanted anomaly, or return None if it has none."""
    for anomaly in judged.anomalies():
        if (anomaly.guarantee, anomaly.name) in wanted:
            assert judged.exact is not None and judged.history is not None, "it was judged"
            failure = failure_of(judged.exact, judged.history.events, anomaly)
            return replace(failure, started_ns=judged.started_ns, memory=format_memory(judged.memory))
    return None


@dataclass
class Candidates:
    """Runs plans in this process, or in the workers of a pool.

    Attributes:
        wanted: The anomalies that count.
        slowness: Processor seconds of a run on this machine, in multiples of `cost_s`. A candidate that takes far
            longer is ended.
        width: How many plans to run at the same time.
        pool: None for this process.
        parts: `system` and `workload`, if they are not installed. Only without a pool.
    """

    wanted: Wanted
    slowness: float
    width: int = 1
    pool: ProcessPoolExecutor | None = None
    parts: dict[str, Any] = field(default_factory=dict)
    _spent_ns: int = 0

    def __call__(self, plans: Sequence[Plan]) -> list[Failure | None]:
        """Run the plans. Returns a failure, or None, for each."""
        limits = [limit_s(plan, self.slowness) for plan in plans]
        if self.pool is None:
            return [
                _run_candidate(plan, self.wanted, limit, self.parts)[0]
                for plan, limit in zip(plans, limits, strict=True)
            ]
        futures = [
            self.pool.submit(_run_candidate, plan, self.wanted, limit, {})
            for plan, limit in zip(plans, limits, strict=True)
        ]
        results = [future.result() for future in futures]
        self._spent_ns += sum(spent_ns for _, spent_ns in results) // self.width
        return [failure for failure, _ in results]

    def now_ns(self) -> int:
        """Processor time of this process, and of each worker on average."""
        return clock.processor_ns() + self._spent_ns


def _run_candidate(plan: Plan, wanted: Wanted, budget_s: float, parts: dict[str, Any]) -> tuple[Failure | None, int]:
    began_ns = clock.processor_ns()
    failure = failure_in(run_judged(plan, budget_s=budget_s, **parts), wanted)
    return failure, clock.processor_ns() - began_ns


@contextmanager
def candidates(wanted: Wanted, jobs: int, slowness: float) -> Iterator[Candidates]:
    """Provide the `trials` argument of `shrink`.

    Args:
        wanted: The anomalies that count as the same failure.
        jobs: The number of processes.
        slowness: Processor time of a run on this machine, in multiples of `cost_s`.
    """
    if jobs == 1:
        yield Candidates(wanted, slowness)
        return
    with workers(jobs) as pool:
        yield Candidates(wanted, slowness, jobs, pool)
