"""For each verifier, small random histories with their checker and their oracle."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.checkers.durability.checker import Durability
from splitbrain.checkers.eventual.checker import Eventual
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.sessions import Causal, CausalConvergent, Definition, Sequential, Sessions
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.durability import DurableAppends
from splitbrain.formats.reader import read_history
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.randomness import streams
from tests.support import ROOT
from tests.support.comparisons import delivery, sessions
from tests.support.comparisons.durability import RegisterEventMaker, draw_noisy_versions
from tests.support.comparisons.registers import KINDS as REGISTERS
from tests.support.comparisons.structures import KINDS as STRUCTURES
from tests.support.oracle import (
    broker,
    durability,
    durable_appends,
    eventual,
    guarantees,
    random_invariants,
    random_objects,
    random_registers,
    random_structures,
    random_transactions,
    registers,
    repeated_values,
    sequential,
    session_models,
    store,
    structures,
    transactions,
)
from tests.support.oracle.lagging_store import WORKLOADS
from tests.support.oracle.linearizability import linearizable
from tests.support.oracle.replicas import Sessions as Replicas

EXAMPLES = sorted((ROOT / "examples" / "histories" / "delivery").glob("*.jsonl"))


class Case(NamedTuple):
    """A small history, its checker, and the brute-force oracle, which takes events."""

    checker: Any
    header: Header
    events: list[Op]
    holds: Callable[[list[Op]], bool | None]
    may_repeat: bool = False
    """Whether the oracle allows two writes of one value."""


def make_register(seed: int) -> Case:
    model, fail_cas, initial = REGISTERS[seed % len(REGISTERS)]
    random = streams.Random(seed)
    events = registers.random_events(random, registers.random_shape(random, model != "register", fail_cas), initial)
    header = Header(1, model, initial, fail_cas)
    return Case(
        Linearizability(), header, events, lambda events: linearizable(events, initial, fail_cas), may_repeat=True
    )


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
    return Case(
        Transactions(level), header, events, lambda events: repeated_values.holds(events, level, None), may_repeat=True
    )


def make_log(seed: int) -> Case:
    system, checker = delivery.MODELS["kafka"]
    events = system(seed, seed % 2 / 20).events()
    return Case(checker, Header(model="kafka"), events, broker.has_execution)


def make_watch(seed: int) -> Case:
    system, checker = delivery.MODELS["watch"]
    events = system(seed, seed % 2 / 20, reads_old_revisions=seed % 3 == 0).events()
    return Case(checker, Header(model="watch"), events, store.has_execution)


def make_delivery_example(seed: int) -> Case:
    """A hand-written history. These have the anomalies that are rare in random ones."""
    history = read_history(EXAMPLES[seed % len(EXAMPLES)])
    header = history.header
    holds = store.has_execution if header.model == "watch" else partial(broker.has_execution, level=header.level)
    return Case(delivery.MODELS[header.model][1], header, list(history.events), holds)


def make_structure(data_types: tuple[str, ...], seed: int) -> Case:
    name = Random(seed).choice([name for name in STRUCTURES if name.startswith(data_types)])
    kind = STRUCTURES[name]
    checker = FencedLock() if name == "fenced-lock" else Linearizability(name.split()[0])
    holds = partial(structures.holds, step=kind.step, state=kind.state)
    histories = (random_structures.made(other, kind.fake(seed)) for other in itertools.count(100 * seed))
    events = next(events for events in histories if 8 <= len(events) <= 16)
    return Case(checker, Header(initial=kind.initial), events, holds, may_repeat=name != "grow-set")


def make_unordered_queue(seed: int) -> Case:
    checker, fake, holds, length, _ = random_objects.CASES["queue" if seed % 3 else "queue that redelivers"]
    events = random_objects.Maker(seed).part(fake(), length - 1)
    if seed % 2:  # it loses all elements
        events = [
            replace(op, type="fail", value=None, error="empty") if (op.type, op.f) == ("ok", "dequeue") else op
            for op in events
        ]
    return Case(checker, Header(1, "queue"), events, holds)


def make_model(seed: int) -> Case:
    name, spec = Random(seed).choice(list(sequential.OBJECTS.items()))
    events = sequential.random_history(streams.Random(seed), spec, 7)
    return Case(Linearizability(name), spec.header(name), events, partial(sequential.is_linearizable, spec=spec))


def make_versioned_session(seed: int) -> Case:
    asked = guarantees.SUBSETS[seed % len(guarantees.SUBSETS)]
    make = partial(sessions.Case, seed, "global" if seed % 2 else "key")

    def holds(events: list[Op]) -> bool | None:
        edited = make(events=events)
        return edited.holds(asked) if edited.usable else None

    case = make()
    return Case(Sessions(asked, case.definition), case.history.header, case.history.events, holds)


def make_durability(seed: int) -> Case:
    maker = RegisterEventMaker(Random(seed), lambda _, number: number)
    versions, written = draw_noisy_versions(maker), []
    maker.add_main_phase(versions, 4, written)
    maker.add_final_reads(versions, written)

    def holds(events: list[Op]) -> bool | None:
        final_from = 1 + max(op.index for op in events if op.f != "read")
        if all(op.begin < final_from for op in durability.operations(events)):
            return None
        if not durability.lost_writes(events, final_from):
            return True
        # A valid verdict may choose between versions and real time, so only a loss by both contradicts it.
        newest = max(op.version or () for op in events if op.f != "read")
        if any(op.version and op.version >= newest for op in events[final_from:]):
            return None
        return False if durability.lost_writes([replace(op, version=None) for op in events], final_from) else None

    return Case(Durability(), Header(1, "register"), maker.events, holds)


def make_durable_appends(seed: int) -> Case:
    events = durable_appends.Cluster(seed, loss=0.3).run()
    header = Header(1, "transactions")
    return Case(DurableAppends(), header, events, lambda events: not durable_appends.check_appends(events)[0])


def make_subtle(make: Callable[[int], Case], weaker: Callable[[list[Op]], bool], seed: int) -> Case:
    """Prefer a violation that a weaker guarantee allows, since it needs a longer proof."""
    for case in map(make, range(20 * seed, 20 * seed + 1 + seed % 20)):
        if not case.holds(case.events) and weaker(case.events):
            break
    return case


MAKERS = {
    "register": make_register,
    "object": make_object,
    "invariant": make_invariant,
    "eventual": make_eventual,
    "order": make_order,
    "session": make_session,
    "versioned_session": make_versioned_session,
    "transactions": make_transactions,
    "repeated_values": partial(
        make_subtle, make_repeated_values, lambda events: repeated_values.holds(events, "read-committed", None)
    ),
    "sequential": partial(
        make_subtle,
        lambda seed: make_order(3 * seed),
        partial(guarantees.holds, asked=(), versions=False, timed=False, order="weak"),
    ),
    "log": make_log,
    "watch": make_watch,
    "delivery_example": make_delivery_example,
    "unordered_queue": make_unordered_queue,
    "model": make_model,
    "durability": make_durability,
    "durable_appends": make_durable_appends,
    "queue": partial(make_structure, ("queue",)),
    "lock": partial(make_structure, ("mutex", "fenced-lock")),
    "counter": partial(make_structure, ("counter",)),
    "collection": partial(make_structure, ("set", "grow-set", "log")),
}
