"""Fault coverage by role and phase, and the figures of each fault, in every report."""

from __future__ import annotations

import io

from msgspec.structs import replace
from rich.console import Console

from splitbrain.observations.circumstances import list_circumstances
from splitbrain.reports.ci.junit import render_junit
from splitbrain.reports.ci.markdown import render_markdown
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.reports.coverage import list_untested
from splitbrain.reports.html import Content, render_html
from splitbrain.reports.terminal.fault_coverage import (
    format_figures,
    list_coverage_lines,
    list_coverage_rows,
    summarize_coverage,
)
from splitbrain.reports.terminal.report import print_verdict
from splitbrain.verdicts.result import Counts, CoverageGap, FaultHits, RequirementResult, Result
from tests.support.synthetic_evidence import build_evidence

HITS = {("kill", "leader", "steady"): 3, ("kill", "follower", "recovering"): 1}
FAULT = build_evidence(
    fault="kill-1",
    kind="kill",
    nodes=("n1",),
    detail="n1",
    start_ns=0,
    stop_ns=10**9,
    proven=True,
    evidence=("n1 stopped",),
    roles=("leader",),
    phase="steady",
    first_success_s=0.5,
    recovery_s=1.25,
    write_outage_s=2.0,
    write_dip=0.4,
)
RESULT = Result(
    outcome="valid",
    headline="It held.",
    title="a / b",
    counts=Counts(operations=1, ok=1, fail=0, info=0),
    verdicts=(),
    faults=(FAULT,),
    coverage=tuple(
        FaultHits(*circumstance, HITS.get(circumstance, 0)) for circumstance in list_circumstances(["kill"])
    ),
)
GAPS = "leader catching up, recovering; old-leader; follower steady, electing, catching up"


def render_terminal(result: Result, width: int, details: bool = False) -> str:
    """Return the printed verdict as one line, so that it does not matter where it wraps."""
    output = io.StringIO()
    console = Console(file=output, width=width)
    print_verdict(result, build_counterexample(result, CounterexampleSources()), console=console, details=details)
    return " ".join(output.getvalue().split())


def test_gaps_are_named_by_role_and_a_role_that_was_never_targeted_is_listed_alone() -> None:
    [line] = list_coverage_lines(RESULT)
    assert line == ("kill", "leader 3 steady; follower 1 recovering", GAPS)
    assert summarize_coverage(RESULT) == "faults covered 2 of 11 circumstances"
    assert list_coverage_rows(RESULT)[0].cells == ("3", "", "never", "never")


def test_unknown_figures_are_dashes() -> None:
    assert format_figures(FAULT) == ("0.50 s", "1.25 s", "–", "2.00 s", "–", "40 %")
    assert format_figures(build_evidence(fault="kill-2", kind="kill")) == ("–",) * 6


def test_every_report_shows_coverage_gaps_and_figures() -> None:
    terminal = render_terminal(RESULT, width=200, details=True)
    assert f"kill leader 3 steady; follower 1 recovering · never: {GAPS}" in terminal
    markdown = render_markdown(RESULT)
    junit = render_junit(RESULT).decode()
    page = render_html(Content(RESULT, build_counterexample(RESULT, CounterexampleSources())))
    assert f"kill never: {GAPS}" in markdown
    assert "| leader; steady | 0.50 s | 1.25 s | – | 2.00 s | – | 40 % |" in markdown
    assert "No fault began during an election." in page
    assert "No fault targeted the leader" not in page
    assert "<td>1.25 s</td>" in page
    assert f"never: {GAPS}" in junit
    assert "recovery 1.25 s" in junit


def test_a_run_without_faults_says_nothing_of_coverage() -> None:
    bare = Result(
        outcome="valid",
        headline="It held.",
        title="a / b",
        counts=Counts(operations=1, ok=1, fail=0, info=0),
        verdicts=(),
    )
    assert "coverage" not in render_terminal(bare, width=200, details=True)
    assert "Coverage" not in render_markdown(bare)
    assert 'id="coverage"' not in render_html(Content(bare, build_counterexample(bare, CounterexampleSources())))


def test_each_fault_that_never_happened_is_named_once() -> None:
    result = replace(RESULT, plan={"nemesis": ["kill", "pause", "clock-skew", "stop"]})
    assert list_untested(result) == [
        "No partition, pause, clock skew, power loss or graceful stop was injected.",
        "No fault began during an election.",
    ]


def test_nothing_is_said_about_the_roles_that_a_crash_point_spared() -> None:
    coverage = (FaultHits(kind="kill", role="follower", phase="electing", count=1),)
    fault = replace(FAULT, roles=("follower",), phase="electing")
    assert list_untested(replace(RESULT, faults=(fault,), coverage=coverage)) == ["No fault targeted the leader."]
    fault = replace(fault, crash_point="just before a file is synced")
    assert list_untested(replace(RESULT, faults=(fault,), coverage=coverage)) == []


def test_the_terminal_truncates_neither_coverage_requirements_nor_gaps() -> None:
    shown = "Something was shown. " * 20 + "This is the last requirement."
    gap = CoverageGap("Something never happened. " * 20 + "This is the last limit.", is_tolerated=True)
    result = replace(
        RESULT, requirements=(RequirementResult("faults", shown=shown), RequirementResult("plan", gaps=(gap,)))
    )
    terminal = render_terminal(result, width=60)
    assert shown in render_terminal(result, width=60, details=True)
    assert gap.detail in terminal


def test_a_run_that_was_interrupted_gets_no_advice_to_change_its_plan() -> None:
    requirement = RequirementResult("faults", gaps=(CoverageGap("No kill was injected.", "Raise --time-limit."),))
    result = replace(RESULT, outcome="untested", requirements=(requirement,))
    assert "Raise --time-limit." in render_terminal(result, width=100)
    assert "next Let the run finish." in render_terminal(replace(result, interrupted=True), width=100)


def test_an_interrupted_run_without_a_violation_does_not_look_like_a_pass() -> None:
    interrupted = replace(RESULT, interrupted=True)
    assert "but the run was interrupted" in render_terminal(interrupted, width=100)
    assert b'<error type="interrupted"' in render_junit(interrupted)
    assert b"<error" not in render_junit(RESULT)
