"""The time limit of a run follows from its plan and from the measured speed."""

from msgspec.structs import replace

from splitbrain.harness.runs.cpu_limit import choose_limit_s, estimate_cost_s
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedOp


def test_more_time_nodes_and_operations_cost_more():
    plan = Plan(nodes=3, time_limit_s=2, quiet_s=0.5, rate=100)
    cost_s = estimate_cost_s(plan)
    assert estimate_cost_s(replace(plan, nodes=5)) > cost_s
    assert estimate_cost_s(replace(plan, quiet_s=2)) > cost_s
    assert estimate_cost_s(replace(plan, operations=(PlannedOp(f="read"),) * 200)) == cost_s  # 2 s at 100 a second
    assert estimate_cost_s(replace(plan, operations=())) < cost_s


def test_the_limit_is_far_above_the_cost_and_grows_with_the_recovery_limit():
    plan = Plan(nodes=3, time_limit_s=6, rate=120)
    assert choose_limit_s(plan) > 10 * estimate_cost_s(plan)
    assert choose_limit_s(replace(plan, options={"recovery_limit": 600.0})) > choose_limit_s(plan)
