"""The faults of a plan that says nothing about them."""

import pytest

from splitbrain.harness.faults.schedule.sampling import sample_faults
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan.plan import merge_fields
from splitbrain.randomness.streams import Streams
from splitbrain.system_under_test.leader_follower.system import LeaderFollower


def list_aims(fields):
    return {(fault.kind, fault.target) for fault in sample_faults(prepare_test(fields).plan, Streams(1))}


def test_the_default_isolates_and_kills_the_leader_and_sets_its_clock():
    assert {("partition", "leader"), ("kill", "leader"), ("clock-skew", "there"), ("kill", "all")} <= list_aims({})


def test_only_a_system_that_guarantees_durability_loses_all_nodes(monkeypatch):
    monkeypatch.setattr(LeaderFollower, "guarantees", None)  # so that `check` declares its guarantees
    aims = list_aims({"check": ("linearizability",)})
    assert {(kind, target) for kind, target in aims if kind in ("kill", "power")} == {("kill", "leader")}


def test_a_system_that_does_not_sync_gets_no_power_loss():
    assert "power" in prepare_test({}).plan.nemesis
    assert "power" not in prepare_test({"options": {"fsync": "never"}}).plan.nemesis


@pytest.mark.parametrize("named", [{"nemesis": ("kill",)}, {"target": "one"}, {"interval_s": 1.0}, {"faults": ()}])
def test_naming_faults_replaces_the_default_even_in_a_stored_plan(named):
    assert prepare_test(named).plan.scenarios == ()
    assert prepare_test(merge_fields({"scenarios": ("partition-leader",)}, named)).plan.scenarios == ()


def test_the_reproduce_command_of_a_default_run_names_no_faults():
    assert repeat_command(prepare_test({"seed": 3}).plan) == "splitbrain run --on sim --seed 3"


@pytest.mark.parametrize(
    ("server", "named", "is_killed"),
    [
        ("db", {}, False),
        ("db {data}", {}, True),
        ("db", {"target": "one"}, True),
        ("db", {"nemesis": ("partition", "kill")}, True),
    ],
)
def test_a_timing_option_does_not_kill_a_server_that_keeps_no_data(server, named, is_killed, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.runs.preparation._check_environment", lambda test: None)
    options = {"server": server, "client": "client"}
    plan = prepare_test({"options": options, "check": ("linearizability",), "interval_s": 1.0, **named}).plan
    assert ("kill" in plan.nemesis) == is_killed
    assert ("--nemesis" in repeat_command(plan)) == (server == "db")


def test_the_default_length_follows_the_time_that_a_product_needs_to_recover() -> None:
    assert prepare_test({"system": "etcd"}).plan.time_limit_s == 30
    assert prepare_test({"system": "postgres"}).plan.time_limit_s == 50
    assert prepare_test({"system": "postgres", "time_limit_s": 7}).plan.time_limit_s == 7
