"""Single edits of a plan."""

import pytest

from splitbrain.harness.shrink.edits import _drop_unused_settings
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault


@pytest.mark.parametrize(("kinds", "is_kept"), [(["kill", "kill"], False), (["kill", "pause"], True)])
def test_combine_is_kept_only_with_several_fault_types(kinds, is_kept):
    faults = tuple(PlannedFault(kind=kind, at_s=1.0, duration_s=1.0) for kind in kinds)
    assert _drop_unused_settings(Plan(faults=faults, combine=True)).combine == is_kept
