"""Eventual consistency by its definition, and small random histories for it.

A history is eventually consistent if each read can be given a set of additions that it sees, such that

- it returns what they add up to (of a counter, only a final read must),
- none of them failed, or began after the read ended,
- a final read sees all that were acknowledged before it began, and of a set all that an earlier, ordinary read saw.

The oracle tries every such choice. Source: Burckhardt, "Principles of eventual consistency" (2014), on visibility.
"""

from dataclasses import dataclass
from itertools import combinations, product
from math import inf
from random import Random
from typing import Any

from splitbrain.harness.history.op import FINAL_READS, NEMESIS, Op


@dataclass(eq=False)
class Call:
    f: str
    argument: Any
    start: int
    is_final: bool
    end: float = inf
    outcome: str = "info"
    result: Any = None


def list_calls(events):
    calls = []
    running = {}
    has_ended = False
    for op in events:
        if op.f == FINAL_READS:
            has_ended = True
        elif op.type == "invoke":
            running[op.process] = Call(op.f, op.value, op.index, op.final or has_ended)
            calls.append(running[op.process])
        elif op.type != "info":
            call = running[op.process]
            call.end = op.index
            call.outcome = op.type
            call.result = op.value
    return calls


def is_eventually_consistent(events, *, is_counter):
    calls = list_calls(events)
    adds = [call for call in calls if call.f == "add" and call.outcome != "fail"]
    reads = [call for call in calls if call.f == "read" and call.outcome == "ok" and (call.is_final or not is_counter)]
    subsets = [set(chosen) for size in range(len(adds) + 1) for chosen in combinations(adds, size)]

    def explains(seen, read):
        if any(add.start > read.end for add in seen):
            return False
        if read.is_final and any(add.end < read.start and add not in seen for add in adds):
            return False
        arguments = [add.argument for add in seen]
        return sum(arguments) == read.result if is_counter else set(arguments) == set(read.result)

    for choice in product(*([seen for seen in subsets if explains(seen, read)] for read in reads)):
        sees = dict(zip(reads, choice, strict=True))
        pairs = [(one, other) for one in reads for other in reads if one.end < other.start]
        if all(sees[one] <= sees[other] for one, other in pairs if other.is_final and not one.is_final):
            return True
    return False


def make_history(seed, *, is_counter):
    """A few overlapping additions and reads, mostly with final reads at the end. Reads miss a few elements."""
    random = Random(seed)
    plan = [random.choice(("add", "add", "read")) for _ in range(random.randint(1, 5))]
    has_marker = random.random() < 0.3
    for _ in range(random.randint(0, 3)):
        plan.insert(len(plan) if has_marker or random.random() < 0.8 else random.randint(0, len(plan)), "final")
    events = []
    running = []
    stored = []

    def record(**fields):
        events.append(Op(index=len(events), time=len(events), **fields))

    def complete(op):
        outcome = random.choices(("ok", "info", "fail"), (8, 2, 1) if op.f == "add" else (20, 1, 1))[0]
        value = op.value
        if op.f == "add" and random.random() < {"ok": 0.95, "info": 0.5, "fail": 0.2}[outcome]:
            stored.append(op.value)
        elif op.f == "read":
            shown = [item for item in stored if random.random() < 0.88]
            shown += [random.randint(1, 4)] * (random.random() < 0.05)
            value = sum(shown) if is_counter else shown
        record(process=op.process, type=outcome, f=op.f, value=value)

    for process, kind in enumerate(plan):
        while running and random.random() < 0.65:
            complete(running.pop(random.randrange(len(running))))
        if kind == "final" and has_marker and "final" not in plan[:process]:
            record(process=NEMESIS, type="info", f=FINAL_READS)
        if kind == "add":
            record(process=process, f="add", value=random.randint(-3, 4) if is_counter else random.randint(1, 4))
        else:
            record(process=process, f="read", final=kind == "final" and not has_marker)
        running.append(events[-1])
    while running:
        complete(running.pop(random.randrange(len(running))))
    return events
