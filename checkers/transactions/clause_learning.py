"""A small SAT solver that also keeps a graph acyclic.

A condition is a clause: a list of literals, each the number of a variable or its negative. Some variables are arcs,
"a precedes b". The arcs that are true must not form a cycle with the known ones.

The solver uses conflict-driven clause learning (Marques-Silva and Sakallah, 1999), with two watched literals and
variable activities (Chaff, DAC 2001). A cycle is a conflict like any other: one of its arcs must be false. A variable
first gets the value that it has in the current order, which is nearly right.

The solver counts its work in steps: each literal, clause and arc that it visits is one. Unlike time, the count is the
same in every run.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from splitbrain.harness.base.deadline import checkpoint

Arc = tuple[int, int]
DECAY: Final = 1.05
CONFLICTS_PER_RESTART: Final = 100
STEPS_PER_CLOCK_CHECK: Final = 10_000


@dataclass(frozen=True)
class Formula:
    """An independent set of conditions.

    Attributes:
        arcs: The arc (a, b) of each variable that stands for one.
        known: Arcs that are always true.
    """

    conditions: Sequence[Sequence[int]]
    arcs: Mapping[int, Arc]
    known: Sequence[Arc]


class OutOfTimeError(Exception):
    """The solver ran out of time."""


class OutOfStepsError(Exception):
    """The solver has done all the work that it was granted."""


class ClauseSearch:
    """Solves one part.

    Args:
        part: The conditions and arcs.
        likely: The value to try first for each variable.

    Attributes:
        steps: The work done so far.
    """

    def __init__(self, part: Formula, likely: Callable[[int], bool]) -> None:
        self.steps = 0
        self._next_clock_check = STEPS_PER_CLOCK_CHECK
        self._arcs = part.arcs
        variables = sorted({abs(literal) for condition in part.conditions for literal in condition})
        self._phase = {variable: likely(variable) for variable in variables}
        self._value: dict[int, bool] = {}
        self._level: dict[int, int] = {}
        self._reason: dict[int, Sequence[int]] = {}
        self._activity = dict.fromkeys(variables, 0.0)
        self._waiting = [(0.0, variable) for variable in variables]
        self._trail: list[int] = []
        self._levels: list[int] = []
        self._next, self._step = 0, 1.0
        self._watched: dict[int, list[list[int]]] = {}
        self._after: dict[int, list[tuple[int, int]]] = {}
        for source, target in part.known:
            self._after.setdefault(source, []).append((target, 0))
        self._satisfiable = True
        for condition in part.conditions:
            self._satisfiable &= self._add_clause(list(dict.fromkeys(condition)))

    def solve(self, seconds_left: Callable[[], float], steps_max: float = math.inf) -> set[int] | None:
        """Return the true variables of a solution, or None if there is no solution.

        Raises:
            OutOfTimeError: Time ran out.
            OutOfStepsError: `steps` has passed `steps_max`. Another call resumes the search.
        """
        conflicts = 0
        while self._satisfiable:
            conflict = self._propagate(seconds_left, steps_max)
            if conflict is None:
                if not self._decide():
                    return {variable for variable, value in self._value.items() if value}
                continue
            if not self._levels:
                return None
            conflicts += 1
            learned, level = self._learn(conflict)
            self._backtrack(0 if conflicts % CONFLICTS_PER_RESTART == 0 else level)
            self._step *= DECAY
            self._satisfiable = self._add_clause(learned)
        return None

    def _add_clause(self, condition: list[int]) -> bool:
        """Add a clause, and assign its literal if only one is open. Return False if it cannot be satisfied."""
        if len(condition) > 1:
            for literal in condition[:2]:
                self._watched.setdefault(literal, []).append(condition)
            still_open = [literal for literal in condition if abs(literal) not in self._value]
            if len(still_open) == 1 and not any(map(self._is_true, condition)):
                self._assign(still_open[0], condition)
            return True
        if not condition or self._is_false(condition[0]):
            return False
        if not self._is_true(condition[0]):
            self._assign(condition[0], condition)
        return True

    def _is_true(self, literal: int) -> bool:
        return self._value.get(abs(literal)) is (literal > 0)

    def _is_false(self, literal: int) -> bool:
        return self._value.get(abs(literal)) is (literal < 0)

    def _assign(self, literal: int, reason: Sequence[int]) -> None:
        variable = abs(literal)
        self._value[variable], self._level[variable], self._reason[variable] = literal > 0, len(self._levels), reason
        self._trail.append(literal)

    def _decide(self) -> bool:
        """Assign the most active open variable. Return False if all are assigned."""
        while self._waiting:
            variable = heapq.heappop(self._waiting)[1]
            if variable not in self._value:
                self._levels.append(len(self._trail))
                self._assign(variable if self._phase[variable] else -variable, ())
                return True
        return False

    def _propagate(self, seconds_left: Callable[[], float], steps_max: float) -> Sequence[int] | None:
        """Run unit propagation. Return the conflicting clause, if there is one."""
        while self._next < len(self._trail):
            self._check_limits(seconds_left, steps_max)
            literal = self._trail[self._next]
            self._next += 1
            if literal in self._arcs:
                cycle = self._find_cycle(literal)
                if cycle is not None:
                    return cycle
                source, target = self._arcs[literal]
                self._after.setdefault(source, []).append((target, literal))
            watching = self._watched.get(-literal, [])
            self.steps += 1 + len(watching)
            kept: list[list[int]] = []
            self._watched[-literal] = kept
            for number, condition in enumerate(watching):
                if condition[0] == -literal:
                    condition[0], condition[1] = condition[1], condition[0]
                if self._is_true(condition[0]):
                    kept.append(condition)
                    continue
                for index in range(2, len(condition)):
                    if not self._is_false(condition[index]):
                        condition[1], condition[index] = condition[index], condition[1]
                        self._watched.setdefault(condition[1], []).append(condition)
                        break
                else:
                    kept.append(condition)
                    if self._is_false(condition[0]):
                        kept += watching[number + 1 :]
                        return condition
                    self._assign(condition[0], condition)
        return None

    def _check_limits(self, seconds_left: Callable[[], float], steps_max: float) -> None:
        if self.steps > steps_max:
            raise OutOfStepsError
        if self.steps >= self._next_clock_check:
            self._next_clock_check = self.steps + STEPS_PER_CLOCK_CHECK
            if seconds_left() <= 0:
                raise OutOfTimeError

    def _find_cycle(self, closing: int) -> list[int] | None:
        """If an arc closes a cycle, return the clause that forbids this cycle."""
        goal, start = self._arcs[closing]
        parents: dict[int, tuple[int, int]] = {start: (start, 0)}
        stack = [start]
        while stack:
            node = stack.pop()
            if node == goal:
                cycle = [-closing]
                while node != start:
                    node, arc = parents[node]
                    if arc:
                        cycle.append(-arc)
                return cycle
            outgoing = self._after.get(node, ())
            self.steps += 1 + len(outgoing)
            for target, arc in outgoing:
                if target not in parents:
                    parents[target] = node, arc
                    stack.append(target)
        return None

    def _learn(self, conflict: Sequence[int]) -> tuple[list[int], int]:
        """Return the clause at the first unique implication point, and the level to backtrack to."""
        level, seen, lower, waiting = len(self._levels), set[int](), list[int](), 0
        at, reason = len(self._trail), conflict
        while True:
            checkpoint()
            for literal in reason:
                variable = abs(literal)
                if variable not in seen and self._level[variable]:
                    seen.add(variable)
                    self._activity[variable] += self._step
                    if self._level[variable] == level:
                        waiting += 1
                    else:
                        lower.append(literal)
            while True:
                at -= 1
                if abs(self._trail[at]) in seen:
                    break
            literal = self._trail[at]
            waiting -= 1
            if not waiting:
                break
            reason = [other for other in self._reason[abs(literal)] if other != literal]
        lower.sort(key=lambda literal: -self._level[abs(literal)])
        return [-literal, *lower], self._level[abs(lower[0])] if lower else 0

    def _backtrack(self, level: int) -> None:
        """Undo all assignments above a decision level."""
        start = self._levels[level]
        for index in range(len(self._trail) - 1, start - 1, -1):
            literal = self._trail[index]
            variable = abs(literal)
            if literal in self._arcs and index < self._next:
                row = self._after.get(self._arcs[literal][0])
                if row and row[-1][1] == literal:
                    row.pop()
            self._phase[variable] = self._value.pop(variable)
            heapq.heappush(self._waiting, (-self._activity[variable], variable))
        del self._trail[start:], self._levels[level:]
        self._next = start
