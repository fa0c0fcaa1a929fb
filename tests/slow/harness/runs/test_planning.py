"""From the command line to a plan and back.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.cli import plan_arguments


def parse_test(*argv):
    return plan_arguments.parse(argv)[1]


@pytest.mark.parametrize(
    ("argv", "complaint"),
    [
        (["--nemesis", "partion"], "no fault 'partion'. Did you mean 'partition'"),
        (["--nemesis", "kill", "--target", "n9"], "no node or group 'n9'"),
        (["--on", "moon"], "no environment 'moon'"),
        (
            ["--on", "docker", "--nemesis", "power"],
            "docker environment cannot inject power: .*",
        ),
    ],
)
def test_a_plan_that_cannot_be_run_is_rejected_before_anything_starts(argv, complaint):
    with pytest.raises(PlanError, match=complaint):
        parse_test(*argv)
