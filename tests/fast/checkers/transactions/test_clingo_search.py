"""The solver and brute force agree whether conditions can hold together without a cycle of arcs."""

from itertools import product
from random import Random

import pytest

from splitbrain.checkers.transactions.clingo_search import Formula, SolverLimitError, solve_with_clingo


def make_random_formula(seed):
    """Return conditions on the variables 1 to 8. The first six stand for arcs between five nodes."""
    random = Random(seed)
    arcs = {variable: tuple(random.sample(range(5), 2)) for variable in range(1, 7)}
    conditions = []
    for _ in range(random.randint(4, 16)):
        variables = random.sample(range(1, 9), random.randint(1, 3))
        # A third of the literals are negated.
        conditions.append([random.choice((1, 1, -1)) * variable for variable in variables])
    return Formula(conditions=conditions, arcs=arcs, known=[(0, 1), (1, 2)])


def has_cycle(arcs):
    """Remove nodes without incoming arcs until there are none. If any node is left, there is a cycle."""
    nodes = {node for arc in arcs for node in arc}
    while True:
        sources = nodes - {head for _, head in arcs}
        if not sources:
            return bool(nodes)
        nodes -= sources
        arcs = [(tail, head) for tail, head in arcs if tail not in sources]


def is_solution(formula, true_variables):
    def holds(literal):
        return (abs(literal) in true_variables) == (literal > 0)

    chosen_arcs = [formula.arcs[variable] for variable in true_variables if variable in formula.arcs]
    if has_cycle([*chosen_arcs, *formula.known]):
        return False
    return all(any(map(holds, condition)) for condition in formula.conditions)


def is_satisfiable(formula):
    for values in product((False, True), repeat=8):
        true_variables = {variable for variable, value in enumerate(values, 1) if value}
        if is_solution(formula, true_variables):
            return True
    return False


def compare_with_brute_force(solve, count):
    answers = set()
    for seed in range(count):
        formula = make_random_formula(seed)
        true_variables = solve(formula)
        assert is_satisfiable(formula) is (true_variables is not None), seed
        assert true_variables is None or is_solution(formula, true_variables), seed
        answers.add(true_variables is None)
    assert answers == {False, True}


def test_the_search_stops_after_the_granted_steps():
    pigeons = [range(1 + 5 * pigeon, 6 + 5 * pigeon) for pigeon in range(6)]
    apart = [[-first, -second] for first in range(1, 31) for second in range(first + 5, 31, 5)]
    formula = Formula([*pigeons, *apart], {}, [])
    solution, steps = solve_with_clingo(formula, bool, 60.0)
    assert solution is None
    with pytest.raises(SolverLimitError):
        solve_with_clingo(formula, bool, 60.0, steps / 2)


def test_clingo_agrees_with_brute_force():
    compare_with_brute_force(lambda formula: solve_with_clingo(formula, bool, 60.0)[0], 200)


def test_clingo_is_awaited_in_short_steps_so_that_ctrl_c_gets_through(monkeypatch):
    waits_s = []
    monkeypatch.setattr("clingo.SolveHandle.wait", lambda _, seconds: waits_s.append(seconds))
    with pytest.raises(SolverLimitError):
        solve_with_clingo(make_random_formula(0), bool, 60.0)
    assert max(waits_s) < 1
    assert sum(waits_s) == pytest.approx(60, abs=1)
