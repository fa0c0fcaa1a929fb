"""The counts of obligations agree with their definition, which is applied here to one read at a time."""

import random

import numpy as np
import pytest

from splitbrain.checkers.sessions.definition import GUARANTEES, MR, MW, RYW, WFR
from splitbrain.checkers.sessions.obligations import PREFIX_LENGTH, AccessColumns, count_obligations
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from splitbrain.history.operations import NEVER, UNKNOWN_NODE
from splitbrain.verdicts.verdict import Obligations

PARTS = {**{name: [name] for name in GUARANTEES}, "pram": [RYW, MR, MW], "causal": GUARANTEES}


def generate_accesses(rng):
    count = rng.randint(1, 14)
    times = sorted(range(2 * count), key=lambda time: time + rng.uniform(0, 6))
    for number in range(count):
        invoke, response = sorted(times[2 * number : 2 * number + 2])
        is_read = rng.random() < 0.6
        if not is_read and rng.random() < 0.2:
            response = NEVER
        saw_write = is_read and rng.random() < 0.7
        yield AccessColumns(rng.randrange(2), rng.randrange(2), rng.randrange(3), invoke, response, is_read, saw_write)


def find_cause(read, guarantee, accesses, has_real_time):
    def list_earlier(access):
        own = [each for each in accesses if each.session == access.session and each.response < access.invoke]
        return [each for each in own if (each.saw_write if guarantee in (MR, WFR) else not each.is_read)]

    if guarantee in (RYW, MR):
        earlier = [each for each in list_earlier(read) if each.key == read.key]
        return max(earlier, key=lambda each: each.response, default=None)
    writes = [each for each in accesses if not each.is_read and each.key == read.key and list_earlier(each)]
    visible = [each for each in writes if read.saw_write and (each.invoke < read.response or not has_real_time)]
    return max(visible, key=lambda each: each.invoke, default=None)


@pytest.mark.parametrize("header", [Header(), Header(order="session")])
def test_the_counts_agree_with_the_definition(header):
    end = 22
    history = History(header, [Op(index=end, process=NEMESIS, type="info", f=FINAL_READS)])
    for seed in range(200):
        accesses = list(generate_accesses(random.Random(seed)))
        counts = count_obligations(history, AccessColumns(*map(np.array, zip(*accesses, strict=True))), PARTS)
        for name, parts in PARTS.items():
            obliged = moved = 0
            for read in (each for each in accesses if each.is_read and each.invoke < end):
                causes = [find_cause(read, part, accesses, header.order != "session") for part in parts]
                obliged += any(causes)
                moved += any(len({cause.node, read.node} - {UNKNOWN_NODE}) == 2 for cause in causes if cause)
            assert counts[name] == Obligations(obliged, moved), (seed, name)


@pytest.mark.parametrize(
    ("plan", "write", "reads"), [("", 0, PREFIX_LENGTH - 1), ("", PREFIX_LENGTH, 9), ("digest", 0, PREFIX_LENGTH + 9)]
)
def test_a_long_file_is_counted_in_full_only_if_its_beginning_tests_nothing(plan, write, reads):
    number = np.arange(PREFIX_LENGTH + 10)
    zeros = np.zeros_like(number)
    accesses = AccessColumns(zeros, zeros, zeros, 2 * number, 2 * number + 1, number != write, number > write)
    assert count_obligations(History(Header(plan=plan), []), accesses, [RYW])[RYW].reads == reads
