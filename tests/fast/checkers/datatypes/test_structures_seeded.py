"""Seeded violations of queues, sets, locks and counters are found, explained and verified.

A script is a list of (process, f, argument, response), and each operation ends before the next begins. An
operation that overlaps others is split into ("begin", ...) and ("end", ...).
"""

from random import Random

import msgspec
import pytest

from splitbrain.checkers.core.calls import iterate_calls
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.wording import APPLIED_TWICE
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.models import Decision
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.comparisons.structures import FAST_RULES
from tests.support.oracle.verification import verify


def history_of(counterexample, initial=None):
    """The response is a value, "info", or ("fail", error)."""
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
    return History(Header(initial=initial), events)


def check(model, counterexample, initial=None):
    history = history_of(counterexample, initial)
    verdict = Linearizability(model).check(history, Budget(10))
    assert verify(history, verdict, Linearizability(model)) == []
    assert verdict.counts["keys_searched"] == 0
    return verdict


def echoing(process, f, argument, answer):
    """Return an operation that returns its own argument, unless another response is given."""
    if answer is None:
        answer = argument
    return (process, f, argument, answer)


def enqueue(process, value, answer=None):
    return echoing(process, "enqueue", value, answer)


def dequeue(process, answer):
    return (process, "dequeue", None, answer)


# name: (model, script, anomaly, size of the witness, explanation)
VIOLATIONS = {
    "overtaken": (
        "queue",
        [enqueue(0, 1), enqueue(0, 2), dequeue(1, 2), dequeue(1, 1)],
        "fifo-inversion",
        4,
        "1 was in the queue before p0 began to enqueue 2, but p1 took 2 before any client began to take 1.",
    ),
    "left behind": (
        "queue",
        [enqueue(0, 1), enqueue(0, 2), dequeue(1, 2)],
        "fifo-inversion",
        3,
        "1 was in the queue before p0 began to enqueue 2, but p1 took 2, and 1 was never dequeued.",
    ),
    "more left behind than indeterminate dequeues": (
        "queue",
        [enqueue(0, 1), enqueue(0, 2), enqueue(0, 3), dequeue(1, "info"), dequeue(2, 3)],
        "fifo-inversion",
        5,
        "2 was in the queue before p0 began to enqueue 3, but p2 took 3, and 2 was never dequeued. Too many "
        "elements were overtaken for 1 indeterminate dequeue to have taken them.",
    ),
    "never empty": (
        "queue",
        [
            enqueue(0, 1),
            ("begin", 9, "dequeue", None),
            enqueue(0, 2),
            dequeue(1, 1),
            ("end", 9, "dequeue", None, None),
            dequeue(1, 2),
        ],
        "false-empty",
        5,
        "p9 found the queue empty, although it held 1, then 2 throughout.",
    ),
    "refused as empty": (
        "queue",
        [enqueue(0, 1), dequeue(1, ("fail", "empty")), dequeue(1, 1)],
        "false-empty",
        3,
        "p1 found the queue empty, although it held 1 throughout.",
    ),
    "from nowhere": (
        "queue",
        [dequeue(0, 7)],
        "invented-element",
        1,
        "p0 took 7 out of the queue, a value that was never inserted.",
    ),
    "though it failed": (
        "queue",
        [enqueue(0, 7, ("fail", "full")), dequeue(1, 7)],
        "aborted-element",
        2,
        "p1 took 7 out of the queue, although p0 had failed to insert it.",
    ),
    "taken twice": (
        "queue",
        [enqueue(0, 1), dequeue(1, 1), dequeue(2, 1)],
        "duplicate-element",
        3,
        f"p1 and p2 both took 1 out of the queue, into which it was put once. {APPLIED_TWICE}",
    ),
    "too early": (
        "queue",
        [dequeue(1, 1), enqueue(0, 1)],
        "element-from-the-future",
        2,
        "p1 took 1 out of the queue before p0 began to insert it.",
    ),
    "element lost": (
        "set",
        [(0, "add", 1, 1), (1, "contains", 1, False)],
        "lost-element",
        2,
        "p1 did not find 1 in the set after its add was acknowledged, although it was never removed.",
    ),
    "element back": (
        "set",
        [(0, "add", 1, 1), (0, "remove", 1, 1), (1, "contains", 1, True)],
        "phantom-element",
        3,
        "p1 found 1 in the set after it had been removed.",
    ),
    "two holders": (
        "mutex",
        [(0, "acquire", None, None), (1, "acquire", None, None), (0, "release", None, None)],
        "two-holders",
        2,
        "p0 and p1 both acquired the lock, and it cannot have been released in between.",
    ),
    "released unheld": (
        "mutex",
        [(0, "release", None, None)],
        "released-unheld",
        1,
        "From the start the lock was released once, but can have been acquired 0 times at most.",
    ),
    "refused a free lock": (
        "mutex",
        [(0, "acquire", None, None), (0, "release", None, None), (1, "acquire", None, ("fail", "held"))],
        "refused-a-free-lock",
        3,
        "p1 could not acquire the lock because it was held, but no client can have held it.",
    ),
    "an add lost": (
        "counter",
        [(0, "add", 1, 1), (1, "read", None, 0)],
        "stale-read",
        2,
        "p1 read 0 from the counter, but after an add of 1 since the start it was at least 1.",
    ),
    "counted twice": (
        "counter",
        [(0, "add", 2, 2), (1, "read", None, 4)],
        "counted-twice",
        2,
        f"p1 read 4 from the counter, but since the start there can have been at most one add of 2. {APPLIED_TWICE}",
    ),
    "in between": (
        "counter",
        [(0, "add", 2, 2), (1, "read", None, 1)],
        "impossible-number",
        1,
        "p1 read 1 from the counter, which starts at 0 and only ever changes by 2.",
    ),
    "out of bounds": (
        "counter",
        [(0, "add", 2, 2), (1, "add", 3, "info"), (2, "read", None, 6)],
        "out-of-bounds",
        1,
        f"p2 read 6 from counter k, which was at least 2 and at most 5 by then. {APPLIED_TWICE}",
    ),
}


@pytest.mark.parametrize(
    ("model", "counterexample", "name", "witness_size", "sentence"), VIOLATIONS.values(), ids=VIOLATIONS
)
def test_a_violation_gets_a_small_witness_and_an_explanation(model, counterexample, name, witness_size, sentence):
    verdict = check(model, counterexample)
    assert verdict.answer == "invalid"
    [anomaly] = verdict.anomalies
    assert anomaly.name == name
    assert anomaly.sentence == sentence
    assert len(anomaly.ops) == witness_size


VALID = {
    "order unknown": (
        "queue",
        [("begin", 0, "enqueue", 1), enqueue(1, 2), ("end", 0, "enqueue", 1, 1), dequeue(2, 2), dequeue(2, 1)],
    ),
    "an indeterminate dequeue took it": ("queue", [enqueue(0, 1), enqueue(0, 2), dequeue(1, "info"), dequeue(2, 2)]),
    "an indeterminate enqueue came late": (
        "queue",
        [enqueue(0, 1, "info"), enqueue(1, 2), dequeue(2, 2), dequeue(2, 1)],
    ),
    "empty in between": (
        "queue",
        [enqueue(0, 1), ("begin", 9, "dequeue", None), dequeue(1, 1), ("end", 9, "dequeue", None, None)],
    ),
    "an indeterminate add": ("set", [(0, "add", 1, "info"), (1, "contains", 1, False), (1, "contains", 1, True)]),
    "an indeterminate remove": ("set", [(0, "add", 1, 1), (0, "remove", 1, "info"), (1, "contains", 1, False)]),
    "added again": ("set", [(0, "add", 1, 1), (1, "add", 1, False), (1, "remove", 2, False)]),
    "released by another": (
        "mutex",
        [(0, "acquire", None, None), (1, "release", None, None), (2, "acquire", None, None)],
    ),
    "an indeterminate acquire": ("mutex", [(0, "acquire", None, "info"), (1, "acquire", None, ("fail", "held"))]),
    "counted early": (
        "counter",
        [("begin", 0, "add", 1), (1, "read", None, 1), ("end", 0, "add", 1, 1), (1, "read", None, 1)],
    ),
}


@pytest.mark.parametrize(("model", "counterexample"), VALID.values(), ids=VALID)
def test_a_linearizable_history_is_valid(model, counterexample):
    assert check(model, counterexample).answer == "valid"


NEEDS_SEARCH = {
    "a value twice": ("queue", [enqueue(0, 1), enqueue(0, 1), dequeue(1, 1)]),
    "a value called null": ("queue", [(0, "enqueue", None, None)]),
    "an indeterminate and an empty dequeue": ("queue", [enqueue(0, 1), dequeue(1, "info"), dequeue(2, None)]),
    "another operation": ("queue", [(0, "peek", None, 1)]),
    "an element added twice": ("set", [(0, "add", 1, 1), (0, "add", 1, 1)]),
    "amounts that differ": ("counter", [(0, "add", 1, 1), (0, "add", 2, 2), (0, "read", None, 3)]),
}


@pytest.mark.parametrize(("model", "counterexample"), NEEDS_SEARCH.values(), ids=NEEDS_SEARCH)
def test_a_fast_rule_reports_why_a_search_is_needed(model, counterexample):
    decision = FAST_RULES[model](list(iterate_calls(history_of(counterexample))), None)
    assert decision.inapplicable
    assert not decision.anomalies


@pytest.mark.parametrize("model", FAST_RULES)
def test_an_empty_history_has_an_empty_linearization(model):
    assert FAST_RULES[model]([], None) in (Decision(), Decision(order=[]))


def test_a_lock_that_is_initially_held_must_be_released_first():
    assert check("mutex", [(0, "release", None, None)], initial=True).answer == "valid"
    assert check("mutex", [(0, "acquire", None, None)], initial=True).answer == "invalid"


def test_the_verifier_rejects_an_incomplete_or_wrong_order():
    history = history_of([enqueue(0, 1), dequeue(1, 1)])
    verdict = Linearizability("queue").check(history, Budget(10))
    for order in ([0], [2, 0], [0, 0, 2], [0, 2, 4], [0, 1]):
        forged = msgspec.structs.replace(
            verdict, certificate={"model": "queue", "keys": [{"key": "k", "order": order}]}
        )
        assert verify(history, forged), order


def make_long_counterexample(random, length):
    """Eight clients use a correct object. Each operation takes effect at its response."""
    put, take = "enqueue", "dequeue"
    elements = []
    running = {}
    counterexample = []
    number = 0
    while len(counterexample) < length:
        process = random.randrange(8)
        if process not in running:
            number += 1
            running[process] = (put, number) if random.random() < 0.55 else (take, None)
            counterexample.append(("begin", process, *running[process]))
            continue
        f, argument = running.pop(process)
        if f == put:
            elements.append(argument)
            answer = argument
        elif not elements:
            answer = None
        else:
            answer = elements.pop(0)
        counterexample.append(("end", process, f, argument, answer))
    return counterexample


def test_long_queues_are_checked_and_confirmed():
    model = "queue"
    random = Random(5)
    counterexample = make_long_counterexample(random, 6_000)
    assert check(model, counterexample).answer == "valid"

    # Swap the responses of two removals that are far apart.
    removals = []
    for position, entry in enumerate(counterexample):
        match entry:
            case ("end", _, "dequeue", _, answer) if answer is not None:
                removals.append(position)
    first = removals[len(removals) // 2]
    second = removals[len(removals) // 2 + 300]
    *first_call, first_answer = counterexample[first]
    *second_call, second_answer = counterexample[second]
    counterexample[first] = (*first_call, second_answer)
    counterexample[second] = (*second_call, first_answer)

    verdict = check(model, counterexample)
    assert verdict.answer == "invalid"
    assert len(verdict.anomalies[0].ops) <= 6
