"""Eventual consistency by its definition, and small random histories for it.

A history is eventually consistent if each read can be given a set of additions that it sees, such that

- it returns what they add up to (of a counter, only a final read must),
- none of them failed, or began after the read ended,
- a final read sees all that were acknowledged before it began, and of a set all that an earlier, ordinary read saw.

A final read that was repeated at its node is an ordinary one, whether or not the repetition succeeded.

The oracle tries every such choice. Source: Burckhardt, "Principles of eventual consistency" (2014), on visibility.
"""

from dataclasses import dataclass
from itertools import combinations, product
from math import inf
from random import Random
from typing import Any

from splitbrain.history.op import FINAL_READS, NEMESIS, Op

OUTCOMES = ("ok", "info", "fail")
ADD_OUTCOME_WEIGHTS = (8, 2, 1)
READ_OUTCOME_WEIGHTS = (20, 1, 1)
CHANCE_TO_STORE = {"ok": 0.95, "info": 0.5, "fail": 0.2}
"""By the outcome of an addition. The fake store loses a few acknowledged additions, and keeps a few failed ones."""


@dataclass(eq=False)
class AddOrRead:
    """An addition or a read. `start` and `end` are event indices; an indeterminate operation never ends."""

    f: str
    argument: Any
    start: int
    is_final: bool
    end: float = inf
    outcome: str = "info"
    result: Any = None
    node: str | None = None


def list_calls(events):
    """Return the operations in the order of their invocations."""
    calls = []
    running = {}
    in_final_phase = False
    for op in events:
        if op.f == FINAL_READS:
            in_final_phase = True
        elif op.type == "invoke":
            call = AddOrRead(f=op.f, argument=op.value, start=op.index, is_final=op.final or in_final_phase)
            call.node = op.node
            running[op.process] = call
            calls.append(call)
        elif op.type != "info":
            call = running[op.process]
            call.end = op.index
            call.outcome = op.type
            call.result = op.value
    answered = [call for call in calls if call.node and call.outcome == "ok"]
    for earlier, later in product(answered, calls):
        if earlier.node == later.node and earlier.end < later.start:
            earlier.is_final = False
    return calls


def is_eventually_consistent(events, *, is_counter):
    calls = list_calls(events)
    adds = [call for call in calls if call.f == "add" and call.outcome != "fail"]
    reads = [call for call in calls if call.f == "read" and call.outcome == "ok"]
    if is_counter:
        reads = [read for read in reads if read.is_final]
    subsets = [set(chosen) for size in range(len(adds) + 1) for chosen in combinations(adds, size)]

    def explains(seen, read):
        if any(add.start > read.end for add in seen):
            return False
        if read.is_final and any(add.end < read.start and add not in seen for add in adds):
            return False
        arguments = [add.argument for add in seen]
        if is_counter:
            return sum(arguments) == read.result
        return set(arguments) == set(read.result)

    explanations = []  # for each read, the sets of additions that it may have seen
    for read in reads:
        explanations.append([seen for seen in subsets if explains(seen, read)])
    for choice in product(*explanations):
        seen_by_read = dict(zip(reads, choice, strict=True))
        if _final_reads_see_what_earlier_reads_saw(seen_by_read):
            return True
    return False


def _final_reads_see_what_earlier_reads_saw(seen_by_read):
    final_reads = [read for read in seen_by_read if read.is_final]
    ordinary_reads = [read for read in seen_by_read if not read.is_final]
    for ordinary, final in product(ordinary_reads, final_reads):
        if ordinary.end < final.start and not seen_by_read[ordinary] <= seen_by_read[final]:
            return False
    return True


def make_history(seed, *, is_counter):
    """Return the events of a few overlapping additions and reads. The final reads usually come last.

    Either each final read has the `final` flag, or one marker event precedes them all.
    """
    random = Random(seed)
    plan = [random.choice(("add", "add", "read")) for _ in range(random.randint(1, 5))]
    has_marker = random.random() < 0.3
    for _ in range(random.randint(0, 3)):
        if has_marker or random.random() < 0.8:
            plan.append("final")
        else:
            plan.insert(random.randint(0, len(plan)), "final")
    smallest_argument = -3 if is_counter else 1
    events = []
    running = []
    stored = []

    def record(**fields):
        events.append(Op(index=len(events), time=len(events), **fields))

    def read_store():
        """Return what is stored. Some elements go missing, and now and then one is invented."""
        elements = [element for element in stored if random.random() < 0.88]
        invented = random.randint(1, 4)
        if random.random() < 0.05:
            elements.append(invented)
        return sum(elements) if is_counter else elements

    def complete_any():
        op = running.pop(random.randrange(len(running)))
        if op.f == "add":
            [outcome] = random.choices(OUTCOMES, ADD_OUTCOME_WEIGHTS)
            value = op.value
            if random.random() < CHANCE_TO_STORE[outcome]:
                stored.append(value)
        else:
            [outcome] = random.choices(OUTCOMES, READ_OUTCOME_WEIGHTS)
            value = read_store()
        record(process=op.process, type=outcome, f=op.f, value=value)

    for process, kind in enumerate(plan):
        while running and random.random() < 0.65:
            complete_any()
        is_first_final_read = kind == "final" and "final" not in plan[:process]
        if has_marker and is_first_final_read:
            record(process=NEMESIS, type="info", f=FINAL_READS)
        if kind == "add":
            record(process=process, f="add", value=random.randint(smallest_argument, 4))
        else:
            node = random.choice((None, "n1", "n1", "n2")) if kind == "final" and has_marker else None
            record(process=process, f="read", final=kind == "final" and not has_marker, node=node)
        running.append(events[-1])
    while running:
        complete_any()
    return events
