"""Seeded violations of each simple invariant are found, named and verified; valid histories pass."""

import math

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.counter import CounterBounds
from splitbrain.checkers.datatypes.final_set import FinalSet
from splitbrain.checkers.datatypes.grow_only import SetFull
from splitbrain.checkers.datatypes.total_queue import ExactlyOnce
from splitbrain.checkers.datatypes.unique_ids import UniqueIds
from splitbrain.checkers.transactions.bank import Bank
from splitbrain.checkers.transactions.comments import Comments
from splitbrain.checkers.transactions.long_fork import LongFork
from splitbrain.harness.health.availability import Availability, measure_faults
from splitbrain.harness.health.log_pattern import LogPattern, is_line_in_log
from splitbrain.harness.health.recovery_times import list_healed_periods
from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.faults import fault_windows
from tests.support.oracle.verification import verify

OPEN = object()


def history_of(counterexample, initial=None):
    """Build a sequential history from (process, f, argument, response).

    The response is a value, "info", "fail", or OPEN for an operation that never completes.
    """
    events = []
    for process, f, argument, answer in counterexample:
        events.append(Op(index=len(events), process=process, type="invoke", f=f, value=argument))
        if answer is OPEN:
            continue
        if answer in ("info", "fail"):
            events.append(Op(index=len(events), process=process, type=answer, f=f, value=argument, error="x"))
        else:
            events.append(Op(index=len(events), process=process, type="ok", f=f, value=answer))
    return History(Header(initial=initial), events)


def check(checker, history):
    verdict = checker.check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


# name: (checker, script, anomaly)
DAMAGE = {
    "lost": (FinalSet(), [(0, "add", 1, 1), (0, "add", 2, 2), (0, "read", None, [1])], "lost"),
    "all lost": (FinalSet(), [(0, "add", 1, 1), (0, "read", None, None)], "lost"),
    "duplicated": (FinalSet(), [(0, "add", 1, 1), (0, "read", None, [1, 1])], "duplicated"),
    "never added": (FinalSet(), [(0, "add", 1, 1), (0, "read", None, [1, 2])], "unexpected"),
    "failed": (FinalSet(), [(0, "add", 1, "fail"), (0, "read", None, [1])], "unexpected"),
    "added later": (FinalSet(), [(0, "read", None, [1]), (0, "add", 1, 1)], "unexpected"),
    "same id": (UniqueIds(), [(0, "generate", None, "a"), (1, "generate", None, "a")], "duplicate-id"),
    "too low": (CounterBounds(), [(0, "add", 5, 5), (1, "add", 1, OPEN), (0, "read", None, 4)], "out-of-bounds"),
    "too high": (CounterBounds(), [(0, "add", 5, 5), (1, "add", 1, OPEN), (0, "read", None, 7)], "out-of-bounds"),
    "money lost": (
        Bank(),
        [(0, "read", None, {"a": 5, "b": 5}), (1, "read", None, {"a": 4, "b": 5})],
        "wrong-total",
    ),
    "overdrawn": (Bank(total=0), [(0, "read", None, {"a": -1, "b": 1})], "negative-balance"),
    "no number": (Bank(total=5), [(0, "read", None, {"a": 5, "b": None})], "no-balance"),
    "other accounts": (
        Bank(total=5),
        [(0, "read", None, {"a": 5}), (0, "read", None, {"a": 2, "b": 3})],
        "other-accounts",
    ),
    "fork": (
        LongFork(),
        [
            (0, "read", [["r", "x", None], ["r", "y", None]], [["r", "x", 1], ["r", "y", None]]),
            (1, "read", [["r", "x", None], ["r", "y", None]], [["r", "x", None], ["r", "y", 1]]),
        ],
        "long-fork",
    ),
    "reply without comment": (
        Comments(),
        [(0, "write", 1, 1), (0, "write", 2, 2), (1, "read", None, [2])],
        "missing-predecessor",
    ),
}


@pytest.mark.parametrize(("checker", "counterexample", "name"), DAMAGE.values(), ids=DAMAGE)
def test_a_violation_is_detected_and_named(checker, counterexample, name):
    verdict = check(checker, history_of(counterexample))
    assert verdict.answer == "invalid"
    assert {anomaly.name for anomaly in verdict.anomalies} == {name}
    assert verdict.counts["anomalies"] == 1
    assert verdict.anomalies[0].sentence.endswith(".")
    assert len(verdict.anomalies[0].ops) <= 3


VALID = {
    "indeterminate and present": (FinalSet(), [(0, "add", 1, "info"), (1, "read", None, [1])]),
    "indeterminate and absent": (FinalSet(), [(0, "add", 1, "info"), (1, "read", None, [])]),
    "nothing there": (FinalSet(), [(1, "read", None, None)]),
    "ids": (UniqueIds(), [(0, "generate", None, 1), (1, "generate", None, "1"), (2, "generate", None, "info")]),
    "within bounds": (CounterBounds(), [(0, "add", 5, 5), (1, "add", -2, OPEN), (0, "read", None, 4)]),
    "transfer": (Bank(), [(0, "read", None, {"a": 5, "b": 5}), (1, "read", None, {"a": 0, "b": 10})]),
    "overdraft": (Bank(total=0, overdraft=True), [(0, "read", None, {"a": -1, "b": 1})]),
    "one after the other": (
        LongFork(),
        [
            (0, "read", [["r", "x", None], ["r", "y", None]], [["r", "x", 1], ["r", "y", None]]),
            (1, "read", [["r", "x", None], ["r", "y", None]], [["r", "x", 1], ["r", "y", 1]]),
        ],
    ),
    "comment without reply": (Comments(), [(0, "write", 1, 1), (0, "write", 2, 2), (1, "read", None, [1])]),
}


@pytest.mark.parametrize(("checker", "counterexample"), VALID.values(), ids=VALID)
def test_a_valid_history_passes(checker, counterexample):
    assert check(checker, history_of(counterexample)).answer == "valid"


@pytest.mark.parametrize("checker", [FinalSet(), UniqueIds(), CounterBounds(), Bank(), LongFork(), Comments()])
def test_an_empty_history_is_unknown(checker):
    assert check(checker, history_of([])).answer == "unknown"


def find_valid_counterexample(checker):
    """Return the first script in VALID for this type of checker."""
    return next(counterexample for other, counterexample in VALID.values() if other.info.name == checker.info.name)


@pytest.mark.parametrize(("checker", "counterexample", "name"), DAMAGE.values(), ids=DAMAGE)
def test_the_verifier_rejects_verdicts_that_the_history_does_not_support(checker, counterexample, name):
    history = history_of(counterexample)
    valid_history = history_of(find_valid_counterexample(checker))
    verdict = check(checker, history)
    forged = msgspec.structs.replace(
        verdict,
        answer="valid",
        anomalies=(),
        counts={**verdict.counts, "acknowledged": 2},
        certificate={"total": 10, "overdraft": False},
    )
    assert verify(history, forged)
    assert verify(valid_history, verdict)


@pytest.mark.parametrize("checker", [FinalSet(), SetFull()])
def test_every_lost_element_counts_even_if_the_whole_set_is_gone(checker):
    """A product returns null where a key is gone; after a failover, most losses look like that."""
    counterexample = [(0, "add", number, number) for number in range(10)]
    three_left = history_of([*counterexample, (1, "read", None, [0, 1, 2])])
    none_left = history_of([*counterexample, (1, "read", None, None)])
    for history, lost in ((three_left, 7), (none_left, 10)):
        verdict = check(checker, history)
        assert verdict.summary == f"{lost} of 10 acknowledged elements were lost."
        assert verdict.counts["lost"] == lost


@pytest.mark.parametrize("checker", [FinalSet(), SetFull()])
def test_an_element_that_no_successful_read_can_show_is_undecided(checker):
    counterexample = [(0, "add", 1, 1), (0, "read", None, [1]), (0, "add", 2, 2), (0, "read", None, "fail")]
    verdict = check(checker, history_of(counterexample))
    assert verdict.answer == "unknown"
    assert "not read after" in verdict.reason or "no set was read after" in verdict.reason


def test_a_set_counts_each_anomaly_type_once():
    counterexample = [
        (0, "add", 1, 1),
        (0, "add", 2, 2),
        (0, "add", 3, 3),
        (0, "read", None, [1, 1, 1, 3]),
        (0, "read", None, [1, 1, 2]),
        (0, "add", 4, 4),
        (0, "add", 5, "info"),
    ]
    counts = check(SetFull(), history_of(counterexample)).counts
    expected = {"lost": 1, "stale": 1, "duplicated": 1, "never_read": 1}
    assert {name: counts[name] for name in expected} == expected


def test_a_null_dequeue_means_empty_and_an_indeterminate_enqueue_can_be_recovered():
    counterexample = [(0, "enqueue", 1, "info"), (1, "dequeue", None, 1), (1, "enqueue", 2, 2), (1, "dequeue", None, 2)]
    counts = check(ExactlyOnce(), history_of([*counterexample, (1, "dequeue", None, None)])).counts
    assert counts["recovered"] == 1
    assert counts["lost"] == 0
    lost = check(ExactlyOnce(), history_of([(0, "enqueue", 1, 1), (1, "dequeue", None, None)]))
    assert lost.answer == "invalid"
    assert lost.counts["lost"] == 1


# ── availability ─────────────────────────────────────────────────────────────────────────────────────────────────────

SECOND_NS = 1_000_000_000


def timed_history(*rows):
    """Build a history from (seconds, process, type, f, value)."""
    events = [
        Op(index=index, time=int(at_s * SECOND_NS), process=process, type=event_type, f=f, key="k", value=value)
        for index, (at_s, process, event_type, f, value) in enumerate(rows)
    ]
    return History(Header(), events)


def measure_each_fault(history, measure):
    return [fault[measure] for fault in measure_faults(history, fault_windows(history.events))]


# The read of process 1 is still pending when the kill ends.
UNTIL_THE_KILL_ENDS = (
    (0.0, 0, "invoke", "read", None),
    (0.1, 0, "ok", "read", 1),
    (1.0, NEMESIS, "invoke", "start-kill", None),
    (1.1, NEMESIS, "ok", "start-kill", {"fault": "kill-1", "kind": "kill", "nodes": ["n1"]}),
    (1.2, 0, "invoke", "read", None),
    (1.9, 0, "fail", "read", None),
    (2.0, 1, "invoke", "read", None),
    (3.5, NEMESIS, "invoke", "stop-kill", None),
    (4.0, NEMESIS, "ok", "stop-kill", {"fault": "kill-1", "kind": "kill"}),
)
OUTAGE = timed_history(
    *UNTIL_THE_KILL_ENDS,
    (4.2, 1, "ok", "read", 1),
    (4.5, 0, "invoke", "read", None),
    (4.75, 0, "ok", "read", 1),
)


def test_outages_failover_and_recovery_are_measured():
    verdict = check(Availability(), OUTAGE)
    assert verdict.answer == "valid"
    measures = {name: round(value, 6) for name, value in verdict.measures.items()}
    assert measures["ok_share"] == 0.75
    assert measures["ok_share_in_faults"] == 0.5
    assert measures["unavailable_s_max"] == 3.0
    assert measures["failover_s_max"] == 3.0  # from 1.2 s on: there were no requests before
    assert measures["recovery_s_max"] == 0.75
    assert verdict.certificate["outages_s"] == [[1.2, 4.2]]
    [fault] = verdict.certificate["faults"]
    assert fault["fault"] == "kill-1"
    assert fault["start_s"] == 1.0
    assert fault["stop_s"] == 4.0


def test_availability_is_checked_against_the_guaranteed_bounds():
    verdict = Availability(ok_share_min=0.9).check(OUTAGE, Budget(10))
    assert verdict.answer == "invalid"
    assert [anomaly.name for anomaly in verdict.anomalies] == ["unavailable"]
    assert Availability(ok_share_min=0.75).check(OUTAGE, Budget(10)).answer == "valid"


def test_each_bound_has_its_guarantee_and_a_message_with_both_figures():
    outage = Availability(unavailable_s_max=2.9).check(OUTAGE, Budget(10)).anomalies[0]
    assert outage.name == "long-outage"
    assert outage.guarantee == "availability"
    assert outage.sentence.startswith("From 1.20 s on nothing succeeded for 3.00 s")
    assert Availability(unavailable_s_max=3.0).check(OUTAGE, Budget(10)).answer == "valid"


def test_a_fault_has_its_outage_and_its_dip():
    [fault] = measure_faults(OUTAGE, fault_windows(OUTAGE.events))
    assert fault["read_outage_s"] == 3.0
    assert fault["read_dip"] == 1.0

    reads = []
    for at_s in (0.0, 0.5, 1.0, 1.5, 3.0):  # four reads in the 2 s before the fault, and one in its 2 s
        reads += [(at_s, 0, "invoke", "read", None), (at_s, 0, "ok", "read", 1)]
    slowed = timed_history(
        *reads, (2.0, NEMESIS, "invoke", "start-kill", None), (4.0, NEMESIS, "ok", "stop-kill", None)
    )
    assert measure_each_fault(slowed, "read_dip") == [0.75]


@pytest.mark.parametrize(("records", "read_outage_s"), [([], 3.5), ([[0, 1]], 0.5)])
def test_polls_do_not_hide_an_outage_of_writes(records, read_outage_s):
    events = [(2.0, NEMESIS, "invoke", "start-kill", None), (4.9, NEMESIS, "ok", "stop-kill", None)]
    for step in range(12):
        at_s = step / 2
        is_down = 2 <= at_s < 5
        polled = [["poll", {"k": records if is_down else [[0, 1]]}]]
        events += [(at_s, 0, "invoke", "poll", [["poll"]]), (at_s, 0, "ok", "poll", polled)]
        events += [(at_s, 1, "invoke", "send", 1), (at_s, 1, "fail" if is_down else "ok", "send", 1)]
    history = timed_history(*events)
    [fault] = measure_faults(history, fault_windows(history.events))
    assert (fault["read_outage_s"], fault["write_outage_s"], fault["write_dip"]) == (read_outage_s, 3.5, 1.0)


def test_idle_time_does_not_count_as_slow_recovery():
    idle = timed_history(
        *UNTIL_THE_KILL_ENDS,
        (4.0, 1, "info", "read", None),
        (9.0, 0, "invoke", "read", None),
        (9.25, 0, "ok", "read", 1),
    )
    assert measure_each_fault(idle, "recovery_s") == [0.25]


def test_a_recovery_is_not_checked_while_another_fault_is_active():
    """The second fault is healed at 6.0 s, and only then can the system recover."""
    rows = [
        (0.0, 0, "invoke", "read", None),
        (1.0, NEMESIS, "ok", "start-kill", {"fault": "kill-1", "kind": "kill"}),
        (2.0, NEMESIS, "ok", "start-pause", {"fault": "pause-2", "kind": "pause"}),
        (3.0, NEMESIS, "ok", "stop-kill", {"fault": "kill-1", "kind": "kill"}),
        (6.0, NEMESIS, "ok", "stop-pause", {"fault": "pause-2", "kind": "pause"}),
        (6.9, 0, "fail", "read", None),
        (6.95, 0, "invoke", "read", None),
        (7.0, 0, "ok", "read", 1),
    ]
    both = timed_history(*rows)
    assert measure_each_fault(both, "recovery_s") == [4.0, 1.0]
    assert list_healed_periods(both.fault_events) == [(6, math.inf, "pause-2")]
    soon = timed_history(*rows[:5], (6.5, NEMESIS, "ok", "start-kill", {"fault": "kill-3", "kind": "kill"}), *rows[5:])
    assert list_healed_periods(soon.fault_events) == [(6, 6.5, "pause-2"), (math.inf, math.inf, "kill-3")]


def test_a_history_without_times_has_only_success_rates():
    verdict = check(Availability(), history_of([(0, "read", None, 1), (0, "read", None, "info")]))
    assert verdict.measures == {"ok_share": 0.5}
    assert check(Availability(), history_of([])).answer == "unknown"


# ── node logs ────────────────────────────────────────────────────────────────────────────────────────────────────────


def search_logs(directory, **options):
    return LogPattern(directory=directory, **options).check(history_of([]), Budget(10))


def test_lines_that_a_product_calls_healthy_are_not_a_crash(tmp_path):
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "server.log").write_text("panic: runtime error: I was removed\n")
    assert search_logs(tmp_path).answer == "invalid"
    assert search_logs(tmp_path, healthy="i was REMOVED").answer == "valid"
    assert search_logs(tmp_path, healthy="(").answer == "unknown"


def test_a_panic_in_a_node_log_is_found_with_its_line(tmp_path):
    (tmp_path / "n1").mkdir()
    (tmp_path / "n2" / "deep").mkdir(parents=True)
    (tmp_path / "n1" / "out.log").write_text("started\nno panicking here\n")
    (tmp_path / "n2" / "deep" / "err.log").write_bytes(b"\xff\xfe\npanic: runtime error: index out of range\n")
    verdict = search_logs(tmp_path)
    assert verdict.answer == "invalid"
    [anomaly] = verdict.anomalies
    assert anomaly.certificate["line"] == 2
    assert "Node n2" in anomaly.sentence
    assert "runtime error: index out of range" in anomaly.sentence
    assert is_line_in_log(tmp_path, anomaly)
    (tmp_path / "n2" / "deep" / "err.log").write_bytes(b"\n\nfine\n")
    assert not is_line_in_log(tmp_path, anomaly)
    assert search_logs(tmp_path).answer == "valid"
    assert search_logs(tmp_path).counts == {"files": 2, "lines": 5, "anomalies": 0}


def test_the_product_declares_which_lines_mean_a_crash(tmp_path):
    """Patroni logs a traceback whenever etcd is down, and continues."""
    (tmp_path / "n1").mkdir()
    log = tmp_path / "n1" / "out.log"
    log.write_text(
        "ERROR: get_cluster\nTraceback (most recent call last):\npanic: runtime error: recovering\nbackend was killed\n"
    )
    assert [entry.certificate["line"] for entry in search_logs(tmp_path).anomalies] == [3]
    assert search_logs(tmp_path, healthy="error: recovering").answer == "valid"
    [anomaly] = search_logs(tmp_path, pattern="backend was", healthy="recovering").anomalies
    assert anomaly.certificate["line"] == 4
    assert is_line_in_log(tmp_path, anomaly)


@pytest.mark.parametrize(
    "line",
    [
        "panicked: false",
        "panic: off",
        "abort-on-panic:  false",
        "panic:  restart the node",
        "ABORT-ON-PANIC:  not set",
        "PANIC:  false",
        "ThreadSanitizer: disabled",
        "WARNING: ThreadSanitizer: memory layout is incompatible, possibly due to high-entropy ASLR.",
        "settings: on-corruption=panic",
        "installing a handler for SIGSEGV",
        "assertions failed: 0",
        "exit on fatal error: yes",
        "dump core on segmentation fault",
        "data race detector: off",
        "Killed",
        "Terminated",
        "run.sh: line 3:    71 Killed                  ./server",
        "Aborted transaction 7",
        "Aborted!",
        "  17 Aborted",
        "free(): 12 calls",
        "Exception in thread pool: none",
    ],
)
def test_a_word_in_a_log_is_not_a_crash(tmp_path, line):
    (tmp_path / "n1.log").write_text(f"{line}\n")
    assert search_logs(tmp_path).answer == "valid"


PANIC = "thread 'wal' panicked at src/wal.rs:7: index out of bounds"
DETECTED = [
    "WARNING: DATA RACE",
    "WARNING: ThreadSanitizer: data race (pid=71)",
    "==71==ERROR: AddressSanitizer: heap-use-after-free on address 0x6020",
    "==71==ERROR: LeakSanitizer: detected memory leaks",
    "==71==WARNING: MemorySanitizer: use-of-uninitialized-value",
    "wal.c:7:12: runtime error: signed integer overflow: 2147483647 + 1 cannot be represented in type 'int'",
]


def find_crash_lines(directory, lines, **settings):
    (directory / "n1").mkdir(exist_ok=True)
    (directory / "n1" / "server.log").write_text("".join(f"{line}\n" for line in lines))
    return [anomaly.certificate["line"] for anomaly in search_logs(directory, **settings).anomalies]


def note_exit(code):
    return f"splitbrain: the server exited with code {code}"


@pytest.mark.parametrize(
    "line",
    [
        'Exception in thread "flusher" java.lang.NullPointerException',
        "2025-01-01 10:00:00.000 UTC [71] PANIC:  could not locate a valid checkpoint record",
        "Exception in thread Thread-1 (run):",
        "Fatal Python error: Aborted",
        "Aborted",
        "Bus error (core dumped)",
        "run.sh: line 3:    71 Aborted                 ./server",
        "        72 Segmentation fault      | tee out",
        "free(): double free detected in tcache 2",
        "double free or corruption (!prev)",
        "*** stack smashing detected ***: terminated",
    ],
)
def test_a_dead_thread_or_child_process_is_a_crash(tmp_path, line):
    assert find_crash_lines(tmp_path, [line]) == [1]


@pytest.mark.parametrize(
    "report",
    [
        ['PANIC:  could not write to file "x": No space left on device', "process 7 was terminated by signal 6"],
        ['Exception in thread "a" java.lang.Error', "\tat a.b(A.java:1)", "Caused by: java.io.IOException"],
        ['ERROR Exception in thread "sync"', "java.io.IOException: Input/output error", "\tat a.b(A.java:1)"],
        ["thread 'main' panicked at src/wal.rs:7:1:", "called unwrap on Input/output error"],
        ["Exception in thread a:", "Traceback (most recent call last):", "  File", "OSError: Input/output error"],
    ],
)
def test_damage_exempts_only_the_crash_reports_that_name_it(tmp_path, report):
    lines = [PANIC, *report, *["all is well"] * 5, PANIC]
    assert find_crash_lines(tmp_path, lines, damaged=frozenset({"n1"})) == [1, len(lines)]
    assert 2 in find_crash_lines(tmp_path, lines, damaged=frozenset({"n2"}))


@pytest.mark.parametrize(
    "head",
    [
        ["thread 'a' panicked at src/wal.rs:7:1:"],
        ["Exception in thread a:", "Traceback (most recent call last):", '  File "db.py"'],
        ["Exception in thread a:", "  File", "KeyError: 1", "", "During handling of the above exception", "", "  File"],
    ],
)
def test_crash_reports_are_distinguished_by_the_message_below_their_first_line(tmp_path, head):
    find_crash_lines(tmp_path, [*head, "bad page 1", *head, "bad page 2", *head, "short file"])
    first, second, third = search_logs(tmp_path).anomalies
    assert first.identity == second.identity != third.identity
    assert third.sentence.endswith(": short file")


def test_a_normal_exit_exempts_only_the_crash_that_caused_it(tmp_path):
    lines = [PANIC, note_exit(75), PANIC, note_exit(101), PANIC]
    assert find_crash_lines(tmp_path, lines, allowed_exits={"n1/server.log": {75, 101}}) == [1, 5]
    assert find_crash_lines(tmp_path, lines, allowed_exits={"n1/manager.log": {75, 101}}) == [1, 3, 5]


def test_an_allowed_exit_does_not_exempt_a_crash_that_the_server_survived_long_before(tmp_path):
    lines = [PANIC, *["served a request"] * 30, PANIC, *["\tat a.b(A.java:1)"] * 30, note_exit(101)]
    assert find_crash_lines(tmp_path, lines, allowed_exits={"n1/server.log": {101}}) == [1]


def test_an_allowed_abort_exempts_a_long_report_in_any_format_but_no_earlier_one(tmp_path):
    report = [PANIC, *["served a request"] * 25, PANIC, *['{"msg": "Frame"}'] * 110]
    lines = [PANIC, *["served a request"] * 55, *report, note_exit(134)]
    assert find_crash_lines(tmp_path, lines, allowed_exits={"n1/server.log": {134}}) == [1]


@pytest.mark.parametrize("line", DETECTED)
def test_nothing_exempts_the_report_of_a_sanitizer(tmp_path, line):
    excuses = {"damaged": frozenset({"n1"}), "allowed_exits": {"n1/server.log": {1}}}
    assert find_crash_lines(tmp_path, [line, note_exit(1)], **excuses) == [1]


def test_a_very_long_line_counts_as_one_line(tmp_path):
    (tmp_path / "n1.log").write_bytes(b"x" * 300_000 + b"\nSegmentation fault\n")
    verdict = search_logs(tmp_path)
    assert verdict.counts["lines"] == 2
    assert verdict.anomalies[0].certificate["line"] == 2


def test_without_logs_the_verdict_is_unknown(tmp_path):
    for verdict in (search_logs(None), search_logs(tmp_path / "missing"), search_logs(tmp_path, pattern="(")):
        assert verdict.answer == "unknown"
        assert verdict.reason


@pytest.mark.parametrize("later_lines", [0, 200])
def test_a_panic_includes_its_message_from_the_next_line(tmp_path, later_lines):
    (tmp_path / "n1").mkdir()
    panic = "thread 'main' panicked at src/log.rs:7:5:\nthe log has a gap\n"
    (tmp_path / "n1" / "server.log").write_text("started\n" * 100 + panic + "started\n" * later_lines)
    [anomaly] = search_logs(tmp_path).anomalies
    assert anomaly.certificate["line"] == 101
    assert "the log has a gap" in anomaly.sentence
