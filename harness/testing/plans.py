"""Runs plans that are written as Python data."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.planning import Parts
from splitbrain.harness.runs.simulated import Judged, run_judged


def plan_from(data: Mapping[str, Any], *, system: Any = None, workload: Any = None) -> Plan:
    """The plan that the data describes, with all options of its system and workload.

    Args:
        data: Fields of `Plan`.
        system, workload: Replace those that the plan names.

    Raises:
        PlanError: A field or an option is unknown, or has a wrong type.
    """
    try:
        plan = msgspec.convert(dict(data), Plan)
    except msgspec.ValidationError as error:
        raise PlanError(f"This is not a plan: {error}.") from error
    system = system or registry.load("systems", plan.system)
    workload = workload or registry.load("workloads", plan.workload)
    options = Parts(plan, system, workload).default_options()
    for name in plan.options:
        if name not in options:
            raise PlanError(f"The plan's option {name!r} is unknown.")
    return msgspec.structs.replace(plan, options=options | plan.options)


def run_plan(data: Mapping[str, Any], *, system: Any = None, workload: Any = None) -> Judged:
    """Run a plan in the simulation and judge it. `data`, `system` and `workload` are as for `plan_from`."""
    return run_judged(plan_from(data, system=system, workload=workload), system=system, workload=workload)
