"""Our own search and the optional solver agree whether conditions can hold together without a cycle of arcs."""

from itertools import product
from random import Random

import pytest

from splitbrain.checkers.transactions.clause_learning import ClauseSearch, Formula, OutOfStepsError, OutOfTimeError
from splitbrain.checkers.transactions.clingo_search import solve_with_clingo


def random_part(seed):
    """A few conditions about arcs between five nodes, and other variables."""
    random = Random(seed)
    arcs = {number: tuple(random.sample(range(5), 2)) for number in range(1, 7)}
    conditions = [
        [random.choice((1, 1, -1)) * name for name in random.sample(range(1, 9), random.randint(1, 3))]
        for _ in range(random.randint(4, 16))
    ]
    return Formula(conditions, arcs, [(0, 1), (1, 2)])


def is_solution(part, true):
    after = [part.arcs[name] for name in true if name in part.arcs] + list(part.known)
    nodes = {node for arc in after for node in arc}
    while free := {node for node in nodes if all(b != node for _, b in after)}:
        nodes -= free
        after = [(a, b) for a, b in after if a not in free]
    return not nodes and all(any((abs(lit) in true) == (lit > 0) for lit in condition) for condition in part.conditions)


def can_hold(part):
    every = product((False, True), repeat=8)
    return any(is_solution(part, {name for name, value in enumerate(values, 1) if value}) for values in every)


def compare(solve, count):
    answers = set()
    for seed in range(count):
        part = random_part(seed)
        true = solve(part)
        assert can_hold(part) is (true is not None), seed
        assert true is None or is_solution(part, true), seed
        answers.add(true is None)
    assert answers == {False, True}


def test_search_agrees_with_brute_force():
    compare(lambda part: ClauseSearch(part, lambda name: name % 2 == 0).solve(lambda: 60.0), 400)


def chain_of_arcs(length):
    """A part without a conflict, in which each arc makes the search walk all earlier ones."""
    arcs = {number: (number, number - 1) for number in range(1, length + 1)}
    return Formula([[number] for number in arcs], arcs, [])


def test_search_looks_at_the_clock_even_if_it_meets_no_conflict():
    with pytest.raises(OutOfTimeError):
        ClauseSearch(chain_of_arcs(300), bool).solve(lambda: 0.0)


def test_search_stops_after_the_granted_steps_and_can_resume():
    search = ClauseSearch(chain_of_arcs(300), bool)
    with pytest.raises(OutOfStepsError):
        search.solve(lambda: 60.0, steps_max=1_000)
    assert 1_000 < search.steps < 1_200
    assert search.solve(lambda: 60.0) == set(range(1, 301))


def test_clingo_agrees_with_brute_force():
    compare(lambda part: solve_with_clingo(part, 60.0), 100)


def test_clingo_is_awaited_in_short_steps_so_that_ctrl_c_gets_through(monkeypatch):
    waits_s = []
    monkeypatch.setattr("clingo.SolveHandle.wait", lambda _, seconds: waits_s.append(seconds))
    with pytest.raises(OutOfTimeError):
        solve_with_clingo(random_part(0), 60.0)
    assert max(waits_s) < 1
    assert sum(waits_s) == pytest.approx(60, abs=1)
