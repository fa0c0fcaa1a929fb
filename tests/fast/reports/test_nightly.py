"""The summary of a nightly run: its first sentence names what is new, in every form."""

from __future__ import annotations

from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.triage import triage
from splitbrain.reports.ci.nightly import render_nightly_junit, render_nightly_markdown
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.structure import Moment
from splitbrain.reports.html.nightly_page import render_nightly
from splitbrain.reports.nightly import NightlySummary


def make_record(day: int, fault: str, *anomalies: str, guaranteed: bool = True, decided: int = 1) -> Record:
    if anomalies:
        outcome = "violation"
    elif decided:
        outcome = "valid"
    else:
        outcome = "untested"
    findings = tuple(RecordedAnomaly(name, f"{name} <happened>", guaranteed=guaranteed) for name in anomalies)
    return Record(
        run=f"s/{day}-{fault}",
        at=f"2026-12-{day:02}T02:00:00+00:00",
        configuration=RunConfiguration("store", "register", "sim"),
        faults=(fault,),
        outcome=outcome,  # type: ignore[arg-type]  # any string will do
        findings=findings,
        decided=decided,
        headline="" if decided else "Proves nothing",
    )


def summary(*records: Record) -> NightlySummary:
    counterexample = Counterexample(
        headline="", moments=(Moment(number=1, time_ns=5, form="fault", text="The power <fails>."),)
    )
    return NightlySummary(
        nightly="2026-12-02", triage=triage(records), gaps=(), counterexamples={"s/2-kill": counterexample}
    )


NEW = summary(
    make_record(1, "kill"),
    make_record(1, "clock"),
    make_record(2, "kill", "lost-write"),
    make_record(2, "pause", "old", guaranteed=False),
)


def test_page_markdown_and_junit_begin_with_what_is_new() -> None:
    page = render_nightly(NEW).decode()
    markdown = render_nightly_markdown(NEW)
    assert "<h1>New: lost-write &lt;happened&gt;</h1>" in page
    assert "The power &lt;fails&gt;." in page
    assert markdown.startswith("## New: lost-write &#60;happened&#62;\n")
    assert "1 combination of the nightly run before did not run." in markdown
    suite = ElementTree.fromstring(render_nightly_junit(NEW))[0]
    assert suite.get("tests") == "2"
    assert suite.get("failures") == "1"
    assert suite.get("skipped") == "1"


@pytest.mark.parametrize(
    ("nightly", "headline", "on_any", "on_new"),
    [
        (NEW, "New: lost-write <happened>", 1, 1),
        (
            summary(make_record(1, "kill", "lost-write"), make_record(2, "kill", "lost-write")),
            "Nothing new, 1 open finding",
            1,
            0,
        ),
        (summary(make_record(1, "kill"), make_record(2, "kill")), "Nothing new", 0, 0),
        (summary(make_record(2, "kill", "old", guaranteed=False)), "Nothing new", 0, 0),
        (summary(make_record(2, "kill", decided=0)), "Nothing new, 1 untested combination", 2, 2),
        (
            summary(make_record(2, "kill"), replace(make_record(2, "kill", decided=0), outcome="harness")),
            "Nothing new",
            2,
            2,
        ),
    ],
)
def test_the_exit_code_follows_what_should_fail(
    nightly: NightlySummary, headline: str, on_any: int, on_new: int
) -> None:
    assert nightly.headline == headline
    assert nightly.exit_code("any") == on_any
    assert nightly.exit_code("new") == on_new
    assert (b"<error " in render_nightly_junit(nightly)) == (on_any == 2)


def test_the_page_names_what_changed_and_what_did_not_run() -> None:
    good = replace(make_record(1, "kill"), versions={"etcd": "3.5"})
    bad = replace(make_record(2, "kill", "lost"), versions={"etcd": "3.6"})
    page = render_nightly(summary(good, make_record(1, "clock"), bad)).decode()
    assert "etcd from 3.5 to 3.6" in page
    assert "<td>clock</td>" in page


def test_a_run_with_a_violation_proved_nothing_only_if_that_fails_the_nightly() -> None:
    tonight = make_record(2, "kill", "lost-write", decided=0)
    assert summary(tonight).lead == "1 run of 1 combination. 1 combination had a violation."
    again = summary(make_record(1, "kill", "lost-write"), tonight)
    assert again.exit_code("new") == 2
    assert again.lead.endswith("1 run proved nothing.")


def test_the_page_shows_a_combination_with_more_failed_than_decided_runs() -> None:
    violation_without_coverage = make_record(2, "kill", "lost-write", decided=0)
    another = replace(violation_without_coverage, run="s/another")
    valid = replace(make_record(2, "kill"), run="s/valid")
    page = render_nightly(summary(violation_without_coverage, another, valid)).decode()
    assert '<td class="num">2 of 2</td>' in page
