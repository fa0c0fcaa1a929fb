"""The plans that list every operation show their intended anomalies."""

import pytest

from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.history.op import NEMESIS
from tests.support import ROOT

PLANS = ROOT / "examples" / "step-by-step"
ANOMALIES = [
    # The plan, the anomaly that it shows, and the options that prevent it.
    ("lost-write", "lost-write", "--replication quorum"),
    ("stale-read", "stale-read", "--bug="),
    ("lease-and-clock", "stale-read", "--lease monotonic"),
    ("time-travel", "monotonic-reads", "--read session"),
]


def run_example(name, options=""):
    _, test = plan_arguments.parse([str(PLANS / f"{name}.toml"), *options.split()])
    return execute_in_scratch(test)


def test_every_plan_has_a_test():
    assert {path.stem for path in PLANS.iterdir()} == {"zombie-leader", *(name for name, _, _ in ANOMALIES)}


@pytest.mark.parametrize(("name", "anomaly", "cure"), ANOMALIES)
def test_a_plan_shows_its_anomaly_unless_the_store_is_safe(name, anomaly, cure):
    finished = run_example(name)
    assert finished.result.outcome == "violation"
    assert anomaly in {found.name for found in finished.anomalies()}
    run_example(name, cure).assert_no_violation()


def test_a_zombie_leader_is_fenced():
    finished = run_example("zombie-leader")
    finished.assert_no_violation()
    answers = [op for op in finished.history.events if op.process != NEMESIS and op.type != "invoke"]
    writes = [(op.value, op.node, op.type) for op in answers if op.f == "write"]
    assert writes == [(1, "n3", "ok"), (2, "n1", "ok"), (3, "n3", "info")]
    assert [(op.value, op.node) for op in answers if op.f == "read"] == [(2, "n1")] * 3
