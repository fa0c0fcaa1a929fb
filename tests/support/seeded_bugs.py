"""The plans in which the seeded bugs of the leader-follower store show."""

from __future__ import annotations

from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan import Plan
from splitbrain.system_under_test.leader_follower.bugs import SETTINGS


def build_plan(setting: str, bug: str, seed: int) -> Plan:
    """The plan of one run. `setting` is a key of `SETTINGS`, and `bug` is "" for the correct store."""
    return prepare_test(SETTINGS[setting].as_fields(bug, seed)).plan
