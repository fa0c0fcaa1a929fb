"""The time limit of a run follows from its plan and from the measured speed."""

from msgspec.structs import replace

from splitbrain.harness.runs.cpu_limit import DEFAULT_SLOWNESS, SHORTEST_LIMIT_S, choose_limit_s, estimate_cost_s
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedOp


def test_more_time_nodes_and_operations_cost_more():
    plan = Plan(nodes=3, time_limit_s=2, quiet_s=0.5, rate=100)
    cost_s = estimate_cost_s(plan)
    assert estimate_cost_s(replace(plan, nodes=5)) > cost_s
    assert estimate_cost_s(replace(plan, quiet_s=2)) > cost_s
    assert estimate_cost_s(replace(plan, operations=(PlannedOp(f="read"),) * 200)) == cost_s  # 2 s at 100 a second
    assert estimate_cost_s(replace(plan, operations=())) < cost_s


def test_a_measured_speed_shortens_the_limit_but_not_below_the_minimum():
    plan = Plan(nodes=3, time_limit_s=6, rate=120)
    assert choose_limit_s(plan) == choose_limit_s(plan, DEFAULT_SLOWNESS)
    assert choose_limit_s(plan, 1.0) < choose_limit_s(plan)
    assert choose_limit_s(plan, 1.0) > 2 * estimate_cost_s(plan)
    tiny = Plan(nodes=1, time_limit_s=0.1, quiet_s=0, operations=())
    assert choose_limit_s(tiny, 0.6) == SHORTEST_LIMIT_S
    assert 10 * estimate_cost_s(tiny) < SHORTEST_LIMIT_S
