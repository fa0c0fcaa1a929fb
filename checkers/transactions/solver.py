"""Searches for an order of the versions that the history leaves open, such that no forbidden cycle remains.

Of two writers a and b of a key, one comes first. "a before b" adds an edge to b from a and from each reader of a's
version. If one choice would close a forbidden cycle, the other holds. The solver applies this up to a fixpoint, and
then orients the remaining pairs along a topological order. If that fails, it tries one pair both ways.
(A generalized polygraph: Papadimitriou, 1979; Cobra, OSDI 2020; PolySI, VLDB 2023.)

Serializability forbids all cycles. Snapshot isolation forbids those without two rw in a row. These are the cycles of a
graph in which a transaction is two nodes: rw leads from a start to a commit, and all other edges from a commit to a
start. Parallel snapshot isolation forbids cycles with at most one rw.

Limits: the problem is NP-complete, so the search gives up after TRIES_MAX branches.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from splitbrain.checkers.transactions.cycles import Cycle, Link
from splitbrain.checkers.transactions.dependencies import RW, WW
from splitbrain.harness.base.deadline import checkpoint, overtime
from splitbrain.harness.history.levels import PARALLEL, SNAPSHOT

TRIES_MAX: Final = 3_000
DIVES_MAX: Final = 300
DEPTH_MAX: Final = 200
CYCLES_MAX: Final = 100


class WriterPair(NamedTuple):
    """Two writers of a key: rows, and the steps that wrote."""

    one: int
    other: int
    first: int
    then: int

    def swapped(self) -> WriterPair:
        """Return the pair in the opposite order."""
        return WriterPair(self.other, self.one, self.then, self.first)


@dataclass(frozen=True)
class Decision:
    """An ordered pair: either assumed, or forced because the opposite order would close a cycle."""

    pair: WriterPair
    round: int
    assumed: bool = False


@dataclass(frozen=True)
class Refutation:
    """A proof that no order exists: forced decisions, followed by a cycle or by a case split.

    Attributes:
        decisions: Each pair, with the cycle that its opposite would close. The closing link comes first.
        split, both: A pair, and a proof for each of its two orders.
    """

    decisions: tuple[tuple[WriterPair, Cycle], ...]
    cycle: Cycle | None = None
    split: WriterPair | None = None
    both: tuple[Refutation, ...] = ()

    def cycles(self) -> Iterator[Cycle]:
        """Yield all cycles in the proof."""
        yield from (cycle for _, cycle in self.decisions)
        if self.cycle is not None:
            yield self.cycle
        for part in self.both:
            yield from part.cycles()

    def last_cycle(self) -> Cycle:
        """Return the cycle to show to the user: the final one of the first case."""
        return self.cycle if self.cycle is not None else self.both[0].last_cycle()


@dataclass
class Polygraph:
    """Known edges, and pairs of versions in unknown order.

    Attributes:
        rows: The number of transactions.
        links: The known edges.
        pairs: The pairs to order.
        readers: For each writing step, the row and step of its readers.
        extra: The number of barrier nodes, which encode real time.
        ranks: A guess at each row's position. It affects only the speed.
        spent: Returns whether time has run out.
    """

    rows: int
    strength: int
    links: list[Link]
    pairs: list[WriterPair]
    readers: dict[int, list[tuple[int, int]]]
    extra: int = 0
    ranks: Sequence[int] = ()
    spent: Callable[[], bool] = bool

    def solve(self) -> list[WriterPair] | Refutation | str:
        """Return the ordered pairs, a proof that no order exists, or the reason for giving up."""
        return _Search(self).run(_State(list(self.pairs)))

    def schedule(self, pairs: list[WriterPair]) -> list[tuple[int, bool]]:
        """Return (row, is_commit) in topological order. Only snapshot isolation has separate starts."""
        search = _Search(self)
        for pair in pairs:
            for link in search.new_links(pair):
                search.add(link, None)
        order = search.order()
        assert order is not None
        if not search.split:
            return [(node, True) for node in order if node < self.rows]
        return [(node // 2, bool(node % 2)) for node in order if node < 2 * self.rows]


@dataclass
class _State:
    """A node of the search tree."""

    open: list[WriterPair]
    decisions: list[Decision] = field(default_factory=list)
    depth: int = 0


class _Search:
    """A backtracking search on a graph whose most recent links can be removed."""

    def __init__(self, problem: Polygraph) -> None:
        self.problem = problem
        self.split = problem.strength == SNAPSHOT  # whether a transaction is two nodes: start and commit
        self.is_parallel = problem.strength == PARALLEL
        self.nodes = problem.rows * (2 if self.split else 1) + problem.extra
        self.links: list[Link] = []
        self.rounds: list[int] = []
        self.made_by: list[Decision | None] = []
        self.drawn: list[bool] = []
        self.arcs: list[list[tuple[int, int]]] = [[] for _ in range(self.nodes)]
        self.round, self.tries = 0, 0
        self.reach: list[int] = []
        self.masks: dict[int, int] = {}
        ranks = problem.ranks or [0] * problem.rows
        self.ranks = ([rank for rank in ranks for _ in range(2)] if self.split else list(ranks)) + [0] * problem.extra
        if self.split:
            for row in range(problem.rows):
                self.arcs[2 * row].append((2 * row + 1, -1))
        for link in problem.links:
            self.add(link, None)

    # ── the graph ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _begin(self, row: int) -> int:
        if not self.split:
            return row
        return 2 * row if row < self.problem.rows else row + self.problem.rows

    def _end(self, row: int) -> int:
        if not self.split:
            return row
        return 2 * row + 1 if row < self.problem.rows else row + self.problem.rows

    def _ends(self, link: Link) -> tuple[int, int]:
        if link.kind == RW:
            return self._begin(link.source), self._end(link.target)
        return self._end(link.source), self._begin(link.target)

    def add(self, link: Link, decision: Decision | None) -> None:
        """Add a link, and remember the decision that caused it."""
        number = len(self.links)
        self.links.append(link)
        self.rounds.append(self.round)
        self.made_by.append(decision)
        source, target = self._ends(link)
        # Skip arcs that follow from others.
        drawn = not (self.is_parallel and link.kind == RW) and not (self.reach and self.reach[source] >> target & 1)
        self.drawn.append(drawn)
        if drawn:
            self.arcs[source].append((target, number))

    def _truncate(self, count: int) -> None:
        """Remove all links but the first `count`."""
        while len(self.links) > count:
            link = self.links.pop()
            self.rounds.pop()
            self.made_by.pop()
            if self.drawn.pop():
                self.arcs[self._ends(link)[0]].pop()
        self.reach = []

    def order(self) -> list[int] | None:
        """Sort the nodes topologically, breaking ties by rank. Return None if there is a cycle."""
        in_degree = [0] * self.nodes
        for arcs in self.arcs:
            for target, _ in arcs:
                in_degree[target] += 1
        ranks = self.ranks
        ready = [(ranks[node], node) for node in range(self.nodes) if not in_degree[node]]
        heapq.heapify(ready)
        ordered = []
        while ready:
            node = heapq.heappop(ready)[1]
            ordered.append(node)
            for target, _ in self.arcs[node]:
                in_degree[target] -= 1
                if not in_degree[target]:
                    heapq.heappush(ready, (ranks[target], target))
        return ordered if len(ordered) == self.nodes else None

    def _compute_reach(self, order: list[int]) -> None:
        """Compute the nodes that each node reaches, as bit sets."""
        reach = [0] * self.nodes
        for node in reversed(order):
            bits = 1 << node
            for target, _ in self.arcs[node]:
                if not bits >> target & 1:
                    bits |= reach[target]
            reach[node] = bits
        self.reach = reach

    def _center(self, order: list[int]) -> list[int]:
        """Sort by ancestors minus descendants, which puts each node near the middle of its possible positions."""
        back = [0] * self.nodes
        for node in order:
            bits = back[node] | 1 << node
            for target, _ in self.arcs[node]:
                back[target] |= bits
        heights = [b.bit_count() - r.bit_count() for b, r in zip(back, self.reach, strict=True)]
        return sorted(order, key=heights.__getitem__)

    def _get_readers(self, step: int) -> int:
        """Return the readers of a version as a bit set of nodes."""
        mask = self.masks.get(step)
        if mask is None:
            mask = 0
            for row, _ in self.problem.readers.get(step, ()):
                mask |= 1 << self._begin(row)
            self.masks[step] = mask
        return mask

    def _is_impossible(self, pair: WriterPair) -> bool:
        """Whether a pair in this order would close a forbidden cycle."""
        if self.reach[self._begin(pair.other)] >> self._end(pair.one) & 1:
            return True
        mask = self._get_readers(pair.first)
        if not mask:
            return False
        return bool(self.reach[self._end(pair.other)] & mask & ~(1 << self._begin(pair.other)))

    def new_links(self, pair: WriterPair) -> Iterator[Link]:
        """Yield the links that a pair in this order implies."""
        yield Link(pair.one, pair.other, WW, pair.first, pair.then)
        for row, step in self.problem.readers.get(pair.first, ()):
            if row not in (pair.other, pair.one):
                yield Link(row, pair.other, RW, step, pair.then)

    def _decide(self, state: _State, pair: WriterPair, assumed: bool = False) -> None:
        decision = Decision(pair, self.round, assumed)
        state.decisions.append(decision)
        for link in self.new_links(pair):
            self.add(link, decision)

    # ── the search ───────────────────────────────────────────────────────────────────────────────────────────────────

    def run(self, state: _State) -> list[WriterPair] | Refutation | str:
        """Search the subtree below a state."""
        first_decision = len(state.decisions)
        order = self._saturate(state)
        if order is None:
            return self._build_proof(state, first_decision)
        if self._fits(state, order):
            position = {node: number for number, node in enumerate(order)}
            return [decision.pair for decision in state.decisions] + [self._orient(p, position) for p in state.open]
        if not state.depth:
            solution = self._dive(state)
            if solution is not None:
                return solution
        self.tries += 1
        if self.tries > TRIES_MAX or state.depth > DEPTH_MAX or self.problem.spent():
            return f"{len(state.open):,} pairs of versions are left whose order was not found"
        return self._branch(state, first_decision, order)

    def _dive(self, state: _State) -> list[WriterPair] | None:
        """Orient the pairs greedily in batches, with smaller batches after a failure. Return None at a dead end."""
        before = len(self.links)
        dive = _State(state.open[:], state.decisions[:])
        batch, tries = max(1, len(dive.open) // 2), 0
        order = self._saturate(dive)
        while order is not None and tries < DIVES_MAX and not self.problem.spent():
            order = self._center(order)
            if self._fits(dive, order):
                position = {node: number for number, node in enumerate(order)}
                solution = [d.pair for d in dive.decisions] + [self._orient(pair, position) for pair in dive.open]
                self._truncate(before)
                return solution
            tries += 1
            position = {node: number for number, node in enumerate(order)}
            chosen = sorted(
                (self._orient(pair, position) for pair in dive.open), key=lambda p: position[self._end(p.other)]
            )
            links, reach, child = len(self.links), self.reach, _State(chosen[batch:], dive.decisions[:])
            self.round += 1
            for pair in chosen[:batch]:
                self._decide(child, pair, assumed=True)
            after = self._saturate(child)
            if after is None:
                self._truncate(links)
                self.reach = reach
                if batch > 1:
                    batch = max(1, batch // 4)
                    continue
                child = _State(chosen[1:], dive.decisions[:])
                self._decide(child, chosen[0].swapped(), assumed=True)
                after = self._saturate(child)
            batch *= 2
            dive, order = child, after
        self._truncate(before)
        return None

    def _branch(self, state: _State, first_decision: int, order: list[int]) -> list[WriterPair] | Refutation | str:
        position = {node: number for number, node in enumerate(order)}
        pair = self._orient(state.open[len(state.open) // 2], position)
        failed: list[Refutation] = []
        for choice in (pair, pair.swapped()):
            links = len(self.links)
            self.round += 1
            rest = [other for other in state.open if other not in (pair, pair.swapped())]
            child = _State(rest, state.decisions[:], state.depth + 1)
            self._decide(child, choice, assumed=True)
            result = self.run(child)
            if not isinstance(result, Refutation):
                return result
            failed.append(result)
            self._truncate(links)
        needed = self._collect_premises(
            d for proof in failed for cycle in proof.cycles() for d in self._find_causes(cycle)
        )
        own = {id(decision) for decision in state.decisions[first_decision:]}
        return Refutation(tuple(self._justify(d) for d in needed if id(d) in own), None, pair, tuple(failed))

    def _orient(self, pair: WriterPair, position: dict[int, int]) -> WriterPair:
        return pair if position[self._end(pair.one)] < position[self._end(pair.other)] else pair.swapped()

    def _saturate(self, state: _State) -> list[int] | None:
        """Make all forced decisions. Return a topological order, or None if there is a forbidden cycle."""
        while True:
            checkpoint()
            order = self.order()
            if order is None:
                return None
            self._compute_reach(order)
            if self.is_parallel and any(self._closes_cycle(link) for link in self.links):
                return None
            self.round += 1
            remaining: list[WriterPair] = []
            for pair in state.open:
                if self._is_impossible(pair.swapped()):
                    self._decide(state, pair)
                elif self._is_impossible(pair):
                    self._decide(state, pair.swapped())
                else:
                    remaining.append(pair)
            if len(remaining) == len(state.open):
                return order
            state.open = remaining

    def _closes_cycle(self, link: Link) -> bool:
        return link.kind == RW and bool(self.reach[link.target] >> link.source & 1)

    def _fits(self, state: _State, order: list[int]) -> bool:
        """Whether all open pairs can be oriented along an order."""
        position = {node: number for number, node in enumerate(order)}
        links, reach = len(self.links), self.reach
        for pair in state.open:
            for link in self.new_links(self._orient(pair, position)):
                self.add(link, None)
        new_order = self.order()
        fits = new_order is not None
        if new_order is not None and self.is_parallel:
            self._compute_reach(new_order)
            fits = not any(self._closes_cycle(link) for link in self.links)
        self._truncate(links)
        self.reach = reach
        return fits

    # ── proofs ───────────────────────────────────────────────────────────────────────────────────────────────────────

    @overtime()
    def _build_proof(self, state: _State, first_decision: int) -> Refutation:
        cycle = self._find_cycle()
        own = {id(decision) for decision in state.decisions[first_decision:]}
        needed = self._collect_premises(self._find_causes(cycle))
        return Refutation(tuple(self._justify(decision) for decision in needed if id(decision) in own), cycle)

    def _find_causes(self, cycle: Cycle) -> list[Decision]:
        """Return the decisions that added the links of a cycle."""
        wanted = set(cycle.links)
        return [
            decision
            for link, decision in zip(self.links, self.made_by, strict=True)
            if decision is not None and link in wanted
        ]

    def _collect_premises(self, decisions: Iterable[Decision]) -> list[Decision]:
        """Return the forced decisions among these and among all that they depend on, earliest first."""
        needed: dict[int, Decision] = {}
        waiting = list(decisions)
        while waiting:
            checkpoint()
            decision = waiting.pop()
            if id(decision) not in needed:
                needed[id(decision)] = decision
                if not decision.assumed:
                    waiting += self._find_causes(self._justify(decision)[1])
        return sorted((d for d in needed.values() if not d.assumed), key=lambda d: d.round)

    def _justify(self, decision: Decision) -> tuple[WriterPair, Cycle]:
        """Return the pair of a decision, and the cycle that its opposite would close."""
        for link in self.new_links(decision.pair.swapped()):
            source, target = self._ends(link)
            path = self._find_path(target, source, decision.round)
            if path is not None:
                return decision.pair, Cycle((link, *path))
        raise AssertionError(f"no reason for {decision}")

    def _find_path(self, source: int, target: int, before_round: int) -> tuple[Link, ...] | None:
        """Find a shortest path along the links that existed before a round."""
        parents: dict[int, tuple[int, int]] = {}
        queue = deque([source])
        while queue:
            checkpoint()
            node = queue.popleft()
            if node == target:
                links = []
                while node != source:
                    node, number = parents[node]
                    if number >= 0:
                        links.append(self.links[number])
                return tuple(links[::-1])
            for other, number in self.arcs[node]:
                if other not in parents and other != source and (number < 0 or self.rounds[number] < before_round):
                    parents[other] = (node, number)
                    queue.append(other)
        return None

    def _find_cycle(self) -> Cycle:
        """Return the shortest of up to CYCLES_MAX forbidden cycles."""
        best: Cycle | None = None
        order, count = self.order(), 0
        for link in self.links:
            if order is not None and link.kind != RW:
                continue
            source, target = self._ends(link)
            if order is None and self.is_parallel and link.kind == RW:
                continue
            path = self._find_path(target, source, self.round + 1)
            count += path is not None
            if path is not None and (best is None or len(path) + 1 < len(best.links)):
                best = Cycle((link, *path))
            if best is not None and (len(best.links) == 2 or count > CYCLES_MAX):
                break
        assert best is not None
        return best
