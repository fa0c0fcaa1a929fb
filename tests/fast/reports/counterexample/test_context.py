"""A counterexample shows what happened between the last evidence that all was well and the earliest damage."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.durability.checker import Durability
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.suites import suite_of
from splitbrain.harness.health.replicas import DIVERGED
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, LEADER_SEEN, NEMESIS, Op
from splitbrain.observations.servers import ServerExit
from splitbrain.reports.counterexample import Counterexample, CounterexampleSources, build_counterexample
from splitbrain.reports.counterexample.calls import read_call
from splitbrain.reports.counterexample.context import find_context_without_operations
from splitbrain.reports.counterexample.groups import with_counterexample
from splitbrain.reports.counterexample.logs import (
    COMMON_EVENTS,
    Origin,
    TimedLogLine,
    find_seen_leaders,
    index_logs,
    read_events,
)
from splitbrain.reports.counterexample.nodes import build_node_rows
from splitbrain.reports.counterexample.picture import draw_counterexample
from splitbrain.reports.counterexample.services import with_service_names
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import AnomalyGroup, LogLine, NodeRow, Why
from splitbrain.reports.html import timeline_data
from splitbrain.reports.html.page import Content, render_html
from splitbrain.reports.html.picture import draw_counterexample as draw_for_page
from splitbrain.verdicts.anomalies import find_kind
from splitbrain.verdicts.result import FaultEvidence
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.synthetic_evidence import build_evidence
from tests.support.synthetic_runs import MS, SECOND


class Succeeded(NamedTuple):
    """An operation that succeeds. Each has its own client."""

    start_ms: int
    stop_ms: int
    f: str
    argument: Any = None
    result: Any = None
    node: str = "n1"
    key: str = "x"


MISSED = [Succeeded(100, 110, "write", argument=1, result=1), Succeeded(900, 910, "read", node="n2")]
WRITE = "p0 writes 1 to x, acknowledged by n1."
READ = "p1 reads x from n2: not found."


def record(operations: Sequence[Succeeded], model: str = "register", final_reads_ms: int | None = None) -> History:
    events = []
    if final_reads_ms is not None:
        events.append(Op(index=0, time=final_reads_ms * MS, process=NEMESIS, type="info", f=FINAL_READS))
    for process, (start_ms, stop_ms, f, argument, result, node, key) in enumerate(operations):
        events.append(Op(index=0, time=start_ms * MS, process=process, type="invoke", f=f, key=key, value=argument))
        completion = Op(index=0, time=stop_ms * MS, process=process, type="ok", f=f, key=key, value=result, node=node)
        if f != "read":
            # Versions start at (1, 5), so a log that ends at (1, 4) lacks the first write.
            completion = msgspec.structs.replace(completion, version=(1, 5 + process))
        events.append(completion)
    events.sort(key=lambda op: op.time or 0)
    return History(Header(model=model), [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)])


def build(history: History, faults: Sequence[FaultEvidence] = (), events: Sequence[LogEvent] = ()) -> Counterexample:
    checkers = suite_of(history.header)
    if any(op.f == FINAL_READS for op in history.fault_events):
        checkers = [*checkers, Durability()]
    result = analyze(history, checkers, Budget(30.0), title="made")
    result = msgspec.structs.replace(result, faults=tuple(faults))
    return build_counterexample(result, CounterexampleSources(history, events))


def counterexample_steps(
    history: History, faults: Sequence[FaultEvidence] = (), events: Sequence[LogEvent] = ()
) -> list[str]:
    return [moment.text for moment in build(history, faults, events).moments]


def fault(kind: str, node: str, start_ms: int, stop_ms: int, **fields: Any) -> FaultEvidence:
    evidence = build_evidence(
        fault=f"{kind}-{start_ms}",
        kind=kind,
        nodes=(node,),
        detail=node,
        start_ns=start_ms * MS,
        stop_ns=stop_ms * MS,
        proven=True,
    )
    return msgspec.structs.replace(evidence, **fields)


def kill(node: str, start_ms: int, stop_ms: int) -> FaultEvidence:
    return fault("kill", node, start_ms, stop_ms)


def isolate(node: str, start_ms: int, stop_ms: int) -> FaultEvidence:
    others = tuple(other for other in ("n1", "n2", "n3") if other != node)
    return fault("partition", node, start_ms, stop_ms, sides=((node,), others))


def write(start_ms: int, value: int, node: str = "n1", key: str = "x") -> Succeeded:
    return Succeeded(start_ms, start_ms + 10, "write", argument=value, result=value, node=node, key=key)


def read(start_ms: int, value: int | None, node: str = "n1", key: str = "x") -> Succeeded:
    return Succeeded(start_ms, start_ms + 10, "read", result=value, node=node, key=key)


def logged(time_ms: int, node: str, kind: str = "elected", **groups: Any) -> LogEvent:
    return LogEvent(time_ms * MS, node, kind, LogLine(node=node, file="server.log", line=1, text=kind), **groups)


FIRST_ELECTION = logged(-1, "n1", generation=1, log_end=(0, 0))


# ── the rule ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_the_example_is_the_one_whose_damage_shows_first() -> None:
    simple_but_late = [write(2000, 2, key="y"), read(2020, None, key="y")]
    counterexample = build(record([*MISSED, *simple_but_late]), [kill("n3", 200, 250), kill("n3", 300, 350)])
    assert counterexample.moments[-1].text == READ


def test_a_lost_write_shows_the_clock_skew_and_the_failover_but_not_a_torn_file_13_s_earlier() -> None:
    history = record([write(14_000, 1), read(20_000, None, "n2")], final_reads_ms=19_000)
    torn = fault("power", "n1", 1000, 1100, file_damage=(("n1", "log is torn"),))
    skew = fault("clock-skew", "n1", 13_900, 25_000, offset_ms=3000.0)
    counterexample = build(history, [torn, skew], [FIRST_ELECTION, logged(14_200, "n2")])
    assert [step.text for step in counterexample.moments] == [
        "Clock skew of up to 3,000 ms on n1.",
        WRITE,
        "n2 is elected.",
        READ,
    ]
    assert counterexample.context_ns == (14_000 * MS, 20_010 * MS)
    assert counterexample.explanation == (
        "Not shown: 1 earlier fault, which may matter too. That includes 1 power loss, at 1.00 s."
    )


def test_a_fault_between_two_steps_is_shown_even_if_the_first_is_only_the_source_of_a_value() -> None:
    history = record([write(100, 1), write(2000, 2), read(2020, 1)])
    assert "n3 is killed." in counterexample_steps(history, [kill("n3", 500, 600)])


def test_a_group_of_kills_counts_its_crash_points() -> None:
    kills = [kill("n1", start_ms, start_ms + 10) for start_ms in range(200, 800, 100)]
    kills[3] = msgspec.structs.replace(kills[3], crash_point="just after `log` is truncated")
    assert counterexample_steps(record(MISSED), kills)[1].startswith("6 kills on n1 (1 at a crash point);")


def test_a_cas_is_shown_with_the_concurrent_cas_that_wrote_what_it_found() -> None:
    swaps = [Succeeded(205, 230, "cas", [1, 3], [1, 3]), Succeeded(900, 910, "cas", [3, 4], [3, 4])]
    counterexample = build(record([write(100, 1), write(200, 2), read(212, 2), *swaps]))
    assert any("1→3" in step.text for step in counterexample.moments)
    assert "nothing wrote 3" not in counterexample.summary


@pytest.mark.parametrize("write_ms", [1500, 2010])
def test_a_split_brain_shows_its_partition_and_its_election_beside_a_small_skew(write_ms: int) -> None:
    """The old leader may acknowledge the write during the partition, or just after it."""
    history = record([write(write_ms, 1), read(3000, None, "n2")], final_reads_ms=2900)
    faults = [kill("n3", 100, 200), isolate("n1", 1000, 2000), fault("clock-skew", "n3", 1400, 4000, offset_ms=229.0)]
    events = [FIRST_ELECTION, logged(1200, "n2", generation=2), logged(2050, "n1", "deposed")]
    assert counterexample_steps(history, faults, events)[:3] == [
        "A partition isolates n1 from the other two.",
        "The others elect n2. n1 still acknowledges 1 write.",
        "Clock skew of up to 229 ms on n3.",
    ]


def test_the_election_that_replaced_a_partitioned_leader_is_shown_without_logs() -> None:
    history = record([write(1500, 1), read(3000, None, "n2")], final_reads_ms=2900)
    events = find_seen_leaders([sighting(1, "n1"), sighting(1200, "n2")])
    assert "The others elect n2." in counterexample_steps(history, [isolate("n1", 1000, 2000)], events)


def test_a_rollback_of_447_writes_is_reported_without_a_guess_at_its_cause() -> None:
    writes = [write(20 * value, value) for value in range(1, 449)]
    counterexample = build(record([*writes, read(10_000, 1)], final_reads_ms=9900), [fault("power", "n1", 9000, 9100)])
    assert counterexample.headline == "Lost writes"
    assert "n1 loses power." in [step.text for step in counterexample.moments]
    assert (counterexample.conclusion, counterexample.explanation) == ("", "")
    assert b"retry" not in counterexample.to_json()


@pytest.mark.parametrize(("node", "start_ms"), [("n3", 400), ("n1", 100)])
def test_the_context_of_a_lost_write_begins_with_the_last_read_that_shows_it_replicated(
    node: str, start_ms: int
) -> None:
    history = record([write(100, 1), read(400, 1, node), read(900, None, "n2")], final_reads_ms=800)
    assert build(history).context_ns == (start_ms * MS, 910 * MS)


@pytest.mark.parametrize(
    "evidence", [[write(1000, 7, "n2", "y")], [write(1000, 7, "n1", "y"), read(2500, 7, "n2", "y")]]
)
def test_the_context_of_a_stale_read_begins_when_its_node_was_last_up_to_date(evidence: list[Succeeded]) -> None:
    history = record([*evidence, write(3000, 1), read(3020, None, "n2")])
    counterexample = build(history, [kill("n2", 100, 200), isolate("n2", 1100, 2900), kill("n2", 3100, 3200)])
    assert counterexample.context_ns == (1000 * MS, 3030 * MS)
    assert [step.fault for step in counterexample.moments if step.form == "fault"] == ["partition-1100"]


def test_a_fault_during_an_operation_is_named_although_it_is_before_the_context() -> None:
    history = record([write(100, 1), read(400, 1, "n2"), read(900, None, "n2")], final_reads_ms=800)
    counterexample = build(history, [kill("n3", 50, 105), kill("n3", 200, 250)])
    assert [step.fault for step in counterexample.moments if step.form == "fault"] == ["kill-50"]


def test_the_context_of_an_exit_begins_with_the_last_response_of_its_server() -> None:
    history = record([write(100, 1), write(500, 2), write(700, 3, "n2"), write(2000, 4)])
    server_exit = Anomaly(name="server-exit", guarantee="stability", sentence="", key="n1", proven_ns=900 * MS)
    faults = [kill("n1", 200, 250), kill("n1", 600, 800), kill("n1", 1000, 1100)]
    context = find_context_without_operations(server_exit, history.operations, faults, 3000 * MS)
    assert (context.start_ns, context.end_ns, context.faults) == (500 * MS, 900 * MS, [faults[1]])


def test_a_fault_without_evidence_is_shown_as_unverified() -> None:
    steps = counterexample_steps(
        History(Header(splitbrain=1, model="register"), record(MISSED).events),
        [fault("kill", "n3", 200, 950, proven=False)],
    )
    assert steps == [WRITE, "n3 is killed (unverified).", READ]


def test_a_long_context_is_grouped_by_type_except_for_what_was_active_during_the_operations() -> None:
    kills = [kill(node, start_ms, start_ms + 10) for node, start_ms in (("n1", 200), ("n3", 300), ("n1", 400))]
    elections = [FIRST_ELECTION, logged(220, "n3"), logged(320, "n1"), logged(420, "n2")]
    assert counterexample_steps(record(MISSED), [*kills, kill("n3", 800, 950)], elections) == [
        WRITE,
        "3 kills on n1 and n3; the last at 0.40 s.",
        "2 leader changes to n1 and n3; the last at 0.32 s.",
        "n2 is elected.",
        "n3 is killed.",
        READ,
    ]


@pytest.mark.parametrize("stop_ms", [500, 950])
def test_no_fault_is_dropped_from_a_context_with_many_types(stop_ms: int) -> None:
    kinds = [f"kind{number}" for number in range(8)]
    faults = [fault(kind, "n3", 200 + number, stop_ms) for number, kind in enumerate(kinds)]
    steps = counterexample_steps(record(MISSED), faults)
    assert len(steps) <= 7
    assert [kind for kind in kinds if f"{kind} fault" not in " ".join(steps)] == []


def test_stale_reads_that_all_came_from_one_node_say_so() -> None:
    operations = [write(100, 1), write(200, 2, key="y"), read(300, None, "n2")]
    faults = [kill("n1", 10, 20), kill("n2", 30, 40)]
    assert build(record([*operations, read(400, None, "n2", "y")]), faults).groups[0].cause == "all served by n2"
    assert build(record([*operations, read(400, None, "n1", "y")]), faults).groups[0].cause == ""


def test_no_node_is_named_for_all_stale_reads_if_the_example_has_another() -> None:
    history = record([write(100, 1), read(300, None, "n1"), read(400, None, "n2"), read(500, None, "n2")])
    nodes = {row.node: row for row in build_node_rows(["n1", "n2"], [], [], SECOND)}
    group = AnomalyGroup(name="stale-read", guarantee="", checker="", count=2, ops=(4, 6), cause="all served by n2")
    kind = find_kind("stale-read")
    from_n1, from_n2 = (read_call(history.operations, row) for row in (1, 2))
    assert with_counterexample(group, kind, from_n2, history.operations, nodes) == group
    assert with_counterexample(group, kind, from_n1, history.operations, nodes).cause == ""


# ── the steps ────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_an_election_says_if_its_winner_lacked_the_write() -> None:
    events = [
        FIRST_ELECTION,
        logged(300, "n3", generation=2, log_end=(1, 9)),
        logged(310, "n1", "deposed"),
        logged(600, "n2", generation=3, log_end=(1, 4)),
        logged(950, "n3", generation=4, log_end=(3, 1)),
    ]
    steps = counterexample_steps(record(MISSED), [], events)
    assert steps == [WRITE, "n3 is elected.", "n2 is elected; its log lacks 1.", READ]


def test_the_election_that_replaced_the_node_without_the_write_is_shown() -> None:
    cut = msgspec.structs.replace(kill("n2", 10, 500), roles=("leader",))
    events = [logged(-1, "n2", generation=1), logged(50, "n1", generation=2)]
    assert counterexample_steps(record(MISSED), [cut], events)[:3] == [
        "n2, the leader, is killed.",
        "n1 is elected.",
        WRITE,
    ]


@pytest.mark.parametrize(("kind", "step"), [("power", "n2 loses power."), ("kill", "n2 is killed.")])
def test_a_crash_that_was_still_in_progress_at_a_write_comes_after_it(kind: str, step: str) -> None:
    crash = build_evidence(
        fault="crash-1", kind=kind, nodes=("n2",), detail="n2", start_ns=50 * MS, stop_ns=500 * MS, proven=True
    )
    events = list(record(MISSED).events)
    events.insert(
        1, Op(index=0, time=105 * MS, process=NEMESIS, type="info", f=f"start-{kind}", value={"fault": "crash-1"})
    )
    numbered = [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]
    assert counterexample_steps(History(Header(model="register"), numbered), [crash], [FIRST_ELECTION])[:2] == [
        WRITE,
        step,
    ]


def test_a_read_that_waited_for_its_node_comes_after_the_restart() -> None:
    waiting = [MISSED[0], Succeeded(400, 910, "read", node="n2")]
    assert counterexample_steps(record(waiting), [kill("n2", 300, 800)], [FIRST_ELECTION]) == [
        WRITE,
        "n2 is killed.",
        "n2 starts again.",
        READ,
    ]


@pytest.mark.parametrize(
    ("victim", "steps"), [("n1", [WRITE, "n1 is killed.", READ]), ("n2", [WRITE, READ, "n2 is killed."])]
)
def test_a_slow_read_comes_after_a_fault_unless_that_stops_its_node(victim: str, steps: list[str]) -> None:
    slow = [MISSED[0], Succeeded(400, 910, "read", node="n2")]
    assert counterexample_steps(record(slow), [kill(victim, 500, 2000)], [FIRST_ELECTION]) == steps


def test_a_fault_whose_end_does_not_fit_says_how_long_it_lasts() -> None:
    kills = [kill("n2", start_ms, start_ms + 50) for start_ms in (200, 400, 600)]
    shown = counterexample_steps(record(MISSED), kills, [FIRST_ELECTION])
    assert shown == [WRITE, "n2 is killed.", "n2 starts again.", *["n2 is killed, for 50 ms."] * 2, READ]


def test_two_leaders_of_one_generation_are_named() -> None:
    events = [logged(10, "n1", generation=2), logged(11, "n2", generation=2)]
    assert counterexample_steps(record(MISSED), events=events)[:2] == [
        "n1 is elected.",
        "n2 is elected for the same generation as n1.",
    ]


def test_the_release_by_another_client_comes_between_two_holders() -> None:
    operations = [
        Succeeded(0, 1, "acquire", argument="a", result=7),
        Succeeded(2, 3, "release", argument=4, result=4),
        Succeeded(4, 5, "acquire", argument="b", result=9),
    ]
    assert "p1 releases lock x with token 4, although p0 holds it, and succeeds." in counterexample_steps(
        record(operations, "lock")
    )


def test_a_restart_before_the_last_read_that_saw_an_element_is_left_out() -> None:
    operations = [
        Succeeded(0, 1, "add", argument=5, result=5),
        Succeeded(400, 401, "read", result=[5]),
        Succeeded(900, 901, "read", result=[]),
    ]
    assert counterexample_steps(
        record(operations, "set-full"), [kill("n1", 100, 200), kill("n1", 500, 600)], [FIRST_ELECTION]
    )[1:] == [
        "p1 reads x from n1: 5 is there.",
        "n1 is killed.",
        "n1 starts again.",
        "p2 reads x from n1: 5 is not there.",
    ]


def test_a_later_read_of_the_newer_value_is_not_reported_as_a_stale_one() -> None:
    history = record(
        [
            Succeeded(0, 1, "write", argument=1, result=1),
            Succeeded(2, 3, "write", argument=2, result=2, node="n2"),
            Succeeded(4, 5, "read", result=1),
            Succeeded(6, 7, "read", result=2, node="n2"),
        ]
    )
    result = analyze(history, suite_of(history.header), Budget(30.0), title="made")
    assert result.verdicts[0].anomalies[0].sentence.startswith("p2 read 1 ")


# ── servers that we do not know ──────────────────────────────────────────────────────────────────────────────────────


def test_a_foreign_server_shows_its_election_its_rollback_and_its_restart() -> None:
    events = [logged(-1, "n1"), logged(300, "n2"), logged(500, "n1", "dropped"), logged(600, "n2", "up")]
    shown = counterexample_steps(record(MISSED), events=events)
    assert shown == [WRITE, "n2 is elected.", "n1 rolls its log back.", "n2 starts again.", READ]


def test_a_leader_that_was_only_inferred_is_not_a_step() -> None:
    seen = [
        Op(
            index=0,
            time=time_ms * MS,
            process=NEMESIS,
            type="info",
            f=LEADER_SEEN,
            value={"node": node, "known_by": "traffic"},
        )
        for time_ms, node in ((20, "n1"), (300, "n2"))
    ]
    assert counterexample_steps(record(MISSED), events=find_seen_leaders(seen)) == [WRITE, READ]


@pytest.mark.parametrize("stamp", [1_700_000_001.5, 1_700_000_001_500, "2023-11-14T22:13:21.500Z"])
def test_a_json_line_gives_its_time_and_its_message(stamp: object, tmp_path: Path) -> None:
    lines = [{"ts": stamp, "msg": "a1 elected leader b2"}, {"level": "info", "ts": stamp, "msg": "a1 became leader"}]
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "server.log").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    [event] = read_events(index_logs(tmp_path, Origin(clock_ns=0, wall_ns=1_700_000_000 * SECOND)), COMMON_EVENTS)
    assert event.log is not None
    assert event.kind == "elected"
    assert round(event.time_ns / MS) == 1500
    assert event.log.text == "a1 became leader"


def test_a_node_without_known_roles_gets_a_row_that_shows_its_fault() -> None:
    cut = build_evidence(
        fault="cut-1", kind="partition", nodes=("n2",), detail="n2", start_ns=10 * MS, stop_ns=90 * MS, proven=True
    )
    history = record(MISSED)
    result = analyze(history, suite_of(history.header), Budget(30.0), title="made")
    counterexample = build_counterexample(
        msgspec.structs.replace(result, faults=(cut,)), CounterexampleSources(history, [FIRST_ELECTION])
    )
    [row] = [line.plain for line in draw_counterexample(counterexample, 120) if line.plain.startswith(" n2")]
    assert "partition" in row


# ── several leaders, or none ─────────────────────────────────────────────────────────────────────────────────────────


def sighting(time_ms: int, node: str | None, known_by: str = "status", **leaders: int) -> Op:
    value = {"node": node, "known_by": known_by, "leaders": leaders}
    return Op(index=0, time=time_ms * MS, process=NEMESIS, type="info", f=LEADER_SEEN, value=value)


def test_a_counterexample_names_the_shard_of_a_new_leader() -> None:
    seen = [sighting(1, "n3", n1=1, n3=2), sighting(500, "n2", n3=2, n2=1)]
    faults = [fault("kill", "n1", 400, 2000, roles=("leader",))]
    assert counterexample_steps(record(MISSED), faults, find_seen_leaders(seen)) == [
        WRITE,
        "n1, the leader of a shard, is killed.",
        "n2 takes over the shard of n1.",
        READ,
    ]


def test_a_counterexample_names_no_leader_whose_guess_was_retracted() -> None:
    seen = [sighting(20, "n1", "traffic"), sighting(300, "n2", "traffic"), sighting(400, None, "turns")]
    assert counterexample_steps(record(MISSED), events=find_seen_leaders(seen)) == [WRITE, READ]


@pytest.mark.parametrize(("injected_ms", "is_qualified"), [(60, False), (1000, True)])
def test_a_partition_that_was_still_being_injected_says_so(injected_ms: int, is_qualified: bool, monkeypatch) -> None:
    partition = isolate("n1", 50, 2000)
    injections_ns = {partition.fault: injected_ms * MS}
    monkeypatch.setattr("splitbrain.reports.counterexample.violation.find_injections_ns", lambda _events: injections_ns)
    assert ("confirmed only after" in counterexample_steps(record(MISSED), [partition])[0]) == is_qualified


def test_experiments_name_services() -> None:
    nodes = (NodeRow(node="n2", service="db"),)
    counterexample = msgspec.structs.replace(build(record(MISSED)), nodes=nodes, tried=("It needs a kill of n2.",))
    assert with_service_names(counterexample).tried == ("It needs a kill of db.",)


def test_a_fault_behind_the_application_is_reported_with_service_names() -> None:
    history = record([MISSED[0], MISSED[1]._replace(node="n1")])
    services = [{"name": name, "is_called": name == "app", "is_hit": True} for name in ("app", "db")]
    result = analyze(history, suite_of(history.header), Budget(30.0), title="made")
    faults = (kill("n2", 300, 500), kill("n2", 2000, 2500))
    result = msgspec.structs.replace(result, faults=faults, plan={"nodes": 2, "services": services})
    assert [moment.text for moment in build_counterexample(result, CounterexampleSources(history)).moments] == [
        "p0 writes 1 to x, acknowledged by app.",
        "db is killed.",
        "db starts again.",
        "p1 reads x from app: not found.",
    ]


def test_a_leader_of_a_shard_leads_after_its_restart_unless_it_was_replaced() -> None:
    events = find_seen_leaders([sighting(1, "n3", n1=1, n3=2), sighting(300, "n4", n1=1, n4=2)])
    rows = build_node_rows(["n1", "n3"], events, [kill("n1", 200, 400), kill("n3", 200, 400)], SECOND)
    assert [row.roles[-1].state for row in rows] == ["leader", "follower"]


def test_a_counterexample_of_services_shows_the_kills_before_a_counter_went_back() -> None:
    increments = [(100, 110, 1), (200, 210, 2), (5000, 5010, 1)]
    history = record([Succeeded(start, stop, "increment", 1, result) for start, stop, result in increments], "counter")
    services = [{"name": name, "is_called": name == "web", "is_hit": True} for name in ("web", "store", "cache")]
    result = msgspec.structs.replace(
        analyze(history, suite_of(history.header), Budget(30.0), title="made"),
        faults=(kill("n2", 1000, 2000), kill("n2", 3000, 4000)),
        plan={"nodes": 3, "services": services},
    )
    counterexample = build_counterexample(result, CounterexampleSources(history))
    assert [moment.time_ns for moment in counterexample.moments if moment.form == "fault"] == [1000 * MS, 3000 * MS]
    assert "No fault targeted web or cache." in counterexample.untested
    picture = draw_for_page(counterexample)
    assert picture is not None
    assert {"web", "store"} <= {row.name for row in picture.rows}


def test_a_snapshot_is_shown_only_if_it_came_to_a_node_that_served_an_operation() -> None:
    events = [FIRST_ELECTION, logged(300, "n3", "restored"), logged(400, "n2", "restored")]
    assert counterexample_steps(record(MISSED), [], events) == [
        WRITE,
        "n2 installs a snapshot from another node.",
        READ,
    ]


def test_a_list_with_a_duplicate_shows_the_append_and_the_restart() -> None:
    append = [["append", "x", 1]]
    operations = [
        Succeeded(100, 110, "txn", append, append),
        Succeeded(900, 910, "txn", [["r", "x", None]], [["r", "x", [1, 1]]]),
    ]
    steps = counterexample_steps(record(operations, "list-append"), [kill("n1", 500, 550)])
    assert [step.partition(" to ")[0] for step in steps[:3]] == ["p0 appends 1", "n1 is killed.", "n1 starts again."]
    assert len(steps) == 4


def test_a_leader_that_was_inferred_is_drawn_with_a_question_mark() -> None:
    guess = LogEvent(-1, node="n1", kind="elected", log=None, is_inferred=True)
    counterexample = build(record(MISSED), events=[guess])
    assert "leader?" in "".join(line.plain for line in draw_counterexample(counterexample, 80))
    assert "leader?" in str(draw_for_page(counterexample))


def test_a_server_exit_is_a_step() -> None:
    history = record(MISSED)
    result = analyze(history, suite_of(history.header), Budget(30.0))
    exits = [ServerExit(node="n1", code=1, last_lines="", started_s=0, noticed_s=time_s) for time_s in (0.5, 9)]
    counterexample = build_counterexample(result, CounterexampleSources(history, exits=exits))
    assert [step.text for step in counterexample.moments] == [WRITE, "The server on n1 has exited.", READ]


def test_the_timeline_continues_after_the_last_operation() -> None:
    history = record(MISSED, final_reads_ms=5000)
    result = analyze(history, suite_of(history.header), Budget(30.0))
    assert timeline_data.build_timeline_data(result, build(history), history, (), (), None).facts["last"] == 5_000_000


def test_the_faults_and_logs_of_the_html_report_name_services(monkeypatch: pytest.MonkeyPatch) -> None:
    texts = {}
    monkeypatch.setattr(timeline_data.Blobs, "add_texts", lambda _blobs, name, values: texts.update({name: values}))
    value = {"fault": "kill-1", "kind": "kill", "nodes": ["n4"], "proven": True}
    start = Op(index=4, time=SECOND, process=NEMESIS, f="start-kill", value=value)
    events = [*record(MISSED).events, start, msgspec.structs.replace(start, index=5, type="ok")]
    history = History(Header(model="register"), events)
    result = analyze(history, suite_of(history.header), Budget(30.0))
    counterexample = msgspec.structs.replace(build(history), nodes=(NodeRow(node="n4", service="etcd"),))
    line = TimedLogLine(time_ns=0, log=LogLine(node="n4", file="server.log", line=1, text="ready"), kind="event")
    assert "kill etcd" in render_html(Content(result, counterexample, history, logs=[line]))
    assert texts["log.texts"] == ["ready", "start-kill: etcd"]
    assert texts["log.nodes"] == ["etcd", "fault"]


@pytest.mark.parametrize(("healed_ms", "is_shown"), [(95, False), (105, True)])
def test_a_fault_is_shown_if_it_was_still_being_healed_when_the_write_began(healed_ms: int, is_shown: bool) -> None:
    history = record(MISSED, final_reads_ms=800)
    killed = kill("n2", 10, healed_ms)
    invocation = Op(index=0, time=90 * MS, process=NEMESIS, type="invoke", f="stop-kill")
    completion = msgspec.structs.replace(invocation, time=healed_ms * MS, type="ok", value={"fault": killed.fault})
    events = sorted([*history.events, invocation, completion], key=lambda op: op.time or 0)
    numbered = [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]
    steps = counterexample_steps(History(history.header, numbered), [killed])
    assert ("n2 is killed." in steps) == is_shown


def test_the_badge_does_not_blame_the_configuration_for_what_the_plan_requires() -> None:
    history = record(MISSED)
    result = analyze(history, suite_of(history.header), Budget(30.0), title="made")
    why = Why(guaranteed=True, text="Your plan requires durability, which rules this out.", reason="")
    counterexample = msgspec.structs.replace(build(history), why=why)
    page = render_html(Content(result=result, history=history, counterexample=counterexample))
    assert "Violates a required guarantee" in page


def test_replicas_that_differ_do_not_displace_a_counterexample_with_steps() -> None:
    history = record(MISSED)
    result = analyze(history, suite_of(history.header), Budget(30.0))
    difference = Anomaly(name=DIVERGED.name, guarantee="convergence", sentence="n2 had nothing for x.")
    audit = Verdict(checker="replicas", answer="invalid", summary="", anomalies=(difference,), kinds=(DIVERGED,))
    result = msgspec.structs.replace(result, verdicts=(audit, *result.verdicts), findings=())
    counterexample = build_counterexample(result, CounterexampleSources(history))
    assert [step.text for step in counterexample.moments] == [WRITE, READ]
    assert counterexample.groups[-1].name == DIVERGED.name
