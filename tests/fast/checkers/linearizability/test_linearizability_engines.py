"""Each engine agrees with brute force on its own, even on histories that the checker would give to another."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.linearizability.by_register import decide_register, smallest_witness
from splitbrain.checkers.linearizability.depth_first import Dead, _DepthFirst, depth_first
from splitbrain.checkers.linearizability.frontier import StepWindow, frontier
from splitbrain.checkers.linearizability.refutation import RegisterRefutation
from splitbrain.checkers.linearizability.register import NEVER, NO_VALUE, NOT, READ, RegisterSteps, after
from splitbrain.checkers.linearizability.search import search
from splitbrain.checkers.linearizability.stale import first_stale, possible_states
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.visits import Visits
from splitbrain.checkers.linearizability.zones import decide
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.randomness.streams import Random
from tests.support.oracle.registers import Shape, interleaved, random_events, random_shape
from tests.support.register_cases import cases, registers, run_to_end

REFUSALS = ("drop", "returned", "mismatch")


def is_legal(register: RegisterSteps, order: list[int]) -> bool:
    """Whether an order replays, respects real time, and contains every completed operation."""
    state = register.initial
    for place, step in enumerate(order):
        left = after(state, register.kind[step], register.expected[step], register.produced[step])
        if left == NO_VALUE or any(register.response[later] < register.invoke[step] for later in order[place:]):
            return False
        state = left
    definite = {step for step, end in enumerate(register.response) if end != NEVER}
    return definite <= set(order) and len(set(order)) == len(order)


def agree(register: RegisterSteps, expected: bool, answer: Any) -> bool:
    if isinstance(answer, list):
        return expected and is_legal(register, answer)
    return not expected and isinstance(answer, Dead | RegisterRefutation)


@pytest.mark.parametrize("refusals", REFUSALS)
def test_depth_first_search_agrees_with_brute_force(refusals: str) -> None:
    assert all(
        agree(register, expected, run_to_end(depth_first(register.steps))) for register, expected in cases(refusals)
    )


def test_a_hasty_search_is_right_whenever_it_answers_and_seldom_gives_up_where_there_is_an_order() -> None:
    answers = [
        (register, expected, run_to_end(depth_first(register.steps, hasty=True)))
        for register, expected in cases("returned")
    ]
    assert all(agree(register, expected, answer) for register, expected, answer in answers if answer is not None)
    assert all(answer is not None or NEVER in register.response for register, _, answer in answers)
    gave_up = [expected for _, expected, answer in answers if answer is None]
    assert gave_up.count(True) < len(answers) / 50 < gave_up.count(False)


@pytest.mark.parametrize("hasty", [False, True])
@pytest.mark.parametrize("refusals", REFUSALS)
def test_a_search_that_counts_visits_from_the_start_agrees_with_brute_force(
    refusals: str, hasty: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    prunings = count_visits_from_the_start(monkeypatch)
    answers = [
        (register, expected, run_to_end(depth_first(register.steps, hasty))) for register, expected in cases(refusals)
    ]
    assert all(agree(*answer) for answer in answers if answer[2] is not None)
    assert hasty or all(answer is not None for _, _, answer in answers)
    assert prunings.count(True) > 10


def test_a_search_that_counts_visits_agrees_with_the_frontier_on_longer_histories(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    prunings = count_visits_from_the_start(monkeypatch)
    broken = 0
    for seed in range(7_000, 7_150):
        random = Random(seed)
        shape = Shape(40, random.randint(4, 9), random.randint(3, 5), 0.5, random.choice((0.0, 0.05)), 0.02, "drop", 0)
        history = History(
            Header(splitbrain=1, model="cas-register", initial=0),
            interleaved(random, [random_events(random, shape, 0)]),
        )
        for register in registers(history, "cas-register"):
            expected = run_to_end(frontier(register.steps))
            broken += isinstance(expected, Dead)
            actual = run_to_end(depth_first(register.steps))
            assert actual == expected or (isinstance(expected, list) and is_legal(register, actual)), seed
    assert broken > 5
    assert prunings.count(True) > 100


def test_a_search_that_restarts_at_once_fails_where_the_frontier_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    restarts = []
    restart = _DepthFirst._restart

    def count_and_restart(search: _DepthFirst) -> tuple[int, int, int, int]:
        restarts.append(search.furthest)
        return restart(search)

    monkeypatch.setattr("splitbrain.checkers.linearizability.depth_first.RESTART", 1)
    monkeypatch.setattr(_DepthFirst, "_restart", count_and_restart)
    broken = 0
    for seed in range(8_000, 8_150):
        random = Random(seed)
        shape = Shape(40, random.randint(4, 9), random.randint(3, 5), 0.5, random.choice((0.0, 0.05)), 0.02, "drop", 0)
        events = interleaved(random, [random_events(random, shape, 0)])
        history = History(Header(splitbrain=1, model="cas-register", initial=0), events)
        for register in registers(history, "cas-register"):
            expected = run_to_end(frontier(register.steps))
            broken += isinstance(expected, Dead)
            actual = run_to_end(depth_first(register.steps))
            assert actual == expected or (isinstance(expected, list) and is_legal(register, actual)), seed
            hasty = run_to_end(depth_first(register.steps, hasty=True))
            assert hasty is None or agree(register, isinstance(expected, list), hasty), seed
    assert broken > 5
    assert len(restarts) > 100


def count_visits_from_the_start(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Count visits even in easy searches. Returns a list that collects the results of `Visits.lacking`."""
    prunings: list[bool] = []
    lacking = Visits.lacking

    def record(*configuration: Any) -> bool:
        prunings.append(lacking(*configuration))
        return prunings[-1]

    monkeypatch.setattr("splitbrain.checkers.linearizability.depth_first.EASY", 0)
    monkeypatch.setattr(Visits, "lacking", record)
    return prunings


@pytest.mark.parametrize("refusals", REFUSALS)
def test_the_frontier_agrees_with_brute_force(refusals: str) -> None:
    assert all(
        agree(register, expected, run_to_end(frontier(register.steps))) for register, expected in cases(refusals)
    )


def test_depth_first_search_and_the_frontier_fail_at_the_same_response() -> None:
    broken = [register for register, expected in cases("mismatch") if not expected]
    assert len(broken) > 100
    assert all(run_to_end(depth_first(register.steps)) == run_to_end(frontier(register.steps)) for register in broken)


def test_a_narrow_frontier_is_right_whenever_it_answers() -> None:
    answers = [
        (register, expected, run_to_end(frontier(register.steps, beam=1))) for register, expected in cases("returned")
    ]
    assert all(answer is None or agree(register, expected, answer) for register, expected, answer in answers)
    assert sum(isinstance(answer, list) for _, _, answer in answers) > len(answers) / 3


def test_the_zones_agree_with_brute_force_where_values_are_all_different() -> None:
    answers = [(register, expected, decide(register)) for register, expected in cases("returned")]
    decided = [answer for answer in answers if answer[2] is not None]
    assert all(agree(*answer) for answer in decided)
    assert len(decided) > len(answers) / 4


def test_the_stale_read_rule_flags_only_invalid_histories() -> None:
    stale = [expected for register, expected in cases("mismatch") if first_stale(register)]
    assert not any(stale)
    assert len(stale) > 100


def test_all_together_agree_with_brute_force() -> None:
    assert all(
        agree(register, expected, answer)
        for register, expected in cases("mismatch")
        for answer in decide_register(register, lambda: False)
    )


def still_broken(refutation: RegisterRefutation, steps: tuple[int, ...]) -> bool:
    """Whether these steps still prove a violation when all others are optional."""
    register = refutation.register
    scope = [
        step
        for step in range(len(register))
        if register.invoke[step] < refutation.until
        and register.response[step] >= refutation.since
        and (step in steps or register.kind[step] not in (READ, NOT))
    ]
    states = possible_states(register, refutation.since)
    return isinstance(
        run_to_end(frontier(register.steps, StepWindow(states, scope, frozenset(steps), refutation.until))), Dead
    )


def test_a_witness_found_by_search_is_minimal() -> None:
    proofs = 0
    for register, expected in cases("mismatch"):
        if expected:
            continue
        failing = run_to_end(frontier(register.steps))
        proof = smallest_witness(register, failing.step, lambda: False)
        assert still_broken(proof, proof.steps)
        fewer = [tuple(step for step in proof.steps if step != left_out) for left_out in proof.steps]
        assert not any(still_broken(proof, steps) for steps in fewer)
        proofs += 1
    assert proofs > 100


def long_history(timeout_rate: float) -> RegisterSteps:
    """A valid history of 300 operations by 8 clients on three values."""
    random = Random(3)
    shape = random_shape(random, True, "drop")
    shape = type(shape)(300, 8, 3, 0.3, 0.0, timeout_rate, "drop", None)
    events = [
        Op(i, None, op.process, op.type, op.f, None, op.value)
        for i, op in enumerate(random_events(random, shape, None))
    ]
    [register] = registers(History(Header(splitbrain=1, model="cas-register"), events), "cas-register")
    return register


@pytest.mark.parametrize("timeout_rate", [0.0, 0.1])
def test_long_histories_get_orders_from_every_search(timeout_rate: float) -> None:
    register = long_history(timeout_rate)
    assert is_legal(register, run_to_end(depth_first(register.steps)))
    assert is_legal(register, run_to_end(frontier(register.steps, beam=2)))


def test_a_search_without_budget_answers_nothing() -> None:
    assert search(long_history(0.1).steps, lambda: True) == Undecided(0)


def test_progress_names_the_key_that_is_being_searched() -> None:
    progress: list[str] = []
    random = Random(5_000)
    while not progress:
        events = random_events(random, random_shape(random, True, "drop"), None)
        history = History(Header(splitbrain=1, model="cas-register", fail_cas="drop"), events)
        Linearizability().check(history, Budget(listener=progress.append))
    assert progress[-1].startswith("0 of 1 keys decided, searching ")
    assert progress[-1].endswith(f"({len(next(registers(history, 'cas-register')))} operations)")
