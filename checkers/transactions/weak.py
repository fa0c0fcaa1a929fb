"""Decides monotonic atomic view, read atomic and causal consistency for unique values.

By Biswas and Enea (OOPSLA 2019), a history satisfies such a level if it has a commit order with this property: if t3
reads x from t1, and another writer t2 of x is visible to t3, then t2 precedes t1. Visible to t3 are:

    monotonic atomic view   the writers of its earlier reads (Biswas and Enea call this read committed)
    read atomic             the writers of all its reads, and its predecessors in the session
    causal                  all transactions that reach it through reads and sessions

At a level that keeps no order, each transaction is a session of its own.

Each case forces an edge t2 → t1. An order exists exactly if these edges, together with sessions, reads and known
versions, form no cycle, and none leads to the initial state. For causal, only the last visible writer of x in
each session matters; vector clocks and binary search find it (AWDIT, PLDI 2025). A read of a list counts as a read from
the writer of its last element.

Limits: the clocks need transactions times sessions numbers, at most CLOCKS_MAX.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from splitbrain.checkers.transactions.cycles import SO, Cycle, CycleEdge
from splitbrain.checkers.transactions.dependencies import RW, WR, WW, Edges
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.graph import UNIT, components, converge
from splitbrain.checkers.transactions.table import Ints
from splitbrain.harness.base.deadline import TimeIsUp, checkpoint, overtime
from splitbrain.harness.history.levels import CAUSAL, MONOTONIC, SESSION, Level
from splitbrain.harness.history.operations import OK

CM: Final = 6
"""The kind of a forced edge; its steps are a write by t2 and the read by t3."""
CLOCKS_MAX: Final = 400_000_000
STARTS_MAX: Final = 64
CYCLES_MAX: Final = 100


class ReadFrom(NamedTuple):
    """A read and its writer; -1 stands for the initial state."""

    step: int
    key: int
    writer: int


@dataclass
class WeakOutcome:
    """A commit order, or cycles. For each forced edge, `ways` has the path that makes t2 visible to t3."""

    order: Ints | None = None
    cycles: list[Cycle] = field(default_factory=list)
    ways: dict[CycleEdge, tuple[CycleEdge, ...]] = field(default_factory=dict)
    why_not: str = ""


class Weak:
    """Judges one history at one of the weak levels."""

    def __init__(self, facts: Facts, edges: Edges, level: Level) -> None:
        self.facts, self.level, self.table = facts, level, facts.table
        self.txn = facts.table.step_txn
        self.n = len(self.table)
        self.links: dict[tuple[int, int], CycleEdge] = {}
        self.visible: dict[tuple[int, int], CycleEdge] = {}
        self.after: dict[int, list[CycleEdge]] = {}
        self.outcome = WeakOutcome()
        self.session_of = self.table.session if level.order == SESSION else np.arange(self.n)
        wanted = (edges.kind == WW) | (edges.kind == WR)
        for source, target, kind, first, then in zip(*(column[wanted].tolist() for column in edges), strict=True):
            self._add(CycleEdge(source, target, kind, first, then))
        self._index_sessions()
        self._index_steps()

    def _add(self, link: CycleEdge) -> None:
        if link.source != link.target:
            self.links.setdefault((link.source, link.target), link)
            if link.kind in (WR, SO):
                self.visible.setdefault((link.source, link.target), link)

    def _index_sessions(self) -> None:
        """Group rows by session. An indeterminate transaction gets its own session, since nothing must follow it."""
        self.session: dict[int, list[int]] = {}
        self.before: dict[int, int] = {}
        last: dict[int, int] = {}
        for row in np.flatnonzero(self.facts.happened).tolist():
            code = int(self.session_of[row])
            if code in last:
                self.before[row] = last[code]
                self._add(CycleEdge(last[code], row, SO, -1, -1))
            if self.table.status[row] == OK:
                self.session.setdefault(code, []).append(row)
                last[code] = row
            else:
                self.session[-1 - row] = [row]

    def _index_steps(self) -> None:
        step, version, _ = self.facts.reads
        order = np.argsort(step)
        keys = self.table.step_key[step[order]].tolist()
        txns = self.txn[step[order]].tolist()
        writers = np.where(version[order] >= 0, self.txn[version[order]], -1).tolist()
        self.reads: dict[int, list[ReadFrom]] = {}
        for read, key, txn, writer in zip(step[order].tolist(), keys, txns, writers, strict=True):
            self.reads.setdefault(txn, []).append(ReadFrom(read, key, writer))
        changes = self.facts.last_change[self.facts.has_change]
        changes = changes[self.facts.happened[self.txn[changes]]]
        self.writes: dict[int, dict[int, int]] = {}
        for change, txn, key in zip(
            changes.tolist(), self.txn[changes].tolist(), self.table.step_key[changes].tolist(), strict=True
        ):
            self.writes.setdefault(txn, {})[key] = change

    # ── what the levels demand ───────────────────────────────────────────────────────────────────────────────────────

    def judge(self) -> WeakOutcome:
        """Find an order, or cycles."""
        if self.level.strength == CAUSAL:
            self._check_causal()
        else:
            check = self._check_monotonic if self.level.strength == MONOTONIC else self._check_atomic
            for reader in self.reads:
                check(reader)
        if not self.outcome.cycles and not self.outcome.why_not:
            self._settle()
        return self.outcome

    def _force_edge(self, seen: int, reader: int, read: ReadFrom, path: tuple[CycleEdge, ...] = ()) -> None:
        """If the visible transaction `seen` wrote the key of a read, make it precede the read's writer."""
        change = self.writes.get(seen, {}).get(read.key)
        if change is None or seen in (read.writer, reader):
            return
        if read.writer < 0:
            if len(self.outcome.cycles) >= CYCLES_MAX:
                return
            path = path or self._find_causal_path(seen, reader)
            self.outcome.cycles.append(Cycle((*path, CycleEdge(reader, seen, RW, read.step, change))))
            return
        link = CycleEdge(seen, read.writer, CM, change, read.step)
        if (seen, read.writer) not in self.links:
            self._add(link)
            if path:
                self.outcome.ways[link] = path

    def _check_monotonic(self, reader: int) -> None:
        seen: dict[int, CycleEdge] = {}
        for read in self.reads[reader]:
            for writer, link in seen.items():
                self._force_edge(writer, reader, read, (link,))
            if read.writer >= 0 and read.writer != reader:
                seen.setdefault(read.writer, self._link_read(read, reader))

    def _link_read(self, read: ReadFrom, reader: int) -> CycleEdge:
        return CycleEdge(read.writer, reader, WR, self.writes[read.writer].get(read.key, -1), read.step)

    def _check_atomic(self, reader: int) -> None:
        reads = self.reads[reader]
        by_key: dict[int, list[ReadFrom]] = {}
        for read in reads:
            by_key.setdefault(read.key, []).append(read)
        seen = {read.writer: self._link_read(read, reader) for read in reads if read.writer not in (-1, reader)}
        for writer, link in seen.items():
            wrote = self.writes.get(writer, {})
            for key in wrote if len(wrote) < len(by_key) else by_key:
                for read in by_key.get(key, ()) if key in wrote else ():
                    self._force_edge(writer, reader, read, (link,))
        for read in reads:
            earlier = self._find_last_in_session(reader, read.key)
            if earlier is not None:
                self._force_edge(earlier, reader, read, (CycleEdge(earlier, reader, SO, -1, -1),))

    def _find_last_in_session(self, reader: int, key: int) -> int | None:
        """Return the last writer of a key before the reader in its session."""
        code = int(self.session_of[reader])
        rows = self._writers_by_session.get((key, code), [])
        index = bisect_left(rows, reader)
        return rows[index - 1] if index else None

    @cached_property
    def _writers_by_session(self) -> dict[tuple[int, int], list[int]]:
        by_session: dict[tuple[int, int], list[int]] = {}
        for code, rows in self.session.items():
            for row in rows:
                for key in self.writes.get(row, ()):
                    by_session.setdefault((key, code), []).append(row)
        return by_session

    def _check_causal(self) -> None:
        order = self._sort_along(self.visible.values())
        if order is None:
            return
        codes = {code: place for place, code in enumerate(self.session)}
        if self.n * len(codes) > CLOCKS_MAX:
            self.outcome.why_not = f"{self.n:,} transactions of {len(codes):,} sessions are too many for causal order"
            return
        clocks = self._compute_clocks(order, codes)
        by_key: dict[int, list[tuple[int, list[int], list[int]]]] = {}
        place_of = {row: place for rows in self.session.values() for place, row in enumerate(rows)}
        for (key, code), rows in self._writers_by_session.items():
            by_key.setdefault(key, []).append((codes[code], [place_of[row] for row in rows], rows))
        for reader, reads in self.reads.items():
            checkpoint()
            clock = clocks[reader].tolist()
            for read in reads:
                for session, places, rows in by_key.get(read.key, ()):
                    if clock[session]:
                        place = bisect_left(places, clock[session])
                        if place:
                            self._force_edge(rows[place - 1], reader, read)

    def _compute_clocks(self, order: Ints, codes: dict[int, int]) -> np.ndarray[tuple[int, int], np.dtype[np.int32]]:
        """For each transaction, count its causal predecessors in each session."""
        clocks = np.zeros((self.n, len(codes)), np.int32)
        own = {row: (codes[code], place) for code, rows in self.session.items() for place, row in enumerate(rows)}
        before: dict[int, set[int]] = {}
        for source, target in self.visible:
            before.setdefault(target, set()).add(source)
        for row in order.tolist():
            checkpoint()
            clock = clocks[row]
            for source in before.get(row, ()):
                np.maximum(clock, clocks[source], out=clock)
                session, place = own[source]
                clock[session] = max(clock[session], place + 1)
        return clocks

    # ── order or cycle ───────────────────────────────────────────────────────────────────────────────────────────────

    def _sort_along(self, links: Iterable[CycleEdge]) -> Ints | None:
        """Sort all rows topologically. If the links have cycles, record them and return None."""
        chosen = list(links)
        source = np.array([link.source for link in chosen], np.int64)
        target = np.array([link.target for link in chosen], np.int64)
        times, _ = converge(source, target, np.arange(self.n) * UNIT)
        order, cyclic = components(source, target, times)
        if not cyclic:
            return order
        self.after = {}
        for link in chosen:
            self.after.setdefault(link.source, []).append(link)
        try:
            with overtime():
                for component in cyclic:
                    self._record_cycle(set(component.tolist()))
        except TimeIsUp:
            if not self.outcome.cycles:
                raise
        return None

    def _record_cycle(self, inside: set[int]) -> None:
        """Record a short cycle of a component, and the path behind each of its forced edges."""
        starts = sorted(inside)[:STARTS_MAX]
        path = min((self._find_cycle(start, inside).links for start in starts), key=len)
        for link in path:
            if link.kind == CM and link not in self.outcome.ways:
                self.outcome.ways[link] = self._find_causal_path(link.source, int(self.txn[link.then]))
        self.outcome.cycles.append(Cycle(path, (starts[0], len(inside))))

    def _settle(self) -> None:
        order = self._sort_along(self.links.values())
        if order is not None:
            self.outcome.order = order[self.facts.happened[order]]

    def _find_cycle(self, start: int, inside: set[int]) -> Cycle:
        """Find a shortest cycle through a row."""
        return Cycle(self._find_path(start, start, self.after, inside))

    def _find_causal_path(self, source: int, target: int) -> tuple[CycleEdge, ...]:
        """Find a shortest path of reads and session order."""
        return self._find_path(source, target, self._visible_after, None)

    @cached_property
    def _visible_after(self) -> dict[int, list[CycleEdge]]:
        after: dict[int, list[CycleEdge]] = {}
        for link in self.visible.values():
            after.setdefault(link.source, []).append(link)
        return after

    def _find_path(
        self, source: int, target: int, after: dict[int, list[CycleEdge]], inside: set[int] | None
    ) -> tuple[CycleEdge, ...]:
        parents: dict[int, CycleEdge] = {}
        queue = deque([source])
        while queue:
            checkpoint()
            for link in after.get(queue.popleft(), ()):
                if link.target == target:
                    return tuple(self._rebuild(link, source, parents))
                if link.target not in parents and (inside is None or link.target in inside):
                    parents[link.target] = link
                    queue.append(link.target)
        raise AssertionError(f"no way from row {source} to row {target}")

    def _rebuild(self, link: CycleEdge, source: int, parents: dict[int, CycleEdge]) -> Iterator[CycleEdge]:
        path = [link]
        while path[-1].source != source:
            path.append(parents[path[-1].source])
        return reversed(path)
