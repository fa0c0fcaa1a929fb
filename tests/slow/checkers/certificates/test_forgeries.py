"""A verifier refutes every certificate whose claim brute force contradicts.

A random certificate is refuted for trivial reasons. So the forgeries here are almost right: each is the true
certificate of a history that differs in one completion, and has the opposite verdict.
"""

from __future__ import annotations

import copy
import itertools
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.eventual.checker import Eventual
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.sessions import Causal, CausalConvergent, Definition, Sequential, Sessions
from splitbrain.checkers.transactions import Transactions
from splitbrain.history import Header, History
from splitbrain.history.functions import is_read_only
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.responses import ResponseCheck
from splitbrain.randomness import streams
from splitbrain.verdicts.verdict import Verdict
from tests.support.comparisons import delivery, sessions
from tests.support.comparisons.registers import KINDS as REGISTERS
from tests.support.oracle import (
    broker,
    eventual,
    guarantees,
    random_invariants,
    random_objects,
    random_registers,
    random_structures,
    random_transactions,
    registers,
    repeated_values,
    session_models,
    store,
    transactions,
)
from tests.support.oracle.corrupt_certificates import places
from tests.support.oracle.lagging_store import WORKLOADS
from tests.support.oracle.linearizability import linearizable
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify

EDITS = 8
FILLER = Op(process=NEMESIS, type="info", f="note")


class Case(NamedTuple):
    """A small history, its checker, and the brute-force oracle, which takes events."""

    checker: Any
    header: Header
    events: list[Op]
    holds: Callable[[list[Op]], bool | None]


def make_register(seed: int) -> Case:
    model, fail_cas, initial = REGISTERS[seed % len(REGISTERS)]
    random = streams.Random(seed)
    events = registers.random_events(random, registers.random_shape(random, model != "register", fail_cas), initial)
    header = Header(1, model, initial, fail_cas)
    return Case(Linearizability(), header, events, lambda events: linearizable(events, initial, fail_cas))


def make_object(seed: int) -> Case:
    model, (checker, fake, holds, length, _) = Random(seed).choice(list(random_objects.CASES.items()))
    maker = random_objects.Maker(seed)
    return Case(checker, Header(1, model.split()[0]), maker.part(fake(), length - 1), holds)


def make_invariant(seed: int) -> Case:
    kind = Random(seed).choice(list(random_invariants.KINDS.values()))
    return Case(kind.checker, Header(), random_structures.made(seed, kind.fake()), kind.holds)


def make_eventual(seed: int) -> Case:
    is_counter = seed % 2 == 0
    header = Header(model="eventual-counter" if is_counter else "eventual-set")
    holds = partial(eventual.is_eventually_consistent, is_counter=is_counter)
    return Case(Eventual(), header, eventual.make_history(seed, is_counter=is_counter), holds)


def make_order(seed: int) -> Case:
    checker, holds = [
        (Sequential(), guarantees.sequential),
        (Causal(), partial(guarantees.causal, convergent=False)),
        (CausalConvergent(), partial(guarantees.causal, convergent=True)),
    ][seed % 3]
    return Case(checker, Header(1, "register"), Replicas(seed).history(most=8, keys=2, versions="none"), holds)


def make_session(seed: int) -> Case:
    random = Random(seed)
    history = sessions.record_small_history(random.choice(list(WORKLOADS)), random)
    asked, order = random.choice(guarantees.SUBSETS), random.choice(sessions.ORDERS)
    header = history.header
    holds = partial(session_models.holds, header.model, asked=asked, order=order, timed=not header.order)
    return Case(Sessions(asked, Definition(order)), header, history.events, holds)


def make_transactions(seed: int) -> Case:
    events, lists = random_transactions.made(seed)
    level = Random(seed).choice(list(transactions.CHECKS))
    header = Header(1, "transactions")
    return Case(Transactions(level), header, events, lambda events: transactions.holds(events, level, lists))


def make_repeated_values(seed: int) -> Case:
    level = Random(seed).choice(repeated_values.LEVELS)
    events = random_registers.made(seed, ranges=seed % 2 == 0)
    header = Header(1, "transactions")
    return Case(Transactions(level), header, events, lambda events: repeated_values.holds(events, level, None))


def make_log(seed: int) -> Case:
    system, checker = delivery.MODELS["kafka"]
    events = system(seed, seed % 2 / 20).events()
    return Case(checker, Header(model="kafka"), events, lambda events: broker.has_execution(events, ""))


def make_watch(seed: int) -> Case:
    system, checker = delivery.MODELS["watch"]
    events = system(seed, seed % 2 / 20, reads_old_revisions=seed % 3 == 0).events()
    return Case(checker, Header(model="watch"), events, store.has_execution)


MAKERS = [
    make_register,
    make_object,
    make_invariant,
    make_eventual,
    make_order,
    make_session,
    make_transactions,
    make_repeated_values,
    make_log,
    make_watch,
]


@pytest.mark.parametrize("make", MAKERS)
@pytest.mark.parametrize("seeds", [range(100), pytest.param(range(100, 500), marks=pytest.mark.extended)])
def test_a_certificate_is_refuted_on_a_similar_history_with_the_opposite_verdict(make: Any, seeds: range) -> None:
    pairs = 0
    for seed in seeds:
        random = Random(seed)
        case = make(seed)
        # The fillers let a completion move, while certificates still name each operation by the same index.
        events = [event for op in case.events for event in (op, FILLER)]
        truth = decide(case, events)
        for _ in range(EDITS):
            edited = edit_completion(random, case.header, events)
            if edited != events and {truth, decide(case, edited)} == {True, False}:
                valid, invalid = (events, edited) if truth else (edited, events)
                pairs += exchange_certificates(case, valid, invalid, seed)
    assert pairs > len(seeds) / 10


def number(events: list[Op]) -> list[Op]:
    return [replace(op, index=index, time=None) for index, op in enumerate(events)]


def decide(case: Case, events: list[Op]) -> bool | None:
    """Ask the oracle; None if the history has a shape that it does not know, such as a poll without records."""
    with suppress(IndexError, TypeError, ValueError):
        return case.holds(number([op for op in events if op is not FILLER]))
    return None


def exchange_certificates(case: Case, valid: list[Op], invalid: list[Op], seed: int) -> bool:
    """Verify the verdict of each history on the other. Returns whether the checker decided both."""
    histories = [History(case.header, number(events)) for events in (valid, invalid)]
    verdicts = [case.checker.check(history, Budget(60)) for history in histories]
    answers = [verdict.answer for verdict in verdicts]
    if "unknown" in answers:
        return False
    assert answers == ["valid", "invalid"], seed
    for verdict, (own, other) in zip(verdicts, itertools.permutations(histories), strict=True):
        with suppress(GaveUpError):
            assert verify(own, verdict, case.checker) == [], seed
            for forgery in list_claims(verdict):
                assert verify(other, forgery, case.checker), (seed, forgery, other.events[::2])
    return True


def list_claims(verdict: Verdict) -> list[Verdict]:
    """Split a violation into its anomalies, since each of them must be refuted."""
    return [replace(verdict, parts=(), anomalies=(anomaly,)) for anomaly in verdict.anomalies] or [verdict]


def edit_completion(random: Random, header: Header, events: list[Op]) -> list[Op]:
    """Return a well-formed copy in which one success has another time or another result, or is a failure."""
    edited = list(events)
    successes = [index for index, op in enumerate(events) if op.type == "ok"]
    if not successes:
        return edited
    index = random.choice(successes)
    completion = events[index]
    same_process = [other for other, op in enumerate(events) if op.process == completion.process]
    start = max(other for other in same_process if other < index)
    end = min((other for other in same_process if other > index), default=len(events))
    invocation = events[start]

    choice = random.random()
    if choice < 0.3:
        edited[index] = FILLER
        edited[random.choice((start + 1, end - 1))] = completion
    elif choice < 0.45:
        edited[index] = invocation.info("timeout") if end == len(events) else invocation.fail("refused")
    elif completion.value != invocation.value or is_read_only(invocation):
        similar = [events[other].value for other in successes if events[other].f == completion.f]
        changed = replace(completion, value=edit_value(random, completion.value, similar))
        if "set" in header.model and isinstance(changed.value, list):  # as the oracles expect it
            changed = replace(changed, value=sorted(set(changed.value)))
        if ResponseCheck(header).sanitize(invocation, changed) is changed:
            edited[index] = changed
    return edited


def edit_value(random: Random, value: Any, similar: list[Any]) -> Any:
    """Return a similar operation's result, or change one number or one list of like elements."""
    copied = [copy.deepcopy(value)]
    container, at = random.choice(list(places(copied)))
    part = container[at]
    if type(part) is int:
        container[at] = max(0, part + random.choice((-1, 1)))
    elif isinstance(part, list) and len(set(map(type, part))) == 1:
        container[at] = random.choice((part[1:], part[:-1], part[::-1], part + part[-1:]))
    else:
        return random.choice(similar)
    return copied[0]
