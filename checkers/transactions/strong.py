"""Decides parallel snapshot isolation, snapshot isolation and serializability for unique values.

If the order of all versions is known, their dependency graph decides, in nearly linear time. An acyclic graph gives a
serial order, which proves all of these levels, and a forbidden cycle is a violation (Adya, "Weak Consistency", 1999).

Blind writes to registers leave the order undetermined. The problem is NP-complete then (Papadimitriou, JACM 1979), and
`solver` searches for an order. Under snapshot isolation it also orders unread appends, because their transactions must
not overlap. The solver's nodes are the transactions that happened, numbered from 0.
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
    Edges,
    find_dependencies,
    list_register_versions,
    order_observed_versions,
    order_versions,
)
from splitbrain.checkers.transactions.dependency_graph import DependencyGraph
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.solver import NoOrderProof, Polygraph, WriterPair
from splitbrain.checkers.transactions.table import Ints
from splitbrain.verdicts.hierarchy import REAL_TIME, SERIAL, SESSION, SNAPSHOT, Level

NODES_MAX: Final = 12_000
"""The solver gets at most this many transactions, because it needs nodes² bits."""
PAIRS_MAX: Final = 2_000_000
"""The solver gets at most this many pairs of versions in unknown order."""
TIMED_PAIRS_MAX: Final = 100_000
"""The limit for registers under real time, where `registers` takes over and is much faster."""


@dataclass
class StrongResult:
    """One of: a serial order, a schedule with ordered pairs, cycles, a proof, or the reason for giving up.

    Attributes:
        schedule: The starts and commits of snapshot isolation in order, as (row, whether it is the commit).
    """

    serial: Ints | None = None
    schedule: list[tuple[int, bool]] = field(default_factory=list)
    pairs: list[WriterPair] | None = None
    cycles: list[Cycle] = field(default_factory=list)
    proof: NoOrderProof | None = None
    why_inconclusive: str = ""


class StrongCheck:
    """Checks one history at any of the strong levels. They all share its dependency graph.

    Args:
        has_real_time: Whether the history's events are in real-time order.
        is_out_of_time: The solver gives up when this returns True.

    Attributes:
        knows_all_versions: Whether the order of versions is known for every key, apart from unread appends.
    """

    def __init__(self, facts: Facts, has_real_time: bool, is_out_of_time: Callable[[], bool]) -> None:
        self._facts = facts
        self._table = facts.table
        self._has_real_time = has_real_time
        self._is_out_of_time = is_out_of_time
        self._versions = order_versions(facts)
        edges, hub_count = find_dependencies(facts, self._versions)
        self.graph = DependencyGraph(facts.table, edges, hub_count, facts.happened)
        self.knows_all_versions = bool(self._versions.is_known.all())

    @cached_property
    def weak_edges(self) -> Edges:
        """The edges that also hold at the weak levels, which allow lost updates."""
        edges, _ = find_dependencies(self._facts, order_observed_versions(self._facts))
        return edges

    def check(self, level: Level) -> StrongResult:
        """Check one level: by the graph if that suffices, else by a search."""
        serial, components = self.graph.sort(level.order)
        if components:
            cycles = self.graph.find_cycles(components, level)
            if cycles or level.strength == SERIAL:
                return StrongResult(cycles=cycles)
        elif self.knows_all_versions:
            return StrongResult(serial=serial)
        return self._search(level)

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
        for micro_op in self._list_unordered_register_writes().tolist():
            earlier_counts.setdefault(key_of[micro_op], {}).setdefault(txn_of[micro_op], 0)
        for key, counts in earlier_counts.items():
            writers.setdefault(key, []).extend(sorted(counts, key=counts.__getitem__))
        return writers

    # ── the search ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _search(self, level: Level) -> StrongResult:
        """Search under the strictest known order first, because it leaves the fewest choices."""
        writer_counts = np.bincount(self._table.micro_op_key[self._list_unordered_writes(level)])
        pair_count = int((writer_counts * (writer_counts - 1) // 2).sum())
        txn_count = len(self.graph.rows)
        has_timed_registers = level.order == REAL_TIME and not self._facts.is_list.any()
        pairs_max = TIMED_PAIRS_MAX if has_timed_registers else PAIRS_MAX
        if txn_count > NODES_MAX or pair_count > pairs_max:
            why_inconclusive = (
                f"{txn_count:,} transactions with {pair_count:,} pairs of versions in unknown order are too many"
            )
            return StrongResult(why_inconclusive=why_inconclusive)

        strictest = REAL_TIME if self._has_real_time else SESSION
        if level.order < strictest:
            result = self._solve(Level(level.name, level.strength, strictest))
            if result.proof is None and not result.why_inconclusive:
                return result
        return self._solve(level)

    def _solve(self, level: Level) -> StrongResult:
        polygraph = self._build_polygraph(level)
        solution = polygraph.solve()
        if isinstance(solution, str):
            return StrongResult(why_inconclusive=solution)
        rows = self.graph.rows.tolist()
        if isinstance(solution, NoOrderProof):
            return StrongResult(proof=_translate_proof(solution, rows))
        schedule = [(rows[node], is_commit) for node, is_commit in polygraph.schedule(solution)]
        if level.strength == SERIAL:
            return StrongResult(serial=np.array([row for row, _ in schedule], np.int64))
        return StrongResult(schedule=schedule, pairs=[_translate_pair(pair, rows) for pair in solution])

    # ── the solver's input ───────────────────────────────────────────────────────────────────────────────────────────

    def _build_polygraph(self, level: Level) -> Polygraph:
        table = self._table
        rows = self.graph.rows
        node_of_row = np.full(len(table), -1)
        node_of_row[rows] = np.arange(len(rows))
        node_of_micro_op: list[int] = node_of_row[table.micro_op_txn].tolist()

        links, hubs = separate_hubs(self.graph.edges, len(table), node_of_row.tolist())
        for hub in hubs:
            check_deadline()
            for reader, read in hub.readers:
                links += [CycleEdge(reader, writer, RW, read, write) for writer, write in hub.writers]
        order_edges, barrier_count = list_order_edges(table, rows, level.order)
        links += order_edges

        unordered: dict[int, list[int]] = {}  # the writing micro-ops, by key
        for write in self._list_unordered_writes(level).tolist():
            unordered.setdefault(int(table.micro_op_key[write]), []).append(write)
        pairs = []
        for writes in unordered.values():
            for first, then in combinations(writes, 2):
                pairs.append(WriterPair(node_of_micro_op[first], node_of_micro_op[then], first, then))

        # A read of the initial state precedes all writers of its key. The edges of other reads depend on the solution.
        readers: dict[int, list[tuple[int, int]]] = {}
        reads = self._facts.reads
        is_open = ~self._versions.is_known[table.micro_op_key[reads.micro_op]]
        for read, version in zip(reads.micro_op[is_open].tolist(), reads.version[is_open].tolist(), strict=True):
            reader = node_of_micro_op[read]
            if version >= 0:
                last_write = int(self._facts.last_write[self._facts.group[version]])
                readers.setdefault(last_write, []).append((reader, read))
                continue
            for write in unordered.get(int(table.micro_op_key[read]), ()):
                if node_of_micro_op[write] != reader:
                    links.append(CycleEdge(reader, node_of_micro_op[write], RW, read, write))

        return Polygraph(
            rows=len(rows),
            strength=level.strength,
            links=links,
            pairs=pairs,
            readers=readers,
            barrier_count=barrier_count,
            ranks=self._guess_ranks(),
            is_out_of_time=self._is_out_of_time,
        )

    def _list_unordered_register_writes(self) -> Ints:
        writes = list_register_versions(self._facts)
        unordered: Ints = writes[~self._versions.is_known[self._table.micro_op_key[writes]]]
        return unordered

    def _list_unordered_writes(self, level: Level) -> Ints:
        """Return the writes that the solver has to order."""
        writes = self._list_unordered_register_writes()
        if level.strength <= SNAPSHOT:
            return np.concatenate([writes, self._versions.unseen])
        return writes

    def _guess_ranks(self) -> list[int]:
        """Return each transaction's position in real time, or in its session if real time is unknown."""
        if self._has_real_time:
            return list(range(len(self.graph.rows)))
        lengths = Counter[int]()
        ranks = []
        for session in self._table.session[self.graph.rows].tolist():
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
