"""Estimates the processor time of a simulated run, and sets the limit after which the run is aborted.

A buggy store may exchange messages forever, and such a run must not hold up a search. The limit grows with the plan's
virtual time, nodes and operations.

>>> from splitbrain.harness.plan import Plan
>>> short, long = Plan(nodes=3, time_limit_s=1, quiet_s=0), Plan(nodes=3, time_limit_s=60, quiet_s=0)
>>> round(cost_s(short), 3), limit_s(short) < limit_s(long)
(0.128, True)

A caller that has measured this machine passes its `slowness` and gets a tighter limit.

Limits: the limit is in processor time, so the same run is aborted at different points on different machines.
"""

from __future__ import annotations

from typing import Final

from splitbrain.harness.plan import Plan

TIMES_MAX: Final = 4.0
LEAST_S: Final = 0.25
UNMEASURED: Final = 10.0
"""The default slowness: that of a machine far slower than any that was measured."""


def cost_s(plan: Plan) -> float:
    """Estimate the processor seconds of a run. The estimate depends only on the plan, not on the machine."""
    virtual_s = plan.time_limit_s + plan.quiet_s
    operations = plan.rate * plan.time_limit_s if plan.operations is None else len(plan.operations)
    return 0.012 + 0.0004 * operations + 0.012 * plan.nodes * virtual_s


def limit_s(plan: Plan, slowness: float = UNMEASURED) -> float:
    """Return the processor seconds after which a run is aborted.

    Args:
        slowness: Processor time of a run on this machine, in multiples of `cost_s`.
    """
    return max(LEAST_S, TIMES_MAX * slowness * cost_s(plan))
