"""Faults whose own evidence is refuted by what the product did."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.requirements import check_requirements
from splitbrain.harness.runs.custom_faults import declare_custom_faults
from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.fault_effects import assess_faults
from splitbrain.plan import Plan
from splitbrain.plan.plan import CustomFault


def fault(kind: str, number: int, between: list[Op], **healed: Any) -> list[Op]:
    """A verified fault of n1, with events between its injection and its healing."""
    value = {"fault": f"{kind}-{number}", "kind": kind, "nodes": ["n1"], "proven": True, "evidence": "seen"}
    start = Op(process=NEMESIS, f=f"start-{kind}")
    stop = Op(process=NEMESIS, f=f"stop-{kind}")
    return [start, start.ok(value), *between, stop, stop.ok({**value, **healed})]


def operation(type_: str = "ok", node: str = "n1") -> list[Op]:
    invocation = Op(process=0, f="read", key="k", node=node)
    if type_ == "ok":
        return [invocation, invocation.ok()]
    return [invocation, getattr(invocation, type_)("timeout")]


def make_history(*events: Op) -> History:
    """Number the events, and put them a tenth of a second apart."""
    numbered = [replace(op, index=index, time=index * 10**8) for index, op in enumerate(events)]
    return History(Header(splitbrain=1), numbered)


def list_reasons(*events: Op) -> list[str]:
    kinds = tuple({op.value["kind"] for op in events if op.process == NEMESIS and op.value})
    requirements = check_requirements(RecordedRun(make_history(*events), Plan(nemesis=kinds), None))
    [gaps] = [requirement.gaps for requirement in requirements if requirement.name == "faults"]
    return [gap.detail for gap in gaps if gap.rule != "operations_during_faults"]


@pytest.mark.parametrize("kind", ["kill", "stop", "power", "pause", "freeze", "corrupt"])
def test_a_node_that_responds_while_it_is_silenced_refutes_the_fault(kind: str) -> None:
    events = fault(kind, 1, operation())
    assert list_reasons(*events) == [
        f"{kind}-1 did not stop n1: it served the operation 'read' 0.30 s after the injection began."
    ]
    [window] = assess_faults(make_history(*events))
    assert not window.proven
    assert window.evidence[-1] == window.refutation


def test_several_refuted_faults_of_one_type_share_one_message() -> None:
    [reason] = list_reasons(*fault("pause", 1, operation()), *fault("pause", 2, operation()))
    assert reason.endswith("The same holds for 1 more fault.")


def test_failed_operations_and_responses_of_other_nodes_refute_nothing() -> None:
    assert list_reasons(*fault("pause", 1, operation(node="n2") + operation("fail") + operation("info"))) == []


def test_an_operation_that_began_before_the_injection_or_ended_after_the_healing_refutes_nothing() -> None:
    invocation, completion = operation()
    start, started, stop, stopped = fault("pause", 1, [])
    assert list_reasons(invocation, start, started, completion, stop, stopped) == []
    assert list_reasons(start, started, invocation, stop, stopped, completion) == []
    assert list_reasons(start, started, invocation, stop, completion, stopped) == []


def test_a_server_that_only_restarts_or_is_partitioned_may_respond() -> None:
    for kind in ("restart", "crash-loop", "partition", "cpu"):
        assert list_reasons(*fault(kind, 1, operation())) == []


def test_a_fault_type_is_ineffective_only_if_none_reached_the_servers() -> None:
    missed = {"reached": False, "evidence": ["all pass again", "no packet met it"]}
    [reason] = list_reasons(*fault("port", 1, [], **missed), *fault("port", 2, [], **missed), *fault("kill", 3, []))
    assert reason == "No port fault reached the servers: no packet met it."
    both = [*fault("port", 1, [], **missed), *fault("port", 2, [], reached=True)]
    assert list_reasons(*both) == []
    assert [window.proven for window in assess_faults(make_history(*both))] == [False, True]


def test_a_stop_that_a_crash_point_interrupted_is_not_refuted() -> None:
    invocation, completion, *rest = fault("stop", 1, operation())
    assert list_reasons(invocation, replace(completion, value=completion.value | {"cut_short": True}), *rest) == []


def test_a_crash_during_a_stop_ends_when_the_stop_is_healed() -> None:
    stop, stopped, start, started = fault("stop", 1, [])
    kill, killed, heal, healed = fault("kill", 2, [])
    cut_short = replace(stopped, value=stopped.value | {"cut_short": True})
    assert list_reasons(stop, cut_short, kill, killed, start, *operation(), started, heal, healed) == []
    assert list_reasons(stop, cut_short, kill, killed, *operation(), start, started, heal, healed) != []


def test_a_fault_of_unknown_effect_does_not_exempt_ineffective_ones() -> None:
    missed = {"reached": False, "evidence": ["no packet met it"]}
    reason, _ = list_reasons(*fault("port", 1, [], **missed), *fault("port", 2, []))
    assert reason == "No port fault reached the servers: no packet met it."
    assert list_reasons(*fault("port", 1, []), *fault("port", 2, [])) == []


def test_brief_partitions_without_traffic_leave_a_run_untested_if_there_was_no_other_fault() -> None:
    unmet = fault("partition", 1, [], unmet=True)
    assert list_reasons(*unmet) == [
        "The only faults were network faults, and none was seen to affect traffic between the servers."
    ]
    assert list_reasons(*unmet, *fault("kill", 2, [])) == []
    assert list_reasons(*unmet, *fault("partition", 2, [], reached=True)) == []


def test_the_advice_for_a_refuted_fault_of_the_plan_is_about_its_commands() -> None:
    plan = Plan(nemesis=("nap",), custom_faults={"nap": CustomFault(inject="true", heal="true", effect="pauses")})
    declare_custom_faults(plan)
    requirements = check_requirements(RecordedRun(make_history(*fault("nap", 1, operation())), plan, None))
    [advice] = [gap.advice for requirement in requirements for gap in requirement.gaps if "did not stop" in gap.detail]
    assert advice.startswith("Check custom_faults.nap: `inject`")


def slow_operation() -> list[Op]:
    invocation, completion = operation()
    return [invocation, *[Op(process=NEMESIS, type="info", f="note")] * 10, completion]


@pytest.mark.parametrize(
    ("during", "had_effect"),
    [(operation(), False), (operation("fail"), True), (operation("info"), True), (slow_operation(), True)],
)
def test_packets_of_bystanders_count_only_if_the_fault_affected_the_clients(during: list[Op], had_effect: bool) -> None:
    events = fault("partition", 1, during, reached=True, only_bystanders=True)
    [window] = assess_faults(make_history(*operation(), *events))
    assert window.had_effect == had_effect


@pytest.mark.parametrize(
    ("during", "had_effect"),
    [
        pytest.param(operation("fail") * 12 + operation() * 18, False, id="as many aborts as ever"),
        pytest.param(operation("fail") * 30, True, id="only aborts"),
        pytest.param(operation("fail") * 9 + operation() * 20 + operation("info"), True, id="a new timeout"),
    ],
)
def test_routine_errors_do_not_show_that_a_fault_affected_clients(during: list[Op], had_effect: bool) -> None:
    usual = operation("fail") * 10 + operation() * 20
    [window] = assess_faults(make_history(*usual, *fault("partition", 1, during, reached=True, only_bystanders=True)))
    assert window.had_effect == had_effect


@pytest.mark.parametrize("suffering", [operation("fail"), slow_operation()])
def test_client_errors_during_another_fault_do_not_count(suffering: list[Op]) -> None:
    during = [*operation(), *fault("restart", 2, suffering)]
    events = fault("partition", 1, during, reached=True, only_bystanders=True)
    partition, _ = assess_faults(make_history(*operation(), *events))
    assert not partition.had_effect
