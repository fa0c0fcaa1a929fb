"""The summary of a nightly run: a verdict, then one entry per bug, in every format."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.store import Run
from splitbrain.archive.triage import triage
from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.checkers.sessions.kinds import KINDS
from splitbrain.harness.publishing import records
from splitbrain.plan import Plan
from splitbrain.reports.ci.nightly import render_nightly_junit, render_nightly_markdown
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.structure import Step
from splitbrain.reports.html.nightly_page import render_nightly
from splitbrain.reports.nightly import NightlySummary
from splitbrain.reports.terminal.nightly import format_nightly_summary
from splitbrain.verdicts.result import Counts, Result
from splitbrain.verdicts.verdict import Anomaly, Verdict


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
        headline="", moments=(Step(number=1, time_ns=5, form="fault", text="The power <fails>."),)
    )
    return NightlySummary(
        nightly="2026-12-02", triage=triage(records), problems=(), counterexamples={"s/2-kill": counterexample}
    )


NEW = summary(
    make_record(1, "kill"),
    make_record(1, "clock"),
    make_record(2, "kill", "lost-write"),
    make_record(2, "pause", "old", guaranteed=False),
)


def test_html_markdown_and_junit_begin_with_what_is_new() -> None:
    page = render_nightly(NEW).decode()
    markdown = render_nightly_markdown(NEW)
    assert "<h1>FAILED: 2 configurations: 1 new failure, 1 expected</h1>" in page
    assert "<h3>lost-write &lt;happened&gt; in 1/1 runs</h3>" in page
    assert "The power &lt;fails&gt;." in page
    assert markdown.startswith("## FAILED: 2 configurations: 1 new failure, 1 expected\n")
    assert "| new | lost-write &#60;happened&#62; in 1/1 runs |" in markdown
    assert "1 configuration of the previous nightly run did not run: store" in markdown
    suite = ElementTree.fromstring(render_nightly_junit(NEW))[0]
    assert suite.get("tests") == "2"
    assert suite.get("failures") == "1"
    assert suite.get("skipped") == "1"


@pytest.mark.parametrize(
    ("nightly", "headline", "on_any", "on_new"),
    [
        (NEW, "2 configurations: 1 new failure, 1 expected", 1, 1),
        (
            summary(make_record(1, "kill", "lost-write"), make_record(2, "kill", "lost-write")),
            "1 configuration: 1 open failure",
            1,
            0,
        ),
        (summary(make_record(1, "kill"), make_record(2, "kill")), "1 configuration: 1 valid", 0, 0),
        (summary(make_record(2, "kill", "old", guaranteed=False)), "1 configuration: 1 expected", 0, 0),
        (summary(make_record(2, "kill", decided=0)), "1 configuration: 1 untested", 2, 2),
        (
            summary(make_record(2, "kill"), replace(make_record(2, "kill", decided=0), outcome="harness")),
            "1 configuration: 1 error",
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


def test_anomalies_of_the_same_runs_are_one_entry_with_one_command() -> None:
    first = make_record(2, "kill", "lost-write", "stale-read")
    second = replace(first, run="s/second")
    other_bug = replace(make_record(2, "kill", "server-exit"), run="s/other")
    nightly = summary(first, second, other_bug)
    assert [(entry.headline, entry.reproduce) for entry in nightly.entries()] == [
        ("lost-write <happened> and stale-read <happened> in 2/3 runs", "splitbrain replay store/s/second"),
        ("server-exit <happened> in 1/3 runs", "splitbrain replay store/s/other"),
    ]
    for text in (
        format_nightly_summary(nightly),
        render_nightly_markdown(nightly),
        render_nightly_junit(nightly).decode(),
    ):
        assert text.count("splitbrain replay store/s/") == 2


def test_a_real_run_is_reproduced_from_its_plan_unless_it_was_pruned() -> None:
    configuration = RunConfiguration("etcd", "register", "docker", {"nodes": 3, "target": "all"})
    record = replace(make_record(2, "kill", "lost-write"), configuration=configuration)
    [entry] = summary(record).entries()
    assert entry.configuration == "etcd / register on docker, kill on all nodes (3 nodes)"
    assert entry.reproduce == "splitbrain replay store/s/2-kill"
    assert summary(replace(record, page="")).entries()[0].reproduce == ""


def test_the_findings_of_a_hunt_are_grouped_by_the_run_that_found_them() -> None:
    hunt = replace(make_record(2, "kill", "a", "b", "c"), kind="hunt")
    runs = {(hunt.run, "a"): "h/1", (hunt.run, "b"): "h/2", (hunt.run, "c"): "h/1"}
    entries = NightlySummary(nightly="2026-12-02", triage=triage([hunt]), problems=(), hunt_runs=runs).entries()
    assert [(len(entry.findings), entry.reproduce) for entry in entries] == [
        (2, "splitbrain replay store/h/1"),
        (1, "splitbrain replay store/h/2"),
    ]


def test_the_html_report_names_what_changed_and_what_did_not_run() -> None:
    good = replace(make_record(1, "kill"), versions={"etcd": "3.5"})
    bad = replace(make_record(2, "kill", "lost"), versions={"etcd": "3.6"})
    page = render_nightly(summary(good, make_record(1, "clock"), bad)).decode()
    assert "etcd from 3.5 to 3.6" in page
    assert "<td>clock</td>" in page


def test_a_run_with_a_violation_has_no_verdict_only_if_that_fails_the_nightly() -> None:
    tonight = make_record(2, "kill", "lost-write", decided=0)
    assert summary(tonight).list_gaps() == []
    again = summary(make_record(1, "kill", "lost-write"), tonight)
    assert again.exit_code("new") == 2
    assert again.list_gaps() == ["1 run reached no verdict."]


def test_the_html_report_shows_a_combination_with_more_failed_than_decided_runs() -> None:
    violation_without_coverage = make_record(2, "kill", "lost-write", decided=0)
    another = replace(violation_without_coverage, run="s/another")
    valid = replace(make_record(2, "kill"), run="s/valid")
    page = render_nightly(summary(violation_without_coverage, another, valid)).decode()
    assert '<td class="num">2 of 2</td>' in page


def render_all(nightly: NightlySummary) -> list[str]:
    pages = [render_nightly(nightly).decode(), render_nightly_junit(nightly).decode()]
    return [*pages, render_nightly_markdown(nightly), format_nightly_summary(nightly)]


@pytest.mark.parametrize("sentences", [12, 1000])
def test_advice_survives_a_long_reason(sentences: int) -> None:
    advice = "Add this line: read: " + " and ".join(["body.data"] * 20)
    record = replace(make_record(2, "kill", decided=0), reason="A response was rejected. " * sentences + advice)
    for text in render_all(summary(record)):
        assert advice in text


def test_the_page_names_the_configuration_before_its_finding() -> None:
    page = render_nightly(summary(replace(make_record(2, "kill", "lost-write"), name="patroni/weak"))).decode()
    assert '<p class="configuration">patroni/weak, kill</p><h3>' in page


def record_anomalies(directory: Path, day: int, *anomalies: Anomaly) -> Record:
    kinds = (*COMMON_KINDS, *KINDS)
    verdicts = tuple(Verdict(each.guarantee, "invalid", anomalies=(each,), kinds=kinds) for each in anomalies)
    result = Result("violation", "", "", Counts(0, 0, 0, 0), verdicts)
    record = records.make_record(Run(directory), Plan(), result, Counterexample(headline=""))
    return replace(make_record(day, "kill"), outcome="violation", findings=record.findings)


@pytest.mark.parametrize("days", [[2], [1, 2]], ids=["new", "open"])
def test_an_anomaly_without_operations_has_evidence(days: list[int], tmp_path: Path) -> None:
    diverged = Anomaly("diverged", "convergence", "At the end, k1 is 4 on n1 and 5 on n2.")
    nightly = summary(*(record_anomalies(tmp_path, day, diverged) for day in days))
    assert diverged.sentence in render_nightly(nightly).decode()
    assert diverged.sentence in render_nightly_junit(nightly).decode()


@pytest.mark.parametrize(
    ("anomaly", "guarantee", "exit_code"),
    [
        ("stale-read", "linearizability", 0),
        ("garbage-read", "linearizability", 1),
        ("lost-write", "linearizability", 1),
        ("monotonic-reads", "monotonic-reads", 1),
    ],
)
def test_only_what_an_expected_anomaly_implies_is_expected(
    anomaly: str, guarantee: str, exit_code: int, tmp_path: Path
) -> None:
    expected = Anomaly("read-your-writes", "read-your-writes", "")
    record = record_anomalies(tmp_path, 2, expected, Anomaly(anomaly, guarantee, ""))
    assert summary(replace(record, expect="shows", finds=(expected.name,))).exit_code() == exit_code


def test_a_new_failure_has_the_note_on_earlier_faults() -> None:
    note = "Not shown: 1 earlier fault, which may matter too."
    counterexamples = {"s/2-kill": replace(NEW.counterexamples["s/2-kill"], explanation=note)}
    nightly = NightlySummary(nightly=NEW.nightly, triage=NEW.triage, problems=(), counterexamples=counterexamples)
    assert note in render_nightly(nightly).decode()


def test_an_open_finding_says_when_this_nightly_run_did_not_see_it() -> None:
    failed = make_record(1, "kill", "lost-write")
    fixed = summary(failed, make_record(2, "kill"))
    still_failing = summary(failed, make_record(2, "kill", "lost-write"))
    assert "Not seen in this nightly run. Earlier: lost-write" in format_nightly_summary(fixed)
    assert "Not seen" not in format_nightly_summary(still_failing)
