"""Targets that a workload cannot have are rejected beforehand."""

from __future__ import annotations

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.schedule.validation import check_programs, check_targets
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault

AIMED = (
    Plan(workload="register", nemesis=("kill",), target="lock-holder"),
    Plan(workload="register", faults=(PlannedFault(kind="kill", target="lock-holder"),)),
)


@pytest.mark.parametrize("plan", AIMED)
def test_the_lock_holder_is_rejected_in_a_workload_without_locks(plan: Plan) -> None:
    with pytest.raises(PlanError, match=r"^The target 'lock-holder' needs .* 'register' takes none"):
        check_targets(plan, {"read", "write"})
    check_targets(plan, {"acquire", "release"})


def test_an_unused_target_is_not_checked() -> None:
    check_targets(Plan(nemesis=(), target="lock-holder"), {"read"})
    check_targets(Plan(target="lock-holder", faults=(PlannedFault(kind="kill", target="all"),)), {"read"})


def test_the_holder_of_a_lease_is_rejected_where_there_is_none() -> None:
    system = System()
    plan = Plan(nemesis=("kill",), target="lease-holder")
    with pytest.raises(PlanError, match="has no lease"):
        check_programs(plan, system)
    system.has_lease = True
    check_programs(plan, system)
