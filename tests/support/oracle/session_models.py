"""Session guarantees for every model, straight from Terry et al. (1994), for a handful of operations.

A read sees some writes, and returns what they produce in the order of writes. It reflects those that no later one
overwrites. The oracle tries every set of writes that each read might reflect, and every order. Values may repeat.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from itertools import combinations, permutations, product
from math import inf
from typing import Any

from tests.support.oracle.guarantees import MR, MW, RYW, WFR

READS = ("r", "read", "get", "contains", "count")
EMPTY = {"kv": "", "list": (), "list-append": (), "set": frozenset(), "counter": 0}


@dataclass(frozen=True, eq=False)
class Step:
    """A read that succeeded or a write that did not fail. `own` has the earlier writes of a read's transaction."""

    f: str
    key: Any
    argument: Any
    result: Any
    session: Any
    begin: int
    end: float
    own: tuple = ()


def apply(model, state, f, argument):
    """The state of an object after a write."""
    if f == "append":
        return state + (argument if model == "kv" else (argument,))
    if f == "add":
        return state | {argument} if model == "set" else state + argument
    if f == "remove":
        return state - {argument}
    return "" if f == "delete" else argument


def respond(state, f, argument):
    """The result of a read."""
    if f == "contains":
        return argument in state
    if isinstance(state, frozenset):
        return sorted(state)
    return list(state) if isinstance(state, tuple) else state


def list_steps(events):
    steps = []
    for call in (event for event in events if event.type == "invoke"):
        end = next(event for event in events[call.index + 1 :] if event.process == call.process)
        parts = [(call.f, call.key, call.value, end.value)]
        if call.f == "txn":
            parts = [(f, key, value, value) for f, key, value in end.value]
        if call.f == "increment":
            parts = [("add", call.key, call.value, None), ("count", call.key, None, end.value)]
        writes = []
        for f, key, argument, result in parts:
            own = tuple(write for write in writes if write.key == key and f != "count")
            step = Step(f, key, argument, result, call.session, call.index, end.index if end.type == "ok" else inf, own)
            if f in READS:
                steps += [step] if end.type == "ok" else []
            elif end.type != "fail":
                writes = [*(write for write in writes if f != "w" or write.key != key), step]
        steps += writes
    calls = {event.index: event for event in events}
    if all(step.result == calls[step.begin].value for step in steps if step.f == "count"):  # only echoes
        return [step for step in steps if step.f != "count"]
    return steps


def holds(model, events, asked, order, *, timed=True, per_key=False):
    """Whether the guarantees hold. `order` is as in `Definition`, or "causal" for a separate order for each read."""
    steps = list_steps(events)
    if per_key:
        groups = [[step for step in steps if step.key == key] for key in {step.key for step in steps}]
        return all(_holds(model, of_key, asked, order, timed) for of_key in groups)
    return _holds(model, steps, asked, order, timed)


def _is_before(first, then):
    return first.session == then.session and first.end < then.begin


def _has_own_writes(read):
    if read.own[-1].f == "w":
        return read.result == read.own[-1].argument
    return read.result[-len(read.own) :] == [write.argument for write in read.own]


def _holds(model, steps, asked, order, timed):
    writes = [step for step in steps if step.f not in READS]
    all_reads = [step for step in steps if step.f in READS]
    reads = [read for read in all_reads if not read.own or _has_own_writes(read)]
    if RYW in asked and len(reads) < len(all_reads):
        return False
    reads = [read for read in reads if not any(write.f == "w" for write in read.own)]

    @cache
    def reflect(read, sequence):
        """The writes that a read of this sequence reflects; None if it would have another result."""
        if read.f == "count" and not any(write.begin == read.begin for write in sequence):
            return None
        state = EMPTY.get(model)
        reflected = []
        for write in (*sequence, *read.own):
            state = apply(model, state, write.f, write.argument)
            if model == "set":
                reflected = [other for other in reflected if other.argument != write.argument]
            elif write.f not in ("append", "add"):
                reflected = []
            if write not in read.own and (read.f != "contains" or write.argument == read.argument):
                reflected.append(write)
        return frozenset(reflected) if respond(state, read.f, read.argument) == read.result else None

    def list_choices(read):
        others = [
            write for write in writes if write.key == read.key and (write.begin != read.begin or read.f == "count")
        ]
        begun = [write for write in others if not timed or write.begin < read.end]
        sequences = (sequence for size in range(len(begun) + 1) for sequence in permutations(begun, size))
        return {reflect(read, sequence) for sequence in sequences} - {None}

    orders = list(permutations(writes))
    if order == "real-time" and timed:
        orders = [one for one in orders if not any(then.end < first.begin for first, then in combinations(one, 2))]
    groups = [reads]
    if order in ("weak", "causal"):
        groups = [[other for other in reads if other.session == read.session] for read in reads]
        groups = [[], *(groups if order == "weak" else ([read] for read in reads))]

    def is_explanation(reflected):
        def list_past(step, of_writes, of_reads):
            past = {write for write in writes if of_writes in asked and _is_before(write, step)}
            return past.union(*(reflected[read] for read in reads if of_reads in asked and _is_before(read, step)))

        causes = {write: list_past(write, MW, WFR) for write in writes}
        sees = {read: list_past(read, RYW, MR) | reflected[read] for read in reads}
        for read, _ in product(reads, writes):
            sees[read] = sees[read].union(*(causes[write] for write in sees[read]))

        def serves(one, read):
            sequence = tuple(write for write in one if write in sees[read] and write.key == read.key)
            return reflect(read, sequence) == reflected[read]

        allowed = [one for one in orders if all(causes[write] <= set(one[:at]) for at, write in enumerate(one))]
        return all(any(all(serves(one, read) for read in group) for one in allowed) for group in groups)

    return any(is_explanation(dict(zip(reads, chosen, strict=True))) for chosen in product(*map(list_choices, reads)))
