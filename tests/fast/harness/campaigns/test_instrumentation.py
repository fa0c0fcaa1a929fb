"""A finding is rerun only if the tracer could explain it, and is attributed to the tracer only with evidence."""

from __future__ import annotations

from types import SimpleNamespace as Stub

import pytest

from splitbrain.harness.campaigns.hunt import instrumentation
from splitbrain.harness.campaigns.hunt.instrumentation import check_instrumentation, without_tracer
from splitbrain.harness.environments.docker import environment as docker_environment
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import RUNS, ProbeResult, ServerExit
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault, Trigger

CRASH = PlannedFault(
    kind="kill", target=SAME_NODE, at_s=1.0, duration_s=0.5, after=Trigger(event="rename", file="dump")
)
GUARANTEES = {"servers": "stability", "logs": "log-pattern", "durability": "durability"}
TRACED = Plan(on="local", faults=(CRASH,))


def finish(plan: Plan, checker: str, took_s: float = 1000) -> Stub:
    """A run in which this checker found an anomaly; a valid one for "", and one that was interrupted for "cut"."""
    anomalies = [] if checker in ("", "cut") else [Stub(identity="found", key="n1", guarantee=GUARANTEES[checker])]
    allowed = Stub(identity="allowed", guarantee="linearizability")
    return Stub(
        plan=plan,
        history=None,
        test=Stub(environment=Stub(is_simulated=False), base_image=None),
        result=Stub(
            outcome="violation" if anomalies else "valid",
            interrupted=checker == "cut",
            duration_ns=took_s * 1e9,
        ),
        anomalies=lambda: [*anomalies, allowed],
    )


@pytest.mark.parametrize(
    ("first", "untraced", "traced", "words", "is_caused_by_tracer"),
    [
        ("servers", "servers", "servers", "It also reproduces without strace", False),
        ("servers", "", "servers", "fail under strace", True),
        ("logs", "", "logs", "fail under strace", True),
        ("servers", "", "", "did not reproduce", False),  # it needs the crash point
        ("servers", "cut", "servers", "No run without strace finished", False),
    ],
)
def test_failures_are_attributed_to_the_tracer_only_for_servers_that_fail_with_it_and_not_without(
    first: str, untraced: str, traced: str, words: str, is_caused_by_tracer: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(instrumentation, "prepare_test", lambda plan, base_image: plan)
    context = Stub(
        interrupted_by="", execute_extra=lambda plan: finish(plan, traced if plan.traces_files else untraced)
    )
    check = check_instrumentation(finish(TRACED, first), {"found"}, context)
    assert words in check.sentence
    assert check.is_caused_by_tracer == is_caused_by_tracer


def test_a_run_that_ended_at_its_finding_is_repeated_only_for_as_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instrumentation, "prepare_test", lambda plan, base_image: plan)
    repeated = []
    context = Stub(interrupted_by="", execute_extra=lambda plan: repeated.append(plan) or finish(plan, ""))
    faults = tuple(PlannedFault(kind="kill", at_s=at_s) for at_s in (5, 40))
    traced = Plan(on="local", watch_files=True, time_limit_s=60, faults=faults)
    check = check_instrumentation(finish(traced, "servers", took_s=20), {"found"}, context)
    assert [(plan.time_limit_s, plan.faults) for plan in repeated] == [(20, faults[:1])] * 2
    assert check.sentence.endswith("It did not reproduce in one run without strace.")


@pytest.mark.parametrize(
    ("crash_point", "node", "runs"),
    [("just after `dump` is renamed", "n1", 0), ("just after `dump` is renamed", "n2", 2), ("", "n1", 2)],
)
def test_a_failed_start_after_a_crash_point_is_not_repeated(
    crash_point: str, node: str, runs: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    crash = FaultWindow("kill-1", "kill", nodes=(node,), start_ns=10**9, stop_ns=2 * 10**9, crash_point=crash_point)
    failed_start = ServerExit(node=node, code=1, last_lines="", started_s=2, noticed_s=3)
    monkeypatch.setattr(instrumentation, "prepare_test", lambda plan, base_image: plan)
    monkeypatch.setattr(instrumentation, "fault_windows", lambda _events: [crash])
    finished = finish(TRACED, "servers")
    finished.servers = Stub(exits=(failed_start,), probes=())
    finished.history = Stub(events=())
    finished.result.counts = Stub(ok=1)
    repeated = []
    context = Stub(interrupted_by="", execute_extra=lambda plan: repeated.append(plan) or finish(plan, ""))
    assert not check_instrumentation(finished, {"found"}, context).is_caused_by_tracer
    assert len(repeated) == runs


@pytest.mark.parametrize(("crashed", "is_caused_by_tracer"), [(("n1",), True), (("n1", "n2"), False)])
def test_a_failed_start_is_not_attributed_to_the_tracer_if_another_server_came_back_under_it(
    crashed: tuple[str, ...], is_caused_by_tracer: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    crash = FaultWindow("kill-1", "kill", nodes=crashed, start_ns=10**9, stop_ns=2 * 10**9)
    failed_start = ServerExit(node="n1", code=1, last_lines="", started_s=2, noticed_s=3)
    servers = Stub(exits=(failed_start,), probes=[ProbeResult(probe=RUNS, node="n2", ending="passed")])
    monkeypatch.setattr(instrumentation, "prepare_test", lambda plan, base_image: plan)
    monkeypatch.setattr(instrumentation, "fault_windows", lambda _events: [crash])
    finished = finish(TRACED, "servers")
    finished.servers = servers
    finished.history = Stub(events=())
    finished.result.counts = Stub(ok=1)
    context = Stub(interrupted_by="", execute_extra=lambda plan: finish(plan, "servers" if plan.traces_files else ""))
    assert check_instrumentation(finished, {"found"}, context).is_caused_by_tracer == is_caused_by_tracer


def test_a_run_without_instrumentation_is_not_repeated() -> None:
    assert check_instrumentation(finish(Plan(on="local"), "servers"), {"found"}, None).sentence == ""


@pytest.mark.parametrize(("architecture", "is_preloaded"), [("x86_64", False), ("aarch64", True)])
def test_the_cpu_of_the_engine_decides_whether_libfaketime_ran(
    architecture: str, is_preloaded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(docker_environment, "find_architecture", lambda: architecture)
    finished = finish(Plan(on="docker", nemesis=("clock-skew",)), "servers")
    finished.test.build_environment = lambda: docker_environment.DockerEnvironment(None)
    check = check_instrumentation(finished, {"found"}, Stub(interrupted_by="a signal"))
    assert ("libfaketime" in check.sentence) == is_preloaded


def test_without_the_tracer_a_crash_point_becomes_a_crash_at_its_time() -> None:
    assert without_tracer(TRACED).faults == (PlannedFault(kind="kill", target="one", at_s=1.0, duration_s=0.5),)


def test_a_violated_guarantee_about_data_is_reported_without_a_rerun() -> None:
    check = check_instrumentation(finish(TRACED, "durability"), {"found"}, None)
    assert check == ("The servers ran with strace.", False)


@pytest.mark.parametrize(
    ("nodes", "earlier_kind", "outcome", "is_caused_by_tracer"),
    [(1, "kill", "ok", False), (1, "kill", "fail", True), (1, "stop", "ok", True), (2, "kill", "ok", True)],
)
def test_a_failed_start_is_not_attributed_to_the_tracer_if_the_server_has_served_after_such_a_crash(
    nodes: int, earlier_kind: str, outcome: str, is_caused_by_tracer: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    earlier = FaultWindow("first", earlier_kind, nodes=("n1",), injected_proven=True, certain_from=-1)
    crash = FaultWindow("last", "kill", nodes=("n1",), start_ns=10**9, start_index=2)
    monkeypatch.setattr(instrumentation, "prepare_test", lambda plan, base_image: plan)
    monkeypatch.setattr(instrumentation, "fault_windows", lambda _events: [earlier, crash])
    finished = finish(Plan(on="local", nodes=nodes, watch_files=True, faults=()), "servers")
    finished.servers = Stub(exits=[ServerExit(node="n1", code=1, last_lines="", started_s=2, noticed_s=3)], probes=())
    read = [Op(index=0, process=0, type="invoke", f="read"), Op(index=1, process=0, type=outcome, f="read")]
    finished.history = History(Header(model="register"), read)
    finished.result.counts = Stub(ok=1)
    context = Stub(interrupted_by="", execute_extra=lambda plan: finish(plan, "servers" if plan.traces_files else ""))
    assert check_instrumentation(finished, {"found"}, context).is_caused_by_tracer == is_caused_by_tracer
