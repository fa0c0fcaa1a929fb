"""The optional solver: clingo, whose search refuses cycles among arcs by itself (https://potassco.org/clingo).

It is imported only where a part of a history is too hard for our own search. It needs the extra `clingo`.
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


def solve_with_clingo(part: Formula, seconds: float, conflicts_max: float = math.inf) -> set[int] | None:
    """Return the true variables of a solution, or None if there is no solution.

    Each part gets a new solver. A solver that is given more edges between calls can wrongly answer "unsatisfiable".

    Raises:
        OutOfTimeError: It found no answer within `seconds`, or within `conflicts_max` conflicts.
    """
    library = "clingo"  # an optional extra, so it is imported by name
    clingo: Any = import_module(library)
    options = ["--warn=none"]
    if conflicts_max < CONFLICTS_LIMIT_MAX:
        options.append(f"--solve-limit={math.ceil(conflicts_max)}")
    control = clingo.Control(options)
    with control.backend() as backend:
        names = sorted({abs(literal) for condition in part.conditions for literal in condition})
        atoms = {name: backend.add_atom() for name in names}
        backend.add_rule(list(atoms.values()), [], choice=True)
        for condition in part.conditions:
            # "One of these is true" is written as "not all of them are false".
            backend.add_rule([], [-atoms[lit] if lit > 0 else atoms[-lit] for lit in condition])
        for name in atoms.keys() & part.arcs.keys():
            backend.add_acyc_edge(*part.arcs[name], [atoms[name]])
        for source, target in part.known:
            backend.add_acyc_edge(source, target, [])
    with control.solve(yield_=True, async_=True) as handle:
        while not handle.wait(WAIT_S):
            seconds -= WAIT_S
            if seconds <= 0:
                handle.cancel()
                raise OutOfTimeError
        model = handle.model()
        if model is not None:
            return {name for name, atom in atoms.items() if model.is_true(atom)}
        if handle.get().unsatisfiable:
            return None
        raise OutOfTimeError
