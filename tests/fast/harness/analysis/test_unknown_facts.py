"""What the analysis assumes if a history does not say: the order of ties, the initial value, and the level."""

from itertools import product
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.foreign.jepsen_directory import Directory
from splitbrain.harness.analysis import equal_times
from splitbrain.harness.analysis.foreign_runs import apply_directory
from splitbrain.harness.analysis.results import build_history_result
from splitbrain.verdicts.verdict import Verdict
from tests.support.handwritten import build, call


@pytest.mark.parametrize(("is_many", "model"), [(False, "register"), (True, "register"), (True, "watch")])
def test_ties_are_valid_if_one_order_is_and_a_violation_if_all_are(is_many, model, monkeypatch):
    history = build(call("read"), model=model, order="time")
    ties = {"has_more_orders_than": is_many, "list_orders": ["second", "third"], "reverse": "second", "loosen": "third"}
    for name, value in ties.items():
        monkeypatch.setattr(equal_times.Ties, name, lambda *_, value=value: value)
    for first, second, third in product(("valid", "invalid", "unknown"), repeat=3):

        def check(order, first=first, second=second, third=third):
            answer = first if order is history else {"second": second, "third": third}[order]
            verdict = Verdict("test", answer, guarantees={"linearizability": answer})
            return build_history_result(history, [verdict], [], title="", why_untested="")

        expected = "valid" if "valid" in (first, second, None if is_many else third) else "inconclusive"
        is_loosened = is_many and model == "register" and first != "valid"
        if third == "invalid" and (is_loosened or (not is_many and first == second == "invalid")):
            expected = "violation"
        assert equal_times.check_with_ties(history, check, Budget(60))[1].outcome == expected, (first, second, third)


@pytest.mark.parametrize(
    ("first_reads", "directory", "changes"),
    [
        ([0, 0], Directory(initial=0), {"initial": 0}),
        ([0, 1], Directory(initial=0), {}),
        ([0, 1], Directory(initial=0, verdict="valid"), {"initial_unknown": True}),
        ([0], Directory(initial=None, verdict="valid"), {}),
        ([None, ""], Directory(verdict="valid"), {}),
        ([0], Directory(verdict="invalid"), {}),
        ([0], Directory(verdict="invalid", shows_registers=True), {"initial_unknown": True}),
        ([1], Directory(verdict="invalid", shows_registers=True), {}),
    ],
)
def test_registers_start_empty_unless_the_directory_and_the_first_reads_say_otherwise(first_reads, directory, changes):
    events = [op for key, value in enumerate(first_reads) for op in call("read", None, value, key=key)]
    history = build(events, model="register")
    assert apply_directory(history, directory, Path())[0].header == replace(history.header, **changes)
    assert apply_directory(history, directory, Path(), has_initial=True)[0].header == history.header


def test_the_directory_gives_a_level_only_to_a_model_that_has_levels_and_names_none():
    directory = Directory(levels=("serializable",), reads_uncommitted=True)
    for model, level in {"kafka": "read-uncommitted", "transactions": "serializable", "set": ""}.items():
        for own in ("", "read-committed"):
            history = build([], model=model, level=own)
            assert [each.header.level for each in apply_directory(history, directory, Path())] == [own or level]
            assert [each.header.level for each in apply_directory(history, Directory(), Path())] == [own]
