"""Seeded anomalies of counters, queues, locks, lists and sets are found, explained and verified.

A script is a list of sequential operations; one that overlaps others is split into ("begin", ...) and ("end",
...). The twin of a script differs from it in one response, and is valid.
"""

from typing import NamedTuple

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.counter import LinearizableCounter
from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.checkers.datatypes.grow_only import AppendOnly, SetFull
from splitbrain.checkers.datatypes.total_queue import ExactlyOnce
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle.verification import verify


def history_of(counterexample, initial=None):
    """Build a history from (process, f, argument, response). The response is a value, "info", or ("fail", error)."""
    events = []

    def emit(process, event_type, f, value, error=None):
        events.append(Op(index=len(events), process=process, type=event_type, f=f, key="k", value=value, error=error))

    def complete(process, f, argument, answer):
        if answer == "info":
            emit(process, "info", f, argument, "timeout")
        elif isinstance(answer, tuple):
            emit(process, "fail", f, argument, answer[1])
        else:
            emit(process, "ok", f, answer)

    for entry in counterexample:
        match entry:
            case ("begin", process, f, argument):
                emit(process, "invoke", f, argument)
            case ("end", process, f, argument, answer):
                complete(process, f, argument, answer)
            case _:
                process, f, argument, answer = entry
                emit(process, "invoke", f, argument)
                complete(process, f, argument, answer)
    return History(Header(splitbrain=1, model="", initial=initial), events)


def check(checker, history):
    verdict = checker.check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


def increment(process, answer, by=1):
    return (process, "increment", by, answer)


def read(process, answer):
    return (process, "read", None, answer)


def echoing(process, f, argument, answer):
    """Return an operation that returns its own argument, unless another response is given."""
    if answer is None:
        answer = argument
    return (process, f, argument, answer)


def enqueue(process, element, answer=None):
    return echoing(process, "enqueue", element, answer)


def dequeue(process, answer):
    return (process, "dequeue", None, answer)


def acquire(process, answer):
    return (process, "acquire", str(process), answer)


def release(process, token, answer=None):
    return echoing(process, "release", token, answer)


def append(process, element, answer=None):
    return echoing(process, "append", element, answer)


def add(process, element, answer=None):
    return echoing(process, "add", element, answer)


EMPTY = ("fail", "empty")
HELD = ("fail", "held")
NOT_HOLDER = ("fail", "not-holder")
NO_LEADER = ("fail", "no-leader")


class PlantedObjectAnomaly(NamedTuple):
    checker: object
    counterexample: list[tuple]
    wrong_entry: int
    correction: tuple  # replaces the wrong entry in the valid twin
    anomaly: str
    witness_size: int
    phrase: str  # a part of the explanation


PLANTED = {
    "two increments to one": PlantedObjectAnomaly(
        checker=LinearizableCounter(),
        counterexample=[increment(0, 1), increment(1, 1)],
        wrong_entry=1,
        correction=increment(1, 2),
        anomaly="lost-increment",
        witness_size=2,
        phrase="both got 1",
    ),
    "counter read stale": PlantedObjectAnomaly(
        checker=LinearizableCounter(),
        counterexample=[increment(0, 1), increment(1, 2), read(0, 1)],
        wrong_entry=2,
        correction=read(0, 2),
        anomaly="stale-read",
        witness_size=2,
        phrase="went back",
    ),
    "counter never seen": PlantedObjectAnomaly(
        checker=LinearizableCounter(),
        counterexample=[increment(0, 1), read(1, None)],
        wrong_entry=1,
        correction=read(1, 1),
        anomaly="stale-read",
        witness_size=2,
        phrase="read 0",
    ),
    "counted twice": PlantedObjectAnomaly(
        checker=LinearizableCounter(),
        counterexample=[increment(0, "info"), increment(1, 3)],
        wrong_entry=1,
        correction=increment(1, 2),
        anomaly="counted-twice",
        witness_size=1,
        phrase="sent it twice",
    ),
    "counted before it began": PlantedObjectAnomaly(
        checker=LinearizableCounter(),
        counterexample=[increment(0, 2), increment(1, "info")],
        wrong_entry=0,
        correction=increment(0, 1),
        anomaly="counted-twice",
        witness_size=1,
        phrase="got 2",
    ),
    "element lost": PlantedObjectAnomaly(
        checker=ExactlyOnce(),
        counterexample=[enqueue(0, 5), dequeue(1, EMPTY)],
        wrong_entry=1,
        correction=dequeue(1, 5),
        anomaly="lost-element",
        witness_size=2,
        phrase="no client ever received it",
    ),
    "one of two lost": PlantedObjectAnomaly(
        checker=ExactlyOnce(),
        counterexample=[enqueue(0, 5), enqueue(0, 6), dequeue(1, "info"), dequeue(2, EMPTY)],
        wrong_entry=1,
        correction=enqueue(0, 6, NO_LEADER),
        anomaly="lost-element",
        witness_size=3,
        phrase="1 indeterminate dequeue cannot",
    ),
    "element twice": PlantedObjectAnomaly(
        checker=ExactlyOnce(),
        counterexample=[enqueue(0, 5), dequeue(1, 5), dequeue(2, 5)],
        wrong_entry=2,
        correction=dequeue(2, EMPTY),
        anomaly="duplicate-element",
        witness_size=3,
        phrase="once at most. Either the system applied it twice, or a client's automatic retry",
    ),
    "element invented": PlantedObjectAnomaly(
        checker=ExactlyOnce(),
        counterexample=[dequeue(1, 5)],
        wrong_entry=0,
        correction=dequeue(1, EMPTY),
        anomaly="invented-element",
        witness_size=1,
        phrase="never enqueued",
    ),
    "failed element": PlantedObjectAnomaly(
        checker=ExactlyOnce(),
        counterexample=[enqueue(0, 5, NO_LEADER), dequeue(1, 5)],
        wrong_entry=0,
        correction=enqueue(0, 5),
        anomaly="invented-element",
        witness_size=1,
        phrase="never enqueued",
    ),
    "token again": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 3), release(0, 3), acquire(1, 3), release(1, 4, "info")],
        wrong_entry=2,
        correction=acquire(1, 4),
        anomaly="token-repeated",
        witness_size=2,
        phrase="issued token 3 twice",
    ),
    "token went back": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 9), release(0, 9), acquire(1, 4)],
        wrong_entry=2,
        correction=acquire(1, 10),
        anomaly="token-went-back",
        witness_size=2,
        phrase="tokens must increase",
    ),
    "released before acquired": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[release(1, 3), acquire(0, 3)],
        wrong_entry=0,
        correction=release(1, 3, NOT_HOLDER),
        anomaly="token-went-back",
        witness_size=2,
        phrase="not greater",
    ),
    "never released": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 3), acquire(1, 4)],
        wrong_entry=1,
        correction=acquire(1, HELD),
        anomaly="two-holders",
        witness_size=2,
        phrase="never released",
    ),
    "released too late": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 3), acquire(1, 4), release(0, 3)],
        wrong_entry=1,
        correction=acquire(1, HELD),
        anomaly="two-holders",
        witness_size=2,
        phrase="before token 3 was released",
    ),
    "released twice": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 3), release(0, 3), acquire(1, 4), release(0, 3)],
        wrong_entry=3,
        correction=release(0, 3, NOT_HOLDER),
        anomaly="released-twice",
        witness_size=2,
        phrase="no longer the holder's",
    ),
    "released by a stranger": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 3), release(1, 2)],
        wrong_entry=1,
        correction=release(1, 2, NOT_HOLDER),
        anomaly="released-by-stranger",
        witness_size=1,
        phrase="never issued",
    ),
    "free but refused": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, HELD)],
        wrong_entry=0,
        correction=acquire(0, 1),
        anomaly="refused-a-free-lock",
        witness_size=1,
        phrase="no client can have held",
    ),
    "free between two": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 1), release(0, 1), acquire(1, HELD), acquire(2, 2)],
        wrong_entry=2,
        correction=acquire(1, NO_LEADER),
        anomaly="refused-a-free-lock",
        witness_size=3,
        phrase="no client can have held",
    ),
    "holder refused": PlantedObjectAnomaly(
        checker=FencedLock(),
        counterexample=[acquire(0, 1), release(0, 1, NOT_HOLDER)],
        wrong_entry=1,
        correction=release(0, 1),
        anomaly="refused-its-holder",
        witness_size=2,
        phrase="although it held",
    ),
    "append lost": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[append(0, 1), read(1, [])],
        wrong_entry=1,
        correction=read(1, [1]),
        anomaly="lost-element",
        witness_size=2,
        phrase="did not find it",
    ),
    "append read stale": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[append(0, 1), read(1, None), read(1, [1])],
        wrong_entry=1,
        correction=read(1, [1]),
        anomaly="stale-read",
        witness_size=2,
        phrase="later read shows it",
    ),
    "append twice": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[append(0, 1), read(1, [1, 1])],
        wrong_entry=1,
        correction=read(1, [1]),
        anomaly="duplicate-element",
        witness_size=2,
        phrase="or a client's automatic retry",
    ),
    "append a third time": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[append(0, 1), append(0, 1), read(1, [1, 1, 1])],
        wrong_entry=2,
        correction=read(1, [1, 1]),
        anomaly="duplicate-element",
        witness_size=2,
        phrase="3 times in list k, where it can be twice at most",
    ),
    "appends of one element swapped": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[append(0, 1), append(0, 2), append(0, 1), read(1, [1, 1, 2])],
        wrong_entry=3,
        correction=read(1, [1, 2, 1]),
        anomaly="non-linearizable",
        witness_size=1,
        phrase="no linearization explains",
    ),
    "an increment by two missing": PlantedObjectAnomaly(
        checker=LinearizableCounter(),
        counterexample=[increment(0, 2, by=2), increment(0, 4, by=3)],
        wrong_entry=1,
        correction=increment(0, 5, by=3),
        anomaly="lost-increment",
        witness_size=1,
        phrase="at least 5",
    ),
    "two increments at the same number": PlantedObjectAnomaly(
        checker=LinearizableCounter(),
        counterexample=[("begin", 0, "increment", 2), increment(1, 3, by=3), ("end", 0, "increment", 2, 2)],
        wrong_entry=2,
        correction=("end", 0, "increment", 2, 5),
        anomaly="non-linearizable",
        witness_size=2,
        phrase="cannot be linearized",
    ),
    "append invented": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[read(1, [7])],
        wrong_entry=0,
        correction=read(1, []),
        anomaly="garbage-read",
        witness_size=1,
        phrase="never inserted",
    ),
    "append aborted": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[append(0, 7, NO_LEADER), read(1, [7])],
        wrong_entry=0,
        correction=append(0, 7, "info"),
        anomaly="aborted-read",
        witness_size=2,
        phrase="had failed",
    ),
    "append foreseen": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[read(1, [7]), append(0, 7), read(1, [7])],
        wrong_entry=0,
        correction=read(1, []),
        anomaly="read-from-the-future",
        witness_size=2,
        phrase="before",
    ),
    "lists disagree": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[("begin", 0, "append", 1), ("begin", 1, "append", 2), read(2, [1]), read(3, [2])],
        wrong_entry=3,
        correction=read(3, [1]),
        anomaly="incomparable-reads",
        witness_size=2,
        phrase="conflicting versions",
    ),
    "appends swapped": PlantedObjectAnomaly(
        checker=AppendOnly(),
        counterexample=[append(0, 1), append(1, 2), read(2, [2, 1])],
        wrong_entry=2,
        correction=read(2, [1, 2]),
        anomaly="reordered",
        witness_size=3,
        phrase="without the first before it",
    ),
    "add lost": PlantedObjectAnomaly(
        checker=SetFull(),
        counterexample=[add(0, 1), read(1, [])],
        wrong_entry=1,
        correction=read(1, [1]),
        anomaly="lost-element",
        witness_size=2,
        phrase="did not find it",
    ),
    "an add in vain": PlantedObjectAnomaly(
        checker=SetFull(),
        counterexample=[add(0, 1, False), read(1, [1])],
        wrong_entry=0,
        correction=add(0, 1, True),
        anomaly="wrong-answer",
        witness_size=1,
        phrase="every earlier add",
    ),
    "new twice": PlantedObjectAnomaly(
        checker=SetFull(),
        counterexample=[add(0, 1, True), add(1, 1, True), read(2, [1])],
        wrong_entry=1,
        correction=add(1, 1, False),
        anomaly="wrong-answer",
        witness_size=2,
        phrase="Two adds of 1",
    ),
    "new too late": PlantedObjectAnomaly(
        checker=SetFull(),
        counterexample=[add(0, 1), add(1, 1, True), read(2, [1])],
        wrong_entry=1,
        correction=add(1, 1),
        anomaly="wrong-answer",
        witness_size=2,
        phrase="p0 had added it before",
    ),
    "adds swapped": PlantedObjectAnomaly(
        checker=SetFull(),
        counterexample=[
            ("begin", 2, "read", None),
            add(0, 1),
            add(1, 2),
            ("end", 2, "read", None, [2]),
            read(3, [1, 2]),
        ],
        wrong_entry=3,
        correction=("end", 2, "read", None, [1]),
        anomaly="reordered",
        witness_size=3,
        phrase="without the first in it",
    ),
}


def build_histories(name):
    """Return the history with the seeded anomaly, and its valid twin."""
    case = PLANTED[name]
    corrected = list(case.counterexample)
    corrected[case.wrong_entry] = case.correction
    return history_of(case.counterexample), history_of(corrected)


@pytest.mark.parametrize("name", PLANTED)
def test_a_seeded_bug_gets_a_small_witness_and_an_explanation(name):
    case = PLANTED[name]
    verdict = check(case.checker, history_of(case.counterexample))
    assert verdict.answer == "invalid"
    by_name = {anomaly.name: anomaly for anomaly in verdict.anomalies}
    anomaly = by_name[case.anomaly]
    assert case.phrase in anomaly.sentence
    assert len(anomaly.ops) == case.witness_size
    assert anomaly.decisive_op in anomaly.ops
    assert verdict.counts["anomalies"] == len(verdict.anomalies)


@pytest.mark.parametrize("name", PLANTED)
def test_the_twin_of_a_seeded_bug_is_valid(name):
    _, twin = build_histories(name)
    assert check(PLANTED[name].checker, twin).answer == "valid"


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_rejects_the_anomaly_on_the_twin(name):
    case = PLANTED[name]
    history, twin = build_histories(name)
    anomalies = check(case.checker, history).anomalies
    anomaly = next(anomaly for anomaly in anomalies if anomaly.name == case.anomaly)
    assert verify(twin, Verdict(case.checker.info.name, "invalid", anomalies=(anomaly,))) != []


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_rejects_a_valid_verdict_for_a_seeded_bug(name):
    history, twin = build_histories(name)
    assert verify(history, check(PLANTED[name].checker, twin)) != []


@pytest.mark.parametrize("checker", [LinearizableCounter(), ExactlyOnce(), FencedLock(), AppendOnly(), SetFull()])
def test_the_verifier_rejects_empty_and_malformed_certificates(checker):
    history = history_of([increment(0, 1), enqueue(0, 1), acquire(0, 1), append(0, 1), add(0, 1)])
    assert verify(history, Verdict(checker.info.name, "invalid")) != []
    for rule in ("counter-order", "queue-lost", "lock-order", "grown-missing"):
        malformed = Anomaly(
            name="x",
            guarantee="y",
            sentence="z",
            key="k",
            ops=(0,),
            decisive_op=0,
            before="",
            rule=rule,
            certificate={"ops": [77], "pairs": [[77, 78]], "edges": [[1]]},
        )
        assert verify(history, Verdict(checker.info.name, "invalid", anomalies=(malformed,))) != []
    unreadable = {"keys": [{"key": "other"}], "order": [99]}
    assert verify(history, Verdict(checker.info.name, "valid", certificate=unreadable)) != []
    assert verify(history, Verdict(checker.info.name, "valid")) != []


@pytest.mark.parametrize("name", ["counted twice", "append lost", "free between two"])
def test_the_verifier_rejects_an_order_against_real_time(name):
    _, twin = build_histories(name)
    verdict = check(PLANTED[name].checker, twin)
    certificate = msgspec.json.decode(msgspec.json.encode(verdict.certificate))
    order = certificate["keys"][0]["order"]
    order.reverse()
    assert len(order) > 1 or name == "counted twice"
    assert verify(twin, msgspec.structs.replace(verdict, certificate=certificate)) != []


# ── undecidable histories ────────────────────────────────────────────────────────────────────────────────────────────

UNDECIDED = {
    "an increment by a string": (LinearizableCounter(), [increment(0, 2, by="two")], "not an integer"),
    "a string as a number": (LinearizableCounter(), [increment(0, "one")], "not an integer"),
    "a queue that nobody found empty": (ExactlyOnce(), [enqueue(0, 5)], "not seen empty"),
    "a string as a token": (FencedLock(), [acquire(0, "mine")], "not an integer"),
    "a token from an indeterminate acquire": (
        FencedLock(),
        [acquire(0, "info"), release(1, 3)],
        "may have received token 3",
    ),
    "an element that nobody read": (AppendOnly(), [append(0, 1), read(1, [1]), append(1, 2)], "was not read after"),
    "a number instead of a list": (AppendOnly(), [read(0, 7)], "not a list"),
}


@pytest.mark.parametrize("name", UNDECIDED)
def test_an_undecidable_history_is_unknown_with_a_reason(name):
    checker, counterexample, reason = UNDECIDED[name]
    verdict = check(checker, history_of(counterexample))
    assert verdict.answer == "unknown"
    assert reason in verdict.reason


@pytest.mark.parametrize("checker", [AppendOnly(), SetFull()])
def test_lists_and_sets_may_start_with_elements(checker):
    assert check(checker, history_of([read(0, [1])], initial=[1])).answer == "valid"
    assert check(checker, history_of([read(0, [])], initial=[1])).answer == "invalid"


def test_an_initial_element_is_not_unexpected():
    assert check(SetFull(), history_of([add(0, 1, False), read(0, [1])], initial=[1])).answer == "valid"
    assert check(SetFull(), history_of([add(0, 1, True), read(0, [1])], initial=[1])).answer == "invalid"


@pytest.mark.parametrize(
    ("checker", "counterexample"),
    [
        (LinearizableCounter(), [increment(0, 1)]),
        (ExactlyOnce(), [enqueue(0, 1), dequeue(0, 1)]),
        (FencedLock(), [acquire(0, 1)]),
        (AppendOnly(), [append(0, 1)]),
        (SetFull(), [add(0, 1)]),
    ],
)
def test_the_verdict_is_unknown_after_a_timeout(checker, counterexample):
    ticks = iter(range(0, 100_000_000_000, 10_000_000_000))  # 10 s pass between two readings of the clock
    verdict = checker.check(history_of(counterexample), Budget(1, now_ns=lambda: next(ticks)))
    assert verdict.answer == "unknown"
    assert ("time ran out" if isinstance(checker, ExactlyOnce) else "time limit of 1 s was reached") in verdict.reason


def test_a_counter_may_start_anywhere():
    assert check(LinearizableCounter(), history_of([increment(0, 8), read(1, 8)], initial=7)).answer == "valid"
    assert check(LinearizableCounter(), history_of([read(1, 6)], initial=7)).answer == "invalid"


@pytest.mark.parametrize("checker", [LinearizableCounter(), Linearizability("counter")])
def test_the_verdict_on_sums_of_fractions_is_unknown(checker):
    for counterexample, initial in (
        ([add(0, 0.1), add(0, 0.2)], 0),
        ([add(0, 0.1), increment(0, 0.3, by=0.2)], 0),
        ([add(0, 0.1), increment(0, 1.1)], 0),
        ([add(0, 1)], 0.1),
    ):
        verdict = check(checker, history_of([*counterexample, read(1, 0.3)], initial))
        assert verdict.answer == "unknown"
        assert any(word in verdict.reason for word in ("fractions", "integer")), verdict.reason


def test_a_counter_with_fractions_does_not_hide_a_violation_on_another_key():
    stale_read = history_of([increment(0, None), read(1, 0)]).events
    fraction = history_of([add(0, 0.1)]).events
    on_other_key = [msgspec.structs.replace(op, key="x", index=op.index + len(stale_read)) for op in fraction]
    verdict = check(Linearizability("counter"), History(Header(), [*stale_read, *on_other_key]))
    assert [anomaly.key for anomaly in verdict.anomalies] == ["k"]


def test_increments_by_other_amounts_are_held_to_their_bounds():
    counterexample = [increment(0, 5, by=5), increment(1, "info", by=-2), read(2, 6)]
    [anomaly] = check(LinearizableCounter(), history_of(counterexample)).anomalies
    assert "at least 3 and at most 5" in anomaly.sentence
