"""Orders that are worth trying before a search, as most valid histories have one of them.

Given an order of the writes of each key, everything else follows:

    operations keep the order of their session, and a write precedes the reads of its value
    each write, and all reads of it, precede the next write of its key

Any order with these properties explains the history, and one exists unless they form a cycle. Two guesses are tried:

    by_time            the writes of a key by the moments at which each value was certainly the current one
                       (`checkers.linearizability.zones` explains this); correct for every linearizable history
    by_what_follows    as the known edges require, and otherwise in order of completion

Source: orders tried before a search, as in Ozkan, Majumdar and Niksic (PPoPP 2019).
Limits: all written values must be different. A wrong guess proves nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from heapq import heapify, heappop, heappush
from itertools import pairwise

from splitbrain.checkers.sessions.saturation import Saturation
from splitbrain.checkers.sessions.steps import NOTHING, Moves
from splitbrain.harness.base.deadline import checkpoint

Versions = Mapping[int, Sequence[int]]
"""Key → its writes, in order."""


def guess_order(moves: Moves, known: Saturation) -> list[int] | None:
    """Try both guesses. Returns an order of all moves that respects the known edges, or None."""
    order = by_time(moves, known)
    return by_what_follows(moves, known) if order is None else order


def by_time(moves: Moves, known: Saturation) -> list[int] | None:
    """Guess that the writes of each key are ordered as in a linearizable store; None if that fails."""
    chains: dict[int, list[_Chain]] = {}
    for chain in _find_chains(moves, known.source):
        chains.setdefault(moves.moves[chain.writes[0]].key, []).append(chain)
    return _complete_order(moves, known, {key: _sort_by_zones(of_key) for key, of_key in chains.items()})


def by_what_follows(moves: Moves, known: Saturation) -> list[int] | None:
    """Guess that the writes follow the known edges, and otherwise their completions; None if that fails."""
    versions: dict[int, list[int]] = {}
    for number in _sort_topologically(known.followers(), [move.response for move in moves.moves]) or ():
        if moves.moves[number].leaves is not NOTHING:
            versions.setdefault(moves.moves[number].key, []).append(number)
    return _complete_order(moves, known, versions)


def _complete_order(moves: Moves, known: Saturation, versions: Versions) -> list[int] | None:
    if sum(map(len, versions.values())) < sum(move.leaves is not NOTHING for move in moves.moves):
        return None  # two compare-and-sets replace the same value
    followers = known.followers()
    after: dict[int, int] = {}
    for writes in versions.values():
        for earlier, later in pairwise(writes):
            after[earlier] = later
            followers[earlier].append(later)
    for reader, source in enumerate(known.source):
        if source == reader:
            return None  # a compare-and-set that read its own write
        if source >= 0 and (overwritten := after.get(source, reader)) != reader:
            followers[reader].append(overwritten)
    return _sort_topologically(followers, [move.invoke for move in moves.moves])


def _sort_topologically(followers: Sequence[Sequence[int]], rank: Sequence[int]) -> list[int] | None:
    """Sort the nodes of a graph, breaking ties by rank; None if it has a cycle."""
    in_degree = [0] * len(followers)
    for numbers in followers:
        for number in numbers:
            in_degree[number] += 1
    ready = [(rank[number], number) for number, count in enumerate(in_degree) if not count]
    heapify(ready)
    order = []
    while ready:
        checkpoint()
        number = heappop(ready)[1]
        order.append(number)
        for follower in followers[number]:
            in_degree[follower] -= 1
            if not in_degree[follower]:
                heappush(ready, (rank[follower], follower))
    return order if len(order) == len(followers) else None


class _Chain:
    """Writes that must be adjacent, because each compare-and-set directly follows the write that it read.

    Attributes:
        first_end, last_start: The first response and the last invocation of any operation on these values.
    """

    def __init__(self) -> None:
        self.writes: list[int] = []
        self.first_end, self.last_start = -1, -1

    def include(self, invoke: int, response: int) -> None:
        """Account for an operation that wrote or read a value of this chain."""
        self.first_end = response if self.first_end < 0 else min(self.first_end, response)
        self.last_start = max(self.last_start, invoke)


def _find_chains(moves: Moves, source: Sequence[int]) -> Iterator[_Chain]:
    successor: dict[int, int] = {}
    readers: dict[int, list[int]] = {}
    roots = []
    for number, move in enumerate(moves.moves):
        if move.leaves is not NOTHING and source[number] >= 0:
            successor[source[number]] = number
        elif move.leaves is not NOTHING:
            roots.append(number)
        elif source[number] >= 0:
            readers.setdefault(source[number], []).append(number)
    for root in roots:
        checkpoint()
        chain, link = _Chain(), root
        while link >= 0:
            chain.writes.append(link)
            for number in (link, *readers.get(link, ())):
                chain.include(moves.moves[number].invoke, moves.moves[number].response)
            link = successor.get(link, -1)
        yield chain


def _sort_by_zones(chains: Sequence[_Chain]) -> list[int]:
    """Order the chains with a forward zone by its start, and put the others between those zones."""
    forward_zones = sorted(
        (chain.first_end, chain.last_start) for chain in chains if chain.first_end < chain.last_start
    )
    position = 0
    placed: list[tuple[int, int, int, _Chain]] = []
    for chain in sorted(chains, key=lambda chain: chain.last_start):
        if chain.first_end < chain.last_start:
            placed.append((chain.first_end, 0, 0, chain))
            continue
        while position < len(forward_zones) and forward_zones[position][1] <= chain.last_start:
            position += 1
        covered = position < len(forward_zones) and forward_zones[position][0] < chain.last_start
        moment = (forward_zones[position][0], 1, chain.last_start) if covered else (chain.last_start, 0, 0)
        placed.append((*moment, chain))
    placed.sort(key=lambda entry: entry[:3])
    return [number for *_, chain in placed for number in chain.writes]
