"""Collects the open questions as conditions (clauses), and solves them in independent parts.

A condition says that one of some statements is true: "read 7 returned what T3 wrote", "T3 precedes T5", "T9, which is
indeterminate, happened". Statements are numbered, their negation is the negative number.

An arc that lies on no cycle of all open and known arcs can simply be true. The rest falls into strongly connected
components; conditions about different components, without a common statement, are solved by themselves.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.clause_learning import Arc, ClauseSearch, Formula, OutOfStepsError, OutOfTimeError
from splitbrain.checkers.transactions.graph import tarjan
from splitbrain.checkers.transactions.precedence import Precedence
from splitbrain.checkers.transactions.table import Ints

Statement = tuple[str, int, int]
OWN_SEARCH_STEPS: Final = 10_000_000
"""After this many steps of our own search on one part, clingo takes over if it is installed."""
STEPS_PER_CONDITION: Final = 50
"""The cost of adding a condition, in steps. Sorting it into a part costs as much again."""
STEPS_PER_CLINGO_CONFLICT: Final = 500


class UnsolvableError(Exception):
    """Some conditions contradict each other.

    Attributes:
        conditions: their numbers.
    """

    def __init__(self, conditions: Sequence[int]) -> None:
        super().__init__("some conditions cannot hold together")
        self.conditions = conditions


class OpenConditionsError(Exception):
    """Some conditions stay open; the message says how many."""


@dataclass
class Conditions:
    """A growing set of conditions, and its last solution.

    Attributes:
        precedence: The known order of the nodes.
        steps_left: The work that may still be done; see `clause_learning`.
        about: The read that caused each condition; -1 for a write conflict.
        true: The numbers of the statements that are true in the last solution.
    """

    precedence: Precedence
    seconds_left: Callable[[], float]
    steps_left: float = math.inf
    conditions: list[list[int]] = field(default_factory=list)
    about: list[int] = field(default_factory=list)
    true: set[int] = field(default_factory=set)
    _numbers: dict[Statement, int] = field(default_factory=dict)
    _arcs: dict[int, Arc] = field(default_factory=dict)
    _solved: dict[tuple[int, ...], set[int]] = field(default_factory=dict)

    def number(self, statement: Statement) -> int:
        """Return the number of a statement. ("arc", a, b) says that node a precedes node b."""
        number = self._numbers.get(statement)
        if number is None:
            number = self._numbers[statement] = len(self._numbers) + 1
            if statement[0] == "arc":
                self._arcs[number] = statement[1:]
        return number

    def add(self, literals: Iterable[int], read: int) -> None:
        """Add a condition, and remember which read caused it."""
        self.conditions.append(list(literals))
        self.about.append(read)
        self.steps_left -= STEPS_PER_CONDITION

    def is_exhausted(self) -> bool:
        """Whether the time or the granted work is used up."""
        return self.steps_left <= 0 or self.seconds_left() <= 0

    def describe_open(self, numbers: Sequence[int]) -> str:
        """Say how many conditions, about how many reads, the search did not solve."""
        reads = {self.about[number] for number in numbers}
        return f"{len(numbers):,} conditions about {len(reads):,} reads stay open"

    def is_true(self, statement: Statement) -> bool:
        """Whether a statement is true in the last solution."""
        return self._numbers.get(statement, 0) in self.true

    def arcs(self) -> list[Arc]:
        """All arcs of the last solution."""
        return [self._arcs[number] for number in sorted(self.true) if number in self._arcs]

    def solve(self, holds: Callable[[Statement], bool]) -> None:
        """Find a solution of all conditions, and store it in `true`.

        Args:
            holds: Whether a statement is true in the current order. A part that this order satisfies needs no search.

        Raises:
            UnsolvableError: No solution exists.
            OpenConditionsError: The time or the granted work ran out.
        """
        self.steps_left -= STEPS_PER_CONDITION * len(self.conditions)
        names = {number: statement for statement, number in self._numbers.items()}
        component, known = self._find_components()
        free = {number for number, (a, b) in self._arcs.items() if component.get(a, -1) != component.get(b, -2)}
        self.true = set()
        solved = {}
        for numbers in self._split_into_parts(component, free):
            key = tuple(numbers)
            true = self._solved.get(key)
            if true is None:
                conditions = [self.conditions[number] for number in numbers]
                true = _try_current_order(conditions, lambda number: holds(names[number]))
                if true is None:
                    true = self._search(numbers, component, known, free, lambda number: holds(names[number]))
            solved[key] = true
            self.true |= true
        self._solved = solved
        for condition in self.conditions:
            if not any((abs(literal) in self.true) == (literal > 0) for literal in condition):
                self.true.add(next(literal for literal in condition if literal in free))

    def _find_components(self) -> tuple[dict[int, int], dict[int, list[Arc]]]:
        """Return the component of each node on a cycle of open and known arcs, and the known arcs by component."""
        if not self._arcs:
            return {}, {}
        arcs = np.array(list(self._arcs.values()), np.int64)
        nodes = np.unique(arcs)
        known = _find_known_arcs(self.precedence, nodes)
        sources, targets = (np.concatenate([arcs[:, side], known[side]]) for side in (0, 1))
        order = np.argsort(sources, kind="stable")
        sources = sources[order]
        targets = targets[order]
        starts = np.searchsorted(sources, nodes)
        ends = np.searchsorted(sources, nodes, side="right")
        component: dict[int, int] = {}
        parts = tarjan(starts.tolist(), ends.tolist(), np.searchsorted(nodes, targets).tolist())
        for number, members in enumerate(parts):
            if len(members) > 1:
                component.update(dict.fromkeys(nodes[members].tolist(), number))
        inside: dict[int, list[Arc]] = {}
        for source, target in zip(known[0].tolist(), known[1].tolist(), strict=True):
            if component.get(source, -1) == component.get(target, -2):
                inside.setdefault(component[source], []).append((source, target))
        return component, inside

    def _split_into_parts(self, component: dict[int, int], free: set[int]) -> list[list[int]]:
        """Group the conditions by union-find. Omit those that a free arc (one on no cycle) satisfies."""
        parent: dict[int, int] = {}

        def root(item: int) -> int:
            while (above := parent.setdefault(item, item)) != item:
                parent[item] = parent.setdefault(above, above)
                item = parent[item]
            return item

        def item_of(literal: int) -> int:
            """Map a literal to its statement, or, for an arc, to its component as a negative number."""
            arc = self._arcs.get(abs(literal))
            return abs(literal) if arc is None else -1 - component[arc[0]]

        kept = []
        for number, condition in enumerate(self.conditions):
            if any(literal in free for literal in condition):
                continue
            items = [item_of(literal) for literal in condition if abs(literal) not in free]
            if not items:
                raise UnsolvableError([number])
            for item in items[1:]:
                parent[root(item)] = root(items[0])
            kept.append((number, items[0]))
        parts: dict[int, list[int]] = {}
        for number, item in kept:
            parts.setdefault(root(item), []).append(number)
        return list(parts.values())

    def _search(
        self,
        numbers: list[int],
        component: dict[int, int],
        known: dict[int, list[Arc]],
        free: set[int],
        holds: Callable[[int], bool],
    ) -> set[int]:
        """Solve a part that the last order does not satisfy."""
        conditions = [[lit for lit in self.conditions[number] if abs(lit) not in free] for number in numbers]
        used = {abs(literal) for condition in conditions for literal in condition}
        arcs = {number: self._arcs[number] for number in used if number in self._arcs}
        components = {component[a] for a, _ in arcs.values()}
        part = Formula(conditions, arcs, [arc for number in sorted(components) for arc in known.get(number, ())])
        try:
            true = self._solve_part(part, holds)
        except (OutOfTimeError, OutOfStepsError):
            raise OpenConditionsError(self.describe_open(numbers)) from None
        if true is None:
            raise UnsolvableError(numbers)
        return true

    def _solve_part(self, part: Formula, holds: Callable[[int], bool]) -> set[int] | None:
        """Run our own search, and hand over to clingo if that takes many steps."""
        if self.is_exhausted():  # an easy part never looks at the clock, but there can be thousands
            raise OutOfTimeError
        search = ClauseSearch(part, holds)
        try:
            return search.solve(self.seconds_left, min(OWN_SEARCH_STEPS, self.steps_left))
        except OutOfStepsError:
            from splitbrain.checkers.transactions.clingo_search import is_installed, solve_with_clingo

            if is_installed() and search.steps < self.steps_left:
                conflicts_max = (self.steps_left - search.steps) / STEPS_PER_CLINGO_CONFLICT
                return solve_with_clingo(part, self.seconds_left(), conflicts_max)
            return search.solve(self.seconds_left, self.steps_left)
        finally:
            self.steps_left -= search.steps


def _try_current_order(conditions: Sequence[Sequence[int]], holds: Callable[[int], bool]) -> set[int] | None:
    """Return the statements by which the current order satisfies all conditions, or None if it doesn't."""
    true = set()
    for condition in conditions:
        literal = next((literal for literal in condition if holds(abs(literal)) == (literal > 0)), None)
        if literal is None:
            return None
        if literal > 0:
            true.add(literal)
    return true


def _find_known_arcs(precedence: Precedence, nodes: Ints) -> tuple[Ints, Ints]:
    """Return arcs among `nodes` whose transitive closure is their known order."""
    chain = precedence.chain[nodes]
    own = precedence.own[nodes]
    on_chain = np.flatnonzero(chain >= 0)
    unchained = np.flatnonzero(chain < 0)
    line = on_chain[np.lexsort((own[on_chain], chain[on_chain]))]
    length = int(precedence.own.max(initial=0)) + 2
    codes = chain[line] * length + own[line]
    sources = []
    targets = []
    for number in range(precedence.width):
        # Link each node to its first successor among the nodes of this chain.
        after = precedence.first_after(nodes, number)
        after = np.where(chain == number, own + 1, after)
        at = np.searchsorted(codes, number * length + np.minimum(after, length - 1))
        exists = at < len(line)
        exists[exists] = chain[line[at[exists]]] == number
        sources.append(nodes[exists])
        targets.append(nodes[line[at[exists]]])
        # Indeterminate nodes are in no chain, so look up their last predecessor instead.
        at = np.searchsorted(codes, number * length + precedence.past[nodes[unchained], number]) - 1
        exists = at >= 0
        exists[exists] = chain[line[at[exists]]] == number
        sources.append(nodes[line[at[exists]]])
        targets.append(nodes[unchained[exists]])
    for node in nodes[unchained].tolist():  # the path between two indeterminate nodes may touch none of `nodes`
        later = nodes[unchained][precedence.precedes(np.full(len(unchained), node), nodes[unchained])]
        sources.append(np.full(len(later), node))
        targets.append(later)
    return np.concatenate(sources), np.concatenate(targets)
