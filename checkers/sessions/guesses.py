"""Heuristic orders to try before a search; one of them explains most valid histories.

Given an order of the writes of each key, everything else follows:

    operations respect session order, and a write precedes the reads of its value
    each write, and all reads of it, precede the next write of its key

Any order with these properties explains the history, and one exists unless they form a cycle. Two guesses are tried:

    guess_by_time         the writes of a key by the points at which each value was certainly the current one
                          (`checkers.linearizability.zones` explains this); correct for every linearizable history
    guess_by_known_edges  as the known edges require, and otherwise in order of completion

Cost: O(n log n) for each guess.
Source: orders tried before a search, as in Ozkan, Majumdar and Niksic (PPoPP 2019).
Limitations: all written values must be different. A wrong guess proves nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.core.graphs import walk_topologically
from splitbrain.checkers.sessions.accesses import NOTHING, RegisterAccesses
from splitbrain.checkers.sessions.saturation import Saturation
from splitbrain.history.operations import NEVER

Versions = Mapping[int, Sequence[int]]
"""Key → its writes, in order."""


def guess_order(accesses: RegisterAccesses, known: Saturation) -> list[int] | None:
    """Try both guesses. Returns an order of all accesses that respects the known edges, or None."""
    order = guess_by_time(accesses, known)
    if order is not None:
        return order
    return guess_by_known_edges(accesses, known)


def guess_by_time(accesses: RegisterAccesses, known: Saturation) -> list[int] | None:
    """Guess that the writes of each key are ordered as in a linearizable store; None if that fails."""
    chains: dict[int, list[_Chain]] = {}
    for chain in _find_chains(accesses, known.source):
        key = accesses.ops[chain.writes[0]].key
        chains.setdefault(key, []).append(chain)
    versions = {key: _sort_by_zones(of_key) for key, of_key in chains.items()}
    return _complete_order(accesses, known, versions)


def guess_by_known_edges(accesses: RegisterAccesses, known: Saturation) -> list[int] | None:
    """Guess that the writes follow the known edges, and otherwise their completions; None if that fails."""
    versions: dict[int, list[int]] = {}
    order = _sort_topologically(known.followers(), [access.response for access in accesses.ops])
    if order is None:
        return None
    for number in order:
        access = accesses.ops[number]
        if access.written_value is not NOTHING:
            versions.setdefault(access.key, []).append(number)
    return _complete_order(accesses, known, versions)


def _complete_order(accesses: RegisterAccesses, known: Saturation, versions: Versions) -> list[int] | None:
    """Order all accesses, given the order of the writes of each key; None if that leads to a cycle."""
    ordered_count = sum(len(writes) for writes in versions.values())
    write_count = sum(access.written_value is not NOTHING for access in accesses.ops)
    if ordered_count < write_count:
        return None  # two compare-and-sets replace the same value
    followers = known.followers()
    next_write: dict[int, int] = {}
    for writes in versions.values():
        for earlier, later in pairwise(writes):
            next_write[earlier] = later
            followers[earlier].append(later)
    for reader, source in enumerate(known.source):
        if source == reader:
            return None  # a compare-and-set that read its own write
        overwriter = next_write.get(source)
        if overwriter is not None and overwriter != reader:
            followers[reader].append(overwriter)
    return _sort_topologically(followers, [access.invoke for access in accesses.ops])


def _sort_topologically(followers: Sequence[Sequence[int]], rank: Sequence[int]) -> list[int] | None:
    """Sort the nodes of a graph, breaking ties by rank; None if it has a cycle."""
    order = list(with_deadline_checks(walk_topologically(followers, rank)))
    if len(order) < len(followers):
        return None
    return order


class _Chain:
    """Writes that must be adjacent, because each compare-and-set directly follows the write that it read.

    Attributes:
        first_end, last_start: The first response and the last invocation of any operation on these values.
    """

    def __init__(self) -> None:
        self.writes: list[int] = []
        self.first_end = NEVER
        self.last_start = -1

    def has_forward_zone(self) -> bool:
        """Whether a value of this chain was certainly the current one all the way from `first_end` to `last_start`."""
        return self.first_end < self.last_start

    def include(self, invoke: int, response: int) -> None:
        """Account for an operation that wrote or read a value of this chain."""
        self.first_end = min(self.first_end, response)
        self.last_start = max(self.last_start, invoke)


def _find_chains(accesses: RegisterAccesses, source: Sequence[int]) -> Iterator[_Chain]:
    """Yield a chain for each write that does not depend on another one."""
    successor: dict[int, int] = {}  # write → the compare-and-set that replaced its value
    readers: dict[int, list[int]] = {}
    roots = []
    for number, access in enumerate(accesses.ops):
        if access.written_value is not NOTHING and source[number] >= 0:
            successor[source[number]] = number
        elif access.written_value is not NOTHING:
            roots.append(number)
        elif source[number] >= 0:
            readers.setdefault(source[number], []).append(number)
    for root in roots:
        check_deadline()
        chain = _Chain()
        write: int | None = root
        while write is not None:
            chain.writes.append(write)
            for number in (write, *readers.get(write, ())):
                chain.include(accesses.ops[number].invoke, accesses.ops[number].response)
            write = successor.get(write)
        yield chain


def _sort_by_zones(chains: Sequence[_Chain]) -> list[int]:
    """Order the chains with a forward zone by its start, and put the others between those zones."""
    zones = sorted((chain for chain in chains if chain.has_forward_zone()), key=lambda chain: chain.first_end)
    sort_key: dict[_Chain, tuple[int, int]] = {}
    position = 0
    # Invariant: the zones before `position` have ended when the last operation of this chain, or a later one, begins.
    for chain in sorted(chains, key=lambda chain: chain.last_start):
        if chain.has_forward_zone():
            sort_key[chain] = (chain.first_end, -1)
            continue
        while position < len(zones) and zones[position].last_start <= chain.last_start:
            position += 1
        begins_inside_zone = position < len(zones) and zones[position].first_end < chain.last_start
        if begins_inside_zone:
            sort_key[chain] = (zones[position].first_end, chain.last_start)  # directly after that zone
        else:
            sort_key[chain] = (chain.last_start, -1)
    writes: list[int] = []
    for chain in sorted(sort_key, key=lambda chain: sort_key[chain]):
        writes += chain.writes
    return writes
