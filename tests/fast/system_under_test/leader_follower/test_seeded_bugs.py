"""The registry of seeded bugs: it is complete, and a bug is active only if it is named."""

import re
from pathlib import Path

import pytest

import splitbrain.system_under_test.leader_follower as store
from benchmarks.runs._bug_cases import CASES, SETTINGS
from splitbrain.base import registry
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.system_under_test.leader_follower.bugs import BUGS
from splitbrain.system_under_test.leader_follower.configuration import Configuration
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support.seeded_bugs import build_plan

NODES = ("n1", "n2", "n3")
SOURCES = sorted(Path(str(store.__file__)).parent.rglob("*.py"))


def test_the_registry_lists_exactly_the_bugs_in_the_source():
    seeded = set()
    for path in SOURCES:
        seeded.update(re.findall(r'has_bug\(\s*"([^"]*)"', path.read_text()))
    assert seeded == set(BUGS)


def test_there_are_at_least_25_bugs_and_each_cites_a_real_system():
    assert len(BUGS) >= 25
    assert CASES.keys() == BUGS.keys()
    for name, case in CASES.items():
        assert re.fullmatch(r"[A-Z].*\.", BUGS[name]), name
        assert re.fullmatch(r"[^:]+: .+ \(.+\)|[^:]+: .+", case.seen_in), name
        assert case.setting in SETTINGS, name


def test_no_setting_is_left_without_a_bug():
    assert {case.setting for case in CASES.values()} == set(SETTINGS)


def test_no_bug_is_active_unless_it_is_named():
    plain = Configuration("n1", NODES)
    assert plain.bugs == frozenset()
    assert not any(plain.has_bug(name) for name in BUGS)
    assert {option.name: option.default for option in SYSTEM.options}["bug"] == ""


@pytest.mark.parametrize("name", BUGS)
def test_naming_one_bug_activates_only_that_one(name):
    assert Configuration("n1", NODES, bug=name).bugs == {name}
    assert [other for other in BUGS if Configuration("n1", NODES, bug=name).has_bug(other)] == [name]


def test_several_bugs_are_named_with_commas():
    assert Configuration("n1", NODES, bug="no-fencing,votes-twice").bugs == {"no-fencing", "votes-twice"}


def test_an_unknown_bug_is_rejected_by_name():
    with pytest.raises(ValueError, match="there is no seeded bug 'no-fence'"):
        Configuration("n1", NODES, bug="no-fence")


@pytest.mark.parametrize("name", SETTINGS)
def test_a_setting_is_a_plan_that_the_store_starts_with(name):
    setting = SETTINGS[name]
    plan = build_plan(name, "", seed=1)
    workload = registry.load("workloads", plan.workload)
    known = {option.name for option in [*SYSTEM.options, *workload.options] if not option.is_implicit}
    known |= {"recovery_limit"} & dict(setting.options).keys()
    assert set(plan.options) == known
    assert set(dict(setting.options)) <= known
    assert workload.operations <= SYSTEM.operations
    Configuration.from_options("n1", plan.node_names(), plan.options)
    assert "--bug" not in repeat_command(plan)
    assert plan.options["bug"] == ""
