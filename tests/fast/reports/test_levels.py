"""Deriving the state of all consistency levels from a few verdicts."""

from __future__ import annotations

import pytest

from splitbrain import Budget, Header, History, Op
from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.reports.html.drawings import draw_levels
from splitbrain.reports.levels import BOXES
from splitbrain.verdicts.hierarchy import BY_NAME, ISOLATION, OBJECTS, Lattice
from splitbrain.verdicts.states import choose_lattice, find_level_states, find_undecided
from splitbrain.verdicts.verdict import Verdict
from tests.support.synthetic_runs import about


def test_the_lattice_has_exactly_the_implications_of_the_isolation_levels() -> None:
    def implied(level: str) -> set[str]:
        return {level}.union(*(implied(name) for name in ISOLATION[level]))

    assert ISOLATION["strict-serializable"] == ("strong-session-serializable", "strong-snapshot-isolation")
    for level in BY_NAME:
        assert implied(level) == {name for name, other in BY_NAME.items() if BY_NAME[level].implies(other)}


def test_a_violated_level_violates_stronger_ones_and_a_satisfied_level_implies_weaker_ones() -> None:
    verdicts = [
        about("linearizability", "invalid", per_key=True, counts={"anomalies": 3, "keys": 17}),
        Verdict(
            "sessions", "invalid", parts=(about("monotonic-reads", "invalid", counts={"reads": 9, "anomalies": 2}),)
        ),
        about("writes-follow-reads", "valid"),
    ]
    states = find_level_states(verdicts)
    assert {name: level.state for name, level in states.items()} == {
        "durability": "unknown",
        "linearizability": "broken",
        "sequential": "broken",
        "causal-convergent": "broken",
        "pram": "broken",
        "read-your-writes": "unknown",
        "monotonic-reads": "broken",
        "monotonic-writes": "unknown",
        "writes-follow-reads": "held",
    }
    assert states["monotonic-reads"].note == "2 of 9 reads"
    assert list(find_undecided(states)) == ["monotonic-writes", "read-your-writes"]


def test_transactions_are_checked_by_the_requested_level() -> None:
    # A lost update: both transactions read nothing, and both write.
    first = [["r", "x", None], ["w", "x", 1]]
    second = [["r", "x", None], ["w", "x", 2]]
    events = [
        Op(index=0, process=0, type="invoke", f="txn", value=first),
        Op(index=1, process=1, type="invoke", f="txn", value=second),
        Op(index=2, process=0, type="ok", f="txn", value=first),
        Op(index=3, process=1, type="ok", f="txn", value=second),
    ]
    verdict = run_checker(History(Header(model="rw-register"), events), Transactions("snapshot-isolation"), Budget(60))
    states = find_level_states([verdict])
    assert states["strict-serializable"].state == states["snapshot-isolation"].state == "broken"
    assert states["read-uncommitted"].state == "held"
    assert states["causal"].state == "unknown"


@pytest.mark.parametrize("levels", [OBJECTS, ISOLATION])
def test_boxes_of_the_picture_do_not_overlap(levels: Lattice) -> None:
    assert len({(BOXES[level].column, BOXES[level].row) for level in levels}) == len(levels)
    checker = "transactions" if levels is ISOLATION else "linearizability"
    verdicts = [about(checker, "valid")]
    assert choose_lattice(verdicts) is levels
    assert draw_levels(levels, find_level_states(verdicts)).count("<rect") == len(levels)


def test_a_queue_has_no_such_levels() -> None:
    assert choose_lattice([about("queue", "valid")]) == {}
