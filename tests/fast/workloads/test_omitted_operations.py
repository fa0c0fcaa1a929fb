"""A workload sends only the operations that a system has, and the run says what it omitted."""

from __future__ import annotations

import pytest

from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.generator import limit
from splitbrain.generator.simulate import simulate
from splitbrain.harness.planning.selection import select
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.testing.plans import run_plan
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.system_under_test.leader_follower.system import LeaderFollower
from splitbrain.workloads.kafka import KafkaWorkload
from tests.support.any_machine import pretend_docker_works


def list_sent(system: str, workload: str, left_out: frozenset[str]) -> set[str]:
    """Return each `f` that a simulated run sends, including those of its micro-operations."""
    test = prepare_test({"system": system, "workload": workload, "nemesis": ()})
    revisions = iter(range(1, 10_000))

    def complete(op: Op) -> tuple[Op, int]:
        value = [] if op.f == "events" else op.value
        return op.ok(value=value, version=(0, next(revisions))), 1_000_000

    generator = limit(600, test.workload.without(left_out).paced(test.plan))
    events = simulate(generator, complete, test.plan.concurrency)
    sent = {op.f for op in events}
    for op in events:
        if op.f == "txn":
            sent.update(step[0] for step in op.value)
    return sent


@pytest.mark.parametrize("workload", ["register", "watch"])
def test_each_optional_operation_is_sent_unless_it_is_left_out(workload: str, monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_docker_works(monkeypatch)
    everything = registry.load("workloads", workload).operations
    assert list_sent("etcd-watch", workload, frozenset()) == everything
    for f in registry.load("workloads", workload).optional_operations:
        assert list_sent("etcd-watch", workload, frozenset({f})) == everything - {f}


def test_a_run_reports_the_omitted_operations() -> None:
    class WithoutCas(LeaderFollower):
        operations = frozenset({"read", "write"})

    finished = run_plan({"nemesis": (), "time_limit_s": 1.0, "rate": 50, "seed": 1}, system=WithoutCas())
    assert finished.result.outcome == "valid"
    assert finished.result.omitted == ("No cas was sent: leader-follower has no such operation.",)


def test_omitting_a_required_operation_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_docker_works(monkeypatch)
    prepare_test({"system": "kubernetes", "workload": "watch"})
    with pytest.raises(PlanError, match="needs the operation events, which redis doesn't support"):
        prepare_test({"system": "redis", "workload": "watch"})


def test_a_log_needs_transactions_only_if_they_are_enabled(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_docker_works(monkeypatch)
    system = select({"system": "kafka"}).system
    monkeypatch.setattr(system, "operations", system.operations - {"txn"})
    prepare_test({"system": "kafka"})
    with pytest.raises(PlanError, match="needs the operation txn"):
        prepare_test({"system": "kafka", "options": {"transactions": True}})


def test_kafka_needs_the_operations_of_groups_only_for_a_group() -> None:
    plan = Plan(options={"transactions": False, "consumer_group": False})
    assert KafkaWorkload().find_needed(plan) == {"assign", "send", "poll", "drain"}
