"""Runs the candidates of a search for a smaller plan, and reports how each fails.

    with CandidateRunner(test, frozenset({("linearizability", "stale-read")}), slowness=1.5, width=2) as trials:
        failures = trials(plans)

The result doesn't depend on the number of processes: of the candidates that fail, the first one is taken.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Self

from splitbrain.base import clock
from splitbrain.base.child_process import ProcessError
from splitbrain.base.errors import PlanError, UsageError, suggest_name
from splitbrain.base.workers import open_pool
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.cpu_limit import choose_limit_s
from splitbrain.harness.runs.execute import execute, scratch_directory
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.failure import FailingRun, locate_anomaly
from splitbrain.plan import Plan
from splitbrain.randomness.timed_draws import format_memory
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import Anomaly

WantedAnomalies = frozenset[tuple[str, str]]
"""The anomalies that count as the same failure, each as (guarantee, name)."""


def choose_anomalies(result: Result, name: str | None = None) -> WantedAnomalies:
    """Return the run's anomalies that are called `name`, or else those of its worst finding.

    Raises:
        UsageError: It has none.
    """
    anomalies = [finding.anomaly for finding in list_anomalies(result) if finding.verdict.answer == "invalid"]
    if not anomalies or not result.findings:
        raise UsageError(f"Nothing to shrink: the run is {result.outcome}, and shows no anomaly.")
    if name is None:
        name = result.findings[0].kind.name
    wanted = frozenset((anomaly.guarantee, anomaly.name) for anomaly in anomalies if anomaly.name == name)
    if not wanted:
        names = {anomaly.name for anomaly in anomalies}
        raise UsageError(f"The run shows no anomaly {name!r}.{suggest_name(name, names)}")
    return wanted


def find_wanted(finished: FinishedRun, wanted: WantedAnomalies) -> Anomaly | None:
    """Return the smallest wanted anomaly of a run, or None if it has none."""
    for anomaly in finished.anomalies():
        if (anomaly.guarantee, anomaly.name) in wanted:
            return anomaly
    return None


class CandidateRunner:
    """Runs plans in this process, or in worker processes. Use as a context manager.

    Args:
        test: The run that is shrunk. Workers look up its system and workload by name.
        slowness: CPU seconds of a run here, in multiples of `estimate_cost_s`. A candidate that takes far longer is
            killed.
        width: How many plans to run at the same time. With 1, they run in this process.
    """

    def __init__(self, test: Test, wanted: WantedAnomalies, slowness: float, width: int = 1) -> None:
        self.width = width
        self._test = test
        self._wanted = wanted
        self._slowness = slowness
        self._cleanup = ExitStack()
        self._spent_ns = 0

    def __enter__(self) -> Self:
        # Workers are killed at the end, so this process removes their files.
        self._scratch = self._cleanup.enter_context(scratch_directory())
        self._pool = self._cleanup.enter_context(open_pool(self.width))
        return self

    def __exit__(self, *error: Any) -> None:
        self._cleanup.__exit__(*error)

    def __call__(self, plans: Sequence[Plan]) -> list[FailingRun | None]:
        """Run the plans. Returns how each fails, or None."""
        run = partial(_run_candidate, self._scratch, self._wanted, self._slowness)
        if self.width == 1:
            results = [run(plan, self._test) for plan in plans]
            return [failure for failure, _ in results]
        futures = [self._pool.submit(run, plan) for plan in plans]
        failures = []
        for future in futures:
            try:
                failure, spent_ns = future.result()
            except ProcessError:  # it got stuck, and its worker has exited. That is not the failure being shrunk
                failure, spent_ns = None, 0
            failures.append(failure)
            self._spent_ns += spent_ns // self.width
        return failures

    def now_ns(self) -> int:
        """Return the CPU time of this process, plus the average of the workers."""
        return clock.cpu_ns() + self._spent_ns


def _run_candidate(
    scratch: Path, wanted: WantedAnomalies, slowness: float, plan: Plan, original: Test | None = None
) -> tuple[FailingRun | None, int]:
    """Return how the plan fails, and the CPU nanoseconds that it took."""
    began_ns = clock.cpu_ns()
    try:
        if original is None:
            test = prepare_test(plan)
        else:
            test = prepare_test(plan, system=original.system, workload=original.workload)
    except PlanError:  # an edit went too far, and `splitbrain run` would reject its plan
        return None, 0
    with TemporaryDirectory(dir=scratch) as directory:
        finished = execute(test, Path(directory), cpu_limit_s=choose_limit_s(plan, slowness))
    anomaly = find_wanted(finished, wanted)
    failure = None
    if anomaly is not None and finished.exact is not None and finished.history is not None:
        failure = locate_anomaly(finished.exact, finished.history.events, anomaly)
        failure = replace(failure, started_ns=finished.started_ns, memory=format_memory(finished.memory))
    return failure, clock.cpu_ns() - began_ns
