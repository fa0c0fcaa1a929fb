"""The plans in which the seeded bugs of the leader-follower store show."""

from __future__ import annotations

from benchmarks.runs._bug_cases import SETTINGS
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan import Plan


def build_plan(setting: str, bug: str, seed: int) -> Plan:
    """The plan of one run. `setting` is a key of `SETTINGS`, and `bug` is "" for the correct store."""
    return prepare_test(SETTINGS[setting].as_fields(bug, seed)).plan
