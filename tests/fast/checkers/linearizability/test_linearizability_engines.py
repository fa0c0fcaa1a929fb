"""Each engine agrees with brute force on its own, even on histories that the checker would give to another."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.linearizability.by_register import decide_register, find_small_witness
from splitbrain.checkers.linearizability.depth_first import NoLinearization, _DepthFirst, search_depth_first
from splitbrain.checkers.linearizability.frontier import StepWindow, search_frontier
from splitbrain.checkers.linearizability.refutation import RegisterRefutation
from splitbrain.checkers.linearizability.register import NEVER, NO_VALUE, NOT, READ, RegisterSteps, apply_step
from splitbrain.checkers.linearizability.search import search
from splitbrain.checkers.linearizability.stale import find_first_stale, find_possible_states
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.visits import VisitCounter
from splitbrain.checkers.linearizability.zones import decide
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from tests.support.oracle.registers import Shape, interleaved, random_events, random_shape
from tests.support.register_cases import cases, registers, run_to_end

# The values of the header field `fail_cas`, which says what a failed compare-and-set means.
REJECTIONS = ("drop", "returned", "mismatch")


def is_legal(register: RegisterSteps, order: list[int]) -> bool:
    """Whether an order replays, respects real time, and contains every completed operation."""
    state = register.initial
    for position, step in enumerate(order):
        state = apply_step(state, register.kind[step], register.expected[step], register.produced[step])
        if state == NO_VALUE:
            return False
        if any(register.response[later] < register.invoke[step] for later in order[position:]):
            return False
    definite = {step for step, end in enumerate(register.response) if end != NEVER}
    return definite <= set(order) and len(set(order)) == len(order)


def agrees(register: RegisterSteps, expected: bool, answer: Any) -> bool:
    """Whether an engine's result, a linearization or a refutation, matches what brute force expects."""
    if isinstance(answer, list):
        return expected and is_legal(register, answer)
    return not expected and isinstance(answer, NoLinearization | RegisterRefutation)


@pytest.mark.parametrize("rejections", REJECTIONS)
def test_depth_first_search_agrees_with_brute_force(rejections: str) -> None:
    for register, expected in cases(rejections):
        assert agrees(register, expected, run_to_end(search_depth_first(register.steps)))


def test_a_heuristic_search_is_sound_and_seldom_gives_up_on_a_valid_history() -> None:
    expected_verdicts = []
    abandoned = []  # the expected verdicts of the histories on which the search gave up
    for register, expected in cases("returned"):
        expected_verdicts.append(expected)
        answer = run_to_end(search_depth_first(register.steps, heuristic=True))
        if answer is None:
            assert NEVER in register.response  # only indeterminate operations make it give up
            abandoned.append(expected)
        else:
            assert agrees(register, expected, answer)
    assert abandoned.count(True) < len(expected_verdicts) / 50 < abandoned.count(False)


@pytest.mark.parametrize("heuristic", [False, True])
@pytest.mark.parametrize("rejections", REJECTIONS)
def test_a_search_that_counts_visits_from_the_start_agrees_with_brute_force(
    rejections: str, heuristic: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    prunings = count_visits_from_the_start(monkeypatch)
    for register, expected in cases(rejections):
        answer = run_to_end(search_depth_first(register.steps, heuristic))
        if answer is None:
            assert heuristic
        else:
            assert agrees(register, expected, answer)
    assert prunings.count(True) > 10


def draw_longer_registers(seed: int) -> list[RegisterSteps]:
    """Return the registers of a random history that is too long for brute force."""
    random = Random(seed)
    shape = Shape(
        operations=40,
        processes=random.randint(4, 9),
        values=random.randint(3, 5),
        cas=0.5,
        lies=random.choice((0.0, 0.05)),
        doubt=0.02,
        rejections="drop",
        initial=0,
    )
    events = interleaved(random, [random_events(random, shape, 0)])
    history = History(Header(splitbrain=1, model="cas-register", initial=0), events)
    return list(registers(history, "cas-register"))


def test_a_search_that_counts_visits_agrees_with_the_frontier_on_longer_histories(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    prunings = count_visits_from_the_start(monkeypatch)
    violations = 0
    for seed in range(7_000, 7_150):
        for register in draw_longer_registers(seed):
            expected = run_to_end(search_frontier(register.steps))
            violations += isinstance(expected, NoLinearization)
            actual = run_to_end(search_depth_first(register.steps))
            assert actual == expected or (isinstance(expected, list) and is_legal(register, actual)), seed
    assert violations > 5
    assert prunings.count(True) > 100


def test_a_search_that_restarts_immediately_fails_where_the_frontier_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    restarts = []
    restart = _DepthFirst._restart

    def count_and_restart(search: _DepthFirst) -> tuple[int, int, int, int]:
        restarts.append(search.furthest)
        return restart(search)

    monkeypatch.setattr("splitbrain.checkers.linearizability.depth_first.FAILURES_BEFORE_RESTART", 1)
    monkeypatch.setattr(_DepthFirst, "_restart", count_and_restart)
    violations = 0
    for seed in range(8_000, 8_150):
        for register in draw_longer_registers(seed):
            expected = run_to_end(search_frontier(register.steps))
            violations += isinstance(expected, NoLinearization)
            actual = run_to_end(search_depth_first(register.steps))
            assert actual == expected or (isinstance(expected, list) and is_legal(register, actual)), seed
            heuristic = run_to_end(search_depth_first(register.steps, heuristic=True))
            assert heuristic is None or agrees(register, isinstance(expected, list), heuristic), seed
    assert violations > 5
    assert len(restarts) > 100


def count_visits_from_the_start(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Count visits even in easy searches. Returns a list that collects the results of `VisitCounter.is_infeasible`."""
    prunings: list[bool] = []
    is_infeasible = VisitCounter.is_infeasible

    def record(*configuration: Any) -> bool:
        prunings.append(is_infeasible(*configuration))
        return prunings[-1]

    monkeypatch.setattr("splitbrain.checkers.linearizability.depth_first.FAILURES_BEFORE_PRUNING", 0)
    monkeypatch.setattr(VisitCounter, "is_infeasible", record)
    return prunings


@pytest.mark.parametrize("rejections", REJECTIONS)
def test_the_frontier_agrees_with_brute_force(rejections: str) -> None:
    for register, expected in cases(rejections):
        assert agrees(register, expected, run_to_end(search_frontier(register.steps)))


def test_depth_first_search_and_the_frontier_fail_at_the_same_response() -> None:
    invalid_registers = [register for register, expected in cases("mismatch") if not expected]
    assert len(invalid_registers) > 100
    for register in invalid_registers:
        assert run_to_end(search_depth_first(register.steps)) == run_to_end(search_frontier(register.steps))


def test_a_narrow_frontier_is_sound() -> None:
    answers = []
    for register, expected in cases("returned"):
        answer = run_to_end(search_frontier(register.steps, beam=1))
        assert answer is None or agrees(register, expected, answer)
        answers.append(answer)
    orders = [answer for answer in answers if isinstance(answer, list)]
    assert len(orders) > len(answers) / 3


def test_the_zones_agree_with_brute_force_where_values_are_all_different() -> None:
    answers = []
    for register, expected in cases("returned"):
        answer = decide(register)
        assert answer is None or agrees(register, expected, answer)
        answers.append(answer)
    decided = [answer for answer in answers if answer is not None]
    assert len(decided) > len(answers) / 4


def test_the_stale_read_rule_flags_only_invalid_histories() -> None:
    stale = [expected for register, expected in cases("mismatch") if find_first_stale(register)]
    assert not any(stale)
    assert len(stale) > 100


def test_all_together_agree_with_brute_force() -> None:
    for register, expected in cases("mismatch"):
        for answer in decide_register(register, lambda: False):
            assert agrees(register, expected, answer)


def proves_violation(refutation: RegisterRefutation, steps: tuple[int, ...]) -> bool:
    """Whether these steps still prove a violation when all others are optional."""
    register = refutation.register
    scope = []
    for step in range(len(register)):
        is_in_window = register.invoke[step] < refutation.until and register.response[step] >= refutation.since
        is_read_only = register.kind[step] in (READ, NOT)
        if is_in_window and (step in steps or not is_read_only):
            scope.append(step)
    states = find_possible_states(register, refutation.since)
    window = StepWindow(states=states, steps=scope, required=frozenset(steps), until=refutation.until)
    return isinstance(run_to_end(search_frontier(register.steps, window)), NoLinearization)


def test_a_witness_found_by_search_is_minimal() -> None:
    proofs = 0
    for register, expected in cases("mismatch"):
        if expected:
            continue
        failing = run_to_end(search_frontier(register.steps))
        proof = find_small_witness(register, failing.step, lambda: False)
        assert proves_violation(proof, proof.steps)
        for left_out in proof.steps:
            fewer_steps = tuple(step for step in proof.steps if step != left_out)
            assert not proves_violation(proof, fewer_steps)
        proofs += 1
    assert proofs > 100


def make_long_history(timeout_rate: float) -> RegisterSteps:
    """A valid history of 300 operations by 8 clients on three values."""
    random = Random(3)
    random_shape(random, True, "drop")  # Only its use of the RNG matters: they decide which history follows.
    shape = Shape(
        operations=300, processes=8, values=3, cas=0.3, lies=0.0, doubt=timeout_rate, rejections="drop", initial=None
    )
    events = []
    for op in random_events(random, shape, None):
        events.append(Op(index=len(events), process=op.process, type=op.type, f=op.f, value=op.value))
    [register] = registers(History(Header(splitbrain=1, model="cas-register"), events), "cas-register")
    return register


@pytest.mark.parametrize("timeout_rate", [0.0, 0.1])
def test_long_histories_get_linearizations_from_every_search(timeout_rate: float) -> None:
    register = make_long_history(timeout_rate)
    assert is_legal(register, run_to_end(search_depth_first(register.steps)))
    assert is_legal(register, run_to_end(search_frontier(register.steps, beam=2)))


def test_a_search_without_time_is_undecided() -> None:
    assert search(make_long_history(0.1).steps, lambda: True) == Undecided(0)


def test_progress_names_the_key_that_is_being_searched() -> None:
    progress: list[str] = []
    random = Random(5_000)
    while not progress:
        events = random_events(random, random_shape(random, True, "drop"), None)
        history = History(Header(splitbrain=1, model="cas-register", fail_cas="drop"), events)
        Linearizability().check(history, Budget(listener=progress.append))
    assert progress[-1].startswith("0 of 1 keys decided, searching ")
    register = next(registers(history, "cas-register"))
    assert progress[-1].endswith(f"({len(register)} operations)")
