"""Searches for an order of the versions that the history leaves unordered, such that no forbidden cycle remains.

Of two writers a and b of a key, one comes first. "a before b" adds an edge to b from a and from each reader of a's
version. If one choice would close a forbidden cycle, the other holds. The solver applies this up to a fixpoint, and
then orients the remaining pairs along a topological order. If that fails, it tries one pair both ways.
(A generalized polygraph: Papadimitriou, 1979; Cobra, OSDI 2020; PolySI, VLDB 2023.)

Serializability forbids all cycles. Snapshot isolation forbids those without two rw in a row. These are the cycles of a
graph in which a transaction is two nodes: rw leads from a start to a commit, and all other edges from a commit to a
start. Parallel snapshot isolation forbids cycles with at most one rw.

Cost: a round of forced decisions computes what each node reaches, which takes one union of bit sets per edge, and
nodes² bits of memory. The problem is NP-complete, so the search gives up after TRIES_MAX branches.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from splitbrain.base.deadline import check_deadline, overtime
from splitbrain.checkers.core.graphs import find_shortest_path, walk_topologically
from splitbrain.checkers.transactions.cycles import Cycle, CycleEdge
from splitbrain.checkers.transactions.dependencies import RW, WW
from splitbrain.verdicts.hierarchy import PARALLEL, SNAPSHOT

TRIES_MAX: Final = 3_000
"""How many pairs the search tries both ways."""
GREEDY_BATCHES_MAX: Final = 300
"""How many batches of pairs the greedy attempt tries."""
DEPTH_MAX: Final = 200
"""How deeply case splits may be nested."""
CYCLES_MAX: Final = 100
"""How many cycles are compared to find a short one. More could only shorten the explanation."""
NO_LINK: Final = -1
"""Takes the place of the link's number in the arc from the start of a transaction to its commit."""


class WriterPair(NamedTuple):
    """Two writers of a key, in this order: row `one` wrote in micro-op `first`, and row `other` in micro-op `then`."""

    one: int
    other: int
    first: int
    then: int

    def swapped(self) -> WriterPair:
        """Return the pair in the opposite order."""
        return WriterPair(self.other, self.one, self.then, self.first)


@dataclass(frozen=True)
class OrderedPair:
    """An ordered pair: either assumed, or forced because the opposite order would close a cycle.

    The links of that cycle were all added before `round`.
    """

    pair: WriterPair
    round: int
    assumed: bool = False


@dataclass(frozen=True)
class NoOrderProof:
    """A proof that no order exists: forced decisions, followed by a cycle or by a case split.

    Attributes:
        decisions: Each pair, with the cycle that its opposite would close. The closing link comes first.
        cycle: The forbidden cycle that the decisions lead to; None if there is a case split.
        split: The pair of the case split.
        cases: A proof for each of its two orders.
    """

    decisions: tuple[tuple[WriterPair, Cycle], ...]
    cycle: Cycle | None = None
    split: WriterPair | None = None
    cases: tuple[NoOrderProof, ...] = ()

    def cycles(self) -> Iterator[Cycle]:
        """Yield all cycles in the proof."""
        yield from (cycle for _, cycle in self.decisions)
        if self.cycle is not None:
            yield self.cycle
        for part in self.cases:
            yield from part.cycles()

    def last_cycle(self) -> Cycle:
        """Return the cycle to show to the user: the final one of the first case."""
        return self.cycle if self.cycle is not None else self.cases[0].last_cycle()


@dataclass
class Polygraph:
    """Known edges, and pairs of versions in unknown order.

    Attributes:
        rows: The number of transactions.
        strength: The isolation level, which says what cycles are forbidden.
        links: The known edges.
        pairs: The pairs to order.
        readers: For each writing micro-op, the row and micro-op of its readers.
        barrier_count: The number of barrier nodes, which encode real time.
        ranks: A guess at each row's position. It affects only the speed.
    """

    rows: int
    strength: int
    links: list[CycleEdge]
    pairs: list[WriterPair]
    readers: dict[int, list[tuple[int, int]]]
    barrier_count: int = 0
    ranks: Sequence[int] = ()
    is_out_of_time: Callable[[], bool] = bool

    def solve(self) -> list[WriterPair] | NoOrderProof | str:
        """Return the ordered pairs, a proof that no order exists, or the reason for giving up."""
        return _PolygraphSearch(self).run(_SearchNode(unordered=list(self.pairs)))

    def refute(self) -> NoOrderProof | None:
        """Return a proof that no order exists, if forced decisions alone give one."""
        return _PolygraphSearch(self).refute(_SearchNode(unordered=list(self.pairs)))

    def schedule(self, pairs: list[WriterPair]) -> list[tuple[int, bool]]:
        """Return (row, is_commit) in topological order. Only snapshot isolation has separate starts."""
        search = _PolygraphSearch(self)
        for pair in pairs:
            for link in search.new_links(pair):
                search.add(link, None)
        order = search.order()
        assert order is not None
        if not search.has_starts:
            return [(node, True) for node in order if node < self.rows]
        return [(node // 2, node % 2 == 1) for node in order if node < 2 * self.rows]


@dataclass
class _SearchNode:
    """A node of the search tree: the pairs that are still unordered, and all decisions on the way here."""

    unordered: list[WriterPair]
    decisions: list[OrderedPair] = field(default_factory=list)
    depth: int = 0


class _PolygraphSearch:
    """A backtracking search on a graph whose most recent links can be removed.

    A link joins two rows; an arc joins the two nodes that stand for them. Row r is node r, except under snapshot
    isolation, where it starts at node 2r and commits at node 2r + 1. The barrier nodes come last.
    """

    def __init__(self, problem: Polygraph) -> None:
        self.problem = problem
        self.has_starts = problem.strength == SNAPSHOT
        self.is_parallel = problem.strength == PARALLEL
        self.round = 0
        self.tries = 0

        nodes_per_row = 2 if self.has_starts else 1
        self.node_count = problem.rows * nodes_per_row + problem.barrier_count
        row_ranks = problem.ranks or [0] * problem.rows
        self.ranks = [rank for rank in row_ranks for _ in range(nodes_per_row)]
        self.ranks += [0] * problem.barrier_count

        # By the number of a link: the link, the round and the decision that added it, and whether it has an arc.
        self.links: list[CycleEdge] = []
        self.rounds: list[int] = []
        self.added_by: list[OrderedPair | None] = []
        self.has_arc: list[bool] = []

        # By node: its arcs as (target, number of the link), the newest last. Most loops need only the targets.
        self.successors: list[list[int]] = [[] for _ in range(self.node_count)]
        self.arcs: list[list[tuple[int, int]]] = [[] for _ in range(self.node_count)]

        # Sets of nodes are integers: reach[0] = 0b101 says that node 0 reaches itself and node 2. `reach` may lack
        # what the newest arcs add, but never overestimates, since removing arcs empties it.
        self.reach: list[int] = []
        self.readers_of_micro_op: dict[int, int] = {}

        if self.has_starts:
            for row in range(problem.rows):
                self.successors[self._start(row)].append(self._commit(row))
                self.arcs[self._start(row)].append((self._commit(row), NO_LINK))
        for link in problem.links:
            self.add(link, None)

    # ── the graph ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _start(self, row: int) -> int:
        if not self.has_starts:
            return row
        if row >= self.problem.rows:  # a barrier
            return row + self.problem.rows
        return 2 * row

    def _commit(self, row: int) -> int:
        if not self.has_starts:
            return row
        if row >= self.problem.rows:  # a barrier
            return row + self.problem.rows
        return 2 * row + 1

    def _ends(self, link: CycleEdge) -> tuple[int, int]:
        if link.kind == RW:
            return self._start(link.source), self._commit(link.target)
        return self._commit(link.source), self._start(link.target)

    def add(self, link: CycleEdge, decision: OrderedPair | None) -> None:
        """Add a link, and remember the decision that caused it."""
        number = len(self.links)
        self.links.append(link)
        self.rounds.append(self.round)
        self.added_by.append(decision)
        source, target = self._ends(link)
        if self.is_parallel and link.kind == RW:
            has_arc = False  # a cycle with two rw is allowed, so `_closes_cycle` tests these links one at a time
        else:
            is_implied = self.reach and self.reach[source] >> target & 1
            has_arc = not is_implied
        self.has_arc.append(has_arc)
        if has_arc:
            self.successors[source].append(target)
            self.arcs[source].append((target, number))

    def _truncate(self, count: int) -> None:
        """Remove all links but the first `count`."""
        while len(self.links) > count:
            link = self.links.pop()
            self.rounds.pop()
            self.added_by.pop()
            if self.has_arc.pop():
                source, _ = self._ends(link)
                self.successors[source].pop()
                self.arcs[source].pop()
        self.reach = []

    def order(self) -> list[int] | None:
        """Sort the nodes topologically, breaking ties by rank. Return None if there is a cycle."""
        order = list(walk_topologically(self.successors, self.ranks))
        if len(order) < self.node_count:
            return None
        return order

    def _compute_reach(self, order: list[int]) -> None:
        """Compute the nodes that each node reaches, as bit sets."""
        reach = [0] * self.node_count
        # Invariant: `reach` is complete for all nodes later in the order, and so for all successors of this one.
        for node in reversed(order):
            bits = 1 << node
            for target in self.successors[node]:
                if not bits >> target & 1:
                    bits |= reach[target]
            reach[node] = bits
        self.reach = reach

    def _center(self, order: list[int]) -> list[int]:
        """Sort by ancestors minus descendants, which puts each node near the middle of its possible positions."""
        ancestors = [0] * self.node_count
        for node in order:
            bits = ancestors[node] | 1 << node
            for target in self.successors[node]:
                ancestors[target] |= bits
        # Along an arc, ancestors are gained and descendants are lost. So the result is a topological order, too.
        return sorted(order, key=lambda node: ancestors[node].bit_count() - self.reach[node].bit_count())

    def _get_readers(self, micro_op: int) -> int:
        """Return the readers of a version as a bit set of nodes."""
        mask = self.readers_of_micro_op.get(micro_op)
        if mask is None:
            mask = 0
            for row, _ in self.problem.readers.get(micro_op, ()):
                mask |= 1 << self._start(row)
            self.readers_of_micro_op[micro_op] = mask
        return mask

    def _is_impossible(self, pair: WriterPair) -> bool:
        """Whether a pair in this order would close a forbidden cycle."""
        later_start = self._start(pair.other)
        # The ww link closes a cycle if the later writer already reaches the earlier one.
        if self.reach[later_start] >> self._commit(pair.one) & 1:
            return True
        readers = self._get_readers(pair.first)
        if not readers:
            return False
        # An rw link closes one if the later writer reaches a reader of the earlier version, other than itself.
        other_readers = readers & ~(1 << later_start)
        return bool(self.reach[self._commit(pair.other)] & other_readers)

    def new_links(self, pair: WriterPair) -> Iterator[CycleEdge]:
        """Yield the links that a pair in this order implies."""
        # Without keywords, which are slow for a named tuple: this runs for every unordered pair in every attempt.
        yield CycleEdge(pair.one, pair.other, WW, pair.first, pair.then)
        for row, micro_op in self.problem.readers.get(pair.first, ()):
            if row not in (pair.other, pair.one):
                yield CycleEdge(row, pair.other, RW, micro_op, pair.then)

    def _decide(self, state: _SearchNode, pair: WriterPair, assumed: bool = False) -> None:
        decision = OrderedPair(pair=pair, round=self.round, assumed=assumed)
        state.decisions.append(decision)
        for link in self.new_links(pair):
            self.add(link, decision)

    # ── the search ───────────────────────────────────────────────────────────────────────────────────────────────────

    def run(self, state: _SearchNode) -> list[WriterPair] | NoOrderProof | str:
        """Search the subtree below a state. The result is as in `Polygraph.solve`."""
        first_decision = len(state.decisions)
        order = self._saturate(state)
        if order is None:
            return self._build_proof(state, first_decision)
        if self._fits(state, order):
            return self._solution(state, order)
        if state.depth == 0:
            solution = self._orient_greedily(state)
            if solution is not None:
                return solution
        self.tries += 1
        if self.tries > TRIES_MAX or state.depth > DEPTH_MAX or self.problem.is_out_of_time():
            return f"{len(state.unordered):,} pairs of versions remain unordered"
        return self._branch(state, first_decision, order)

    def refute(self, root: _SearchNode) -> NoOrderProof | None:
        """See `Polygraph.refute`."""
        return self._build_proof(root, first_decision=0) if self._saturate(root) is None else None

    def _solution(self, state: _SearchNode, order: list[int]) -> list[WriterPair]:
        decided = [decision.pair for decision in state.decisions]
        return decided + self._orient(state.unordered, _positions(order))

    def _orient_greedily(self, root: _SearchNode) -> list[WriterPair] | None:
        """Orient the pairs greedily in batches, with smaller batches after a failure.

        Returns None at a dead end, which proves nothing. Either way, the graph is left as it was.
        """
        links_at_root = len(self.links)
        state = _SearchNode(unordered=root.unordered.copy(), decisions=root.decisions.copy())
        batch_size = max(1, len(state.unordered) // 2)
        tries = 0
        order = self._saturate(state)
        # Invariant: the graph has the links of the decisions of `state`, and `order` is a topological order of it.
        while order is not None and tries < GREEDY_BATCHES_MAX and not self.problem.is_out_of_time():
            order = self._center(order)
            if self._fits(state, order):
                self._truncate(links_at_root)
                return self._solution(state, order)
            tries += 1
            position = _positions(order)
            guesses = self._orient(state.unordered, position)
            guesses.sort(key=lambda pair: position[self._commit(pair.other)])
            links_before = len(self.links)
            reach_before = self.reach
            self.round += 1
            child = self._assume(state, guesses[:batch_size], undecided=guesses[batch_size:])
            child_order = self._saturate(child)
            if child_order is None:
                self._truncate(links_before)
                self.reach = reach_before
                if batch_size > 1:
                    batch_size = max(1, batch_size // 4)
                    continue
                # A single guess has failed, so only its opposite is left.
                child = self._assume(state, [guesses[0].swapped()], undecided=guesses[1:])
                child_order = self._saturate(child)
            batch_size *= 2
            state = child
            order = child_order
        self._truncate(links_at_root)
        return None

    def _assume(self, state: _SearchNode, pairs: list[WriterPair], undecided: list[WriterPair]) -> _SearchNode:
        """Add the links of some pairs to the graph, and return the child of `state` in which they hold."""
        child = _SearchNode(unordered=undecided, decisions=state.decisions.copy(), depth=state.depth + 1)
        for pair in pairs:
            self._decide(child, pair, assumed=True)
        return child

    def _branch(
        self, state: _SearchNode, first_decision: int, order: list[int]
    ) -> list[WriterPair] | NoOrderProof | str:
        """Try the middle one of the unordered pairs both ways, first along `order`."""
        middle = state.unordered[len(state.unordered) // 2]
        [pair] = self._orient([middle], _positions(order))
        choices = (pair, pair.swapped())
        cases: list[NoOrderProof] = []
        for choice in choices:
            links_before = len(self.links)
            self.round += 1
            rest = [other for other in state.unordered if other not in choices]
            result = self.run(self._assume(state, [choice], undecided=rest))
            if not isinstance(result, NoOrderProof):
                return result
            cases.append(result)
            self._truncate(links_before)
        causes: list[OrderedPair] = []
        for case in cases:
            for cycle in case.cycles():
                causes += self._find_causes(cycle)
        decisions = self._justify_premises(causes, own=state.decisions[first_decision:])
        return NoOrderProof(decisions=decisions, split=pair, cases=tuple(cases))

    def _orient(self, pairs: list[WriterPair], position: dict[int, int]) -> list[WriterPair]:
        """Turn each pair so that the writer whose commit has the lower position comes first."""
        oriented = []
        for pair in pairs:
            is_in_order = position[self._commit(pair.one)] < position[self._commit(pair.other)]
            oriented.append(pair if is_in_order else pair.swapped())
        return oriented

    def _saturate(self, state: _SearchNode) -> list[int] | None:
        """Make all forced decisions. Return a topological order, or None if there is a forbidden cycle."""
        # Invariant: every solution below `state` agrees with the decisions made here.
        while True:
            check_deadline()
            order = self.order()
            if order is None:
                return None
            self._compute_reach(order)
            if self.is_parallel and any(self._closes_cycle(link) for link in self.links):
                return None
            self.round += 1
            remaining: list[WriterPair] = []
            for pair in state.unordered:
                if self._is_impossible(pair.swapped()):
                    self._decide(state, pair)
                elif self._is_impossible(pair):
                    self._decide(state, pair.swapped())
                else:
                    remaining.append(pair)
            if len(remaining) == len(state.unordered):
                return order
            state.unordered = remaining

    def _closes_cycle(self, link: CycleEdge) -> bool:
        return link.kind == RW and bool(self.reach[link.target] >> link.source & 1)

    def _fits(self, state: _SearchNode, order: list[int]) -> bool:
        """Whether all unordered pairs can be oriented along an order."""
        links_before = len(self.links)
        reach_before = self.reach
        for pair in self._orient(state.unordered, _positions(order)):
            for link in self.new_links(pair):
                self.add(link, None)
        new_order = self.order()
        fits = new_order is not None
        if new_order is not None and self.is_parallel:
            self._compute_reach(new_order)
            fits = not any(self._closes_cycle(link) for link in self.links)
        self._truncate(links_before)
        self.reach = reach_before
        return fits

    # ── proofs ───────────────────────────────────────────────────────────────────────────────────────────────────────

    @overtime()
    def _build_proof(self, state: _SearchNode, first_decision: int) -> NoOrderProof:
        cycle = self._find_cycle()
        decisions = self._justify_premises(self._find_causes(cycle), own=state.decisions[first_decision:])
        return NoOrderProof(decisions=decisions, cycle=cycle)

    def _justify_premises(
        self, causes: list[OrderedPair], own: list[OrderedPair]
    ) -> tuple[tuple[WriterPair, Cycle], ...]:
        """Justify the state's own decisions that the causes rest on. Its ancestors justify the others."""
        own_ids = {id(decision) for decision in own}
        premises = self._collect_premises(causes)
        return tuple(self._justify(decision) for decision in premises if id(decision) in own_ids)

    def _find_causes(self, cycle: Cycle) -> list[OrderedPair]:
        """Return the decisions that added the links of a cycle."""
        wanted = set(cycle.links)
        return [
            decision
            for link, decision in zip(self.links, self.added_by, strict=True)
            if decision is not None and link in wanted
        ]

    def _collect_premises(self, decisions: Iterable[OrderedPair]) -> list[OrderedPair]:
        """Return the forced decisions among these and among all that they depend on, earliest first."""
        needed: dict[int, OrderedPair] = {}
        waiting = list(decisions)
        while waiting:
            check_deadline()
            decision = waiting.pop()
            if id(decision) not in needed:
                needed[id(decision)] = decision
                if not decision.assumed:
                    _, cycle = self._justify(decision)
                    waiting += self._find_causes(cycle)
        forced = [decision for decision in needed.values() if not decision.assumed]
        return sorted(forced, key=lambda decision: decision.round)

    def _justify(self, decision: OrderedPair) -> tuple[WriterPair, Cycle]:
        """Return the pair of a decision, and the cycle that its opposite would close."""
        for link in self.new_links(decision.pair.swapped()):
            source, target = self._ends(link)
            path = self._find_path(target, source, decision.round)
            if path is not None:
                return decision.pair, Cycle((link, *path))
        raise AssertionError(f"no reason for {decision}")

    def _find_path(self, source: int, target: int, before_round: int) -> tuple[CycleEdge, ...] | None:
        """Find a shortest path along the links that existed before a round."""
        if source == target:
            return ()

        def arcs_from(node: int) -> Iterable[tuple[int, int]]:
            arcs = self.arcs[node]
            if before_round > self.round:
                return arcs
            return [
                (other, number) for other, number in arcs if number == NO_LINK or self.rounds[number] < before_round
            ]

        numbers = find_shortest_path(source, arcs_from, is_goal=lambda node: node == target)
        if not numbers:
            return None
        return tuple(self.links[number] for number in numbers if number != NO_LINK)

    def _find_cycle(self) -> Cycle:
        """Return the shortest of the first forbidden cycles that are found; see CYCLES_MAX."""
        if self.order() is not None:
            # The arcs have no cycle, so it is closed by an rw link, which has no arc.
            candidates = [link for link in self.links if link.kind == RW]
        elif self.is_parallel:
            candidates = [link for link in self.links if link.kind != RW]
        else:
            candidates = self.links
        cycle_count = 0
        shortest: Cycle | None = None
        for link in candidates:
            source, target = self._ends(link)
            path = self._find_path(target, source, self.round + 1)
            if path is None:
                continue
            cycle_count += 1
            cycle = Cycle((link, *path))
            if shortest is None or len(cycle.links) < len(shortest.links):
                shortest = cycle
            if len(shortest.links) == 2 or cycle_count > CYCLES_MAX:
                break
        assert shortest is not None
        return shortest


def _positions(order: list[int]) -> dict[int, int]:
    return {node: position for position, node in enumerate(order)}
