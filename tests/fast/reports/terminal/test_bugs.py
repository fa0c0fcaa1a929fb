"""The report of a search for planted bugs."""

from math import inf

import pytest

from splitbrain.reports.intervals import median_interval
from splitbrain.reports.terminal.bugs import (
    BugRow,
    BugsReport,
    BugWitness,
    CorrectRow,
    format_bug,
    format_correct_store,
    render_bugs_markdown,
)

WITNESS = BugWitness(
    checker="linearizability",
    sentence="p2 read 1 after p1 had written 2.",
    operations=3,
    repeat="splitbrain run --seed 7",
)


def row(**changes):
    defaults = {
        "name": "no-fencing",
        "safeguard": "Old leaders are obeyed.",
        "made_by": "Redis",
        "workload": "register",
        "setting": "leader cut off",
        "runs": (1, 2, 3, 1),
        "given_up": 0,
        "limit": 9,
        "checkers": {"linearizability": 4},
        "witness": WITNESS,
    }
    return BugRow(**(defaults | changes))


def report(*rows, correct=()):
    return BugsReport(bugs=rows, correct=correct, searches=4, seed=1, bound=0.0015)


def test_the_median_of_thirty_lies_between_the_tenth_and_the_twenty_first():
    assert median_interval(range(1, 31)) == (15, 10, 21)


@pytest.mark.parametrize(
    ("sample", "median"), [([4], (4, 4, 4)), ([9, 1, 2, 1, 3], (2, 1, 9)), ([1, inf], (1, 1, inf))]
)
def test_a_small_sample_has_its_whole_range_for_an_interval(sample, median):
    assert median_interval(sample) == median


def test_a_found_bug_is_listed_with_median_interval_checker_and_witness():
    first, second = format_bug(row())
    assert "no-fencing" in first
    assert "4/4 found" in first
    assert "1 (1–3)" in first
    assert "linearizability on register" in first
    assert second.strip() == WITNESS.sentence


def test_searches_that_were_given_up_count_as_longer_than_the_limit():
    first = next(format_bug(row(runs=(2,), given_up=3)))
    assert "1/4 found" in first
    assert ">9 (2–>9)" in first


def test_a_missed_bug_is_listed_and_fails_the_command():
    missed = row(runs=(), given_up=4, checkers={}, witness=None)
    assert "NOT FOUND in 4 searches of 9 runs" in next(format_bug(missed))
    assert report(row(), missed).exit_code == 1
    assert list(format_correct_store(report(row(), missed)))[-1] == "1 of 2 planted bugs found; not found: no-fencing"


def test_all_found_and_no_alarm_is_a_success_with_its_bound():
    clean = CorrectRow(setting="leader cut off", workload="register", outcomes={"valid": 2000})
    result = report(row(), correct=(clean,))
    assert result.exit_code == 0
    assert result.clean == 2000
    assert result.alarms == 0
    text = "\n".join(format_correct_store(result)).replace("0.15%", "0.15 %")
    assert "0 violations of the correct store in 2,000 clean runs: the true rate is below 0.15 %" in text


def test_a_violation_of_the_correct_store_fails_the_command_and_shows_how_to_repeat_it():
    alarm = CorrectRow(setting="s", workload="register", outcomes={"valid": 5, "violation": 1}, alarms=(WITNESS,))
    result = report(row(), correct=(alarm,))
    assert result.exit_code == 1
    text = "\n".join(format_correct_store(result))
    assert WITNESS.sentence in text
    assert WITNESS.repeat in text


def test_the_markdown_tables_have_the_same_figures():
    never = row(name="other", runs=(), given_up=4, checkers={}, witness=None, safeguard="One | two.")
    correct = (CorrectRow(setting="leader cut off", workload="register", outcomes={"valid": 2000}),)
    text = render_bugs_markdown(report(row(), row(name="rare", runs=(2, 3), given_up=2), never, correct=correct))
    rows = [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| `")]
    assert [(cells[0], cells[5], cells[6]) for cells in rows] == [
        ("`no-fencing`", "1 (1–3)", "3"),
        ("`rare`", "3 (2–>9), in 2 of 4 searches", "3"),
        ("`other`", ">9 (>9–>9), in 0 of 4 searches", "–"),
    ]
    assert "One \\| two." in text
    assert "| leader cut off | register | 2,000 valid |" in text
    assert "the true rate is below 0.15% with 95 % confidence" in text
