"""Choices such as `{choose:20,5000}` in a server's command: how they are sampled, recorded and rejected."""

from itertools import product

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, Nightly, NightlyConfiguration
from splitbrain.harness.clients.choices import find_choices, reopen, with_commands
from splitbrain.harness.products.custom_server import fill_in
from splitbrain.harness.publishing.records import configuration_of
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.product_protocol import members_at

SERVER = """CONF='{"every":{choose:20,5000}}' db {port} --retry={choose:20,5000}"""
MEMBERS = members_at({"n1": ("10.0.0.1", 80)}, {"client": 80})


def make_plan(server, seed=1):
    return prepare_test({"options": {"server": server, "client": "ask"}, "nemesis": (), "seed": seed}).plan


def format_command(plan):
    return fill_in(plan.options["server"], MEMBERS["n1"], MEMBERS)


def test_each_choice_is_sampled_independently_and_inserted_as_it_was_typed():
    commands = {format_command(make_plan(SERVER, seed)) for seed in range(20)}
    pairs = product((20, 5000), repeat=2)
    assert commands == {f"""CONF='{{"every":{every}}}' db 80 --retry={retry}""" for every, retry in pairs}


def test_a_plan_records_the_sampled_values_whatever_its_next_seed():
    plan = make_plan(SERVER)
    assert {format_command(make_plan(plan.options["server"], seed)) for seed in range(10)} == {format_command(plan)}


def test_many_runs_of_one_plan_sample_new_values():
    plan = reopen(make_plan(SERVER), {"server": SERVER})
    campaign = Nightly([NightlyConfiguration(ConfigurationRun(name="own", plan=plan), runs=20)])
    assert len({format_command(case.plan) for case in iter(campaign.next_run, None)}) == 4


def test_a_different_sampled_value_is_not_a_new_finding():
    assert len({configuration_of(make_plan(SERVER, seed)).key for seed in range(10)}) == 1


def test_a_choice_is_named_after_the_word_before_it():
    assert [choice.name for choice in find_choices(make_plan(SERVER))] == ["every", "retry"]


@pytest.mark.parametrize(
    ("choice", "message"),
    [
        ("{choose:20}", "needs at least two values"),
        ("{chose:1,2}", "is not a valid choice"),
        ("{choose:20,30", "is not closed"),
        ("{choose:{data},x}", "has braces inside"),
        ("{choose:1,2->3}", "'3' is not one of the values"),
    ],
)
def test_a_malformed_choice_is_rejected(choice, message):
    with pytest.raises(PlanError, match=message):
        make_plan(f"db {choice}")


def test_a_masked_choice_is_not_guessed():
    drawn = "db --password {choose:alpha1,beta22->beta22}"
    stored = make_plan(drawn).masked()
    with pytest.raises(PlanError, match="Add ->VALUE"):
        with_commands(stored, {"server": "db --password {choose:alpha1,beta22}"})
    assert with_commands(stored, {"server": drawn}).options["server"] == drawn
