"""Searches for an order of all transactions in which every read sees the value that it returned.

1. Sort the nodes topologically by what `inference` knows.
2. Replay the history in that order. If every read sees its value, the order is the proof.
3. Add clauses for each read that sees another value, solve them (`conditions`), adjust the order, and go to 2.

Few reads ever need clauses, because the first order is nearly right.
(Lazy clause generation: Ohrimenko, Stuckey, Codish, 2009; the choice of writers: VeriStrong, VLDB 2026.)
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.clause_learning import Arc
from splitbrain.checkers.transactions.conditions import Conditions, OpenConditionsError, Statement
from splitbrain.checkers.transactions.inference import Inference
from splitbrain.checkers.transactions.possible_writers import INITIAL
from splitbrain.checkers.transactions.precedence import Mask, Precedence
from splitbrain.checkers.transactions.table import Ints

WRITTEN_OUT_MAX: Final = 2_000
"""A read with at most this many clauses gets them all at once; others get only those that an order violates."""
BETWEEN_MAX: Final = 6
ROUNDS_MAX: Final = 500


class Order:
    """A topological order that can be adjusted. `nodes` lists it, and `place` is the position of each node."""

    def __init__(self, precedence: Precedence, hint: Ints) -> None:
        self.precedence = precedence
        self.nodes = np.lexsort((hint, precedence.heights()))
        self.place = np.empty(len(self.nodes), np.int64)
        self.place[self.nodes] = np.arange(len(self.nodes))

    def respect(self, arcs: list[Arc]) -> None:
        """Adjust the order to these arcs. They must not form a cycle with the known ones."""
        after: dict[int, list[int]] = {}
        for source, target in arcs:
            after.setdefault(source, []).append(target)
        for source, target in arcs:
            if self.place[source] > self.place[target]:
                self._move_behind(source, target, after)

    def _move_behind(self, source: int, target: int, after: dict[int, list[int]]) -> None:
        """Move `target` behind `source`, along with the nodes between them that must follow `target`."""
        low = self.place[target]
        high = self.place[source]
        region = self.nodes[low : high + 1]
        moved = np.zeros(len(region), bool)
        waiting = [target]
        while waiting:
            node = waiting.pop()
            at = int(self.place[node] - low)
            if moved[at]:
                continue
            moved[at] = True
            follows = self.precedence.precedes(np.full(len(region), node), region) & ~moved
            for at in np.flatnonzero(follows).tolist():
                waiting += after.get(int(region[at]), ())
            moved |= follows
            waiting += after.get(node, ())
            waiting = [node for node in waiting if low <= self.place[node] <= high]
        region = np.concatenate([region[~moved], region[moved]])
        self.nodes[low : high + 1] = region
        self.place[region] = np.arange(low, high + 1)


@dataclass(eq=False)
class Ordering:
    """The search for serializability and snapshot isolation.

    Attributes:
        seconds_left: Returns the remaining time.
        steps_max: The work that the search may do; see `clause_learning`.
        happened: Which transactions take part: the acknowledged ones, and those that a read has as its writer.
    """

    inference: Inference
    seconds_left: Callable[[], float]
    steps_max: float
    conditions: Conditions = field(init=False)
    order: Order = field(init=False)
    happened: Mask = field(init=False)

    def __post_init__(self) -> None:
        self.problem, self.precedence = self.inference.problem, self.inference.precedence
        self.conditions = Conditions(self.precedence, self.seconds_left, self.steps_max)
        p = self.problem
        self._first_option = np.searchsorted(p.option_read, np.arange(len(p.read_txn) + 1))
        by_key = np.argsort(p.write_key, kind="stable")
        self._writes, self._write_keys = by_key, p.write_key[by_key]
        self._constrained: dict[int, bool] = {}
        self._chosen: set[tuple[int, int]] = set()
        settled = self.inference.writer[self.inference.single]
        self._certain = p.ok.copy()
        self._certain[settled[settled != INITIAL]] = True

    def find(self) -> Order:
        """Return an order in which every read sees the value that it returned.

        Raises:
            UnsolvableError: No such order exists.
            OpenConditionsError: The search ran out of time, steps or rounds.
        """
        self.order = Order(self.precedence, np.tile(self.problem.invoke, self.precedence.steps))
        for _ in range(ROUNDS_MAX):
            self.happened = self._certain.copy()
            self.happened[[writer for _, writer in self._chosen if writer != INITIAL]] = True
            before = len(self.conditions.conditions)
            self._replay()
            if len(self.conditions.conditions) == before:
                return self.order
            if self.conditions.is_exhausted():
                break
            self.conditions.solve(self._holds)
            self.order.respect(self.conditions.arcs())
            self._chosen = {
                (read, writer)
                for read in self._constrained
                for writer in self._list_options(read)
                if self.conditions.is_true(("from", read, writer))
            }
        raise self._give_up()

    def _give_up(self) -> OpenConditionsError:
        return OpenConditionsError(self.conditions.describe_open(range(len(self.conditions.conditions))))

    # ── a run on an empty store ──────────────────────────────────────────────────────────────────────────────────────

    def _replay(self) -> None:
        """Replay the history in the current order, and add clauses for everything that goes wrong."""
        p = self.problem
        place = self.order.place
        writes = self._writes[self.happened[p.write_txn[self._writes]]]
        length = len(place) + 1
        code = p.write_key[writes] * length + place[self.precedence.commit(p.write_txn[writes])]
        order = np.argsort(code)
        writes = writes[order]
        code = code[order]
        at = np.searchsorted(code, p.read_key * length + place[p.read_txn]) - 1
        has = at >= 0
        has[has] = p.write_key[writes[at[has]]] == p.read_key[has]
        value = p.initial[p.read_key]
        value[has] = p.write_value[writes[at[has]]]
        for read in np.flatnonzero(value != p.read_value).tolist():
            self._constrain_read(read)
            if self.conditions.is_exhausted():  # without real time, each read can add thousands of clauses
                raise self._give_up()
        if self.precedence.split:
            earlier = p.write_txn[writes[:-1]]
            later = p.write_txn[writes[1:]]
            same = p.write_key[writes[:-1]] == p.write_key[writes[1:]]
            overlap = np.flatnonzero(same & (place[earlier + len(p)] > place[later]))
            for pair in overlap.tolist():
                self._keep_apart(int(earlier[pair]), int(later[pair]))

    def _list_options(self, read: int) -> list[int]:
        options: list[int] = self.problem.option_writer[
            self._first_option[read] : self._first_option[read + 1]
        ].tolist()
        return options

    def _constrain_read(self, read: int) -> None:
        """Add the clauses of a read: it has a writer, and no write of another value lies between them."""
        p = self.problem
        reader = int(p.read_txn[read])
        options = self._list_options(read)
        low, high = np.searchsorted(self._write_keys, [p.read_key[read], p.read_key[read] + 1])
        writes = self._writes[low:high]
        others = p.write_txn[writes[(p.write_value[writes] != p.read_value[read]) & (p.write_txn[writes] != reader)]]
        if read not in self._constrained:
            self._constrained[read] = len(options) * len(others) <= WRITTEN_OUT_MAX
            self._require_writer(read)
            if self._constrained[read]:
                for writer in options:
                    self._forbid_between(read, writer, others)
                return
        place = self.order.place
        commits = place[self.precedence.commit(others)]
        for writer in options:
            if (read, writer) in self._chosen or len(self._chosen) == 0:
                since = -1 if writer == INITIAL else place[self.precedence.commit_of(writer)]
                between = others[(commits > since) & (commits < place[reader]) & self.happened[others]]
                if len(between) > BETWEEN_MAX:
                    between = np.concatenate([between[: BETWEEN_MAX // 2], between[-BETWEEN_MAX // 2 :]])
                self._forbid_between(read, writer, between)

    def _require_writer(self, read: int) -> None:
        """Require that one possible writer is the source of the read, precedes it, and happened."""
        options = self._list_options(read)
        reader = int(self.problem.read_txn[read])
        self.conditions.add([self._number("from", read, writer) for writer in options], read)
        for writer in options:
            if writer != INITIAL:
                self._require(read, writer, [self._arc(self.precedence.commit_of(writer), reader)])
                if not self._certain[writer]:
                    self._require(read, writer, [self._number("happened", writer, 0)])

    def _forbid_between(self, read: int, writer: int, others: Ints) -> None:
        """Require that none of `others` lies between `writer` and the read, if the read chooses that writer."""
        p = self.problem
        precedence = self.precedence
        reader = int(p.read_txn[read])
        commits = precedence.commit(others)
        readers = np.full(len(others), reader)
        outside = precedence.precedes(readers, commits)
        if writer != INITIAL:
            commit = precedence.commit_of(writer)
            outside |= precedence.precedes(commits, np.full(len(others), commit))
        for other, node in zip(others[~outside].tolist(), commits[~outside].tolist(), strict=True):
            literals = [self._arc(reader, node)]
            if writer != INITIAL:
                literals.append(self._arc(node, commit))
            if not self._certain[other]:
                literals.append(-self._number("happened", other, 0))
            self._require(read, writer, literals)

    def _require(self, read: int, writer: int, literals: list[int | None]) -> None:
        """Require one of the literals if the read chooses this writer. None is a literal known to be false."""
        self.conditions.add([-self._number("from", read, writer), *(lit for lit in literals if lit is not None)], read)

    def _keep_apart(self, first: int, second: int) -> None:
        """Require that two writers of a key do not overlap, as snapshot isolation demands."""
        literals = [self._arc(first + len(self.problem), second), self._arc(second + len(self.problem), first)]
        literals += [-self._number("happened", txn, 0) for txn in (first, second) if not self._certain[txn]]
        self.conditions.add([literal for literal in literals if literal is not None], -1)

    # ── statements ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _number(self, kind: str, first: int, second: int) -> int:
        return self.conditions.number((kind, first, second))

    def _arc(self, source: int, target: int) -> int | None:
        """Return the variable for "source precedes target", or None if the opposite is known."""
        if self.precedence.precedes(np.array([target]), np.array([source]))[0]:
            return None
        return self._number("arc", source, target)

    def _holds(self, statement: Statement) -> bool:
        """Whether a statement is true in the current order."""
        kind, first, second = statement
        place = self.order.place
        if kind == "arc":
            return bool(place[first] < place[second])
        if kind == "happened":
            return bool(self.happened[first])
        return second == self._find_nearest(first)

    def _find_nearest(self, read: int) -> int:
        """Return the last possible writer that precedes a read, or INITIAL - 1 if none does."""
        place = self.order.place
        reader = self.problem.read_txn[read]
        best = INITIAL - 1
        latest = -2
        for writer in self._list_options(read):
            at = -1 if writer == INITIAL else int(place[self.precedence.commit_of(writer)])
            if latest < at < place[reader] and (writer == INITIAL or self.happened[writer]):
                best = writer
                latest = at
        return best
