"""Decides parallel snapshot isolation, snapshot isolation and serializability for unique values.

If the order of all versions is known, their graph decides (`dependencies`, `graph`, `cycles`). An acyclic graph
gives a serial order, which proves all of these levels. Blind writes to registers leave the order open, and `solver`
searches for one. Under snapshot isolation it also orders unread appends, because their transactions must not overlap.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations

import numpy as np

from splitbrain.checkers.transactions.cycles import RT, SO, Cycle, CycleEdge, remove_barriers
from splitbrain.checkers.transactions.dependencies import RW, THROUGH, Edges, dependencies, final_writes, versions_of
from splitbrain.checkers.transactions.dependency_graph import DependencyGraph
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.graph import barriers
from splitbrain.checkers.transactions.solver import NoOrderProof, Polygraph, WriterPair
from splitbrain.checkers.transactions.table import Ints
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history.levels import REAL_TIME, SERIAL, SESSION, SNAPSHOT, Level

NODES_MAX = 12_000
PAIRS_MAX = 2_000_000
TIMED_PAIRS_MAX = 100_000
"""The limit for registers under real time, where `registers` takes over and is much faster."""


@dataclass
class StrongResult:
    """One of: a serial order, a schedule with ordered pairs, cycles, a proof, or the reason for giving up."""

    serial: Ints | None = None
    schedule: list[tuple[int, bool]] = field(default_factory=list)
    pairs: list[WriterPair] | None = None
    cycles: list[Cycle] = field(default_factory=list)
    proof: NoOrderProof | None = None
    why_not: str = ""


class Strong(DependencyGraph):
    """The dependency graph of one history, which can be judged at several levels."""

    def __init__(self, facts: Facts, real_time: bool, spent: Callable[[], bool] = bool) -> None:
        self.facts = facts
        self.spent = spent
        self.real_time = real_time
        self.versions = versions_of(facts)
        edges, hubs = dependencies(facts, self.versions)
        super().__init__(facts.table, edges, hubs, facts.happened)
        self.complete = bool(self.versions.known.all())

    @cached_property
    def weak_edges(self) -> Edges:
        """The edges that also hold at the weak levels, which allow lost updates."""
        return dependencies(self.facts, versions_of(self.facts, neighbours=False))[0]

    def judge(self, level: Level) -> StrongResult:
        """Judge one level."""
        serial, parts = self.serial(level.order)
        if parts:
            cycles = self.find_cycles(parts, level)
            if cycles or level.strength == SERIAL:
                return StrongResult(cycles=cycles)
        elif self.complete:
            return StrongResult(serial=serial)
        return self._search(level)

    # ── by search ────────────────────────────────────────────────────────────────────────────────────────────────────

    def problem(self, level: Level) -> Polygraph:
        """Build the solver's input from the transactions that happened."""
        node_of = np.full(len(self.table) + self.hubs, -1)
        node_of[self.rows] = np.arange(len(self.rows))
        links = [
            CycleEdge(int(node_of[link.source]), int(node_of[link.target]), link.kind, link.first, link.then)
            for link in self._list_links()
        ]
        extra = 0
        if level.order == SESSION:
            links += [
                CycleEdge(int(node_of[a]), int(node_of[b]), SO, -1, -1) for a, b in zip(*self._sessions, strict=True)
            ]
        elif level.order == REAL_TIME:
            sources, targets, moments = barriers(self.table.invoke[self.rows], self.table.response[self.rows])
            extra = len(moments)
            links += [
                CycleEdge(a, b, RT if a < len(self.rows) else THROUGH, -1, -1)
                for a, b in zip(sources.tolist(), targets.tolist(), strict=True)
            ]
        pairs, readers, known = self._list_pairs(node_of, level)
        return Polygraph(
            len(self.rows), level.strength, links + known, pairs, readers, extra, self._guess_ranks(), self.spent
        )

    def _guess_ranks(self) -> list[int]:
        """Return each transaction's position in real time, or in its session if real time is unknown."""
        if self.real_time:
            return list(range(len(self.rows)))
        seen: dict[int, int] = {}
        ranks = []
        for session in self.table.session[self.rows].tolist():
            seen[session] = seen.get(session, 0) + 1
            ranks.append(seen[session])
        return ranks

    def _list_links(self) -> Iterator[CycleEdge]:
        """Yield the edges as links, with hubs expanded."""
        n = len(self.table)
        readers: dict[int, list[tuple[int, int]]] = {}
        writers: dict[int, list[tuple[int, int]]] = {}
        for source, target, kind, first, then in zip(*(column.tolist() for column in self.edges), strict=True):
            if kind == THROUGH:
                writers.setdefault(source, []).append((target, then))
            elif target >= n:
                readers.setdefault(target, []).append((source, first))
            else:
                yield CycleEdge(source, target, kind, first, then)
        for hub, sources in readers.items():
            checkpoint()
            for source, first in sources:
                for target, then in writers[hub]:
                    yield CycleEdge(source, target, RW, first, then)

    def _find_unordered_writes(self, level: Level) -> Ints:
        writes = final_writes(self.facts)
        writes = writes[~self.versions.known[self.table.step_key[writes]]]
        return np.concatenate([writes, self.versions.unseen]) if level.strength <= SNAPSHOT else writes

    def _list_pairs(
        self, node_of: Ints, level: Level
    ) -> tuple[list[WriterPair], dict[int, list[tuple[int, int]]], list[CycleEdge]]:
        """Return the unordered pairs, the readers of each version, and the rw links from reads of the initial state."""
        facts = self.facts
        txn = self.table.step_txn
        key_of = self.table.step_key
        by_key: dict[int, list[int]] = {}
        for step in self._find_unordered_writes(level).tolist():
            by_key.setdefault(int(key_of[step]), []).append(step)
        pairs = [
            WriterPair(int(node_of[txn[first]]), int(node_of[txn[second]]), first, second)
            for steps in by_key.values()
            for first, second in combinations(steps, 2)
        ]
        readers: dict[int, list[tuple[int, int]]] = {}
        known: list[CycleEdge] = []
        step, version, _ = facts.reads
        chosen = ~self.versions.known[key_of[step]]
        for read, written in zip(step[chosen].tolist(), version[chosen].tolist(), strict=True):
            row = int(node_of[txn[read]])
            if written >= 0:
                readers.setdefault(int(facts.last_change[facts.group[written]]), []).append((row, read))
                continue
            for write in by_key.get(int(key_of[read]), ()):
                if txn[write] != txn[read]:
                    known.append(CycleEdge(row, int(node_of[txn[write]]), RW, read, write))
        return pairs, readers, known

    def _search(self, level: Level) -> StrongResult:
        """Search under the strictest known order first, because it leaves the fewest choices."""
        writers = np.bincount(self.table.step_key[self._find_unordered_writes(level)])
        rows = len(self.rows)
        pairs = int((writers * (writers - 1) // 2).sum())
        is_timed = level.order == REAL_TIME and not self.facts.is_list.any()
        if rows > NODES_MAX or pairs > (TIMED_PAIRS_MAX if is_timed else PAIRS_MAX):
            return StrongResult(
                why_not=f"{rows:,} transactions with {pairs:,} pairs of versions in unknown order are too many"
            )
        strictest = REAL_TIME if self.real_time else SESSION
        if level.order < strictest:
            outcome = self._solve(Level(level.name, level.strength, strictest))
            if outcome.proof is None and not outcome.why_not:
                return outcome
        return self._solve(level)

    def _solve(self, level: Level) -> StrongResult:
        problem = self.problem(level)
        result = problem.solve()
        if isinstance(result, str):
            return StrongResult(why_not=result)
        if isinstance(result, NoOrderProof):
            return StrongResult(proof=self._translate_proof(result))
        rows = self.rows
        schedule = [(int(rows[row]), commits) for row, commits in problem.schedule(result)]
        pairs = [WriterPair(int(rows[p.one]), int(rows[p.other]), p.first, p.then) for p in result]
        if level.strength == SERIAL:
            return StrongResult(serial=np.array([row for row, _ in schedule], np.int64))
        return StrongResult(schedule=schedule, pairs=pairs)

    def _translate_proof(self, proof: NoOrderProof) -> NoOrderProof:
        """Translate a proof from the solver's nodes to rows of the table, without barriers."""
        rows = self.rows.tolist()

        def pair(nodes: WriterPair) -> WriterPair:
            return WriterPair(rows[nodes.one], rows[nodes.other], nodes.first, nodes.then)

        def cycle(original: Cycle) -> Cycle:
            return remove_barriers(original.links, rows)

        return NoOrderProof(
            tuple((pair(decided), cycle(why)) for decided, why in proof.decisions),
            None if proof.cycle is None else cycle(proof.cycle),
            None if proof.split is None else pair(proof.split),
            tuple(self._translate_proof(part) for part in proof.both),
        )

    def version_orders(self, pairs: list[WriterPair]) -> list[tuple[int, list[int]]]:
        """Return the writers of each key in order: first the known ones, then those that `pairs` orders."""
        txn = self.table.step_txn.tolist()
        key_of = self.table.step_key.tolist()
        orders: dict[int, list[int]] = {}
        for step in self.versions.order.tolist():
            rows = orders.setdefault(key_of[step], [])
            if not rows or rows[-1] != txn[step]:
                rows.append(txn[step])
        after: dict[int, dict[int, int]] = {}
        for step in self.versions.unseen.tolist():
            after.setdefault(key_of[step], {}).setdefault(txn[step], 0)
        for pair in pairs:
            counts = after.setdefault(key_of[pair.first], {})
            counts[pair.other] = counts.get(pair.other, 0) + 1
            counts.setdefault(pair.one, 0)
        for write in final_writes(self.facts).tolist():
            if not self.versions.known[key_of[write]]:
                after.setdefault(key_of[write], {}).setdefault(txn[write], 0)
        for key, counts in after.items():
            orders.setdefault(key, []).extend(sorted(counts, key=counts.__getitem__))
        return list(orders.items())
