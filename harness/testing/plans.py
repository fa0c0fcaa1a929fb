"""Runs a plan from Python in one call."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.plan import Fields
from splitbrain.harness.runs import cost
from splitbrain.harness.runs.execute import execute, execute_in_scratch
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.keep import begin_run, keep
from splitbrain.harness.runs.resolve import require_available, resolve

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload


def run_plan(
    plan: Plan | Fields, *, system: System | None = None, workload: Workload | None = None, store: Path | None = None
) -> FinishedRun:
    """Resolve a plan and execute it, in the environment that it names.

    Args:
        plan: A `Plan`, or the fields that differ from the system's defaults, as in a plan file.
        system, workload: Objects of your own, instead of those that the plan names.
        store: Where to keep the run with its reports; None to leave no files.

    Raises:
        PlanError, InfrastructureError: `splitbrain run` would refuse the plan on this machine.
    """
    test = resolve(plan, system=system, workload=workload)
    require_available(test)
    if store is None:
        return execute_in_scratch(test)
    finished = execute(test, begin_run(test, store), record="messages", processor_limit_s=cost.limit_s(test.plan))
    keep(finished, store)
    return finished
