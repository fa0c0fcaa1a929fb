"""Solves clauses whose true arcs must form no cycle, with clingo (https://potassco.org/clingo).

    clauses [1, 2] and [-2], where 1 is the arc (a, b)      solved by {1}; no solution if (b, a) is known

Each variable becomes an atom that may be chosen freely, each clause a constraint, and each arc an edge of the graph
that clingo keeps acyclic. Work is counted in steps: unlike time, their number is the same in every run.

Cost: the translation is linear, and the search exponential at worst.
Source: Bomanson, Gebser, Janhunen, Kaufmann and Schaub, "Answer set programming modulo acyclicity" (LPNMR 2015).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

Arc = tuple[int, int]
STEPS_PER_CONFLICT: Final = 500
WAIT_S: Final = 0.1
"""The longest single wait for the solver. Python handles Ctrl-C and other signals only between two waits."""
CONFLICTS_LIMIT_MAX: Final = 1 << 31
"""clingo takes no larger limit."""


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


class SolverLimitError(Exception):
    """The solver ran out of time or steps."""


def solve_with_clingo(
    formula: Formula, likely: Callable[[int], bool], seconds: float, steps_max: float = math.inf
) -> tuple[set[int] | None, float]:
    """Return the true variables of a solution, or None if there is no solution, and the steps that it took.

    Each formula gets a new solver. A solver that is given more edges between calls can wrongly return "unsatisfiable".

    Args:
        likely: Returns the value to try first for a variable.

    Raises:
        SolverLimitError: It found no result within `seconds`, or within `steps_max`.
    """
    import clingo  # most checks never need it

    conflicts_max = math.ceil(min(steps_max / STEPS_PER_CONFLICT, CONFLICTS_LIMIT_MAX))
    control = clingo.Control(["--warn=none", "--heuristic=Domain", f"--solve-limit={conflicts_max}"])
    with control.backend() as backend:
        atoms = _translate(formula, backend)
        for variable, atom in atoms.items():
            backend.add_heuristic(atom, clingo.HeuristicType.Sign, 1 if likely(variable) else -1, 0, [])
    with control.solve(yield_=True, async_=True) as handle:
        while not handle.wait(WAIT_S):
            seconds -= WAIT_S
            if seconds <= 0:
                handle.cancel()
                raise SolverLimitError
        model = handle.model()
        if model is None and not handle.get().unsatisfiable:
            raise SolverLimitError
        true = None if model is None else {variable for variable, atom in atoms.items() if model.is_true(atom)}
    return true, STEPS_PER_CONFLICT * control.statistics["solving"]["solvers"]["conflicts"]


def _translate(formula: Formula, backend: Any) -> dict[int, int]:
    """Give a formula to clingo, and return the atom of each variable."""
    atoms = {variable: backend.add_atom() for variable in formula.variables()}
    backend.add_rule(list(atoms.values()), [], choice=True)

    def opposite(literal: int) -> int:
        atom: int = atoms[abs(literal)]
        return -atom if literal > 0 else atom

    for clause in formula.conditions:
        # A rule without a head forbids its body. So "one of these is true" is written as "not all of them are false".
        backend.add_rule([], [opposite(literal) for literal in clause])
    for variable in atoms.keys() & formula.arcs.keys():
        source, target = formula.arcs[variable]
        backend.add_acyc_edge(source, target, [atoms[variable]])
    for source, target in formula.known:
        backend.add_acyc_edge(source, target, [])
    return atoms
