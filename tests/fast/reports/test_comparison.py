"""Two runs side by side: what is new in the second, what is resolved, and which settings explain it."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.harness.verdicts.result import Counts, FaultEvidence, Result
from splitbrain.harness.verdicts.verdict import Verdict
from splitbrain.reports.comparison import Side, compare
from splitbrain.reports.html.compare_page import render_comparison
from splitbrain.reports.story import Story
from splitbrain.reports.story.structure import AnomalyGroup, NodeRow, RoleSpan
from splitbrain.reports.terminal.comparison import print_comparison
from tests.support.made_runs import SECOND


def side(*anomalies: str, latency_ms: float = 4.0, **plan: Any) -> Side:
    headlines = {kind.name: kind.headline for kind in COMMON_KINDS}
    groups = tuple(
        AnomalyGroup(
            name=name,
            guarantee="",
            checker="durability",
            count=2,
            headline=headlines.get(name, name),
            text=f"2 of {name}",
        )
        for name in anomalies
    )
    outcome = "violation" if anomalies else "valid"
    measures = {"latency_ms_p50": latency_ms, "ok_share": 0.9}
    verdicts = (
        Verdict("statistics", "valid", measures=measures, role="measure"),
        Verdict("durability", "valid", "None is lost."),
    )
    result = Result(
        outcome=outcome,
        headline="",
        title="store",
        counts=Counts(operations=9, ok=9, fail=0, info=0),
        verdicts=verdicts,
        plan=plan,
        duration_ns=20 * SECOND,
    )
    as_leader = RoleSpan("leader", start_ns=0, stop_ns=9 * SECOND, generation=1)
    as_replaced = RoleSpan("replaced", start_ns=9 * SECOND, stop_ns=12 * SECOND, generation=1)
    row = NodeRow(node="n1", roles=(as_leader, as_replaced))
    return Side(result, Story(headline="Something", groups=groups, nodes=(row,)), {"splitbrain": "1"}, name="store/<a>")


def test_findings_are_new_in_both_or_resolved_and_the_new_one_makes_the_headline() -> None:
    comparison = compare(side("stale-read", "lost-update"), side("lost-write", "stale-read"))
    changes = {finding.headline: finding.change for finding in comparison.findings}
    assert changes == {
        "Acknowledged writes were lost": "new",
        "Finished writes were missed": "open",
        "Updates overwrote each other": "resolved",
    }
    assert comparison.headline == "New in B: acknowledged writes were lost"


@pytest.mark.parametrize(
    ("a", "b", "headline"),
    [
        (side("lost-write"), side(), "No longer in B: acknowledged writes were lost"),
        (side("lost-write"), side("lost-write"), "In both runs: acknowledged writes were lost"),
        (side(), side(), "Nothing found in either run"),
    ],
)
def test_the_headline_says_what_changed(a: Side, b: Side, headline: str) -> None:
    assert compare(a, b).headline == headline


@pytest.mark.parametrize(
    "changed",
    [
        {"outcome": "untested"},
        {"outcome": "infrastructure"},
        {"verdicts": (Verdict("transactions", "valid"),)},
        {"outcome": "violation", "verdicts": (Verdict("durability", "unknown"),)},
    ],
)
def test_a_run_that_could_not_have_shown_a_finding_does_not_resolve_it(
    changed: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    comparison = compare(side("lost-write"), Side(replace(side().result, **changed), side().story))
    print_comparison(comparison)
    for output in (capsys.readouterr().out, render_comparison(comparison).decode()):
        assert "untested in B" in output
        assert "resolved in B" not in output
        assert "No longer" not in output


def test_settings_that_differ_are_named_and_a_seed_is_no_explanation() -> None:
    comparison = compare(
        side(seed=1, options={"replication": "quorum"}), side(seed=2, options={"replication": "async"})
    )
    assert comparison.settings == (("replication", "quorum", "async"), ("seed", "1", "2"))
    assert comparison.lead == "Two runs with different seeds. One setting differs: replication."


def test_figures_say_how_much_better_or_worse_the_second_run_is() -> None:
    figures = [compare(side(latency_ms=4.0), side(latency_ms=ms)).figures[0] for ms in (4.1, 2.0, 12.0)]
    assert [(figure.change, figure.is_better) for figure in figures] == [
        ("about the same", None),
        ("50 % less in B", True),
        ("3.0 times as long in B", False),
    ]


def test_page_and_terminal_show_it_and_escape_names(capsys: pytest.CaptureFixture[str]) -> None:
    comparison = compare(side(), side("lost-write"))
    page = render_comparison(comparison).decode()
    assert "<h1>New in B: acknowledged writes were lost</h1>" in page
    assert "store/&lt;a&gt;" in page
    assert "A leader went on for up to 3.0 s beside its successor." in page
    print_comparison(comparison)
    assert " new in B      2 of lost-write\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("kind", "proven", "change"), [("kill", True, "resolved"), ("kill", False, "untested"), ("pause", True, "untested")]
)
def test_only_a_run_with_the_same_kinds_of_faults_resolves_a_finding(kind: str, proven: bool, change: str) -> None:
    def with_fault(run: Side, kind: str, proven: bool) -> Side:
        fault = FaultEvidence(fault="f1", kind=kind, nodes=("n1",), start_ns=0, stop_ns=1, proven=proven)
        return Side(replace(run.result, faults=(fault,)), run.story)

    before = with_fault(side("lost-write"), "kill", proven=True)
    after = with_fault(side(), kind, proven=proven)
    [finding] = compare(before, after).findings
    assert finding.change == change
