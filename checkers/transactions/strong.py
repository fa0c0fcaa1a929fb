"""Decides parallel snapshot isolation, snapshot isolation and serializability for unique values.

If the order of all versions is known, their dependency graph decides, in nearly linear time. An acyclic graph gives a
serial order, which proves all of these levels, and a forbidden cycle is a violation (Adya, "Weak Consistency", 1999).
`snapshots` finds a schedule of snapshot isolation, or the components in which it is violated.

Blind writes to registers leave the order undetermined. The problem is NP-complete then (Papadimitriou, JACM 1979), and
`solver` searches for an order. Its nodes are some or all of the transactions that happened, numbered from 0. If some of
them have no order, then the whole history has none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations
from typing import Final

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.transactions.cycles import Cycle, CycleEdge, list_order_edges, remove_barriers, separate_hubs
from splitbrain.checkers.transactions.dependencies import (
    RW,
    WR,
    Edges,
    find_dependencies,
    order_observed_versions,
    order_versions,
)
from splitbrain.checkers.transactions.dependency_graph import DependencyGraph
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.snapshots import SnapshotGraph
from splitbrain.checkers.transactions.solver import NoOrderProof, Polygraph, WriterPair
from splitbrain.checkers.transactions.table import Ints
from splitbrain.verdicts.hierarchy import REAL_TIME, SERIAL, SESSION, SNAPSHOT, Level, get_level

NODES_MAX: Final = 12_000
"""The solver gets at most this many transactions, because it needs nodes² bits."""
PAIRS_MAX: Final = 2_000_000
"""The solver gets at most this many pairs of versions in unknown order."""
TIMED_PAIRS_MAX: Final = 100_000
"""The limit for registers under real time, where `registers` takes over and is much faster."""
WINDOW: Final = 400
"""How many consecutive transactions `refute_in_windows` gives to the solver."""


@dataclass
class StrongResult:
    """One of: a serial order, a schedule, ordered pairs, cycles, a proof, or the reason for giving up.

    Attributes:
        schedule: The starts and commits of snapshot isolation in order, as (row, whether it is the commit).
        pairs: The order of the versions under parallel snapshot isolation.
    """

    serial: Ints | None = None
    schedule: Ints | None = None
    pairs: list[WriterPair] | None = None
    cycles: list[Cycle] = field(default_factory=list)
    proof: NoOrderProof | None = None
    why_inconclusive: str = ""


class StrongCheck:
    """Checks one history at any of the strong levels. They all share its dependency graph.

    Args:
        has_real_time: Whether the history's events are in real-time order.
        is_out_of_time: The solver gives up when this returns True.
        may_guess: As for `order_versions`. Then use only `prove_snapshot_isolation`.

    Attributes:
        knows_all_versions: Whether the order of versions is known for every key, apart from unread appends.
    """

    def __init__(
        self, facts: Facts, has_real_time: bool, is_out_of_time: Callable[[], bool], *, may_guess: bool = False
    ) -> None:
        self._facts = facts
        self._table = facts.table
        self._has_real_time = has_real_time
        self._is_out_of_time = is_out_of_time
        self._versions = order_versions(facts, may_guess=may_guess)
        edges, hub_count = find_dependencies(facts, self._versions)
        self.graph = DependencyGraph(facts.table, edges, hub_count, facts.happened)
        self.knows_all_versions = bool(self._versions.is_known.all())
        self._snapshot_graphs: dict[int, SnapshotGraph] = {}  # by order

    @cached_property
    def weak_edges(self) -> Edges:
        """The edges that also hold at the weak levels, which allow lost updates."""
        edges, _ = find_dependencies(self._facts, order_observed_versions(self._facts))
        return edges

    def check(self, level: Level) -> StrongResult:
        """Check one level: by the graph if that suffices, else by a search."""
        serial, components = self.graph.sort(level.order, is_quick=level.strength < SERIAL)
        if serial is not None and self.knows_all_versions:
            return StrongResult(serial=serial)
        if serial is None and level.strength < SERIAL:
            components = self.get_snapshot_graph(level.order).components
        if cycles := self.graph.find_cycles(components, level):
            return StrongResult(cycles=cycles)
        if self.knows_all_versions and not components:
            result = self._find_schedule(level.order)
            if level.strength == SNAPSHOT or result.schedule is not None:
                return result
        return self._search(level, self.graph.rows)

    def prove_snapshot_isolation(self, order: int) -> StrongResult | None:
        """Return a serial order or a schedule, if the graph gives one. Either proves the weaker levels too."""
        if not self.knows_all_versions:
            return None
        serial, _ = self.graph.sort(order, is_quick=True)
        if serial is not None:
            return StrongResult(serial=serial)
        if self.get_snapshot_graph(order).components:
            return None
        result = self._find_schedule(order)
        return None if result.schedule is None else result

    def get_snapshot_graph(self, order: int) -> SnapshotGraph:
        """Return the graph of starts and commits for an order. It is built on first use."""
        if order not in self._snapshot_graphs:
            self._snapshot_graphs[order] = SnapshotGraph(self.graph, order)
        return self._snapshot_graphs[order]

    def refute_in_windows(self, level: Level, is_out_of_time: Callable[[], bool]) -> NoOrderProof | None:
        """Look for a cycle of forced decisions among nearby transactions, in a history too long for the solver."""
        for start in range(0, len(self.graph.rows), WINDOW // 2):
            if is_out_of_time():
                break
            rows = self.graph.rows[start : start + WINDOW]
            if proof := self._build_polygraph(level, rows).refute():
                return _translate_proof(proof, rows.tolist())
        return None

    def list_writers_in_order(self, pairs: list[WriterPair]) -> dict[int, list[int]]:
        """Return the rows that wrote each key: first those in known order, then those that `pairs` orders."""
        txn_of = self._table.micro_op_txn.tolist()
        key_of = self._table.micro_op_key.tolist()
        writers: dict[int, list[int]] = {}
        for micro_op in self._versions.order.tolist():
            rows = writers.setdefault(key_of[micro_op], [])
            if not rows or rows[-1] != txn_of[micro_op]:
                rows.append(txn_of[micro_op])

        # Any two of the other writers of a key are a pair. So the number of writers before each one is its place.
        earlier_counts: dict[int, dict[int, int]] = {}  # by key and row
        for micro_op in self._versions.unseen.tolist():
            earlier_counts.setdefault(key_of[micro_op], {}).setdefault(txn_of[micro_op], 0)
        for pair in pairs:
            counts = earlier_counts.setdefault(key_of[pair.first], {})
            counts[pair.other] = counts.get(pair.other, 0) + 1
            counts.setdefault(pair.one, 0)
        for micro_op in self._versions.unordered.tolist():
            earlier_counts.setdefault(key_of[micro_op], {}).setdefault(txn_of[micro_op], 0)
        for key, counts in earlier_counts.items():
            writers.setdefault(key, []).extend(sorted(counts, key=counts.__getitem__))
        return writers

    # ── the search ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _find_schedule(self, order: int) -> StrongResult:
        """Schedule an acyclic graph of starts and commits. If the solver fails on a part of it, return that result."""
        level = get_level(SNAPSHOT, order)
        latest = StrongResult()

        def solve(rows: Ints) -> Ints | None:
            nonlocal latest
            latest = self._search(level, rows)
            return latest.schedule

        schedule = self.get_snapshot_graph(order).find_schedule(self._versions.unseen, solve)
        return latest if schedule is None else StrongResult(schedule=schedule)

    def _search(self, level: Level, rows: Ints) -> StrongResult:
        """Search under the strictest known order first, because it leaves the fewest choices."""
        writer_counts = np.bincount(self._table.micro_op_key[self._list_unordered_writes(level, rows)])
        pair_count = int((writer_counts * (writer_counts - 1) // 2).sum())
        txn_count = len(rows)
        has_timed_registers = level.order == REAL_TIME and not self._facts.is_list.any()
        pairs_max = TIMED_PAIRS_MAX if has_timed_registers else PAIRS_MAX
        if txn_count > NODES_MAX or pair_count > pairs_max:
            why_inconclusive = (
                f"{txn_count:,} transactions with {pair_count:,} pairs of versions in unknown order are too many"
            )
            return StrongResult(why_inconclusive=why_inconclusive)

        strictest = REAL_TIME if self._has_real_time else SESSION
        if level.order < strictest:
            result = self._solve(Level(level.name, level.strength, strictest), rows)
            if result.proof is None and not result.why_inconclusive:
                return result
        return self._solve(level, rows)

    def _solve(self, level: Level, rows: Ints) -> StrongResult:
        polygraph = self._build_polygraph(level, rows)
        solution = polygraph.solve()
        if isinstance(solution, str):
            return StrongResult(why_inconclusive=solution)
        row_of = rows.tolist()
        if isinstance(solution, NoOrderProof):
            return StrongResult(proof=_translate_proof(solution, row_of))
        if level.strength < SNAPSHOT:
            return StrongResult(pairs=[_translate_pair(pair, row_of) for pair in solution])
        schedule = np.array([(row_of[node], is_commit) for node, is_commit in polygraph.schedule(solution)], np.int64)
        return StrongResult(serial=schedule[:, 0]) if level.strength == SERIAL else StrongResult(schedule=schedule)

    # ── the solver's input ───────────────────────────────────────────────────────────────────────────────────────────

    def _build_polygraph(self, level: Level, rows: Ints) -> Polygraph:
        table = self._table
        node_of_row = {row: node for node, row in enumerate(rows.tolist())}
        edges = self.graph.select_edges(np.append(rows, np.arange(len(table), self.graph.node_count)))
        links, hubs = separate_hubs(edges, len(table), node_of_row)
        for hub in hubs:
            check_deadline()
            for reader, read in hub.readers:
                links += [CycleEdge(reader, writer, RW, read, write) for writer, write in hub.writers]
        order_edges, barrier_count = list_order_edges(table, rows, level.order)
        links += order_edges

        unordered: dict[int, list[tuple[int, int]]] = {}  # the node and the micro-op of each write, by key
        for write in self._list_unordered_writes(level, rows).tolist():
            writer = node_of_row[int(table.micro_op_txn[write])]
            unordered.setdefault(int(table.micro_op_key[write]), []).append((writer, write))
        pairs = []
        for writes in unordered.values():
            for (one, first), (other, then) in combinations(writes, 2):
                pairs.append(WriterPair(one, other, first, then))

        # The rw edges of the reads of these versions depend on the solution.
        readers: dict[int, list[tuple[int, int]]] = {}
        is_open = (edges.kind == WR) & ~self._versions.is_known[table.micro_op_key[edges.first]]
        for _, reader, _, version, read in edges.select(is_open).walk():
            last_write = int(self._facts.last_write[self._facts.group[version]])
            readers.setdefault(last_write, []).append((node_of_row[reader], read))

        return Polygraph(
            rows=len(rows),
            strength=level.strength,
            links=links,
            pairs=pairs,
            readers=readers,
            barrier_count=barrier_count,
            ranks=self._guess_ranks(rows),
            is_out_of_time=self._is_out_of_time,
        )

    def _list_unordered_writes(self, level: Level, rows: Ints) -> Ints:
        """Return the writes of some rows that the solver has to order."""
        writes = self._versions.unordered
        if level.strength <= SNAPSHOT:
            writes = np.concatenate([writes, self._versions.unseen])
        return writes[np.isin(self._table.micro_op_txn[writes], rows)]

    def _guess_ranks(self, rows: Ints) -> list[int]:
        """Return each transaction's position in real time, or in its session if real time is unknown."""
        if self._has_real_time:
            return list(range(len(rows)))
        lengths = Counter[int]()
        ranks = []
        for session in self._table.session[rows].tolist():
            lengths[session] += 1
            ranks.append(lengths[session])
        return ranks


def _translate_pair(pair: WriterPair, rows: list[int]) -> WriterPair:
    return WriterPair(rows[pair.one], rows[pair.other], pair.first, pair.then)


def _translate_proof(proof: NoOrderProof, rows: list[int]) -> NoOrderProof:
    """Translate a proof from the solver's nodes to rows of the table, without barriers."""
    decisions = tuple(
        (_translate_pair(pair, rows), remove_barriers(cycle.links, rows)) for pair, cycle in proof.decisions
    )
    if proof.cycle is not None:
        return NoOrderProof(decisions=decisions, cycle=remove_barriers(proof.cycle.links, rows))
    assert proof.split is not None
    cases = tuple(_translate_proof(case, rows) for case in proof.cases)
    return NoOrderProof(decisions=decisions, split=_translate_pair(proof.split, rows), cases=cases)
