"""Runs plans that are written as Python data."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.resolve import resolve
from splitbrain.harness.runs.simulated import Judged, run_judged


def plan_from(data: Mapping[str, Any], *, system: Any = None, workload: Any = None) -> Plan:
    """The plan that the data describes, with all options of its system and workload.

    Args:
        data: Fields of `Plan`.
        system, workload: Replace those that the plan names.

    Raises:
        PlanError: A field or an option is unknown, or has a wrong type.
    """
    return resolve(data, system=system, workload=workload).plan


def run_plan(data: Mapping[str, Any], *, system: Any = None, workload: Any = None) -> Judged:
    """Run a plan in the simulation and judge it. `data`, `system` and `workload` are as for `plan_from`."""
    return run_judged(plan_from(data, system=system, workload=workload), system=system, workload=workload)
