"""How products interpret a command line: their defaults, what they reject, and how they explain a violation."""

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.guarantees.cells import Cell
from splitbrain.guarantees.explain import RunGuarantees
from splitbrain.harness.analysis.suites import checked_guarantees
from splitbrain.harness.campaigns.nightly.matrix import build_row_plan
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.planning.selection import fill_in_options, select
from splitbrain.harness.planning.test import Test


def parse_test(arguments: str) -> Test:
    _, test = plan_arguments.parse([*arguments.split()])
    return test


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("kafka --transactions true --acks 1", "transactions need --acks all"),
        ("kafka --transactions true --idempotence false", "--idempotence true"),
        ("kafka --min-insync-replicas 4", "as many nodes, not 3"),
        ("mongodb --nodes 8", "at most 7 voting members"),
        ("mysql-group --nodes 10", "at most 9 members"),
    ],
)
def test_impossible_options_are_rejected_before_anything_starts(arguments: str, message: str) -> None:
    with pytest.raises(PlanError, match=message):
        parse_test(arguments)


def test_possible_options_are_accepted() -> None:
    test = parse_test("kafka --transactions true --min-insync-replicas 3")
    test.system.check_plan(test.plan)


@pytest.mark.parametrize(("system", "workload"), [("etcd-watch", "watch"), ("etcd-leases", "set")])
def test_a_plain_run_tests_what_the_system_is_for(system: str, workload: str) -> None:
    assert parse_test(system).plan.workload == workload


@pytest.mark.parametrize("system", ["kafka", "kubernetes", "etcd-lock"])
def test_every_workload_of_a_table_checks_one_of_its_guarantees(system: str) -> None:
    guarantees = parse_test(system).system.guarantees
    assert all(checked_guarantees(workload, guarantees) for workload in guarantees.workloads)


@pytest.mark.parametrize(
    ("arguments", "guarantee", "reason"),
    [
        ("kafka --isolation read-uncommitted", "log-consistency", "aborted transactions"),
        ("kafka --nemesis power", "log-consistency", "on disk"),
        ("nats --nemesis power", "linearizability", "on disk"),
        ("redis --nemesis power --fsync everysec", "linearizability", "on disk"),
        ("postgres --nemesis power --synchronous-commit off", "linearizability", "on disk"),
        ("etcd-lock", "unique-ids", "With --fencing off"),
        ("kubernetes --nemesis pause", "unique-ids", "lose the Lease before it notices"),
        ("kubernetes --read any", "monotonic-reads", "may be stale"),
        ("kubernetes --read not-older", "linearizability", "what this client has seen"),
    ],
)
def test_documented_behaviour_gets_its_reason_and_is_not_a_bug(arguments: str, guarantee: str, reason: str) -> None:
    # Only select the parts: a full parse would reject power faults on a machine without loop devices.
    _, fields = plan_arguments.parse_fields([*arguments.split()])
    selection = select(fields)
    options = fill_in_options(selection)
    guarantees = RunGuarantees(selection.system.name, selection.system.guarantees, options)
    explanation = guarantees.explain_guarantee(selection.plan.nemesis, guarantee)
    assert explanation is not None
    assert not explanation.guaranteed
    assert reason in f"With {explanation.option}, {explanation.reason}"


@pytest.mark.parametrize(
    ("system", "workload", "expected"),
    [("kafka", "kafka", (12, 30, 50)), ("etcd-lock", "ids", (8, 30, 40)), ("etcd", "register", (0.9, 6, 200))],
)
def test_the_matrix_gives_slow_products_their_own_timing(
    system: str, workload: str, expected: tuple[float, ...]
) -> None:
    cell = Cell(workload=workload, configuration={}, faults=("kill",))
    plan = build_row_plan(cell, system, "docker")
    assert (plan.duration_s, plan.time_limit_s, plan.rate) == expected
    assert plan.nemesis == ("kill",)
    assert build_row_plan(cell, system, "docker", time_limit_s=9).time_limit_s == 9
