"""Checkers of objects never crash on garbage, and their verdicts on it are confirmed."""

from random import Random

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.counter import CounterBounds, LinearizableCounter
from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.checkers.datatypes.final_set import FinalSet
from splitbrain.checkers.datatypes.grow_only import AppendOnly, SetFull
from splitbrain.checkers.datatypes.total_queue import ExactlyOnce
from splitbrain.checkers.datatypes.unique_ids import UniqueIds
from splitbrain.checkers.eventual.checker import Eventual
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.models import model
from splitbrain.checkers.transactions.bank import Bank
from splitbrain.checkers.transactions.comments import Comments
from splitbrain.checkers.transactions.long_fork import LongFork
from splitbrain.harness.health.availability import Availability
from splitbrain.harness.health.log_pattern import LogPattern
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.comparisons.structures import FAST_RULES
from tests.support.oracle.verification import verify

VALUES = (None, 1, 2, "a", [1], [1, 1], {"a": 1}, {"a": None}, True, False, -1, 1.5, "", [None], [[1]])
VALUES += ([["r", 1, None], ["w", 2, 1]], [["r", "x", 1]])
ERRORS = (None, "held", "empty", "not-holder")
FUNCTIONS = [
    "enqueue",
    "dequeue",
    "push",
    "pop",
    "add",
    "remove",
    "contains",
    "read",
    "append",
    "acquire",
    "release",
    "increment",
    "generate",
    "write",
    "txn",
]
CHECKERS = [
    Eventual(),
    FinalSet(),
    UniqueIds(),
    CounterBounds(),
    Bank(),
    LongFork(),
    Comments(),
    Availability(),
    LogPattern(),
    ExactlyOnce(),
    SetFull(),
    AppendOnly(),
    FencedLock(),
    LinearizableCounter(),
]


def make_garbage(random, functions=None):
    functions = functions or random.sample(FUNCTIONS, random.choice((1, 2, 2, 3)))
    running = {}
    events = []
    for index in range(random.randint(1, 16)):
        process = random.randrange(3)
        if process in running:
            kind = random.choice(("ok", "ok", "ok", "fail", "info"))
            f = running.pop(process)
            error = None if kind == "ok" else random.choice(ERRORS)
        else:
            kind = "invoke"
            error = None
            f = random.choice(functions)
            running[process] = f
        events.append(Op(index=index, process=process, type=kind, f=f, value=random.choice(VALUES), error=error))
    return History(Header(initial=random.choice((None, None, 0, True, [], {}, "x"))), events)


@pytest.mark.parametrize("checker", CHECKERS, ids=lambda checker: checker.info.name)
def test_garbage_is_checked_without_a_crash(checker):
    random = Random(11)
    for _ in range(800):
        history = make_garbage(random)
        assert verify(history, checker.check(history, Budget(60)), checker) == [], history.events


@pytest.mark.parametrize("name", FAST_RULES)
def test_garbage_is_checked_by_a_fast_rule_without_a_crash(name):
    random = Random(11)
    checker = Linearizability(name, may_search=False)
    for _ in range(800):
        history = make_garbage(random, model(name).fs)
        assert verify(history, checker.check(history, Budget(60)), checker) == [], history.events
