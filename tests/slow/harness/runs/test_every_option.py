"""Each option of a simulated run either changes the history or is reported. The simulation is the oracle."""

import msgspec
import pytest

from splitbrain.base import registry
from splitbrain.harness.cli.listing import find_workloads
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import find_unused
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan.flags import FLAGS
from splitbrain.plan.plan import FAULT_FIELDS, merge_fields

SHORT = {"nodes": 3, "seed": 1, "rate": 100.0, "time_limit_s": 0.6, "quiet_s": 0.1, "nemesis": []}
FAULTY = SHORT | {"nemesis": ["partition", "power"], "target": "leader", "time_limit_s": 2.5, "rate": 40.0}
OVERLAPPING = [
    {"kind": "kill", "target": "n1", "at_s": 0.1, "duration_s": 0.3},
    {"kind": "pause", "target": "n2", "at_s": 0.2, "duration_s": 0.3},
]
VALUES = {
    "workload": "set",
    "nemesis": ["pause"],
    "target": "followers",
    "partition": "bridge",
    "op_timeout_s": 0.001,
    "world": {"scheduler": "random"},
    "members": "n1,n2",
    "bug": "minority-quorum",
    "wait_ms": 1,
    "autopilot_ms": 100,
    "ops-per-key": 2,
    "intruders": 1.0,
}
"""Other values, where those of `choose_other` are invalid or too close to the default."""
NOT_IN_HISTORY = {
    "selects other servers": {"on", "system"},
    "is for the checkers": {
        "check_timeout_s",
        "check",
        "stop_on_violation",
        "converges",
        "only_leader_answers",
    },
    "matters if a server fails": {"start_limit", "recovery_limit", "normal_exits", "crash_log", "harmless_log"},
    "matters in rare elections": {"lease", "fencing", "election_time", "elects"},
    "changes only the stored bytes": {"value-bytes", "segment_bytes"},
}
"""The options that a short, valid run cannot show, by reason. Their own tests cover them."""
EXEMPT = set().union(*NOT_IN_HISTORY.values())


def choose_other(name, value, choices=()):
    if name in VALUES:
        return VALUES[name]
    if choices:
        return next(choice for choice in reversed(choices) if choice != value)
    if isinstance(value, bool):
        return not value
    if isinstance(value, float):
        return value / 4 or 0.5
    return value * 2 or 2


def list_field_changes(base, names):
    plan = prepare_test(base).plan
    return [{name: choose_other(name, getattr(plan, name))} for name in names if name in FLAGS.keys() - EXEMPT]


def list_option_changes(options):
    tested = [option for option in options if option.name not in EXEMPT]
    return [{"options": {option.name: choose_other(option.name, option.default, option.choices)}} for option in tested]


def record(test):
    return msgspec.to_builtins(list(execute_in_scratch(test).history.events))


def find_mismatches(base, changes):
    """Return the changes that are accepted without an effect, or rejected although they have one."""
    usual = record(prepare_test(base))
    mismatches = []
    for change in changes:
        test = prepare_test(merge_fields(base, change))
        unused = find_unused(change, select(test.plan))
        has_effect = record(test) != usual
        if has_effect == bool(unused):
            mismatches.append((change, unused))
    return mismatches


@pytest.mark.extended
def test_every_field_has_an_effect_or_is_rejected():
    assert find_mismatches(FAULTY, list_field_changes(FAULTY, FLAGS)) == []


@pytest.mark.extended
@pytest.mark.parametrize("faults", [{}, {"faults": OVERLAPPING}])
def test_every_fault_field_has_an_effect_or_is_rejected_if_no_faults_are_sampled(faults):
    base = SHORT | faults
    assert find_mismatches(base, list_field_changes(base, FAULT_FIELDS)) == []


@pytest.mark.parametrize("kind", ["kill", "clog", "partition"])
def test_the_shape_of_partitions_has_an_effect_or_is_rejected(kind):
    assert find_mismatches(SHORT | {"nemesis": [kind]}, [{"partition": "bridge"}]) == []


@pytest.mark.extended
def test_every_option_of_the_system_has_an_effect_or_is_rejected():
    selection = select(FAULTY)
    options = [*selection.system_options, *selection.lifecycle_options, *selection.environment_options]
    assert find_mismatches(FAULTY, list_option_changes(options)) == []


# The only option of `jobs` is required, and matters only if a job is late: see tests/fast/workloads/test_jobs.py.
@pytest.mark.extended
@pytest.mark.parametrize("workload", [name for name in find_workloads("leader-follower") if name != "jobs"])
def test_every_option_of_a_workload_has_an_effect_or_is_rejected(workload):
    options = registry.load("workloads", workload).options
    assert find_mismatches(SHORT | {"workload": workload}, list_option_changes(options)) == []
