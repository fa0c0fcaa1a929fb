"""Isolation levels against brute force on small random histories; every certificate is verified.

The fake store runs transactions serially, on snapshots, or step by step, and sometimes misbehaves. So every level is
often satisfied and often violated.
"""

from collections import Counter
from random import Random

import msgspec
import pytest

from tests.support.comparisons.transactions import (
    LEVELS,
    UNCOMMITTED,
    by_answer,
    check,
    compare,
    compare_implications,
    compare_levels,
)
from tests.support.oracle import transactions as oracle
from tests.support.oracle.random_transactions import made
from tests.support.torture import some_and_many


@pytest.mark.extended
@some_and_many(1_500, least=1_500)
def test_levels_match_their_definitions(seeds):
    compare_levels(seeds)


@pytest.mark.extended
@some_and_many(60, least=60)
def test_each_level_implies_the_weaker_ones(seeds):
    compare_implications(seeds)


def shuffle_lists(random, steps):
    shuffled = []
    for f, key, value in steps:
        if isinstance(value, list):
            value = random.sample(value, len(value))
        shuffled.append([f, key, value])
    return shuffled


def with_aborts(seed):
    """A history in which some transactions failed whose work others may have seen, and some lists are shuffled."""
    random = Random(-seed)
    events, lists = made(seed)
    invocations = {}
    rewritten = []
    for op in events:
        if op.type == "invoke":
            invocations[op.process] = op
        elif op.type == "ok" and random.random() < 0.2:
            op = msgspec.structs.replace(op, type="fail", value=invocations[op.process].value)
        elif op.type == "ok" and random.random() < 0.3:
            op = msgspec.structs.replace(op, value=shuffle_lists(random, op.value))
        rewritten.append(op)
    return rewritten, lists


@pytest.mark.extended
@some_and_many(1_500, least=1_500)
def test_read_uncommitted_allows_aborted_reads_but_no_write_cycles(seeds):
    answers = Counter()
    for seed in seeds:
        events, lists = with_aborts(seed)
        level = UNCOMMITTED[seed % len(UNCOMMITTED)]
        kept = oracle.holds(events, level, lists)
        verdict = check(events, level)
        assert verdict.answer == ("valid" if kept else "invalid"), (seed, verdict)
        answers[kept] += 1
    seeds.note(answers[False])
    assert min(answers[True], answers[False]) > len(seeds) / 100, answers


def with_repeated_value(seed):
    """A history with lists in which a written value equals another one, or a register's initial value."""
    random = Random(-seed)
    histories = map(made, range(seed, seed + 100))
    events, lists = next((events, lists) for events, lists in histories if lists)
    written = sorted({value for op in events for f, _, value in op.value if f != "r"})
    replaced, replacement = random.sample(written, 2) if len(written) > 1 else (0, 0)
    repeats_initial_value = random.random() < 0.5

    def rewrite(key, value):
        if isinstance(value, list):
            return [replacement if element == replaced else element for element in value]
        if value != replaced:
            return value
        if repeats_initial_value and key not in lists:
            return None
        return replacement

    rewritten = []
    for op in events:
        steps = [[f, key, rewrite(key, value)] for f, key, value in op.value]
        rewritten.append(msgspec.structs.replace(op, value=steps))
    return rewritten, lists


@some_and_many(500, least=500)
def test_values_written_twice_are_checked_if_no_read_is_ambiguous(seeds):
    answers = by_answer(compare(seeds, with_repeated_value))
    assert min(answers["valid"], answers["invalid"]) > answers["unknown"] / 10 > 0, answers


def with_timeouts(seed):
    """A history in which sessions continue after indeterminate transactions."""
    random = Random(-seed)
    events, lists = made(seed)
    invocations = {}
    for index, op in enumerate(events):
        if op.type == "invoke":
            invocations[op.process] = op
        elif op.type == "ok" and random.random() < 0.2:
            events[index] = msgspec.structs.replace(op, type="info", value=invocations[op.process].value)
    return events, lists


@some_and_many(500, least=500)
def test_sessions_keep_their_order_across_indeterminate_transactions(seeds):
    answers = by_answer(compare(seeds, with_timeouts))
    assert answers["unknown"] == 0, answers
    assert min(answers["valid"], answers["invalid"]) > len(seeds) / 20, answers


def with_initial_state(seed):
    """A history whose lists start with some elements, and whose registers start with a value.

    Returns:
        The events, the initial state, and whether a read lacks a part of it.
    """
    random = Random(f"start {seed}")
    events, lists = made(seed)
    if lists:
        initial = [100, 101][: random.randint(0, 2)]
    else:
        initial = random.choice((50, "x", 1.5, [100], [], {"a": None}))
    rewritten = []
    lacks_initial_element = False
    for op in events:
        steps = []
        for f, key, value in op.value:
            if f == "r" and op.type == "ok" and key in lists:
                prefix = initial
                if initial and random.random() < 0.03:
                    prefix = initial[1:]
                    lacks_initial_element = True
                value = [*prefix, *(value or ())]
                if not value:
                    value = random.choice((None, []))
            elif f == "r" and op.type == "ok" and value is None:
                value = initial
            steps.append([f, key, value])
        rewritten.append(msgspec.structs.replace(op, value=steps))
    return rewritten, initial, lacks_initial_element


@pytest.mark.extended
@some_and_many(1_000, least=1_000)
def test_the_initial_state_may_be_any_value(seeds):
    answers = Counter()
    for seed in seeds:
        events, lists = made(seed)
        rewritten, initial, lacks_initial_element = with_initial_state(seed)
        level = LEVELS[seed % len(LEVELS)]
        expected = "valid" if not lacks_initial_element and oracle.holds(events, level, lists) else "invalid"
        state = initial
        if isinstance(initial, dict) or seed % 3 == 0:  # a dict in the header gives each key its own value
            state = dict.fromkeys("xyz", initial)
        assert check(rewritten, level, state).answer == expected, (seed, level, initial)
        answers[expected, type(initial).__name__] += 1
    seeds.note(sum(answers["invalid", kind] for _, kind in answers))
    assert {kind for _, kind in answers} == {"int", "str", "float", "list", "dict"}, answers
    assert min(answers["valid", "list"], answers["invalid", "list"]) > len(seeds) / 25, answers
