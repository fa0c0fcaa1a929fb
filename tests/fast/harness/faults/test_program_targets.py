"""Targets that name a program, as `leader:helper` does: which are rejected, and how a report describes them."""

from __future__ import annotations

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.reports.counterexample.faults import describe_fault_end, describe_fault_start
from tests.support.synthetic_evidence import build_evidence
from tests.support.two_programs import TwoPrograms


class Registers(TwoPrograms):
    operations = frozenset({"read", "write", "cas"})


@pytest.mark.parametrize(
    ("fields", "rejection"),
    [
        ({"target": "leader:helpr"}, r"two-programs has no program 'helpr'\. Its programs: store, helper\.$"),
        ({"target": "leader:"}, "has no program ''"),
        ({"target": "helper"}, "specify the nodes, as in leader:helper"),
        ({"target": "n9:helper"}, "there is no node or group 'n9'"),
        ({"target": "lock-holder:helper"}, "needs a workload that takes locks"),
        (
            {"target": "all:helper", "nemesis": ["partition"]},
            "partition cannot target a single program. These faults .* kill",
        ),
        (
            {"faults": [{"kind": "clock-skew", "target": "n1:helper"}]},
            "^Fault 1 of the plan: .* clock-skew cannot target a single",
        ),
        ({"target": "all:helper", "on": "running", "options": {"addresses": "a:1"}}, "can only target whole nodes"),
    ],
)
def test_a_target_that_cannot_be_resolved_is_rejected(fields, rejection):
    with pytest.raises(PlanError, match=rejection):
        prepare_test({"on": "local", "nemesis": ["kill"], **fields}, system=Registers())


def test_a_counterexample_names_the_program():
    fault = build_evidence("pause-1", "pause", nodes=("n2",), roles=("leader",), program="helper")
    assert describe_fault_start(fault) == "The program helper on n2, the leader, is paused."
    assert describe_fault_end(fault) == "The program helper on n2 resumes."
