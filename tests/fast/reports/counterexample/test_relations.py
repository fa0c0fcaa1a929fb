"""A counterexample shows the faults and elections that relate to its operations, and no others."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.suites import suite_of
from splitbrain.history import Header, History
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.reports.counterexample.logs import COMMON_EVENTS, Origin, find_seen_leaders, index_logs, read_events
from splitbrain.reports.counterexample.nodes import build_node_rows
from splitbrain.reports.counterexample.picture import draw_counterexample
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import LogLine
from splitbrain.reports.html.picture import draw_counterexample as draw_for_page
from splitbrain.verdicts.result import FaultEvidence
from tests.support.synthetic_evidence import build_evidence
from tests.support.synthetic_runs import MS, SECOND


class Succeeded(NamedTuple):
    """An operation on the key x that succeeds. Each has its own client."""

    start_ms: int
    stop_ms: int
    f: str
    argument: Any = None
    result: Any = None
    node: str = "n1"


MISSED = [Succeeded(100, 110, "write", argument=1, result=1), Succeeded(900, 910, "read", node="n2")]
WRITE = "p0 writes 1 to x, acknowledged by n1."
READ = "p1 reads x from n2: not found."


def record(operations: Sequence[Succeeded], model: str = "register") -> History:
    events = []
    for process, (start_ms, stop_ms, f, argument, result, node) in enumerate(operations):
        events.append(Op(index=0, time=start_ms * MS, process=process, type="invoke", f=f, key="x", value=argument))
        completion = Op(index=0, time=stop_ms * MS, process=process, type="ok", f=f, key="x", value=result, node=node)
        if f != "read":
            # Versions start at (1, 5), so a log that ends at (1, 4) lacks the first write.
            completion = msgspec.structs.replace(completion, version=(1, 5 + process))
        events.append(completion)
    events.sort(key=lambda op: op.time or 0)
    return History(Header(model=model), [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)])


def counterexample_steps(
    history: History, faults: Sequence[FaultEvidence] = (), events: Sequence[LogEvent] = (), **known: Any
) -> list[str]:
    result = analyze(history, suite_of(history.header), Budget(30.0), title="made")
    counterexample = build_counterexample(
        msgspec.structs.replace(result, faults=tuple(faults)), CounterexampleSources(history, events, **known)
    )
    return [moment.text for moment in counterexample.moments]


def kill(node: str, start_ms: int, stop_ms: int) -> FaultEvidence:
    return build_evidence(
        fault=f"kill-{start_ms}",
        kind="kill",
        nodes=(node,),
        detail=node,
        start_ns=start_ms * MS,
        stop_ns=stop_ms * MS,
        proven=True,
    )


def logged(time_ms: int, node: str, kind: str = "elected", **groups: Any) -> LogEvent:
    return LogEvent(time_ms * MS, node, kind, LogLine(node=node, file="server.log", line=1, text=kind), **groups)


FIRST_ELECTION = logged(-1, "n1", generation=1, log_end=(0, 0))


@pytest.mark.parametrize(
    ("kind", "damage_ms", "is_shown"),
    [
        ("disk-failed-write", 3950, True),
        ("disk-failed-write", 4350, True),
        ("disk-failed-write", 950, False),  # the node has recovered many times since
        ("disk-failed-write", 4950, False),  # no restart follows
        ("power", 3950, True),
        ("power", 4350, True),
        ("power", 950, False),
    ],
)
def test_the_damage_that_a_restart_reveals_is_shown_among_fifty_kills(
    kind: str, damage_ms: int, is_shown: bool
) -> None:
    history = record([Succeeded(4020, 4030, "write", argument=1, result=1), Succeeded(5000, 5010, "read")])
    damage = build_evidence(
        "damage", kind, nodes=("n1",), start_ns=damage_ms * MS, stop_ns=(damage_ms + 10) * MS, proven=True
    )
    if kind == "power":
        damage = msgspec.structs.replace(damage, file_damage=(("n1", "log is torn"),), posix_only=("n1",))
    faults = sorted(
        [damage, *(kill("n1", ms, ms + 10) for ms in range(0, 5000, 100))], key=lambda fault: fault.start_ns
    )
    result = analyze(history, suite_of(history.header), Budget(30.0), title="made")
    counterexample = build_counterexample(
        msgspec.structs.replace(result, faults=tuple(faults)), CounterexampleSources(history)
    )
    shown = [step.fault for step in counterexample.moments if step.form == "fault"]
    assert set(shown) == ({"damage", "kill-4100"} if is_shown else {"kill-4100"})
    assert bool(counterexample.damage_note) == (is_shown and kind == "power")


def test_a_kill_of_an_uninvolved_node_is_left_out() -> None:
    assert counterexample_steps(record(MISSED), [kill("n3", 50, 950)], [FIRST_ELECTION]) == [WRITE, READ]


@pytest.mark.parametrize(("stop_ms", "is_shown"), [(4000, True), (2000, False)])
def test_a_fault_that_affected_the_node_without_the_write_shortly_before_is_shown(stop_ms: int, is_shown: bool) -> None:
    late = [Succeeded(4800, 4810, "write", argument=1, result=1), Succeeded(4900, 4910, "read", node="n2")]
    steps = counterexample_steps(record(late), [kill("n2", stop_ms - 1500, stop_ms)])
    assert steps == (["n2 is killed.", "n2 starts again.", WRITE, READ] if is_shown else [WRITE, READ])


def test_the_election_of_the_first_leader_without_the_write_is_shown_with_its_cause() -> None:
    events = [
        FIRST_ELECTION,
        logged(300, "n3", generation=2, log_end=(1, 9)),
        logged(600, "n2", generation=3, log_end=(1, 4)),
    ]
    later = logged(950, "n3", generation=4, log_end=(3, 1))
    assert counterexample_steps(record(MISSED), [kill("n1", 200, 250), kill("n3", 500, 990)], [*events, later]) == [
        WRITE,
        "n3 is killed.",
        "The others elect n2; its log lacks 1.",
        READ,
    ]


def test_an_election_is_left_out_if_its_winner_had_the_write_and_a_follower_responded() -> None:
    events = [
        FIRST_ELECTION,
        logged(300, "n3", generation=2, log_end=(1, 9)),
        logged(310, "n2", "following", leader="n3"),
    ]
    assert counterexample_steps(record(MISSED), [kill("n1", 200, 250)], events) == [WRITE, READ]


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


def test_of_several_restarts_only_the_one_that_built_the_responding_state_is_shown() -> None:
    events = [FIRST_ELECTION, logged(700, "n2", generation=2, log_end=(1, 9))]
    shown = counterexample_steps(
        record(MISSED), [kill("n2", 200, 250), kill("n2", 400, 450), kill("n1", 600, 650)], events
    )
    assert shown == [WRITE, "n2 is killed.", "n2 starts again.", "n2 is elected.", READ]


def test_a_partition_of_a_follower_long_after_the_write_is_left_out() -> None:
    events = [FIRST_ELECTION, logged(0, "n2", "following", leader="n1")]

    def count_steps(start_ms: int) -> int:
        cut = build_evidence(
            fault="cut",
            kind="partition",
            nodes=("n2",),
            detail="n2 | n1 n3",
            start_ns=start_ms * MS,
            stop_ns=950 * MS,
            proven=True,
        )
        return len(counterexample_steps(record(MISSED), [cut], events))

    assert count_steps(120) == 3
    assert count_steps(800) == 2


def test_a_read_that_waited_for_its_node_comes_after_the_restart() -> None:
    waiting = [MISSED[0], Succeeded(400, 910, "read", node="n2")]
    assert counterexample_steps(record(waiting), [kill("n2", 300, 800)], [FIRST_ELECTION]) == [
        WRITE,
        "n2 is killed.",
        "n2 starts again.",
        READ,
    ]


def test_a_fault_whose_end_does_not_fit_says_how_long_it_lasts() -> None:
    kills = [kill("n2", start_ms, start_ms + 50) for start_ms in (200, 400, 600)]
    shown = counterexample_steps(
        record(MISSED), kills, [FIRST_ELECTION], needed_faults=[fault.fault for fault in kills]
    )
    assert shown == [WRITE, *["n2 is killed.", "n2 starts again."] * 2, "n2 is killed, for 50 ms.", READ]


def test_experiments_overrule_relations() -> None:
    faults = [kill("n2", 200, 250), kill("n3", 400, 950)]
    assert "n2 is killed." in counterexample_steps(record(MISSED), faults, [FIRST_ELECTION])
    assert counterexample_steps(record(MISSED), faults, [FIRST_ELECTION], needed_faults=["kill-400"]) == [
        WRITE,
        "n3 is killed.",
        READ,
    ]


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


def test_a_leader_that_was_only_inferred_is_called_probable() -> None:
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
    assert counterexample_steps(record(MISSED), events=find_seen_leaders(seen)) == [
        WRITE,
        "n2 is probably the leader now.",
        READ,
    ]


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


def test_a_counterexample_names_only_the_leaders_of_the_shard_that_lost_the_write() -> None:
    seen = [sighting(1, "n3", n1=1, n3=2), sighting(300, "n4", n1=1, n4=2), sighting(500, "n2", n4=2, n2=1)]
    faults = [
        msgspec.structs.replace(fault, roles=("leader",)) for fault in (kill("n3", 200, 2000), kill("n1", 400, 2000))
    ]
    assert counterexample_steps(record(MISSED), faults, find_seen_leaders(seen)) == [
        WRITE,
        "n1, the leader of a shard, is killed.",
        "n2 takes over the shard of n1.",
        READ,
    ]


def test_a_counterexample_names_no_shard_if_followers_forward_writes() -> None:
    seen = [sighting(1, "n4", n3=1, n4=2), sighting(300, "n2", n4=2, n2=1)]
    assert counterexample_steps(record(MISSED), events=find_seen_leaders(seen)) == [WRITE, READ]


def test_a_counterexample_names_no_leader_whose_guess_was_retracted() -> None:
    seen = [sighting(20, "n1", "traffic"), sighting(300, "n2", "traffic"), sighting(400, None, "turns")]
    assert counterexample_steps(record(MISSED), events=find_seen_leaders(seen)) == [WRITE, READ]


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


def test_a_counterexample_of_services_shows_the_kill_that_set_a_counter_back() -> None:
    increments = [(100, 110, 1), (200, 210, 2), (5000, 5010, 1)]
    history = record([Succeeded(start, stop, "increment", 1, result) for start, stop, result in increments], "counter")
    services = [{"name": name, "is_called": name == "web", "is_hit": True} for name in ("web", "store", "cache")]
    result = msgspec.structs.replace(
        analyze(history, suite_of(history.header), Budget(30.0), title="made"),
        faults=(kill("n2", 1000, 2000), kill("n2", 3000, 4000)),
        plan={"nodes": 3, "services": services},
    )
    counterexample = build_counterexample(result, CounterexampleSources(history))
    assert [moment.time_ns for moment in counterexample.moments if moment.text == "store is killed."] == [1000 * MS]
    assert "No fault targeted web or cache." in counterexample.untested
    picture = draw_for_page(counterexample)
    assert picture is not None
    assert {"web", "store"} <= {row.name for row in picture.rows}


def test_nodes_that_both_accept_a_change_of_one_value_are_reported_with_the_last_crash_of_either() -> None:
    operations = [
        Succeeded(5000, 5010, "write", 1, 1),
        Succeeded(5100, 5110, "cas", [1, 2], [1, 2], node="n2"),
        Succeeded(5200, 5210, "cas", [1, 3], [1, 3]),
    ]
    faults = [kill("n1", 100, 200), kill("n2", 1000, 1200), kill("n3", 2000, 2200)]
    steps = counterexample_steps(record(operations, "cas-register"), faults)
    assert [step for step in steps if "killed" in step] == ["n2 is killed."]


def test_a_snapshot_is_shown_only_if_it_came_to_the_node_without_the_write() -> None:
    events = [FIRST_ELECTION, logged(300, "n3", "restored"), logged(400, "n2", "restored")]
    assert counterexample_steps(record(MISSED), [], events) == [
        WRITE,
        "n2 installs a snapshot from another node.",
        READ,
    ]


@pytest.mark.parametrize(("rollback_ms", "is_shown"), [(350, True), (650, False)])
def test_a_rollback_is_left_out_if_its_node_has_led_again(rollback_ms: int, is_shown: bool) -> None:
    elections = [logged(200, "n3"), logged(300, "n2"), logged(500, "n1"), logged(600, "n2")]
    events = [FIRST_ELECTION, *elections, logged(rollback_ms, "n1", "dropped")]
    events.sort(key=lambda event: event.time_ns)
    assert ("n1 rolls its log back." in counterexample_steps(record(MISSED), [], events)) == is_shown


def test_an_election_follows_the_fault_on_the_last_leader_even_if_no_log_shows_that_it_led() -> None:
    on_leaders = [msgspec.structs.replace(kill(*hit), roles=("leader",)) for hit in (("n1", 20, 40), ("n3", 200, 250))]
    steps = counterexample_steps(record(MISSED), on_leaders, [FIRST_ELECTION, logged(300, "n2")])
    assert "n3, the leader, is killed." in steps
    assert "n1, the leader, is killed." not in steps


def test_a_list_with_a_duplicate_shows_the_append_and_the_last_restart() -> None:
    append = [["append", "x", 1]]
    operations = [
        Succeeded(100, 110, "txn", append, append),
        Succeeded(900, 910, "txn", [["r", "x", None]], [["r", "x", [1, 1]]]),
    ]
    steps = counterexample_steps(record(operations, "list-append"), [kill("n1", 200, 250), kill("n1", 500, 550)])
    assert [step.partition(" to ")[0] for step in steps[:3]] == ["p0 appends 1", "n1 is killed.", "n1 starts again."]
    assert len(steps) == 4
