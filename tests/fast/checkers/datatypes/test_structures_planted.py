"""Planted violations of queues, stacks, sets, locks and counters are found, explained and verified.

A story is a list of (process, f, argument, answer), each over before the next; ("begin", ...) and ("end", ...) are the
two halves of one that overlaps others.
"""

from random import Random

import msgspec
import pytest

from splitbrain.checkers.datatypes.checker import FastPathChecker
from splitbrain.checkers.datatypes.fast_paths import FAST_PATHS
from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.wording import APPLIED_TWICE
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from tests.support.oracle.rechecked import verify


def history_of(story, initial=None):
    """The answer is a value, "info", or ("fail", error)."""
    events = []

    def emit(process, type_, f, value, error=None):
        events.append(Op(len(events), None, process, type_, f, "k", value, error=error))

    for part in story:
        half = part[0] if part[0] in ("begin", "end") else ""
        process, f, argument, *answer = part[1:] if half else part
        if half != "end":
            emit(process, "invoke", f, argument)
        if half != "begin":
            [answer] = answer
            if answer == "info":
                emit(process, "info", f, argument, "timeout")
            elif isinstance(answer, tuple):
                emit(process, "fail", f, argument, answer[1])
            else:
                emit(process, "ok", f, answer)
    return History(Header(initial=initial), events)


def judge(model, story, initial=None):
    history = history_of(story, initial)
    verdict = FastPathChecker(model).check(history, Budget(10))
    assert verify(history, verdict, FastPathChecker(model)) == []
    return verdict


def enq(process, value, answer=None):
    return (process, "enqueue", value, value if answer is None else answer)


def deq(process, answer):
    return (process, "dequeue", None, answer)


def push(process, value, answer=None):
    return (process, "push", value, value if answer is None else answer)


def pop(process, answer):
    return (process, "pop", None, answer)


VIOLATIONS = {
    "overtaken": (
        "queue",
        [enq(0, 1), enq(0, 2), deq(1, 2), deq(1, 1)],
        "fifo-inversion",
        4,
        "1 was in the queue before p0 began to put in 2, but p1 took 2 before any client began to take 1.",
    ),
    "left behind": (
        "queue",
        [enq(0, 1), enq(0, 2), deq(1, 2)],
        "fifo-inversion",
        3,
        "1 was in the queue before p0 began to put in 2, but p1 took 2, and 1 never came out.",
    ),
    "more left behind than dequeues in doubt": (
        "queue",
        [enq(0, 1), enq(0, 2), enq(0, 3), deq(1, "info"), deq(2, 3)],
        "fifo-inversion",
        5,
        "2 was in the queue before p0 began to put in 3, but p2 took 3, and 2 never came out. Too many "
        "elements were overtaken for 1 indeterminate dequeue to have taken them.",
    ),
    "never empty": (
        "queue",
        [enq(0, 1), ("begin", 9, "dequeue", None), enq(0, 2), deq(1, 1), ("end", 9, "dequeue", None, None), deq(1, 2)],
        "false-empty",
        5,
        "p9 found the queue empty, although it held 1, then 2 all the time.",
    ),
    "refused as empty": (
        "queue",
        [enq(0, 1), deq(1, ("fail", "empty")), deq(1, 1)],
        "false-empty",
        3,
        "p1 found the queue empty, although it held 1 all the time.",
    ),
    "from nowhere": (
        "queue",
        [deq(0, 7)],
        "invented-element",
        1,
        "p0 took 7 out of the queue, a value that was never put in.",
    ),
    "though it failed": (
        "queue",
        [enq(0, 7, ("fail", "full")), deq(1, 7)],
        "aborted-element",
        2,
        "p1 took 7 out of the queue, although p0 had failed to put it in.",
    ),
    "taken twice": (
        "queue",
        [enq(0, 1), deq(1, 1), deq(2, 1)],
        "duplicate-element",
        3,
        f"p1 and p2 both took 1 out of the queue, into which it was put once. {APPLIED_TWICE}",
    ),
    "too early": (
        "queue",
        [deq(1, 1), enq(0, 1)],
        "element-from-the-future",
        2,
        "p1 took 1 out of the queue before p0 began to put it in.",
    ),
    "from under another": (
        "stack",
        [push(0, 1), push(0, 2), pop(1, 1), pop(1, 2)],
        "lifo-violation",
        4,
        "p1 took 1 out of the stack while 2 lay on it.",
    ),
    "three in a tangle": (
        "stack",
        [
            ("begin", 0, "push", 1),
            push(1, 2),
            ("end", 0, "push", 1, 1),
            push(1, 3),
            ("begin", 0, "pop", None),
            pop(1, 2),
            ("end", 0, "pop", None, 1),
            pop(1, 3),
        ],
        "lifo-violation",
        4,
        "p1 took 2 out of the stack while 3 lay on it.",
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
        "p1 was refused the lock because it was held, but no client can have held it.",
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


@pytest.mark.parametrize(("model", "story", "name", "ops", "sentence"), VIOLATIONS.values(), ids=VIOLATIONS)
def test_a_violation_gets_a_small_witness_and_an_explanation(model, story, name, ops, sentence):
    verdict = judge(model, story)
    assert verdict.answer == "invalid"
    [anomaly] = verdict.anomalies
    assert (anomaly.name, anomaly.sentence, len(anomaly.ops)) == (name, sentence, ops)
    assert anomaly.other_cause == (APPLIED_TWICE if sentence.endswith(APPLIED_TWICE) else "")


VALID = {
    "order unknown": (
        "queue",
        [("begin", 0, "enqueue", 1), enq(1, 2), ("end", 0, "enqueue", 1, 1), deq(2, 2), deq(2, 1)],
    ),
    "a dequeue in doubt took it": ("queue", [enq(0, 1), enq(0, 2), deq(1, "info"), deq(2, 2)]),
    "an enqueue in doubt came late": ("queue", [enq(0, 1, "info"), enq(1, 2), deq(2, 2), deq(2, 1)]),
    "empty in between": (
        "queue",
        [enq(0, 1), ("begin", 9, "dequeue", None), deq(1, 1), ("end", 9, "dequeue", None, None)],
    ),
    "in and out at once": (
        "stack",
        [
            push(0, 1),
            ("begin", 1, "push", 2),
            ("begin", 2, "pop", None),
            pop(0, 1),
            ("end", 2, "pop", None, 2),
            ("end", 1, "push", 2, 2),
        ],
    ),
    "in doubt": ("set", [(0, "add", 1, "info"), (1, "contains", 1, False), (1, "contains", 1, True)]),
    "removed in doubt": ("set", [(0, "add", 1, 1), (0, "remove", 1, "info"), (1, "contains", 1, False)]),
    "added again": ("set", [(0, "add", 1, 1), (1, "add", 1, False), (1, "remove", 2, False)]),
    "released by another": (
        "mutex",
        [(0, "acquire", None, None), (1, "release", None, None), (2, "acquire", None, None)],
    ),
    "held in doubt": ("mutex", [(0, "acquire", None, "info"), (1, "acquire", None, ("fail", "held"))]),
    "counted early": (
        "counter",
        [("begin", 0, "add", 1), (1, "read", None, 1), ("end", 0, "add", 1, 1), (1, "read", None, 1)],
    ),
}


@pytest.mark.parametrize(("model", "story"), VALID.values(), ids=VALID)
def test_a_linearizable_history_is_valid(model, story):
    assert judge(model, story).answer == "valid"


NEEDS_SEARCH = {
    "a value twice": ("queue", [enq(0, 1), enq(0, 1), deq(1, 1)]),
    "a value called null": ("stack", [(0, "push", None, None)]),
    "doubt and nothing": ("queue", [enq(0, 1), deq(1, "info"), deq(2, None)]),
    "another operation": ("queue", [(0, "peek", None, 1)]),
    "an element added twice": ("set", [(0, "add", 1, 1), (0, "add", 1, 1)]),
    "amounts that differ": ("counter", [(0, "add", 1, 1), (0, "add", 2, 2), (0, "read", None, 3)]),
}


@pytest.mark.parametrize(("model", "story"), NEEDS_SEARCH.values(), ids=NEEDS_SEARCH)
def test_the_fast_path_answers_unknown_if_a_search_is_needed(model, story):
    verdict = judge(model, story)
    assert (verdict.answer, bool(verdict.reason)) == ("unknown", True)


@pytest.mark.parametrize("model", FAST_PATHS)
def test_an_empty_history_has_an_empty_order(model):
    assert FAST_PATHS[model]([], None) == []


def test_a_lock_that_is_held_at_first_must_be_released_first():
    assert judge("mutex", [(0, "release", None, None)], True).answer == "valid"
    assert judge("mutex", [(0, "acquire", None, None)], True).answer == "invalid"


def test_the_verifier_refuses_an_incomplete_or_wrong_order():
    history = history_of([enq(0, 1), deq(1, 1)])
    verdict = FastPathChecker("queue").check(history, Budget(10))
    for order in ([0], [2, 0], [0, 0, 2], [0, 2, 4], [0, 1]):
        forged = msgspec.structs.replace(
            verdict, certificate={"model": "queue", "keys": [{"key": "k", "order": order}]}
        )
        assert verify(history, forged), order


def long_story(model, random, length):
    """Eight clients use a correct object. Each operation takes effect at its response."""
    put, take = ("enqueue", "dequeue") if model == "queue" else ("push", "pop")
    inside = []
    running = {}
    story = []
    number = 0
    while len(story) < length:
        process = random.randrange(8)
        if process not in running:
            number += 1
            running[process] = (put, number) if random.random() < 0.55 else (take, None)
            story.append(("begin", process, *running[process]))
            continue
        f, argument = running.pop(process)
        if f == put:
            inside.append(argument)
            answer = argument
        else:
            answer = inside.pop(0 if model == "queue" else -1) if inside else None
        story.append(("end", process, f, argument, answer))
    return story


@pytest.mark.parametrize("model", ["queue", "stack"])
def test_long_histories_are_judged_and_confirmed(model):
    random = Random(5)
    story = long_story(model, random, 6_000)
    assert judge(model, story).answer == "valid"
    taken = [place for place, part in enumerate(story) if part[0] == "end" and part[3] is None and part[4] is not None]
    one = taken[len(taken) // 2]
    other = taken[len(taken) // 2 + 300]
    story[one], story[other] = (*story[one][:4], story[other][4]), (*story[other][:4], story[one][4])
    verdict = judge(model, story)
    assert verdict.answer == "invalid"
    assert len(verdict.anomalies[0].ops) <= 6
