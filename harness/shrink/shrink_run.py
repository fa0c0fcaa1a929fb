"""Shrinks a run with real trials: checks that it always fails in the same way, and measures the machine."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import SplitbrainError, UsageError, nearest
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.cost import cost_s
from splitbrain.harness.runs.simulated import Judged, run_judged
from splitbrain.harness.shrink.candidates import Wanted, candidates
from splitbrain.harness.shrink.edits import with_faults, with_operations
from splitbrain.harness.shrink.shrinker import Shrunk, shrink

DETERMINISM_RUNS: Final = 3
SLOWNESS_MIN: Final = 0.6
"""A lower bound on the slowness. It is measured with an idle run, which is cheaper than a busy one."""


def run_repeatedly(plan: Plan) -> Judged:
    """Run a plan three times; returns the first run.

    Raises:
        UsageError: It shows no anomaly.
        SplitbrainError: The runs differ, so nothing can be shrunk.
    """
    runs = [run_judged(plan) for _ in range(DETERMINISM_RUNS)]
    if len({(judged.digest, judged.history_digest) for judged in runs}) > 1:
        raise SplitbrainError(
            "Two runs of the same plan differ, so nothing can be shrunk. Does it read the real clock?"
        )
    if not runs[0].broken():
        outcome = runs[0].result.outcome if runs[0].result else runs[0].failure
        raise UsageError(f"Nothing to shrink: the run was repeated and is {outcome}.")
    return runs[0]


def choose_anomalies(judged: Judged, name: str | None) -> Wanted:
    """Return (guarantee, name) of the run's anomalies, optionally only of those called `name`."""
    anomalies = judged.anomalies()
    wanted = frozenset((each.guarantee, each.name) for each in anomalies if name is None or each.name == name)
    if not wanted:
        raise UsageError(f"The run shows no anomaly {name!r}.{nearest(str(name), {each.name for each in anomalies})}")
    return wanted


def shrink_run(
    plan: Plan, wanted: Wanted, budget_s: float, jobs: int, report: Callable[[str, Plan], None] | None = None
) -> tuple[Shrunk, float]:
    """The smallest plan that was found, and how many processor seconds that took.

    Args:
        plan: A failing plan, all faults and operations listed.
        wanted: Guarantee and name of the anomalies that count as the same failure.
        budget_s: Processor seconds.
        jobs: How many worker processes.
        report: Called after each step with its name and the plan at that time.
    """
    # Measured by a run in which nothing happens: what went wrong in this one may have made it slow.
    idle = msgspec.structs.replace(with_operations(with_faults(plan, ()), ()), time_limit_s=1.0)
    began_ns = clock.processor_ns()
    run_judged(idle)
    slowness = max(SLOWNESS_MIN, (clock.processor_ns() - began_ns) / 1e9 / cost_s(idle))
    with candidates(wanted, jobs, slowness) as trials:
        began_ns = trials.now_ns()
        shrunk = shrink(plan, trials, trials.now_ns, budget_s, report or (lambda _step, _plan: None), trials.width)
        return shrunk, (trials.now_ns() - began_ns) / 1e9
