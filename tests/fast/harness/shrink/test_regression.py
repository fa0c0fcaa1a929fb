"""The TOML plan that `shrink` writes is short, and describes the run that was tried."""

import tomllib

import pytest
from msgspec import UNSET
from msgspec.structs import replace

import splitbrain
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.regression import format_plan
from splitbrain.plan.script import PlannedFault, Trigger

FAULTS = (
    PlannedFault(kind="partition", target="leader", duration_s=0.5, until="served", scenario="1"),
    PlannedFault(kind="kill", after=Trigger("elected", delay_s=0.1), duration_s=0.2, target="there"),
)


def write(fields, comments=()):
    test = prepare_test(fields)
    plan = replace(test.plan, faults=FAULTS, repeat_faults=True, time_limit_s=8.0, failover_wait_s=UNSET)
    return plan, format_plan(plan, test, comments)


@pytest.mark.parametrize(
    "fields",
    [
        {"seed": 7, "target": "leader", "rate": 50.0, "options": {"lease_ms": 300, "lease": "monotonic"}},
        {"seed": 7, "check": ["read-your-writes"], "workload": "register", "thresholds": {"unavailable_s_max": 3.0}},
        {"seed": 7, "workload": "txn", "check": ["snapshot-isolation"], "world": {"loss": 0.01}},
    ],
)
def test_the_file_resolves_to_the_plan_that_was_tried(fields):
    plan, text = write(fields)
    assert replace(splitbrain.resolve(tomllib.loads(text)).plan, target=plan.target) == prepare_test(plan).plan
    assert len(text.splitlines()) < 35


def test_a_plan_for_real_nodes_has_no_seed_and_no_password():
    options = {"server": "db {data} --password=Hunter2Hunter2", "client": "client"}
    test = prepare_test({"on": "local", "seed": 7, "options": options, "nemesis": []})
    text = format_plan(test.plan, test)
    assert "seed" not in tomllib.loads(text)
    assert "db {data}" in text
    assert "Hunter2" not in text


def test_a_comment_cannot_add_a_setting():
    _, text = write({}, ["It fails.\nconcurrency = 99\x1b[2J"])
    assert text.startswith("# It fails.")
    assert "concurrency" not in tomllib.loads(text)
