"""Seeded session violations are found, explained and verified."""

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import (
    Causal,
    CausalConvergent,
    Definition,
    MonotonicReads,
    MonotonicWrites,
    Pram,
    ReadYourWrites,
    Sequential,
    Sessions,
    WritesFollowReads,
)
from splitbrain.verdicts.verdict import flatten_verdicts
from tests.support.oracle.verification import verify
from tests.support.synthetic_histories import Script

RYW = ReadYourWrites()
MR = MonotonicReads()
MW = MonotonicWrites()
WFR = WritesFollowReads()
ANY_TIME = Sessions(definition=Definition("convergent"))


def check(checker, script):
    history = script.history()
    verdict = checker.check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


def script_with_writes(*values, versions=(), **header):
    """Start a script with writes by other sessions."""
    script = Script(**header)
    for number, value in enumerate(values):
        version = versions[number] if versions else None
        script.write(90 + number, value, version)
    return script


def list_anomalies(verdict):
    """Return the anomalies of a verdict and of all its parts."""
    return [anomaly for part in flatten_verdicts([verdict]) for anomaly in part.anomalies]


def read_in_opposite_orders(script):
    """Let p1 read 5 and then 7, and p2 read 7 and then 5. Returns the four reads."""
    return (script.read(1, 5), script.read(1, 7), script.read(2, 7), script.read(2, 5))


def only_anomaly(checker, script):
    verdict = check(checker, script)
    assert verdict.answer == "invalid"
    (anomaly,) = list_anomalies(verdict)
    return anomaly


# ── one order of writes for all guarantees ───────────────────────────────────────────────────────────────────────────


def test_a_client_that_reads_two_writes_backwards_violates_monotonic_reads():
    script = Script()
    writes = [script.write(0, value) for value in (1, 2)]
    reads = [script.read(1, value) for value in (2, 1)]
    anomaly = only_anomaly(Sessions(), script)
    assert anomaly.guarantee == "monotonic-reads"
    assert anomaly.ops == (*writes, *reads)
    assert anomaly.decisive_op == reads[1]
    assert anomaly.sentence == ("p1 read 2, then the older 1. The write of 1 completed before the write of 2 began.")


def test_every_verdict_names_its_definition():
    script = Script()
    script.write(0, 1)
    script.read(0, 1)
    broken = Script()
    broken.write(0, 1)
    broken.read(0, None)
    # The phrases lack their first letter, so that they match in upper and lower case.
    for definition, phrase in (
        (Definition(), "ne order of writes that respects real time"),
        (Definition("convergent"), "ne order of writes, regardless of real time"),
        (Definition("weak", per_key=True), "n order of writes for each session, each key independently"),
    ):
        for example in (script, broken):
            assert phrase in check(Sessions(definition=definition), example).definition


def test_a_history_without_real_time_is_held_to_a_weaker_definition():
    script = Script(order="session")
    for value in (1, 2):
        script.write(0, value)
    script.read(1, 3)  # a write that comes later in the file may be read
    for value in (2, 1):
        script.read(2, value)
    script.write(3, 3)
    verdict = check(Sessions(("read-your-writes", "monotonic-reads")), script)
    assert verdict.answer == "valid"
    assert "regardless of real time" in verdict.definition
    assert check(Sessions(), script).answer == "invalid"  # monotonic writes order 1 before 2


def test_guarantees_that_only_fail_together_are_named_together():
    script = Script()
    first = script.write(1, 1, key="a")
    script.write(1, 2, key="b")
    reads = [script.read(2, 2, key="b"), script.read(2, None, key="a")]
    for checker in (RYW, MR, MW, WFR):
        assert check(checker, script).answer == "valid"
    verdict = check(Sessions(), script)
    assert "1 violation of monotonic-reads together with monotonic-writes in 2 reads" in verdict.summary
    assert {part.checker: part.answer for part in verdict.parts} == {
        "read-your-writes": "valid",
        "writes-follow-reads": "valid",
        "monotonic-reads": "invalid",
        "monotonic-writes": "invalid",
        "monotonic-reads+monotonic-writes": "invalid",
    }
    summaries = {part.checker: part.summary for part in verdict.parts}
    assert summaries["monotonic-reads"].startswith("Violated in combination with monotonic-writes;")
    anomaly = only_anomaly(Sessions(), script)
    assert anomaly.ops == (first, *reads)
    assert anomaly.sentence == (
        "p2 read null, as if nothing had been written, although p2 had read 2 at b,"
        " and before writing that, p1 had written 1 at a."
    )


def test_sessions_that_merely_disagree_satisfy_a_weaker_definition():
    script = Script()
    script.event(8, "invoke", "write", 5)
    script.write(9, 7)
    script.event(8, "ok", "write", 5)
    reads = read_in_opposite_orders(script)
    anomaly = only_anomaly(MR, script)
    assert anomaly.ops == reads
    assert anomaly.sentence == "These writes have no valid order: p1 read 5, then read 7; p2 read 7, then read 5."
    assert check(MonotonicReads(definition=Definition("weak")), script).answer == "valid"


# ── by versions ──────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_session_that_misses_its_write_is_shown_by_two_operations():
    script = Script()
    script.write(1, 9, (1, 8))
    write = script.write(3, 17, (1, 12))
    read = script.read(3, 9, (1, 8), node="n4")
    anomaly = only_anomaly(RYW, script)
    assert anomaly.ops == (write, read)
    assert anomaly.decisive_op == read
    assert anomaly.key == "k"
    assert anomaly.sentence == "p3 wrote 17 (version 1.12), then read the older 9 (version 1.8) from n4."
    assert check(MR, script).answer == "valid"


def test_versions_order_writes_that_overlap():
    script = Script()
    script.event(8, "invoke", "write", 5)
    script.write(9, 7, (1, 2))
    script.event(8, "ok", "write", 5, version=(1, 1))
    first = script.read(1, 7, (1, 2), node="n1")
    second = script.read(1, 5, (1, 1), node="n4")
    anomaly = only_anomaly(Sessions(), script)
    assert anomaly.guarantee == "monotonic-reads"
    assert anomaly.ops == (first, second)
    assert anomaly.sentence == "p1 read 7 (version 1.2) from n1, then the older 5 (version 1.1) from n4."


def test_versions_against_real_time_violate_the_write_order():
    script = Script()
    ops = (script.write(1, 1, (1, 9)), script.write(2, 2, (1, 4)))
    anomaly = only_anomaly(RYW, script)
    assert anomaly.guarantee == "write-order"
    assert anomaly.ops == ops
    assert check(ANY_TIME, script).answer == "valid"


def test_a_session_whose_second_write_is_older_violates_monotonic_writes():
    script = Script()
    script.write(1, 1, (1, 9))
    script.write(1, 2, (1, 4))
    anomaly = only_anomaly(ANY_TIME, script)
    assert anomaly.guarantee == "monotonic-writes"
    assert "1 has a newer version than 2; p1 wrote 1 before 2" in anomaly.sentence


@pytest.mark.parametrize("wrong_version", [(1, 12), None, (1, 5)], ids=["of another write", "missing", "of no write"])
def test_inconsistent_versions_are_ignored(wrong_version):
    script = script_with_writes(9, versions=[(1, 12)])
    script.event(1, "invoke", "write", 17)
    script.read(2, 9, wrong_version)
    version = (1, 12) if wrong_version == (1, 12) else (1, 13)
    script.event(1, "ok", "write", 17, version=version)
    script.read(2, 17, (1, 2))
    assert check(Sessions(), script).answer == "valid"


def test_versions_of_each_key_alone_are_not_compared_with_those_of_another():
    script = Script()
    script.write(1, 1, (1, 9), key="a")
    script.write(1, 2, (1, 1), key="b")
    assert check(Sessions(), script).answer == "valid"


def test_a_version_identifies_which_of_two_equal_writes_was_read():
    for read, answer in (((1, 3), "valid"), ((1, 1), "invalid")):
        script = script_with_writes(5, 7, 5, versions=[(1, 1), (1, 2), (1, 3)])
        script.read(3, 7, (1, 2))
        script.read(3, 5, read)
        assert check(MR, script).answer == answer


# ── by values ────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_the_initial_value_after_a_write_is_shown_by_two_operations():
    script = Script()
    write = script.write(3, 17)
    read = script.read(3, None, node="n4")
    anomaly = only_anomaly(RYW, script)
    assert anomaly.ops == (write, read)
    assert anomaly.sentence == "p3 wrote 17, then read null from n4, as if nothing had been written."


def test_repeated_values_without_versions_are_decided():
    script = Script()
    script.write(1, 5)
    script.read(1, 5)
    script.write(1, 5)
    assert check(Sessions(), script).answer == "valid"
    script.read(1, 5)
    verdict = check(Sessions(), script)
    assert verdict.answer == "valid"
    assert verdict.certificate["attribution"]["sources"] == [4]
    script.read(2, 99)
    assert check(Sessions(), script).answer == "invalid"


def test_a_read_of_the_initial_value_is_valid_even_if_that_value_is_written_later():
    script = Script(initial=0)
    script.read(1, 0)
    script.write(2, 0)
    assert check(MR, script).answer == "valid"


def test_values_are_compared_as_json_values():
    script = Script()
    for value in (1, 1.0, True):
        script.write(1, value)
    script.read(1, 1.0)
    assert check(RYW, script).answer == "invalid"
    script.events = script.events[:-2]  # remove the read
    script.read(1, True)
    assert check(RYW, script).answer == "valid"


@pytest.mark.parametrize("checker", [RYW, MR, MW, WFR, Pram(), CausalConvergent(), Causal(), Sessions()])
def test_every_checker_finds_garbage_aborted_and_future_reads(checker):
    script = Script()
    garbage = script.read(1, 99)
    script.write(2, 8, end="fail")
    aborted = script.read(1, 8)
    future = script.read(1, 7)
    script.write(2, 7)
    anomalies = list_anomalies(check(checker, script))
    assert {anomaly.name: anomaly.decisive_op for anomaly in anomalies} == {
        "garbage-read": garbage,
        "aborted-read": aborted,
        "future-read": future,
    }


@pytest.mark.parametrize("checker", [RYW, MR, MW, WFR, Pram(), CausalConvergent(), Causal(), Sessions(), Sequential()])
@pytest.mark.parametrize("failed_write", [False, True])
def test_a_single_read_of_an_unwritten_value_is_a_violation(checker, failed_write):
    script = Script()
    if failed_write:
        script.write(0, 3, end="fail")
    read = script.read(1, 3)
    assert only_anomaly(checker, script).decisive_op == read


# ── which writes are visible ─────────────────────────────────────────────────────────────────────────────────────────


def test_a_session_need_not_see_the_write_of_another():
    script = Script()
    script.write(1, 17)
    script.read(2, None)
    assert check(Sessions(), script).answer == "valid"


@pytest.mark.parametrize("end", ["info", "fail"])
def test_a_session_need_not_see_its_unacknowledged_write(end):
    script = Script()
    script.write(1, 17, end=end)
    script.read(1, None)
    assert check(Sessions(), script).answer == "valid"


def test_a_read_need_not_see_a_concurrent_write_of_its_session():
    script = Script()
    script.event(1, "invoke", "write", 5, session="s")
    script.event(2, "invoke", "read", session="s")
    script.event(1, "ok", "write", 5, session="s")
    script.event(2, "ok", "read", None, session="s")
    assert check(Sessions(), script).answer == "valid"


def test_a_session_may_span_processes_and_is_named():
    script = Script()
    script.write(1, 17, session="blue")
    script.read(2, None, session="blue")
    assert only_anomaly(RYW, script).sentence.startswith("p2's session blue wrote 17")


def test_a_compare_and_set_writes_and_a_failed_one_reads_where_the_header_says_so():
    script = script_with_writes(9, fail_cas="returned")
    cas = script.cas(1, 9, 17)
    failed = script.cas(1, 3, 4, end="fail", current=[9])
    anomaly = only_anomaly(RYW, script)
    assert anomaly.decisive_op == failed
    assert set(anomaly.ops) >= {cas, failed}
    without_returned_state = Script(fail_cas="mismatch")
    without_returned_state.events = script.events
    assert check(RYW, without_returned_state).answer == "valid"


# ── levels ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_reply_seen_before_its_cause_violates_causality_but_not_pram():
    script = Script()
    script.write(1, "question", key="a")
    script.read(2, "question", key="a")
    script.write(2, "answer", key="b")
    script.read(3, "answer", key="b")
    script.read(3, None, key="a")
    assert check(Pram(), script).answer == "valid"
    assert check(Causal(), script).answer == check(CausalConvergent(), script).answer == "invalid"


def test_causality_and_pram_let_sessions_disagree_on_the_order_of_writes():
    script = script_with_writes(5, 7)
    read_in_opposite_orders(script)
    assert check(Causal(), script).answer == check(Pram(), script).answer == "valid"
    assert check(CausalConvergent(), script).answer == "invalid"


def test_a_read_of_a_causally_overwritten_value_is_explained():
    script = Script()
    script.write(1, 1)
    script.read(2, 1)
    script.write(2, 2)
    script.read(3, 2)
    script.read(3, 1)
    sentence = only_anomaly(Causal(), script).sentence
    assert sentence == "p3 read 2, then the older 1. Before writing 2, p2 had read 1."


# ── bounds ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_history_without_registers_is_undecided():
    script = Script()
    script.event(1, "invoke", "txn", [])
    assert check(RYW, script).reason == "no read succeeded, and no write took effect."


def test_a_hundred_anomalies_are_listed_and_all_are_counted():
    script = Script()
    script.write(1, 5)
    for _ in range(150):
        script.read(1, None)
    verdict = check(RYW, script)
    assert len(verdict.anomalies) == 100
    assert verdict.counts["anomalies"] == 150


def test_a_timeout_leaves_the_rest_undecided(monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.sessions.exact.CLOCK_ENTRIES_PER_BLOCK", 1)
    script = Script()
    script.event(8, "invoke", "write", 5)
    script.write(9, 7)
    script.event(8, "ok", "write", 5)
    read_in_opposite_orders(script)
    spent = Budget(1.0, now_ns=lambda: 2_000_000_000, started_ns=0)
    verdict = Sessions().check(script.history(), spent)
    assert verdict.answer == "unknown"
    assert "the time ran out" in verdict.reason
