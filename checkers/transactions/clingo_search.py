"""The optional solver: clingo (https://potassco.org/clingo). It needs the extra `clingo`.

It decides the same question as `checkers.transactions.clause_learning`, and is used only for a formula that is too
hard for that search. Each variable becomes an atom that may be chosen freely, each clause a constraint, and each arc an
edge of the graph that clingo keeps acyclic.

Cost: the translation is linear, and the search exponential at worst.
Source: Bomanson, Gebser, Janhunen, Kaufmann and Schaub, "Answer set programming modulo acyclicity" (LPNMR 2015).
"""

from __future__ import annotations

import math
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

from splitbrain.checkers.transactions.clause_learning import Formula, OutOfTimeError

WAIT_S: Final = 0.1
"""The longest single wait for the solver. Python handles Ctrl-C and other signals only between two waits."""
CONFLICTS_LIMIT_MAX: Final = 1 << 31
"""clingo takes no larger limit."""


def is_installed() -> bool:
    """Whether clingo can be imported."""
    return find_spec("clingo") is not None


def solve_with_clingo(formula: Formula, seconds: float, conflicts_max: float = math.inf) -> set[int] | None:
    """Return the true variables of a solution, or None if there is no solution.

    Each formula gets a new solver. A solver that is given more edges between calls can wrongly return "unsatisfiable".

    Raises:
        OutOfTimeError: It found no result within `seconds`, or within `conflicts_max` conflicts.
    """
    library = "clingo"  # an optional extra, so it is imported by name
    clingo: Any = import_module(library)
    options = ["--warn=none"]
    if conflicts_max < CONFLICTS_LIMIT_MAX:
        options.append(f"--solve-limit={math.ceil(conflicts_max)}")
    control = clingo.Control(options)
    with control.backend() as backend:
        atoms = _translate(formula, backend)
    with control.solve(yield_=True, async_=True) as handle:
        while not handle.wait(WAIT_S):
            seconds -= WAIT_S
            if seconds <= 0:
                handle.cancel()
                raise OutOfTimeError
        model = handle.model()
        if model is not None:
            return {variable for variable, atom in atoms.items() if model.is_true(atom)}
        if handle.get().unsatisfiable:
            return None
        raise OutOfTimeError  # it stopped at `conflicts_max`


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
