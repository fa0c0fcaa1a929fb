"""Collects the constraints of a search as conditions (clauses), and solves independent parts separately.

A condition says that one of some statements is true: "read 7 returned what T3 wrote", "T3 precedes T5", "T9, which is
indeterminate, happened". Statements are numbered from 1. A *literal* is such a number, or its negative for "not". The
true arcs must form no cycle with the known ones.

An arc that lies on no cycle of all undecided and known arcs is *free*: it can simply be true. The other arcs fall into
strongly connected components. Conditions that share neither a component nor a statement don't affect each other, so
each part is solved independently. Splitting takes nearly linear time; solving a part is NP-complete
(`clingo_search`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

import numpy as np

from splitbrain.base.words import format_count
from splitbrain.checkers.transactions.clingo_search import Arc, Formula, SolverLimitError, solve_with_clingo
from splitbrain.checkers.transactions.graph_arrays import walk_array_components
from splitbrain.checkers.transactions.precedence import Precedence
from splitbrain.checkers.transactions.table import Ints

StatementKind = Literal["arc", "from", "happened"]
Statement = tuple[StatementKind, int, int]
"""One of ("arc", earlier node, later node), ("from", read, its writer) and ("happened", transaction, 0)."""

STEPS_PER_CONDITION: Final = 50
"""The cost of adding a condition, in steps. Sorting it into a part costs as much again."""


class UnsolvableError(Exception):
    """Some conditions contradict each other.

    Attributes:
        conditions: Their indices.
    """

    def __init__(self, conditions: Sequence[int]) -> None:
        super().__init__("the constraints are unsatisfiable")
        self.conditions = conditions


class SearchLimitError(Exception):
    """Some conditions remain unsolved; the message says how many."""


@dataclass
class _Components:
    """The strongly connected components of all undecided and known arcs.

    Attributes:
        of_node: The component of each node that lies on a cycle.
        known_arcs: The known arcs within each component.
        free_arcs: The numbers of the undecided arcs that are within no component.
    """

    of_node: dict[int, int] = field(default_factory=dict)
    known_arcs: dict[int, list[Arc]] = field(default_factory=dict)
    free_arcs: set[int] = field(default_factory=set)

    def is_on_cycle(self, source: int, target: int) -> bool:
        return source in self.of_node and self.of_node[source] == self.of_node.get(target)


class Conditions:
    """A growing set of conditions, and its last solution.

    Args:
        precedence: The known order of the nodes.
        steps_max: The work that all searches together may do; see `clingo_search`.

    Attributes:
        read_of: The read that caused each condition; -1 for a write conflict.
    """

    def __init__(self, precedence: Precedence, seconds_left: Callable[[], float], steps_max: float) -> None:
        self._precedence = precedence
        self._seconds_left = seconds_left
        self._steps_left = steps_max
        self._conditions: list[list[int]] = []
        self.read_of: list[int] = []
        self._numbers: dict[Statement, int] = {}
        self._arcs: dict[int, Arc] = {}  # by the number of their statement
        # The true statements of the last solution: all of them, and by the indices of each part's conditions.
        self._true: set[int] = set()
        self._true_by_part: dict[tuple[int, ...], set[int]] = {}

    def __len__(self) -> int:
        return len(self._conditions)

    def number(self, statement: Statement) -> int:
        """Return the number of a statement. A new one gets the next number."""
        number = self._numbers.get(statement)
        if number is None:
            number = len(self._numbers) + 1
            self._numbers[statement] = number
            kind, source, target = statement
            if kind == "arc":
                self._arcs[number] = (source, target)
        return number

    def add(self, literals: Iterable[int], read: int) -> None:
        """Add a condition, and remember which read caused it."""
        self._conditions.append(list(literals))
        self.read_of.append(read)
        self._steps_left -= STEPS_PER_CONDITION

    def is_exhausted(self) -> bool:
        """Whether the time limit or the step limit is reached."""
        return self._steps_left <= 0 or self._seconds_left() <= 0

    def describe_unsolved(self, indices: Sequence[int]) -> str:
        """Describe how many conditions, about how many reads, the search did not solve."""
        reads = {self.read_of[index] for index in indices}
        return f"{len(indices):,} constraints on {format_count(len(reads), 'read')} are unsolved"

    def is_true(self, statement: Statement) -> bool:
        """Whether a statement is true in the last solution."""
        return self._numbers.get(statement) in self._true

    def list_true_arcs(self) -> list[Arc]:
        """Return all arcs of the last solution."""
        return [self._arcs[number] for number in sorted(self._true) if number in self._arcs]

    def solve(self, holds: Callable[[Statement], bool]) -> None:
        """Find a solution of all conditions, and keep it.

        Args:
            holds: Whether a statement is true in the current order. A part that this order satisfies needs no search.

        Raises:
            UnsolvableError: No solution exists.
            SearchLimitError: The time limit or the step limit was reached.
        """
        self._steps_left -= STEPS_PER_CONDITION * len(self._conditions)
        statements = {number: statement for statement, number in self._numbers.items()}

        def holds_now(number: int) -> bool:
            return holds(statements[number])

        components = self._find_components()
        self._true = set()
        true_by_part = {}
        for part in self._split_into_parts(components):
            true = self._true_by_part.get(part)  # a part without new conditions keeps its solution
            if true is None:
                true = _try_current_order([self._conditions[index] for index in part], holds_now)
            if true is None:
                true = self._search(part, components, holds_now)
            true_by_part[part] = true
            self._true |= true
        self._true_by_part = true_by_part

        # Each condition that is in no part has a free arc. Use it, unless the condition is already satisfied.
        for condition in self._conditions:
            if not any((abs(literal) in self._true) == (literal > 0) for literal in condition):
                self._true.add(next(literal for literal in condition if literal in components.free_arcs))

    def _find_components(self) -> _Components:
        components = _Components()
        if not self._arcs:
            return components
        undecided_arcs = np.array(list(self._arcs.values()), np.int64)  # shape (arcs, 2)
        known_sources, known_targets = _find_known_arcs(self._precedence, np.unique(undecided_arcs))
        sources = np.concatenate([undecided_arcs[:, 0], known_sources])
        targets = np.concatenate([undecided_arcs[:, 1], known_targets])
        for component, members in enumerate(walk_array_components(sources, targets)):
            if len(members) > 1:
                components.of_node.update(dict.fromkeys(members, component))
        for source, target in zip(known_sources.tolist(), known_targets.tolist(), strict=True):
            if components.is_on_cycle(source, target):
                components.known_arcs.setdefault(components.of_node[source], []).append((source, target))
        components.free_arcs = {number for number, arc in self._arcs.items() if not components.is_on_cycle(*arc)}
        return components

    def _split_into_parts(self, components: _Components) -> list[tuple[int, ...]]:
        """Return the indices of the conditions in each part. Omit the conditions that a free arc satisfies.

        A condition joins the *topics* of its literals, by union-find. The topic of an arc is its component, as a
        negative number. Any other statement is its own topic.
        """
        free_arcs = components.free_arcs
        parent: dict[int, int] = {}

        def find_root(topic: int) -> int:
            while parent.setdefault(topic, topic) != topic:
                parent[topic] = parent[parent[topic]]  # halve the path
                topic = parent[topic]
            return topic

        def get_topic(number: int) -> int:
            if number not in self._arcs:
                return number
            source, _ = self._arcs[number]
            return -1 - components.of_node[source]

        first_topics: dict[int, int] = {}  # by the index of the condition
        for index, condition in enumerate(self._conditions):
            if not free_arcs.isdisjoint(condition):
                continue
            topics = [get_topic(number) for number in map(abs, condition) if number not in free_arcs]
            if not topics:
                raise UnsolvableError([index])
            for topic in topics[1:]:
                parent[find_root(topic)] = find_root(topics[0])
            first_topics[index] = topics[0]
        parts: dict[int, list[int]] = {}
        for index, topic in first_topics.items():
            parts.setdefault(find_root(topic), []).append(index)
        return [tuple(indices) for indices in parts.values()]

    def _search(self, part: tuple[int, ...], components: _Components, holds: Callable[[int], bool]) -> set[int]:
        """Solve a part that the current order does not satisfy, and return the statements that are true."""
        conditions = [
            [literal for literal in self._conditions[index] if abs(literal) not in components.free_arcs]
            for index in part
        ]
        numbers = {abs(literal) for condition in conditions for literal in condition}
        undecided_arcs = {number: self._arcs[number] for number in numbers if number in self._arcs}
        known_arcs: list[Arc] = []
        for component in sorted({components.of_node[source] for source, _ in undecided_arcs.values()}):
            known_arcs += components.known_arcs.get(component, ())
        if self.is_exhausted():  # an easy part never checks the time limit, but there can be thousands
            raise SearchLimitError(self.describe_unsolved(part))
        formula = Formula(conditions, undecided_arcs, known_arcs)
        try:
            true, steps = solve_with_clingo(formula, holds, self._seconds_left(), self._steps_left)
        except SolverLimitError:
            raise SearchLimitError(self.describe_unsolved(part)) from None
        self._steps_left -= steps
        if true is None:
            raise UnsolvableError(part)
        return true


def _try_current_order(conditions: Sequence[Sequence[int]], holds: Callable[[int], bool]) -> set[int] | None:
    """Return the statements by which the current order satisfies all conditions, or None if it doesn't."""
    true = set()
    for condition in conditions:
        for literal in condition:
            if holds(abs(literal)) == (literal > 0):
                break
        else:
            return None
        if literal > 0:
            true.add(literal)
    return true


def _find_known_arcs(precedence: Precedence, nodes: Ints) -> tuple[Ints, Ints]:
    """Return the sources and targets of arcs among `nodes` whose transitive closure is their known order."""
    chain_of = precedence.node_chain[nodes]
    place = precedence.node_place[nodes]
    unchained = nodes[chain_of < 0]  # the nodes of indeterminate transactions
    sources = []
    targets = []
    for chain in range(precedence.chain_count):
        is_member = chain_of == chain
        by_place = np.argsort(place[is_member])
        members = nodes[is_member][by_place]
        member_places = place[is_member][by_place]

        # Link each node to the first member that follows it.
        first_after = np.where(is_member, place + 1, precedence.find_first_after(nodes, chain))
        successor = np.searchsorted(member_places, first_after)
        has_successor = successor < len(members)
        sources.append(nodes[has_successor])
        targets.append(members[successor[has_successor]])

        # That leads into no unchained node. So link each of these from the last member that precedes it.
        predecessor = np.searchsorted(member_places, precedence.past[unchained, chain]) - 1
        has_predecessor = predecessor >= 0
        sources.append(members[predecessor[has_predecessor]])
        targets.append(unchained[has_predecessor])

    # The path between two unchained nodes may touch none of `nodes`.
    for node in unchained.tolist():
        later = unchained[precedence.precedes(np.full(len(unchained), node), unchained)]
        sources.append(np.full(len(later), node))
        targets.append(later)
    return np.concatenate(sources), np.concatenate(targets)
