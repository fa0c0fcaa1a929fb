"""Finds increments that add up to the reads of a grow-only counter.

A read shows only a sum, which is ambiguous. With one leader, all reads are prefixes of one log. `guess_logs` looks for
that log: from one value that was read to the next, it takes the increments that are needed soonest. If all amounts are
equal, this is earliest-deadline-first scheduling, which succeeds whenever there is such a log. Otherwise it backtracks
a little. `checkers.sessions.attribution` decides what it leaves open.

Cost: O(n k) for k concurrent increments of one amount. Different amounts make it a subset-sum problem.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import accumulate, chain
from typing import Final, NamedTuple

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.sessions.columns import Column, argsort_groups, pair_codes, running_max, suffix_min
from splitbrain.checkers.sessions.definition import MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.trace import INITIAL, ImpossibleRead, ReadTrace
from splitbrain.checkers.sessions.updates import Updates
from splitbrain.history.operations import NEVER

TRIES_PER_VALUE: Final = 20
"""How much the guess may backtrack. This affects only the speed of a check."""
SUM_BITS_MAX: Final = 1 << 28
"""The memory for the table of reachable sums in `list_subsets`."""


def list_amounts(trace: ReadTrace) -> Column:
    """Shape (accesses,): what each write adds, and how far each read is above the initial value; -1 for a fraction."""
    numbers = trace.accesses.numbers
    amounts = numbers[trace.code] - np.where(trace.reads, numbers[trace.accesses.initial[trace.key]], 0)
    return np.where(amounts == np.floor(amounts), amounts, -1).astype(np.int64)


def trace_counters(trace: ReadTrace) -> ReadTrace:
    """Trace the reads of the initial value, and find those above the sum of all increments that had begun."""
    amounts = list_amounts(trace)
    writes = trace.writes[argsort_groups(trace.key[trace.writes])]
    reads = trace.ambiguous[argsort_groups(trace.key[trace.ambiguous])]
    sums = np.append(0, np.cumsum(amounts[writes]))
    first = np.searchsorted(trace.key[writes], trace.key[reads])
    begun = sums[_count_begun(trace, writes, trace.key[reads], trace.deadline[reads])] - sums[first]
    least = np.where(trace.follows_increment[reads], amounts[reads - 1], 0)
    wrong = reads[(amounts[reads] < least) | (amounts[reads] > begun)].tolist()
    trace = trace.with_impossible([ImpossibleRead(read, "impossible-count", trace.value(read)) for read in wrong])
    return trace.attribute(dict.fromkeys(trace.ambiguous[amounts[trace.ambiguous] == 0].tolist(), INITIAL), ())


def _count_begun(
    trace: ReadTrace, accesses: Column, group: Column, time: Column, groups: Column | None = None
) -> Column:
    """Locate the first access of each group after a time. `accesses` are sorted by group, by default the key."""
    span = int(trace.invoke.max(initial=0)) + 2
    sort_keys = (trace.key if groups is None else groups)[accesses] * span + trace.invoke[accesses]
    return np.searchsorted(sort_keys, group * span + np.minimum(time, span - 1))


def list_subsets(amounts: Sequence[int], total: int, kinds: Sequence[Hashable]) -> Iterator[list[int]]:
    """Yield the positions of each subset of positive amounts that has this sum. Early positions are preferred.

    Positions of one kind are interchangeable, so a subset has only the first ones of each kind.

    >>> list(list_subsets([2, 1, 1, 2], 2, kinds=[2, 1, 1, 2]))
    [[0], [1, 2]]
    """
    # For each position, the sum of the amounts from there on, and a bit for each sum that some of them have.
    sums = list(accumulate(reversed(amounts), initial=0))[::-1]
    if not 0 <= total <= sums[0]:
        return
    reachable = None
    if sums[0] * len(amounts) <= SUM_BITS_MAX:
        reachable = list(accumulate(reversed(amounts), lambda bits, amount: bits | bits << amount, initial=1))[::-1]
    chosen: list[int] = []
    stack: list[tuple[int, int, int, frozenset[Hashable]]] = [(0, total, 0, frozenset())]
    while stack:
        check_deadline()
        position, left, count, skipped = stack.pop()
        del chosen[count:]
        while 0 < left <= sums[position] and (reachable is None or reachable[position] >> left & 1):
            if amounts[position] <= left and kinds[position] not in skipped:
                stack.append((position + 1, left, len(chosen), skipped | {kinds[position]}))
                chosen.append(position)
                left -= amounts[position]
            position += 1
        if not left:
            yield chosen.copy()


class _Level(NamedTuple):
    """One of the values of a counter that were read. The levels of all counters are numbered in ascending order.

    Attributes:
        gap: The difference from the previous level, or from the initial value.
        first, stop: The range of the increments that began in time for this level, and not for the previous one.
    """

    gap: int
    first: int
    stop: int


class _Increment(NamedTuple):
    """Sorts by urgency: `needed` is the level that must have it, and `likely` the level that has it in a log."""

    likely: int
    response: int
    invoke: int
    needed: int
    amount: int
    number: int


def guess_logs(trace: ReadTrace, rules: Rules) -> Iterator[ReadTrace]:
    """Yield attributions in which the ambiguous reads of each counter reflect prefixes of one log."""
    amounts = list_amounts(trace)
    source = trace.source.copy()
    source[trace.ambiguous] = INITIAL
    counts = trace.ambiguous[trace.follows_increment[trace.ambiguous]]
    for updates in chain(_order_by_responses(trace, amounts), _order_by_urgency(trace, rules, amounts)):
        if not len(counts) or np.all(updates.locate(counts, counts - 1) < updates.stop[counts]):
            yield replace(trace, source=source, updates=updates, ambiguous=trace.ambiguous[:0])


def _order_by_responses(trace: ReadTrace, amounts: Column) -> Iterator[Updates]:
    """Yield the logs in the order of the acknowledgements, if their sums fit the reads."""
    reads = trace.ambiguous[argsort_groups(trace.key[trace.ambiguous])]
    log = trace.writes[np.argsort(trace.response[trace.writes], kind="stable")]
    log = log[argsort_groups(trace.key[log])]
    sums = np.append(0, np.cumsum(amounts[log]))
    start = np.searchsorted(trace.key[log], trace.key[reads])
    stop = np.searchsorted(sums, sums[start] + amounts[reads])
    had_begun = running_max(trace.key[log], trace.invoke[log])[stop - 1] < trace.deadline[reads]
    if had_begun.all() and np.array_equal(sums[stop] - sums[start], amounts[reads]):
        yield Updates.of_ranges(len(trace), log, reads, start, stop)


def _order_by_urgency(trace: ReadTrace, rules: Rules, amounts: Column) -> Iterator[Updates]:
    """Yield the logs of the search in the module docstring, if it succeeds."""
    reads = trace.ambiguous[np.lexsort((amounts[trace.ambiguous], trace.key[trace.ambiguous]))]
    is_new = (np.diff(amounts[reads], prepend=0) != 0) | (np.diff(trace.key[reads], prepend=-1) != 0)
    level = np.zeros(len(trace), np.int64)
    level[reads] = np.cumsum(is_new) - 1

    # These have an entry for each level. An increment must have begun in time for all reads from its level on.
    key = trace.key[reads[is_new]]
    value = amounts[reads[is_new]]
    writes = trace.writes[argsort_groups(trace.key[trace.writes])]
    stop = _count_begun(trace, writes, key, np.minimum.reduceat(trace.deadline[reads], np.flatnonzero(is_new)))
    stop = suffix_min(key, stop)
    is_lowest = np.diff(key, prepend=-1) != 0
    first = np.where(is_lowest, np.searchsorted(trace.key[writes], key), np.roll(stop, 1))
    gap = np.where(is_lowest, value, np.diff(value, prepend=0))
    levels = list(map(_Level, gap.tolist(), first.tolist(), stop.tolist()))

    # An increment is needed by the next read of its session. In a log, it also precedes the increments after it.
    needed = np.full(len(trace), len(levels))
    if RYW in rules:
        groups = pair_codes(trace.key, trace.session)
        needed[writes] = _minimum_after(trace, writes, trace.ambiguous, groups, level, len(levels))
    counts = reads[trace.follows_increment[reads]]
    needed[counts - 1] = np.minimum(needed[counts - 1], level[counts])
    likely = np.minimum(needed[writes], _minimum_after(trace, writes, trace.writes, trace.key, needed, len(levels)))
    columns = (likely, trace.response[writes], trace.invoke[writes], needed[writes], amounts[writes], writes)
    increments = list(map(_Increment, *(column.tolist() for column in columns)))

    in_real_time = trace.real_time and (MW in rules or WFR in rules)  # then a log respects the dependencies of writes
    batches: list[list[_Increment]] = []
    for end in [*np.flatnonzero(is_lowest)[1:].tolist(), len(levels)]:
        of_counter = _fill_levels(levels, range(len(batches), end), increments, in_real_time=in_real_time)
        if of_counter is None:
            return
        batches += of_counter
    sizes = np.fromiter(map(len, batches), np.int64, len(batches))
    items = np.array([increment.number for batch in batches for increment in batch], np.int64)
    items = items[np.lexsort((trace.response[items], np.repeat(np.arange(len(sizes)), sizes)))]
    start = np.maximum.accumulate(np.where(is_lowest, np.cumsum(sizes) - sizes, 0))
    yield Updates.of_ranges(len(trace), items, reads, start[level[reads]], np.cumsum(sizes)[level[reads]])


def _minimum_after(
    trace: ReadTrace, writes: Column, others: Column, groups: Column, score: Column, default: int
) -> Column:
    """For each write, the lowest score among the `others` of its group that began after it had ended."""
    others = others[argsort_groups(groups[others])]
    position = _count_begun(trace, others, groups[writes], trace.response[writes], groups)
    exists = (np.append(groups[others], -1)[position] == groups[writes]) & (trace.response[writes] != NEVER)
    return np.where(exists, np.append(suffix_min(groups[others], score[others]), default)[position], default)


def _fill_levels(
    levels: Sequence[_Level], numbers: range, increments: list[_Increment], *, in_real_time: bool
) -> list[list[_Increment]] | None:
    """Choose the increments that lead to each level of one counter, depth first."""

    def list_choices(number: int, unused: list[_Increment]) -> Iterator[tuple[list[_Increment], list[_Increment]]]:
        """Yield the increments for a level, with those that are left for later ones."""
        gap, first, stop = levels[number]
        pool = sorted(unused + increments[first:stop])
        amounts = [increment.amount for increment in pool]
        sums = list(accumulate(amounts))
        count = sums.index(gap) + 1 if gap in sums else 0
        if count and (count == len(pool) or pool[count].likely > number):  # the usual case, which needs no search
            yield pool[:count], pool[count:]
        # Try each time at which the log may have had this value. It has all that had ended, and nothing later.
        for time in sorted({NEVER, *(increment.response for increment in pool)}) if in_real_time else [None]:
            due = [one for one in pool if one.needed <= number or (time is not None and one.response < time)]
            left = gap - sum(increment.amount for increment in due)
            if left < 0:
                return
            if time is not None and any(increment.invoke > time for increment in due):
                continue
            rest = sorted(set(pool).difference(due))
            free = [increment for increment in rest if time is None or increment.invoke < time]
            amounts = [increment.amount for increment in free]
            for positions in list_subsets(amounts, left, kinds=amounts):
                chosen = [free[position] for position in positions]
                yield due + chosen, sorted(set(rest).difference(chosen))

    batches: list[list[_Increment]] = []
    pools: list[list[_Increment]] = [[]]
    stack = [list_choices(numbers[0], [])]
    dead_ends: dict[int, list[list[_Increment]]] = {}  # by depth, the unused increments that led nowhere
    for _ in range(TRIES_PER_VALUE * len(numbers)):
        choice = next(stack[-1], None)
        if choice is None:
            stack.pop()
            if not stack:
                break
            batches.pop()
            dead_ends.setdefault(len(stack), []).append(pools.pop())
        elif choice[1] not in dead_ends.get(len(stack), ()):
            batches.append(choice[0])
            if len(batches) == len(numbers):
                return batches
            pools.append(choice[1])
            stack.append(list_choices(numbers[len(batches)], choice[1]))
    return None
