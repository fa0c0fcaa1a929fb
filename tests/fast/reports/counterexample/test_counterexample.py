"""Counterexamples of histories, logs and guarantees that are small enough to check by eye."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Sequential
from splitbrain.guarantees.explain import RunGuarantees
from splitbrain.guarantees.table import AllowedViolation, GuaranteeTable, stale_reads
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.analysis.findings import explain_symptoms, list_findings
from splitbrain.harness.analysis.suites import suite_of
from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.system import System
from splitbrain.observations.faults import FaultWindow, fault_windows
from splitbrain.observations.servers import Limit, Overrun
from splitbrain.plan import Plan
from splitbrain.reports.counterexample import Counterexample, CounterexampleSources, build_counterexample
from splitbrain.reports.counterexample.logs import Origin, index_logs, read_events, read_origin
from splitbrain.reports.counterexample.nodes import build_node_rows
from splitbrain.reports.counterexample.picture import draw_run
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import LogLine, NodeFault, NodeRow, RoleSpan, Why
from splitbrain.reports.terminal.report import format_counterexample
from splitbrain.system_under_test.leader_follower.guarantee_table import GUARANTEES
from splitbrain.system_under_test.leader_follower.system import EVENTS
from splitbrain.system_under_test.postgres import SYSTEM as POSTGRES
from splitbrain.verdicts.anomalies import merge_symptoms
from splitbrain.verdicts.result import FaultEvidence, Result
from splitbrain.verdicts.verdict import Anomaly
from tests.support.synthetic_evidence import build_evidence
from tests.support.synthetic_runs import MS, SECOND, about

Operation = tuple[int, str, Any, Any, str]
"""Process, function, argument, result, outcome."""


def with_findings(result, guarantees):
    """Explain the findings of a result by these guarantees, as if its faults had all begun with the run."""
    faults = [FaultWindow(fault.fault, fault.kind) for fault in result.faults]
    run = CheckedRun(
        plan=Plan(), history=History(Header(), ()), faults=faults, verdicts=result.verdicts, guarantees=guarantees
    )
    findings = tuple(list_findings(run))
    return msgspec.structs.replace(result, findings=findings, symptoms=tuple(explain_symptoms(run, findings)))


def make_history(model: str, operations: Sequence[Operation], key: str | None = "x", **header: Any) -> History:
    """Build a history in which the operations follow one another, 10 ms each, with 10 ms between them.

    A successful change whose result is None returns its argument.
    """
    events: list[Op] = []
    for number, (process, f, argument, result, outcome) in enumerate(operations):
        start_ns = number * 20 * MS
        invocation = Op(index=len(events), time=start_ns, process=process, type="invoke", f=f, key=key, value=argument)
        if result is None and f != "read" and outcome == "ok":
            result = argument
        completion = msgspec.structs.replace(
            invocation, index=invocation.index + 1, time=start_ns + 10 * MS, type=outcome, value=result, node="n1"
        )
        events += [invocation, completion]
    return History(Header(model=model, **header), events)


def check_by_model(recorded: History) -> Result:
    return analyze(recorded, suite_of(recorded.header), Budget(30.0), title="made")


def counterexample_of(recorded: History) -> Counterexample:
    result = check_by_model(recorded)
    return build_counterexample(result, CounterexampleSources(recorded))


def steps_of(counterexample: Counterexample) -> list[str]:
    return [moment.text for moment in counterexample.moments]


# ── which example, and in which words ────────────────────────────────────────────────────────────────────────────────


def test_the_first_read_that_missed_a_write_is_the_example() -> None:
    counterexample = counterexample_of(
        make_history(
            "cas-register",
            [
                (0, "write", 1, None, "ok"),
                (1, "cas", [1, 2], None, "ok"),
                (2, "read", None, 1, "ok"),  # missed the cas of another client
                (3, "write", 3, None, "ok"),
                (3, "read", None, 2, "ok"),  # missed its own write
            ],
        )
    )
    assert counterexample.headline == "Stale read"
    assert (
        counterexample.summary
        == "p1's write of 2 to x was acknowledged. 10 ms later p2 read x and found 1, an older value."
    )
    assert steps_of(counterexample) == [
        "p0 writes 1 to x, acknowledged by n1.",
        "p1 CAS x 1→2, acknowledged by n1.",
        "p2 reads x from n1: 1, an older value.",
    ]
    assert [moment.decisive for moment in counterexample.moments] == [False, False, True]


@pytest.mark.parametrize("requested_ms", [19, 32])
def test_a_kill_appears_between_the_write_that_it_lost_and_the_read(requested_ms: int) -> None:
    recorded = make_history(
        "register", [(0, "write", 1, None, "ok"), (0, "write", 2, None, "ok"), (0, "read", None, 1, "ok")]
    )
    kill = build_evidence(
        fault="kill-1", kind="kill", nodes=("n1",), start_ns=requested_ms * MS, stop_ns=38 * MS, proven=True
    )
    result = check_by_model(recorded)
    counterexample = build_counterexample(
        msgspec.structs.replace(result, faults=(kill,)), CounterexampleSources(recorded)
    )
    assert steps_of(counterexample)[1:4] == [
        "p0 writes 2 to x, acknowledged by n1.",
        "n1 is killed.",
        "n1 starts again.",
    ]


def test_a_value_that_was_written_twice_is_not_called_older() -> None:
    counterexample = counterexample_of(
        make_history(
            "register",
            [
                (0, "write", 1, None, "ok"),
                (0, "write", 2, None, "ok"),
                (1, "write", 1, None, "info"),  # may have been done at any time
                (2, "read", None, 1, "ok"),
                (3, "read", None, 7, "ok"),
            ],
        )
    )
    assert counterexample.headline == "Garbage read: a value that was never written"
    assert "older" not in counterexample.to_json().decode()


@pytest.mark.parametrize(
    ("model", "operations", "headline", "last"),
    [
        (
            "total-queue",
            [(0, "enqueue", 5, None, "ok"), (1, "dequeue", None, None, "ok")],
            "Lost element",
            "p1 finds x empty. No client ever got 5.",
        ),
        (
            "set-full",
            [(0, "add", 5, None, "ok"), (1, "read", None, [], "ok")],
            "Lost element",
            "p1 reads x from n1: 5 is not there.",
        ),
        (
            "lock",
            [(0, "acquire", "a", 1, "ok"), (1, "acquire", "b", 2, "ok"), (0, "release", 1, None, "ok")],
            "Mutual exclusion violated: a lock had two holders",
            "p1 acquires lock x from n1, while p0 holds it.",
        ),
        (
            "unique-ids",
            [(0, "generate", None, 7, "ok"), (1, "generate", None, 7, "ok")],
            "Duplicate ID",
            "p1 gets 7 for x.",
        ),
    ],
)
def test_each_data_type_has_its_own_wording(model: str, operations: list[Operation], headline: str, last: str) -> None:
    counterexample = counterexample_of(make_history(model, operations))
    assert counterexample.headline == headline
    assert next(moment for moment in counterexample.moments if moment.decisive).text == last


def test_a_lock_that_was_granted_sequentially_is_not_reported_with_two_holders() -> None:
    """The tokens decrease, which is an anomaly, but the two clients never held the lock at the same time."""
    operations = [
        (0, "acquire", "a", 9, "ok"),
        (0, "release", 9, None, "ok"),
        (1, "acquire", "b", 4, "ok"),
        (1, "release", 4, None, "ok"),
    ]
    counterexample = counterexample_of(make_history("lock", operations))
    assert counterexample.groups
    assert "two holders" not in counterexample.headline
    assert all("while" not in line for line in steps_of(counterexample))


def test_two_holders_of_a_lock_without_tokens_are_not_called_out_of_order() -> None:
    operations = [(0, f, None, None, "ok") for f in ("acquire", "release", "acquire")]
    counterexample = counterexample_of(make_history("mutex", [*operations, (1, "acquire", None, None, "ok")]))
    assert counterexample.headline == "Mutual exclusion violated: a lock had two holders"
    assert len(counterexample.operations) == 2


def test_a_lost_append_is_shown_with_two_transactions() -> None:
    first_append = (0, "txn", [["append", "k", 1]], [["append", "k", 1]], "ok")
    second_append = (1, "txn", [["append", "k", 2]], [["append", "k", 2]], "ok")
    read = (0, "txn", [["r", "k", None]], [["r", "k", [2]]], "ok")
    counterexample = counterexample_of(
        make_history("list-append", [first_append, second_append, read, read, read], key=None)
    )
    assert counterexample.headline == "Lost append"
    assert steps_of(counterexample) == ["T1 appends 1 to k, acknowledged by n1.", "T2 reads k: [2]. 1 is gone."]
    assert [(shown.name, shown.client) for shown in counterexample.operations] == [("T1", "p0"), ("T2", "p0")]


def lost_append() -> History:
    append = (0, "txn", [["append", "k", 1]], [["append", "k", 1]], "ok")
    read = (1, "txn", [["r", "k", None]], [["r", "k", []]], "ok")
    return make_history("list-append", [append, read, read, read], key=None)


def test_the_verdict_carries_a_symptom_and_the_check_says_whether_it_is_a_bug() -> None:
    guarantees = RunGuarantees("store", GuaranteeTable({}, guarantees=["transactions"]), {})
    checked = with_findings(check_by_model(lost_append()), guarantees)
    result = msgspec.json.decode(checked.to_json(), type=Result)
    [symptom] = result.verdicts[0].symptoms
    assert [(case.earlier, case.decisive_op, case.key, case.value) for case in symptom.cases] == [(0, 2, "k", 1)]
    assert [(finding.kind.name, finding.guaranteed) for finding in result.symptoms] == [("lost-append", True)]
    assert "lost-append" not in [finding.kind.name for finding in result.findings]
    assert [finding.kind.name for finding in merge_symptoms(result)] == ["lost-append", result.findings[0].kind.name]
    counterexample = build_counterexample(result, CounterexampleSources(lost_append()))
    assert (counterexample.headline, counterexample.why.guaranteed) == ("Lost append", True)


def test_a_result_that_was_stored_without_symptoms_is_described_by_its_anomalies() -> None:
    stored = msgspec.json.decode(check_by_model(lost_append()).to_json())
    del stored["symptoms"], stored["verdicts"][0]["symptoms"]
    counterexample = build_counterexample(msgspec.convert(stored, Result), CounterexampleSources(lost_append()))
    assert counterexample.headline == "Real-time order violated (G-single-realtime)"
    assert counterexample.operations


def test_a_stored_symptom_cannot_control_the_terminal_or_name_operations_that_do_not_exist() -> None:
    stored = msgspec.json.decode(check_by_model(lost_append()).to_json())
    [symptom] = stored["verdicts"][0]["symptoms"]
    symptom["summary"] = "\x1b[2J$client $unknown"
    symptom["cases"].append({"decisive_op": 99, "earlier": 77})
    counterexample = build_counterexample(msgspec.convert(stored, Result), CounterexampleSources(lost_append()))
    assert counterexample.summary == "\\u001b[2Jp1 $unknown"


def write_skew() -> History:
    """Two overlapping transactions, of which neither saw what the other one appended."""
    events = [
        Op(index=0, time=0, process=0, type="invoke", f="txn", value=[["r", "a", None], ["append", "b", 1]]),
        Op(index=1, time=1 * MS, process=1, type="invoke", f="txn", value=[["r", "b", None], ["append", "a", 1]]),
        Op(index=2, time=2 * MS, process=0, type="ok", f="txn", value=[["r", "a", []], ["append", "b", 1]]),
        Op(index=3, time=3 * MS, process=1, type="ok", f="txn", value=[["r", "b", []], ["append", "a", 1]]),
    ]
    return History(Header(model="list-append"), events)


def test_a_cycle_says_why_each_transaction_comes_before_the_next() -> None:
    counterexample = counterexample_of(write_skew())
    assert {(link.source, link.target, link.kind) for link in counterexample.links} == {
        ("T1", "T2", "rw"),
        ("T2", "T1", "rw"),
    }
    assert {link.text for link in counterexample.links} == {
        "T1 missed what T2 wrote to a",
        "T2 missed what T1 wrote to b",
    }
    assert counterexample.conclusion


def test_a_history_without_times_has_a_counterexample_without_times() -> None:
    events = [
        Op(index=0, time=None, process=0, type="invoke", f="write", key="x", value=1),
        Op(index=1, time=None, process=0, type="ok", f="write", key="x", value=1),
        Op(index=2, time=None, process=1, type="invoke", f="read", key="x"),
        Op(index=3, time=None, process=1, type="ok", f="read", key="x"),
    ]
    counterexample = counterexample_of(History(Header(model="register"), events))
    assert [moment.time_ns for moment in counterexample.moments] == [None, None]
    assert steps_of(counterexample) == ["p0 writes 1 to x, acknowledged.", "p1 reads x: not found."]
    assert "Later p1 read x and found nothing" in counterexample.summary


# ── logs ─────────────────────────────────────────────────────────────────────────────────────────────────────────────

ORIGIN = Origin(clock_ns=2 * SECOND, wall_ns=1_700_000_000 * SECOND)


@pytest.mark.parametrize(
    "line",
    [
        "3.500000 leader of generation 4, log ends at (3, 17)",
        "1700000001.500 n1 leader of generation 4, log ends at (3, 17)",
    ],
)
def test_the_time_of_a_log_line_is_converted_to_the_clock_of_the_history(line: str, tmp_path: Path) -> None:
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "server.log").write_text(f"3.0 started\nno time\n{line}\n")
    [event] = read_events(index_logs(tmp_path, ORIGIN), EVENTS)
    assert event.time_ns == 1_500_000_000
    assert event.node == "n1"
    assert event.kind == "elected"
    assert event.generation == 4
    assert event.log_end == (3, 17)
    assert event.log.line == 3


@pytest.mark.parametrize(
    "stamp",
    [
        "2023-11-14T22:13:21.500Z",
        "2023/11/14 22:13:21.5",
        '{"level":"info","ts":"2023-11-14T23:13:21.500000+01:00"',
        "[2023-11-14 20:13:21,500 -0200]",
    ],
)
def test_calendar_timestamps_are_parsed(stamp: str, tmp_path: Path) -> None:
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "etcd.log").write_text(f'{stamp} "became leader at term 5"\n')
    [event] = read_events(index_logs(tmp_path, ORIGIN), {"elected": r"became leader at term (?P<generation>\d+)"})
    assert (event.time_ns, event.generation) == (1_500_000_000, 5)


def test_a_line_with_a_date_keeps_its_decimal_numbers(tmp_path: Path) -> None:
    line = "2023-11-14T22:13:21.500Z became leader after 1.5 s"
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "etcd.log").write_text(f"{line}\n")
    [event] = read_events(index_logs(tmp_path, ORIGIN), {"elected": "became leader"})
    assert event.log.text == line


def test_a_number_of_thousands_of_digits_is_neither_a_time_nor_a_generation(tmp_path: Path) -> None:
    digits = "9" * 5000
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "etcd.log").write_text(f"{digits}.5 leader 1\n3.5 leader {digits}\n")
    [event] = read_events(index_logs(tmp_path, ORIGIN), {"elected": r"leader (?P<generation>\d+)"})
    assert (event.log.line, event.generation) == (2, 0)


@pytest.mark.parametrize("stamp", ["1798369000123456.7", "9999999999.5", "9999-01-01 00:00:00"])
def test_a_number_or_a_date_far_from_the_run_is_not_the_time_of_a_line(stamp: str, tmp_path: Path) -> None:
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "etcd.log").write_text(f"{stamp} became leader\n")
    assert read_events(index_logs(tmp_path, ORIGIN), {"elected": "became leader"}) == []


def test_symbolic_links_are_not_read(tmp_path: Path) -> None:
    line = "3.5 leader of generation 4, log ends at (3, 17)\n"
    (tmp_path / "secret").write_text(line)
    for node in ("n1", "n2"):
        (tmp_path / "nodes" / node).mkdir(parents=True)
    (tmp_path / "nodes" / "n1" / "server.log").symlink_to(tmp_path / "secret")
    (tmp_path / "nodes" / "n2" / "server.log").write_text(line)
    assert [event.node for event in read_events(index_logs(tmp_path / "nodes", ORIGIN), EVENTS)] == ["n2"]
    assert read_events(index_logs(tmp_path / "nodes", None), EVENTS) == []


def test_the_origin_is_what_the_run_logged_when_its_history_began(tmp_path: Path) -> None:
    (tmp_path / "log.jsonl").write_text(
        '{"at":"2023-11-14T22:13:19.000+00:00","event":"phase","name":"set up"}\nbroken\n'
        '{"at":"2023-11-14T22:13:20.000+00:00","event":"history","clock_ns":2000000000}\n'
    )
    assert read_origin(tmp_path / "log.jsonl") == ORIGIN
    assert read_origin(tmp_path / "none.jsonl") is None


# ── nodes ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def logged(seconds: float, node: str, kind: str, **more: Any) -> LogEvent:
    return LogEvent(round(seconds * SECOND), node, kind, LogLine(node=node, file="server.log", line=1, text=""), **more)


def roles(events: Sequence[LogEvent], faults: Sequence[FaultEvidence] = ()) -> Mapping[str, list[tuple[str, int, int]]]:
    def in_seconds(span: RoleSpan) -> tuple[str, int, int]:
        return span.state, span.start_ns // SECOND, span.stop_ns // SECOND

    rows = build_node_rows(("n1", "n2"), events, faults, 20 * SECOND)
    return {row.node: [in_seconds(span) for span in row.roles] for row in rows}


def test_a_leader_is_replaced_from_the_election_of_the_next_one_until_it_knows() -> None:
    events = [
        logged(-1, "n1", "elected", generation=1),
        logged(5, "n2", "elected", generation=2),
        logged(8, "n1", "deposed"),
    ]
    assert roles(events) == {
        "n1": [("leader", 0, 5), ("replaced", 5, 8), ("follower", 8, 20)],
        "n2": [("leader", 5, 20)],
    }


def test_the_role_of_a_killed_leader_ends_with_its_process() -> None:
    kill = build_evidence(
        fault="kill-1", kind="kill", nodes=("n1",), detail="n1", start_ns=4 * SECOND, stop_ns=9 * SECOND, proven=True
    )
    events = [logged(1, "n1", "elected", generation=1), logged(6, "n2", "elected", generation=2), logged(9, "n1", "up")]
    assert roles(events, [kill]) == {"n1": [("leader", 1, 4), ("follower", 9, 20)], "n2": [("leader", 6, 20)]}


@pytest.mark.parametrize(
    ("nodes", "detail", "condition"),
    [
        (("n1",), "n1 | n2 n3", "cut off"),
        (("n1",), "n2 n3 | n4 n5, both see n1", "partition"),
        (("n1",), "n1 cannot send", "partition"),
        (("n1", "n2", "n3"), "ring of majorities n1 n2 n3", "partition"),
    ],
)
def test_a_node_is_isolated_only_when_it_reaches_no_other_node(
    nodes: tuple[str, ...], detail: str, condition: str
) -> None:
    value = {"fault": "partition-1", "kind": "partition", "nodes": list(nodes), "detail": detail, "proven": True}
    start = Op(index=0, time=4 * SECOND, process=NEMESIS, type="invoke", f="start-partition")
    [window] = fault_windows([start, msgspec.structs.replace(start.ok(value), index=1)])
    cut = build_evidence(
        fault="partition-1",
        kind="partition",
        nodes=nodes,
        detail=detail,
        start_ns=4 * SECOND,
        stop_ns=9 * SECOND,
        proven=True,
        sides=window.sides,
    )
    [row] = build_node_rows(("n1",), [], [cut], 20 * SECOND)
    assert [trouble.condition for trouble in row.troubles] == [condition]


def test_clients_are_not_ordered_without_real_time() -> None:
    operations: list[Operation] = [(0, "write", 1, None, "ok"), (0, "write", 2, None, "ok"), (1, "read", None, 1, "ok")]
    assert counterexample_of(make_history("register", operations)).summary.startswith(
        "p0's write of 2 to x was acknowledged"
    )
    assert "older" not in counterexample_of(make_history("register", operations, order="session")).to_json().decode()


# ── why ──────────────────────────────────────────────────────────────────────────────────────────────────────────────

SAFE = {
    "replication": "quorum",
    "election": "raft",
    "lease": "off",
    "read": "leader",
    "fsync": "always",
    "fencing": True,
}


def test_a_violation_of_sequential_consistency_has_a_counterexample() -> None:
    writes: list[Operation] = [(0, "write", 1, None, "ok"), (1, "write", 2, None, "ok")]
    reads: list[Operation] = [(client, "read", None, value, "ok") for client, value in ((2, 1), (2, 2), (3, 2), (3, 1))]
    recorded = make_history("register", writes + reads)
    result = analyze(recorded, [Sequential()], Budget(30.0), title="made")
    assert result.verdicts[0].anomalies[0].certificate["edges"]
    assert "no total order satisfies" in build_counterexample(result, CounterexampleSources(recorded)).summary


def explain_lost_write(settings: dict[str, Any], fault: str) -> Why | None:
    """Return the "why" of a run of the leader-follower store that lost a write under this fault type."""
    recorded = make_history("set", [(0, "add", 1, None, "ok"), (0, "read", None, [], "ok")])
    result = msgspec.structs.replace(
        check_by_model(recorded), faults=(build_evidence(f"{fault}-1", fault, proven=True),)
    )
    result = with_findings(result, RunGuarantees("store", GUARANTEES, SAFE | settings))
    return build_counterexample(result, CounterexampleSources()).why


def test_the_reason_names_the_one_option_that_forfeits_the_guarantee() -> None:
    reason = explain_lost_write({"replication": "async"}, "partition")
    assert reason is not None
    assert not reason.guaranteed
    assert reason.text == "Expected with --replication async: the leader acknowledges writes before replicating them."
    assert (reason.option, reason.remedy) == ("--replication async", "--replication quorum")


def test_a_violated_guarantee_is_called_a_bug() -> None:
    reason = explain_lost_write({}, "partition")
    assert reason is not None
    assert reason.guaranteed
    assert reason.text.startswith("This is a bug")


def test_a_level_that_transactions_violate_is_looked_up_as_a_guarantee_of_transactions() -> None:
    recorded = write_skew()
    result = check_by_model(recorded)
    options = {option.name: option.default for option in POSTGRES.options}
    result = with_findings(result, RunGuarantees("postgres", POSTGRES.guarantees, options | {"read": "primary"}))
    reason = build_counterexample(result, CounterexampleSources(recorded)).why
    assert reason is not None
    assert not reason.guaranteed
    assert reason.remedy == "--isolation serializable"


def test_guarantees_that_do_not_know_a_fault_give_no_reason_unless_they_hold_under_all() -> None:
    assert explain_lost_write({"fsync": "never"}, "postgres-failover") is None
    reason = explain_lost_write({}, "postgres-failover")
    assert reason is not None
    assert reason.guaranteed


def test_counterexample_json_is_deterministic_and_omits_unknown_fields() -> None:
    operations: list[Operation] = [(0, "write", 1, None, "ok"), (1, "read", None, None, "ok")]
    first, again = (counterexample_of(make_history("register", operations)).to_json() for _ in range(2))
    assert first == again
    assert "why" not in json.loads(first)
    assert "nodes" not in json.loads(first)


def test_the_picture_of_a_run_shows_the_partition_of_a_node_whose_log_says_nothing() -> None:
    leader = NodeRow(
        node="n1",
        roles=(RoleSpan("leader", start_ns=0, stop_ns=10 * SECOND),),
        troubles=(NodeFault("cut off", start_ns=SECOND, stop_ns=2 * SECOND, fault="1"),),
    )
    silent = NodeRow(node="n2", troubles=(NodeFault("cut off", start_ns=8 * SECOND, stop_ns=9 * SECOND, fault="2"),))
    counterexample = Counterexample(headline="", summary="", nodes=(leader, silent))
    lines = [text.plain for text in draw_run(counterexample, 10 * SECOND, 80)]
    cut = next(line for line in lines if line.strip().startswith("partition"))
    assert len(cut.split()[1:]) == 2, lines


# ── counterexamples of products ───────────────────────────────────────────────────────────────────────────────────────


def elected(node: str, time_ms: int) -> LogEvent:
    line = LogLine(node=node, file="server.log", line=1, text="elected")
    return LogEvent(time_ns=time_ms * MS, node=node, kind="elected", log=line)


def test_a_lost_message_is_shown_with_its_election_and_only_its_own_log() -> None:
    operations: list[Operation] = [
        (0, "send", [["send", "a", 1]], [["send", "a", [0, 1]]], "ok"),
        (0, "send", [["send", "b", 2]], [["send", "b", [0, 2]]], "ok"),
        (1, "drain", ["a", "b"], {"a": [[0, 1]], "b": []}, "ok"),
    ]
    named = make_history("kafka", operations, key=None)
    recorded = History(named.header, [msgspec.structs.replace(event, node=None) for event in named.events])
    result = check_by_model(recorded)
    assert steps_of(
        build_counterexample(result, CounterexampleSources(recorded, [elected("n1", 0), elected("n2", 15)]))
    ) == [
        "n2 is elected.",
        "p0 sends 2 to b at offset 0, acknowledged.",
        "p1 reads to the end: nothing.",
    ]


def test_a_counterexample_explains_a_products_custom_fault_and_names_the_node_that_acknowledged_an_increment() -> None:
    recorded = make_history("counter", [(0, "increment", 1, 1, "ok")] * 2)
    result = check_by_model(recorded)
    fault = build_evidence(fault="defragment-1", kind="etcd-defragment", nodes=("n1",), start_ns=15 * MS, proven=True)
    counterexample = build_counterexample(
        msgspec.structs.replace(result, faults=(fault,)), CounterexampleSources(recorded)
    )
    assert steps_of(counterexample)[1:] == [
        "The etcd-defragment fault begins on n1: members defragment their database.",
        "p0 adds 1 to x and gets 1 from n1.",
    ]
    assert counterexample.summary.startswith("p0 incremented counter x twice and got 1 both times.")


def test_a_node_loses_power_only_after_its_last_response() -> None:
    recorded = make_history(
        "register", [(0, "write", 1, None, "ok"), (0, "write", 2, None, "ok"), (0, "read", None, 1, "ok")]
    )
    power = build_evidence(fault="power-1", kind="power", nodes=("n1",), start_ns=19 * MS, stop_ns=38 * MS, proven=True)
    result = check_by_model(recorded)
    counterexample = build_counterexample(
        msgspec.structs.replace(result, faults=(power,)), CounterexampleSources(recorded, [elected("n1", 0)])
    )
    assert steps_of(counterexample)[2:4] == ["p0 writes 2 to x, acknowledged by n1.", "n1 loses power."]


@pytest.mark.parametrize("later", [[], [elected("n1", 80)]])
def test_a_killed_leader_is_not_a_second_leader_although_its_log_announces_no_restart(later: list[LogEvent]) -> None:
    kill = build_evidence(fault="kill-1", kind="kill", nodes=("n1",), start_ns=10 * MS, stop_ns=30 * MS, proven=True)
    [row] = build_node_rows(["n1"], [elected("n1", 0), elected("n2", 20), *later], [kill], 100 * MS)
    assert row.roles[0] == RoleSpan("leader", start_ns=0, stop_ns=10 * MS, generation=0)
    follower_until_ms = 80 if later else 100
    assert row.roles[1] == RoleSpan("follower", start_ns=30 * MS, stop_ns=follower_until_ms * MS, generation=0), (
        "the node runs again"
    )
    assert "replaced" not in {role.state for role in row.roles}


@pytest.mark.parametrize(
    ("read", "fsync", "expected"),
    [
        ("local", "never", "Expected with --fsync never: nothing is synced."),
        ("local", "always", None),
        ("leader", "always", "This is a bug: this configuration guarantees that it cannot happen."),
    ],
)
def test_stale_reads_do_not_exempt_a_lost_element(read: str, fsync: str, expected: str | None) -> None:
    guarantees = GuaranteeTable(
        {"read": ("leader", "local"), "fsync": ("always", "never")},
        stale_reads(read=["local"]),
        AllowedViolation("durability linearizability", "nothing is synced", fsync=["never"]),
    )
    recorded = make_history("set", [(0, "add", 1, None, "ok"), (0, "read", None, [], "ok")])
    result = with_findings(check_by_model(recorded), RunGuarantees("store", guarantees, {"read": read, "fsync": fsync}))
    counterexample = build_counterexample(result, CounterexampleSources(recorded))
    reason = counterexample.why.text if counterexample.why else None
    assert reason == expected


def test_a_counterexample_names_every_kill_that_was_unplanned() -> None:
    limit = Limit(name="stop", seconds=2, kind="set")
    slow_stops = [Overrun.of_stop(limit, node, at_s=1) for node in ("n1", "n2", "n1")]
    remount = build_evidence(
        fault="disk-read-only-1",
        kind="disk-read-only",
        nodes=("n2", "n3"),
        detail="",
        start_ns=0,
        stop_ns=1,
        proven=True,
        killed_to_heal=("n3",),
    )
    result = msgspec.structs.replace(check_by_model(lost_append()), faults=(remount,))
    text = format_counterexample(
        build_counterexample(result, CounterexampleSources(lost_append(), slow_stops=slow_stops)), width=200
    )
    assert "n1: the server had not exited 2 s after the stop signal, and was killed. That happened 2 times." in text
    assert "n2: the server had not exited" in text
    assert "n3 had its server killed to heal the disk-read-only fault." in text
    assert "n2 had its server killed" not in text


def test_a_lost_write_is_explained_by_a_guarantee_that_the_plan_checks() -> None:
    plan = Plan(system="custom", check=("linearizability",))
    lost = Anomaly("lost-write", "durability", "A write is gone.")
    verdict = about("linearizability", "invalid", anomalies=(lost,), kinds=COMMON_KINDS)
    recorded = make_history("register", [(0, "write", 1, None, "ok")])
    result = msgspec.structs.replace(check_by_model(recorded), verdicts=(verdict,), plan=msgspec.to_builtins(plan))
    result = with_findings(result, guarantees_of(plan, System()))
    why = build_counterexample(result, CounterexampleSources(recorded)).why
    assert why is not None
    assert why.text == "Your plan requires linearizability, which rules this out."


@pytest.mark.parametrize("status", [307, None])
@pytest.mark.parametrize(
    ("model", "f", "read"), [("register", "write", 2), ("set", "add", [1, 2]), ("counter", "add", 3)]
)
def test_a_violation_that_rests_on_http_refused_names_it(model: str, f: str, read: Any, status: int | None) -> None:
    recorded = make_history(model, [(0, f, 1, None, "ok"), (0, f, 2, None, "fail"), (1, "read", None, read, "ok")])
    events = [
        msgspec.structs.replace(op, exchange_status=status) if op.type == "fail" else op for op in recorded.events
    ]
    recorded = History(recorded.header, events)
    result = msgspec.structs.replace(check_by_model(recorded), plan={"options": {"client": "http://{host}"}})
    explanation = build_counterexample(result, CounterexampleSources(recorded)).explanation
    assert ('the default http_refused = "307,308"' in explanation) == (status == 307)
