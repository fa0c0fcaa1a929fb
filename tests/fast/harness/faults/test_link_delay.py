"""A plan can set the delay of a slow link."""

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan.script import PlannedFault


def resolve_with(kind, delay_ms):
    fault = PlannedFault(kind=kind, at_s=0.5, duration_s=0.5, target="n1", delay_ms=delay_ms)
    return prepare_test({"nodes": 3, "time_limit_s": 3.0, "rate": 50.0, "seed": 1, "faults": (fault,)})


def test_latency_has_the_delay_of_the_plan():
    [fault] = execute_in_scratch(resolve_with("latency", 17.0)).result.faults
    assert fault.proven
    assert "delay_ms 17" in fault.detail


@pytest.mark.parametrize(
    ("kind", "delay_ms", "message"),
    [("kill", 20.0, "takes no delay_ms"), ("latency", 0.0, "from 10 to 400"), ("latency", 5000.0, "from 10 to 400")],
)
def test_a_delay_that_cannot_be_injected_and_verified_is_rejected(kind, delay_ms, message):
    with pytest.raises(PlanError, match=message):
        resolve_with(kind, delay_ms)
