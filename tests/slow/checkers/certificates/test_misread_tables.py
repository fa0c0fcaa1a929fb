"""If a misread table changes a checker's result, its verifier notices.

Checkers read a history from columns, verifiers read its events. So one cell of the columns is changed: a value, a
status, a time, a process or a key.
"""

from collections import Counter
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

import msgspec
import numpy as np
import pytest

from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.sessions import Causal, CausalConvergent, Pram, ReadYourWrites, Sequential, Sessions
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.history.operations import INFO, NEVER, OK
from splitbrain.randomness.streams import Random as Stream
from tests.support.oracle import random_structures, random_transactions
from tests.support.oracle.random_invariants import KINDS
from tests.support.oracle.random_objects import CASES, Maker
from tests.support.oracle.registers import random_events, random_shape
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify
from tests.support.torture import some_and_many

pytestmark = pytest.mark.extended


@dataclass(frozen=True)
class MisreadCase:
    """A checker, and a function that returns the events of a random history for a seed."""

    checker: Any
    events: Any
    header: Header = field(default_factory=lambda: Header(splitbrain=1))


def register_events(seed):
    random = Stream(seed)
    events = random_events(random, random_shape(random, True, "drop"), None)
    return [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]


def object_events(make, length):
    def events(seed):
        maker = Maker(seed)
        maker.key = 0
        maker.part(make(), length)
        return maker.events

    return events


def structure_events(fake):
    return lambda seed: random_structures.made(seed, fake())


def session_events(seed):
    versions = ("none", "global", "key")[seed % 3]
    return Replicas(seed).history(8, 2, versions)


def transaction_events(seed):
    events, _ = random_transactions.made(seed)
    return events


def fake_queue():
    return random_structures.FakePool("enqueue", "dequeue", newest=False, puts=0.6)


def fake_stack():
    return random_structures.FakePool("push", "pop", newest=True, puts=0.6)


SESSIONS = (Sessions(), ReadYourWrites(), Pram(), Causal(), CausalConvergent(), Sequential())


def build_cases():
    cases = {
        "register": MisreadCase(Linearizability("cas-register"), register_events),
        "set": MisreadCase(Linearizability("set"), structure_events(random_structures.FakeMembers)),
        "mutex": MisreadCase(Linearizability("mutex"), structure_events(random_structures.FakeMutex)),
        "queue": MisreadCase(Linearizability("queue"), structure_events(fake_queue)),
        "stack": MisreadCase(Linearizability("stack"), structure_events(fake_stack)),
    }
    for name, (checker, make, _, length, _) in CASES.items():
        cases[name] = MisreadCase(checker, object_events(make, length))
    for checker in SESSIONS:
        cases[checker.info.name] = MisreadCase(checker, session_events, Header(splitbrain=1, model="register"))
    for name, kind in KINDS.items():
        cases[name] = MisreadCase(kind.checker, structure_events(kind.fake))
    for level in ("read-committed", "causal", "snapshot-isolation", "strict-serializable"):
        cases[level] = MisreadCase(Transactions(level), transaction_events, Header(splitbrain=1, model="transactions"))
    return cases


CHECKED = build_cases()


def misread(rows, cell, random):
    """Return the columns with one cell changed."""
    row = random.randrange(len(rows))
    source_row = random.randrange(len(rows))

    def column_with(name, value):
        column = np.array(getattr(rows, name))
        column[row] = value
        return column

    if cell == "value":
        name = random.choice(("argument", "result"))
        return replace(rows, **{name: column_with(name, getattr(rows, name)[source_row])})
    if cell == "status":
        if rows.status[row] == OK:
            return replace(rows, status=column_with("status", INFO), response=column_with("response", NEVER))
        response = max(int(rows.completion[row]), int(rows.invoke[row]) + 1)
        return replace(rows, status=column_with("status", OK), response=column_with("response", response))
    if cell == "time":
        return replace(rows, response=column_with("response", rows.invoke[row] + 1))
    if cell == "process":
        return replace(
            rows,
            process=column_with("process", rows.process[source_row]),
            session=column_with("session", rows.session[source_row]),
        )
    return replace(rows, key=column_with("key", rows.key[source_row]))


@some_and_many(150)
@pytest.mark.parametrize("name", CHECKED)
def test_a_verdict_on_a_misread_table_is_refuted(name, seeds):
    case = CHECKED[name]
    outcomes = Counter()
    for seed in seeds:
        history = History(case.header, case.events(seed))
        if not len(history.operations):
            continue
        right = run_checker(history, case.checker, Budget(60))
        for cell in ("value", "status", "time", "process", "key"):
            other = History(case.header, history.events)
            # `operations` is a cached property, so this is what checkers read.
            other.__dict__["operations"] = misread(history.operations, cell, Random(seed))
            wrong = run_checker(other, case.checker, Budget(60))
            if {right.answer, wrong.answer} == {"valid", "invalid"}:
                refuted = bool(verify(history, wrong, case.checker))
                outcomes[cell] += 1
                assert refuted, (seed, cell, wrong)
    seeds.note(outcomes.total())
    assert outcomes, "no verdict changed"
