"""A small SAT solver that also keeps a graph acyclic.

It decides whether variables can be given values such that every clause has a true literal, and the arcs that are true
form no cycle with the known ones. A literal is the number of a variable, or its negative for "not". Some variables
stand for an arc, "a precedes b".

    clauses [1, 2] and [-2], where 1 is the arc (a, b)      solved by {1}; no solution if (b, a) is known

Method: conflict-driven clause learning.

    decide       assign an unassigned variable; this opens a new decision level
    propagate    if all literals of a clause but one are false, make that one true
    learn        if all are false, derive a clause that forbids the cause, and undo the levels that it does not need

A cycle is a conflict like any other: one of its arcs must be false. A variable first gets the caller's preferred value,
which is nearly always right.

Cost: exponential at worst, and one graph search for each arc that becomes true. The solver counts its work in steps:
each literal, clause and arc that it visits is one. Unlike time, the count is the same in every run.

Sources: Marques-Silva and Sakallah (GRASP, 1999) for learning; Moskewicz et al. (Chaff, DAC 2001) for watched literals
and activities; Gebser, Janhunen and Rintanen (JELIA 2014) for acyclicity.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from splitbrain.base.deadline import check_deadline

Arc = tuple[int, int]
ACTIVITY_GROWTH: Final = 1.05
"""Each conflict counts this much more than the one before, so that the search stays with recent conflicts."""
KNOWN: Final = 0
"""Takes the place of the variable for an arc that is always true. Variables are numbered from 1."""
CONFLICTS_PER_RESTART: Final = 100
STEPS_PER_CLOCK_CHECK: Final = 10_000


@dataclass(frozen=True)
class Formula:
    """Clauses and arcs that can be solved independently of all others.

    Attributes:
        conditions: The clauses. For example, [3, -5] says that variable 3 is true or variable 5 is false.
        arcs: The arc (a, b) of each variable that stands for one.
        known: Arcs that are always true. They form no cycle.
    """

    conditions: Sequence[Sequence[int]]
    arcs: Mapping[int, Arc]
    known: Sequence[Arc]

    def variables(self) -> list[int]:
        """List the variables that occur in a clause, in ascending order."""
        return sorted({abs(literal) for clause in self.conditions for literal in clause})


class OutOfTimeError(Exception):
    """The solver ran out of time."""


class OutOfStepsError(Exception):
    """The solver exceeded its step limit."""


class ClauseSearch:
    """The search for a solution of one formula. `likely` returns the value to try first for a variable.

    Attributes:
        steps: The work done so far.
    """

    def __init__(self, formula: Formula, likely: Callable[[int], bool]) -> None:
        self.steps = 0
        self._next_clock_check = STEPS_PER_CLOCK_CHECK
        variables = formula.variables()

        # The assignment, by variable. A reason is the clause that forced the value; a decision has an empty one.
        self._value: dict[int, bool] = {}
        self._level: dict[int, int] = {}
        self._reason: dict[int, Sequence[int]] = {}

        # The true literals in the order of their assignment. With the trail [4, -2, 7, 5] and the level starts [1, 3],
        # 4 holds without any decision, -2 was decided and forced 7, and 5 was decided.
        self._trail: list[int] = []
        self._level_starts: list[int] = []
        self._propagated = 0  # how many literals of the trail have been propagated

        # The next decision: the most active unassigned variable, with its last value (phase saving).
        self._preferred = {variable: likely(variable) for variable in variables}
        self._activity = dict.fromkeys(variables, 0.0)
        self._activity_per_conflict = 1.0
        self._candidates = [(0.0, variable) for variable in variables]  # a heap of (-activity, variable)

        # The graph of the known arcs and the propagated ones: node → [(target, variable)], the newest last.
        self._arcs = formula.arcs
        self._outgoing: dict[int, list[tuple[int, int]]] = {}
        for source, target in formula.known:
            self._outgoing.setdefault(source, []).append((target, KNOWN))

        # A clause watches its first two literals. It can force nothing until one of these becomes false.
        self._watchers: dict[int, list[list[int]]] = {}
        self._satisfiable = True
        for clause in formula.conditions:
            without_repeats = list(dict.fromkeys(clause))
            if not self._add_clause(without_repeats):
                self._satisfiable = False

    def solve(self, seconds_left: Callable[[], float], steps_max: float = math.inf) -> set[int] | None:
        """Return the true variables of a solution, or None if there is no solution.

        Raises:
            OutOfTimeError: Time ran out.
            OutOfStepsError: `steps` has passed `steps_max`. Another call resumes the search.
        """
        conflicts = 0
        # Invariant: each learned clause follows from the formula, and each literal on the trail is a decision or
        # follows from those before it. So a conflict without any decision refutes the formula.
        while self._satisfiable:
            conflict = self._propagate(seconds_left, steps_max)
            if conflict is None:
                if not self._decide():
                    return {variable for variable, value in self._value.items() if value}
                continue
            if not self._level_starts:
                return None
            conflicts += 1
            learned, level = self._learn(conflict)
            if conflicts % CONFLICTS_PER_RESTART == 0:
                level = 0  # restart, in case the early decisions were bad; learned clauses are kept
            self._backtrack(level)
            self._activity_per_conflict *= ACTIVITY_GROWTH
            self._satisfiable = self._add_clause(learned)
        return None

    def _add_clause(self, clause: list[int]) -> bool:
        """Add a clause, and assign its literal if only one is unassigned. Return False if it cannot be satisfied."""
        if not clause:
            return False
        if len(clause) == 1:
            literal = clause[0]
            if self._is_false(literal):
                return False
            if not self._is_true(literal):
                self._assign(literal, reason=clause)
            return True
        for literal in clause[:2]:
            self._watchers.setdefault(literal, []).append(clause)
        undecided = [literal for literal in clause if abs(literal) not in self._value]
        if len(undecided) == 1 and not any(map(self._is_true, clause)):
            self._assign(undecided[0], reason=clause)
        return True

    def _is_true(self, literal: int) -> bool:
        return self._value.get(abs(literal)) is (literal > 0)

    def _is_false(self, literal: int) -> bool:
        return self._value.get(abs(literal)) is (literal < 0)

    def _assign(self, literal: int, reason: Sequence[int]) -> None:
        variable = abs(literal)
        self._value[variable] = literal > 0
        self._level[variable] = len(self._level_starts)
        self._reason[variable] = reason
        self._trail.append(literal)

    def _decide(self) -> bool:
        """Assign the most active unassigned variable. Return False if all are assigned."""
        # Invariant: every unassigned variable is in the heap. Assigned ones may be there too, and are dropped here.
        while self._candidates:
            _, variable = heapq.heappop(self._candidates)
            if variable not in self._value:
                self._level_starts.append(len(self._trail))
                literal = variable if self._preferred[variable] else -variable
                self._assign(literal, reason=())
                return True
        return False

    def _propagate(self, seconds_left: Callable[[], float], steps_max: float) -> Sequence[int] | None:
        """Propagate the new literals on the trail. Return a conflicting clause, if there is one."""
        # Invariant: the graph has the arcs of trail[:propagated] and no cycle. Limits are checked only between two
        # literals, so that the search can be resumed.
        while self._propagated < len(self._trail):
            self._check_limits(seconds_left, steps_max)
            literal = self._trail[self._propagated]
            self._propagated += 1
            if literal in self._arcs:
                cycle = self._find_cycle(literal)
                if cycle is not None:
                    return cycle
                source, target = self._arcs[literal]
                self._outgoing.setdefault(source, []).append((target, literal))
            conflict = self._visit_watchers(-literal)
            if conflict is not None:
                return conflict
        return None

    def _visit_watchers(self, false_literal: int) -> list[int] | None:
        """Update the clauses that watch a literal that has become false. Return the first that is false as a whole."""
        watchers = self._watchers.get(false_literal, [])
        self.steps += 1 + len(watchers)
        kept: list[list[int]] = []
        self._watchers[false_literal] = kept
        # Invariant: each clause visited so far watches another literal instead, or is in `kept` and is true.
        for number, clause in enumerate(watchers):
            if clause[0] == false_literal:
                clause[0] = clause[1]
                clause[1] = false_literal
            other_watched = clause[0]
            if self._is_true(other_watched):
                kept.append(clause)
                continue
            for index in range(2, len(clause)):
                replacement = clause[index]
                if not self._is_false(replacement):
                    clause[1] = replacement
                    clause[index] = false_literal
                    self._watchers.setdefault(replacement, []).append(clause)
                    break
            else:
                # Only the other watched literal can still make the clause true.
                kept.append(clause)
                if self._is_false(other_watched):
                    kept += watchers[number + 1 :]
                    return clause
                self._assign(other_watched, reason=clause)
        return None

    def _check_limits(self, seconds_left: Callable[[], float], steps_max: float) -> None:
        if self.steps > steps_max:
            raise OutOfStepsError
        if self.steps >= self._next_clock_check:
            self._next_clock_check = self.steps + STEPS_PER_CLOCK_CHECK
            if seconds_left() <= 0:
                raise OutOfTimeError

    def _find_cycle(self, closing: int) -> list[int] | None:
        """If the arc of a variable would close a cycle, return the clause that forbids this cycle.

        This is not `checkers.core.graphs.find_shortest_path`: any path will do, and the steps have to be counted.
        """
        goal, start = self._arcs[closing]  # a cycle leads from the arc's target back to its source
        reached_by = {start: (start, KNOWN)}  # node → the node before it, and the variable of the arc between them
        stack = [start]
        # Invariant: each reached node is on the stack, or all its successors are reached.
        while stack:
            node = stack.pop()
            if node == goal:
                clause = [-closing]
                while node != start:
                    node, variable = reached_by[node]
                    if variable != KNOWN:
                        clause.append(-variable)
                return clause
            outgoing = self._outgoing.get(node, ())
            self.steps += 1 + len(outgoing)
            for target, variable in outgoing:
                if target not in reached_by:
                    reached_by[target] = (node, variable)
                    stack.append(target)
        return None

    def _learn(self, conflict: Sequence[int]) -> tuple[list[int], int]:
        """Derive a clause from a conflict, and return it with the level to backtrack to.

        Literals of the current level are replaced by their reasons, the latest first, until only one is left: the
        first unique implication point. After backtracking, the clause forces the opposite value on that one.
        """
        current_level = len(self._level_starts)
        seen: set[int] = set()
        earlier: list[int] = []
        unresolved = 0
        position = len(self._trail)
        new_literals = conflict
        # Invariant: the clause so far follows from the formula, and its literals are false. They are `new_literals`,
        # those of lower levels in `earlier`, and `unresolved` seen ones of the current level in trail[:position].
        while True:
            check_deadline()
            for literal in new_literals:
                variable = abs(literal)
                if variable in seen or self._level[variable] == 0:  # level 0 is never undone, so it needs no mention
                    continue
                seen.add(variable)
                self._activity[variable] += self._activity_per_conflict
                if self._level[variable] == current_level:
                    unresolved += 1
                else:
                    earlier.append(literal)
            position -= 1
            while abs(self._trail[position]) not in seen:
                position -= 1
            latest = self._trail[position]
            unresolved -= 1
            if not unresolved:
                break
            new_literals = [other for other in self._reason[abs(latest)] if other != latest]
        if not earlier:
            return [-latest], 0
        # The clause must watch the two literals that backtracking unassigns first, so the highest level goes in front.
        earlier.sort(key=lambda literal: -self._level[abs(literal)])
        return [-latest, *earlier], self._level[abs(earlier[0])]

    def _backtrack(self, level: int) -> None:
        """Undo all assignments above a decision level."""
        start = self._level_starts[level]
        # Arcs are removed in the reverse order of their addition, so each is the last one of its source.
        for index in reversed(range(start, len(self._trail))):
            literal = self._trail[index]
            variable = abs(literal)
            if literal in self._arcs and index < self._propagated:
                source, target = self._arcs[literal]
                outgoing = self._outgoing.get(source)
                if outgoing and outgoing[-1] == (target, literal):  # an arc that closed a cycle was never added
                    outgoing.pop()
            self._preferred[variable] = self._value.pop(variable)
            heapq.heappush(self._candidates, (-self._activity[variable], variable))
        del self._trail[start:]
        del self._level_starts[level:]
        self._propagated = start
