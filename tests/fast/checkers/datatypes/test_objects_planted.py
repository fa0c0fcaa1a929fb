"""Planted mistakes of counters, queues, locks, lists and sets are found, explained and verified.

A story is a list of sequential operations; one that overlaps others is split into ("begin", ...) and ("end", ...).
The twin of a story differs from it in one answer, and is valid.
"""

import msgspec
import pytest

from splitbrain.checkers.datatypes import AppendOnly, FencedLock, LinearizableCounter, SetFull, TotalQueue
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.verdict import Anomaly, Verdict
from tests.support.oracle.rechecked import verify

INDETERMINATE = "info"


def history_of(story, initial=None):
    """(process, f, argument, answer[, version]); the answer is a value, "info", or ("fail", error)."""
    events = []

    def emit(process, type_, f, value, error=None, version=None):
        events.append(Op(len(events), None, process, type_, f, "k", value, error=error, version=version))

    for part in story:
        if part[0] != "end":
            process, f, argument = part[1:4] if part[0] == "begin" else part[:3]
            emit(process, "invoke", f, argument)
        if part[0] != "begin":
            process, f, argument, answer, *version = part[1:] if part[0] == "end" else part
            if answer == INDETERMINATE:
                emit(process, "info", f, argument, "timeout")
            elif isinstance(answer, tuple):
                emit(process, "fail", f, argument, answer[1])
            else:
                emit(process, "ok", f, answer, None, *version)
    return History(Header(1, "", initial), events)


def judge(checker, history):
    verdict = checker.check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


def inc(process, answer, by=1):
    return (process, "increment", by, answer)


def read(process, answer):
    return (process, "read", None, answer)


def enq(process, element, answer=None):
    return (process, "enqueue", element, element if answer is None else answer)


def deq(process, answer):
    return (process, "dequeue", None, answer)


def acq(process, answer):
    return (process, "acquire", str(process), answer)


def rel(process, token, answer=None):
    return (process, "release", token, token if answer is None else answer)


def app(process, element, answer=None):
    return (process, "append", element, element if answer is None else answer)


def add(process, element, answer=None):
    return (process, "add", element, element if answer is None else answer)


EMPTY, HELD, NOT_HOLDER, NO_LEADER = (("fail", word) for word in ("empty", "held", "not-holder", "no-leader"))

# name: checker, story, index and replacement that make the twin, anomaly, size of the witness, expected text
PLANTED = {
    "two increments to one": (
        LinearizableCounter(),
        [inc(0, 1), inc(1, 1)],
        1,
        inc(1, 2),
        "lost-increment",
        2,
        "both got 1",
    ),
    "counter read stale": (
        LinearizableCounter(),
        [inc(0, 1), inc(1, 2), read(0, 1)],
        2,
        read(0, 2),
        "stale-read",
        2,
        "went back",
    ),
    "counter never seen": (LinearizableCounter(), [inc(0, 1), read(1, None)], 1, read(1, 1), "stale-read", 2, "read 0"),
    "counted twice": (
        LinearizableCounter(),
        [inc(0, "info"), inc(1, 3)],
        1,
        inc(1, 2),
        "counted-twice",
        1,
        "sent it twice",
    ),
    "counted before it began": (
        LinearizableCounter(),
        [inc(0, 2), inc(1, "info")],
        0,
        inc(0, 1),
        "counted-twice",
        1,
        "got 2",
    ),
    "element lost": (
        TotalQueue(),
        [enq(0, 5), deq(1, EMPTY)],
        1,
        deq(1, 5),
        "lost-element",
        2,
        "no client ever received it",
    ),
    "one of two lost": (
        TotalQueue(),
        [enq(0, 5), enq(0, 6), deq(1, "info"), deq(2, EMPTY)],
        1,
        enq(0, 6, NO_LEADER),
        "lost-element",
        3,
        "1 indeterminate dequeue cannot",
    ),
    "element twice": (
        TotalQueue(),
        [enq(0, 5), deq(1, 5), deq(2, 5)],
        2,
        deq(2, EMPTY),
        "duplicate-element",
        3,
        "once at most. Either the system applied it twice, or a client",
    ),
    "element invented": (TotalQueue(), [deq(1, 5)], 0, deq(1, EMPTY), "invented-element", 1, "never put in"),
    "failed element": (
        TotalQueue(),
        [enq(0, 5, NO_LEADER), deq(1, 5)],
        0,
        enq(0, 5),
        "invented-element",
        1,
        "never put in",
    ),
    "token again": (
        FencedLock(),
        [acq(0, 3), rel(0, 3), acq(1, 3), rel(1, 4, "info")],
        2,
        acq(1, 4),
        "token-repeated",
        2,
        "issued token 3 twice",
    ),
    "token went back": (
        FencedLock(),
        [acq(0, 9), rel(0, 9), acq(1, 4)],
        2,
        acq(1, 10),
        "token-went-back",
        2,
        "tokens must grow",
    ),
    "released before acquired": (
        FencedLock(),
        [rel(1, 3), acq(0, 3)],
        0,
        rel(1, 3, NOT_HOLDER),
        "token-went-back",
        2,
        "not greater",
    ),
    "never released": (FencedLock(), [acq(0, 3), acq(1, 4)], 1, acq(1, HELD), "two-holders", 2, "never released"),
    "released too late": (
        FencedLock(),
        [acq(0, 3), acq(1, 4), rel(0, 3)],
        1,
        acq(1, HELD),
        "two-holders",
        2,
        "before token 3 was released",
    ),
    "released twice": (
        FencedLock(),
        [acq(0, 3), rel(0, 3), acq(1, 4), rel(0, 3)],
        3,
        rel(0, 3, NOT_HOLDER),
        "released-twice",
        2,
        "no longer the holder's",
    ),
    "released by a stranger": (
        FencedLock(),
        [acq(0, 3), rel(1, 2)],
        1,
        rel(1, 2, NOT_HOLDER),
        "released-by-stranger",
        1,
        "never issued",
    ),
    "free but refused": (
        FencedLock(),
        [acq(0, HELD)],
        0,
        acq(0, 1),
        "refused-a-free-lock",
        1,
        "no client can have held",
    ),
    "free between two": (
        FencedLock(),
        [acq(0, 1), rel(0, 1), acq(1, HELD), acq(2, 2)],
        2,
        acq(1, NO_LEADER),
        "refused-a-free-lock",
        3,
        "no client can have held",
    ),
    "holder refused": (
        FencedLock(),
        [acq(0, 1), rel(0, 1, NOT_HOLDER)],
        1,
        rel(0, 1),
        "refused-its-holder",
        2,
        "although it held",
    ),
    "append lost": (AppendOnly(), [app(0, 1), read(1, [])], 1, read(1, [1]), "lost-element", 2, "did not find it"),
    "append read stale": (
        AppendOnly(),
        [app(0, 1), read(1, None), read(1, [1])],
        1,
        read(1, [1]),
        "stale-read",
        2,
        "later read shows it",
    ),
    "append twice": (
        AppendOnly(),
        [app(0, 1), read(1, [1, 1])],
        1,
        read(1, [1]),
        "duplicate-element",
        2,
        "or a client",
    ),
    "append a third time": (
        AppendOnly(),
        [app(0, 1), app(0, 1), read(1, [1, 1, 1])],
        2,
        read(1, [1, 1]),
        "duplicate-element",
        2,
        "3 times in list k, where it can be twice at most",
    ),
    "appends of one element swapped": (
        AppendOnly(),
        [app(0, 1), app(0, 2), app(0, 1), read(1, [1, 1, 2])],
        3,
        read(1, [1, 2, 1]),
        "non-linearizable",
        1,
        "nothing explains",
    ),
    "an increment by two missing": (
        LinearizableCounter(),
        [inc(0, 2, by=2), inc(0, 4, by=3)],
        1,
        inc(0, 5, by=3),
        "lost-increment",
        1,
        "at least 5",
    ),
    "two increments at the same number": (
        LinearizableCounter(),
        [("begin", 0, "increment", 2), inc(1, 3, by=3), ("end", 0, "increment", 2, 2)],
        2,
        ("end", 0, "increment", 2, 5),
        "non-linearizable",
        2,
        "which no order",
    ),
    "append invented": (AppendOnly(), [read(1, [7])], 0, read(1, []), "garbage-read", 1, "never put in"),
    "append aborted": (
        AppendOnly(),
        [app(0, 7, NO_LEADER), read(1, [7])],
        0,
        app(0, 7, "info"),
        "aborted-read",
        2,
        "had failed",
    ),
    "append foreseen": (
        AppendOnly(),
        [read(1, [7]), app(0, 7), read(1, [7])],
        0,
        read(1, []),
        "read-from-the-future",
        2,
        "before",
    ),
    "lists disagree": (
        AppendOnly(),
        [("begin", 0, "append", 1), ("begin", 1, "append", 2), read(2, [1]), read(3, [2]), INDETERMINATE],
        3,
        read(3, [1]),
        "incomparable-reads",
        2,
        "conflicting versions",
    ),
    "appends swapped": (
        AppendOnly(),
        [app(0, 1), app(1, 2), read(2, [2, 1])],
        2,
        read(2, [1, 2]),
        "reordered",
        3,
        "without the first before it",
    ),
    "add lost": (SetFull(), [add(0, 1), read(1, [])], 1, read(1, [1]), "lost-element", 2, "did not find it"),
    "an add in vain": (
        SetFull(),
        [add(0, 1, False), read(1, [1])],
        0,
        add(0, 1, True),
        "wrong-answer",
        1,
        "every earlier add",
    ),
    "new twice": (
        SetFull(),
        [add(0, 1, True), add(1, 1, True), read(2, [1])],
        1,
        add(1, 1, False),
        "wrong-answer",
        2,
        "Two adds of 1",
    ),
    "new too late": (
        SetFull(),
        [add(0, 1), add(1, 1, True), read(2, [1])],
        1,
        add(1, 1),
        "wrong-answer",
        2,
        "p0 had added it before",
    ),
    "adds swapped": (
        SetFull(),
        [("begin", 2, "read", None), add(0, 1), add(1, 2), ("end", 2, "read", None, [2]), read(3, [1, 2])],
        3,
        ("end", 2, "read", None, [1]),
        "reordered",
        3,
        "without the first in it",
    ),
}


def planted(name):
    checker, story, place, correction, *expected = PLANTED[name]
    story = [part for part in story if part != INDETERMINATE]
    twin = [*story[:place], correction, *story[place + 1 :]]
    return checker, history_of(story), history_of(twin), expected


@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_mistake_gets_a_small_witness_and_an_explanation(name):
    checker, history, _, (anomaly_name, operations, words) = planted(name)
    verdict = judge(checker, history)
    assert verdict.answer == "invalid"
    by_name = {anomaly.name: anomaly for anomaly in verdict.anomalies}
    anomaly = by_name[anomaly_name]
    assert words in anomaly.sentence
    assert len(anomaly.ops) == operations
    assert anomaly.culprit in anomaly.ops
    assert verdict.counts["anomalies"] == len(verdict.anomalies)


@pytest.mark.parametrize("name", PLANTED)
def test_the_twin_of_a_planted_mistake_is_valid(name):
    checker, _, twin, _ = planted(name)
    assert judge(checker, twin).answer == "valid"


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_refuses_the_anomaly_on_the_twin(name):
    checker, history, twin, (anomaly_name, *_) = planted(name)
    anomalies = judge(checker, history).anomalies
    anomaly = next(anomaly for anomaly in anomalies if anomaly.name == anomaly_name)
    assert verify(twin, Verdict(checker.info.name, "invalid", anomalies=(anomaly,))) != []


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_refuses_to_call_a_planted_mistake_valid(name):
    checker, history, twin, _ = planted(name)
    assert verify(history, judge(checker, twin)) != []


@pytest.mark.parametrize("checker", [LinearizableCounter(), TotalQueue(), FencedLock(), AppendOnly(), SetFull()])
def test_the_verifier_refuses_empty_and_malformed_certificates(checker):
    history = history_of([inc(0, 1), enq(0, 1), acq(0, 1), app(0, 1), add(0, 1)])
    assert verify(history, Verdict(checker.info.name, "invalid")) != []
    for rule in ("counter-order", "queue-lost", "lock-order", "grown-missing"):
        nothing = Anomaly("x", "y", "z", "k", (0,), 0, "", rule, {"ops": [77], "pairs": [[77, 78]], "edges": [[1]]})
        assert verify(history, Verdict(checker.info.name, "invalid", anomalies=(nothing,))) != []
    unreadable = {"keys": [{"key": "other"}], "order": [99]}
    assert verify(history, Verdict(checker.info.name, "valid", certificate=unreadable)) != []
    assert verify(history, Verdict(checker.info.name, "valid")) != []


@pytest.mark.parametrize("name", ["counted twice", "append lost", "free between two"])
def test_the_verifier_refuses_an_order_against_real_time(name):
    checker, _, twin, _ = planted(name)
    verdict = judge(checker, twin)
    certificate = msgspec.json.decode(msgspec.json.encode(verdict.certificate))
    order = certificate["keys"][0]["order"]
    order.reverse()
    assert len(order) > 1 or name == "counted twice"
    assert verify(twin, msgspec.structs.replace(verdict, certificate=certificate)) != []


# ── undecidable histories ────────────────────────────────────────────────────────────────────────────────────────────

UNDECIDED = {
    "an increment by a word": (LinearizableCounter(), [inc(0, 2, by="two")], "not a whole number"),
    "a word as a number": (LinearizableCounter(), [inc(0, "one")], "not a whole number"),
    "a queue that nobody found empty": (TotalQueue(), [enq(0, 5)], "not seen empty"),
    "a word as a token": (FencedLock(), [acq(0, "mine")], "not a whole number"),
    "a token from an acquire in doubt": (FencedLock(), [acq(0, "info"), rel(1, 3)], "may have got token 3"),
    "an element that nobody read": (AppendOnly(), [app(0, 1), read(1, [1]), app(1, 2)], "was not read after"),
    "a list that is none": (AppendOnly(), [read(0, 7)], "not a list"),
}


@pytest.mark.parametrize("name", UNDECIDED)
def test_an_undecidable_history_is_unknown_with_a_reason(name):
    checker, story, reason = UNDECIDED[name]
    verdict = judge(checker, history_of(story))
    assert verdict.answer == "unknown"
    assert reason in verdict.reason


@pytest.mark.parametrize("checker", [AppendOnly(), SetFull()])
def test_lists_and_sets_may_start_with_elements(checker):
    assert judge(checker, history_of([read(0, [1])], initial=[1])).answer == "valid"
    assert judge(checker, history_of([read(0, [])], initial=[1])).answer == "invalid"


def test_an_element_that_was_there_at_first_is_not_new():
    assert judge(SetFull(), history_of([add(0, 1, False), read(0, [1])], initial=[1])).answer == "valid"
    assert judge(SetFull(), history_of([add(0, 1, True), read(0, [1])], initial=[1])).answer == "invalid"


@pytest.mark.parametrize(
    ("checker", "story"),
    [
        (LinearizableCounter(), [inc(0, 1)]),
        (TotalQueue(), [enq(0, 1), deq(0, 1)]),
        (FencedLock(), [acq(0, 1)]),
        (AppendOnly(), [app(0, 1)]),
        (SetFull(), [add(0, 1)]),
    ],
)
def test_the_verdict_is_unknown_if_the_budget_is_spent(checker, story):
    ticks = iter(range(0, 100_000_000_000, 10_000_000_000))
    verdict = checker.check(history_of(story), Budget(1, now_ns=lambda: next(ticks)))
    assert verdict.answer == "unknown"
    assert "time ran out" in verdict.reason


def test_a_counter_may_start_anywhere():
    assert judge(LinearizableCounter(), history_of([inc(0, 8), read(1, 8)], initial=7)).answer == "valid"
    assert judge(LinearizableCounter(), history_of([read(1, 6)], initial=7)).answer == "invalid"


@pytest.mark.parametrize("checker", [LinearizableCounter(), Linearizability("counter")])
def test_sums_of_fractions_are_left_open(checker):
    for story, initial in (
        ([add(0, 0.1), add(0, 0.2)], 0),
        ([add(0, 0.1), inc(0, 0.3, by=0.2)], 0),
        ([add(0, 0.1), inc(0, 1.1)], 0),
        ([add(0, 1)], 0.1),
    ):
        verdict = judge(checker, history_of([*story, read(1, 0.3)], initial))
        assert verdict.answer == "unknown"
        assert any(word in verdict.reason for word in ("fractions", "whole number")), verdict.reason


def test_a_counter_with_fractions_does_not_hide_a_violation_on_another_key():
    whole = history_of([inc(0, None), read(1, 0)]).events
    parts = [msgspec.structs.replace(op, key="x", index=op.index + 4) for op in history_of([add(0, 0.1)]).events]
    verdict = judge(Linearizability("counter"), History(Header(), [*whole, *parts]))
    assert [anomaly.key for anomaly in verdict.anomalies] == ["k"]


def test_increments_by_other_amounts_are_held_to_their_bounds():
    story = [inc(0, 5, by=5), inc(1, "info", by=-2), read(2, 6)]
    [anomaly] = judge(LinearizableCounter(), history_of(story)).anomalies
    assert "at least 3 and at most 5" in anomaly.sentence
