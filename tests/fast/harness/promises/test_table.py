"""Promises compared with observations, and the resulting exit code."""

import msgspec
import pytest

from splitbrain.harness.promises import (
    MatrixTable,
    Promise,
    RunReport,
    build_row,
    classify_promise,
    list_named_cells,
)
from tests.support.made_promises import JUDGED, NOTHING, MadePromises

HOLDS = Promise(True, "it holds")
MAY_BREAK = Promise(False, "it may break")
(CELL,) = list_named_cells(MadePromises(), JUDGED)  # linearizability holds, durability may break


def make_report(outcome="valid", seed=1, **answers):
    names = {"linearizability": "valid", "durability": "valid"} | answers
    broken = {name: f"{name} was broken by seed {seed}" for name, answer in names.items() if answer == "invalid"}
    is_decided = outcome in ("valid", "violation")
    return RunReport(
        seed=seed,
        outcome=outcome,
        tested=outcome != "untested",
        answers=names,
        sentences=broken,
        repeat=f"again {seed}",
        figures=NOTHING,
        reason="" if is_decided else "because",
    )


def states(*runs):
    return {
        observation.guarantee: (observation.state, observation.broken, observation.decided)
        for observation in build_row(CELL, runs).observations
    }


def make_table(*runs):
    guarantees = ("linearizability", "durability")
    return MatrixTable(
        system="made", on="sim", command="", guarantees=guarantees, rows=(build_row(CELL, runs),), runs=len(runs)
    )


@pytest.mark.parametrize(
    ("promise", "broken", "decided", "state"),
    [
        (HOLDS, 0, 3, "held"),
        (HOLDS, 1, 3, "broken"),
        (HOLDS, 0, 0, "untested"),
        (MAY_BREAK, 0, 3, "not-seen"),
        (MAY_BREAK, 3, 3, "seen"),
        (MAY_BREAK, 0, 0, "untested"),
    ],
)
def test_the_state_of_a_promise(promise, broken, decided, state) -> None:
    assert classify_promise(promise, broken, decided) == state


def test_runs_are_counted_for_each_guarantee() -> None:
    observed = states(
        make_report(), make_report("violation", durability="invalid"), make_report("violation", durability="invalid")
    )
    assert observed == {"linearizability": ("held", 0, 3), "durability": ("seen", 2, 3)}


def test_a_broken_promise_shows_the_run_that_broke_it() -> None:
    row = build_row(CELL, [make_report(), make_report("violation", seed=7, linearizability="invalid")])
    first = row.observations[0]
    assert (first.state, first.repeat) == ("broken", "again 7")
    assert first.sentence == "linearizability was broken by seed 7"


def test_a_run_that_tested_nothing_says_nothing_for_a_promise() -> None:
    assert states(make_report("untested"), make_report("infrastructure"))["linearizability"] == ("untested", 0, 0)
    assert states(make_report("untested"), make_report())["linearizability"] == ("held", 0, 1)


def test_an_undecided_guarantee_does_not_count() -> None:
    assert states(make_report("inconclusive", linearizability="unknown"))["linearizability"] == ("untested", 0, 0)
    assert states(make_report("inconclusive", linearizability="unknown"))["durability"] == ("not-seen", 0, 1)


def test_equal_problems_are_listed_once() -> None:
    assert build_row(CELL, [make_report("untested"), make_report("untested", seed=2), make_report()]).troubles == (
        "untested: because",
    )


@pytest.mark.parametrize(
    ("runs", "code"),
    [
        ([make_report(), make_report("violation", durability="invalid")], 0),
        ([make_report(), make_report("violation", linearizability="invalid")], 1),
        ([make_report("infrastructure"), make_report("violation", linearizability="invalid")], 1),
        ([make_report("infrastructure"), make_report()], 255),
        ([make_report("untested")], 2),
        ([make_report("inconclusive", durability="unknown")], 0),
    ],
)
def test_the_exit_code(runs, code) -> None:
    assert make_table(*runs).exit_code == code


def test_the_table_round_trips_through_json() -> None:
    original = make_table(make_report(), make_report("violation", durability="invalid"))
    assert msgspec.json.decode(msgspec.json.encode(original), type=MatrixTable) == original
    assert original.counts() == {"held": 1, "broken": 0, "seen": 1, "not-seen": 0, "untested": 0}
