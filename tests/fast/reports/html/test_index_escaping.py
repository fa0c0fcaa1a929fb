"""The index of a store that someone else made runs none of its text."""

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.triage import triage
from splitbrain.reports.html.index_page import render_index


def test_the_name_of_a_directory_becomes_no_script_and_no_element() -> None:
    record = Record(
        run="javascript:alert(1)/1",
        at="2026-12-18T02:00:00+00:00",
        configuration=RunConfiguration("store<b>", "register", "sim"),
        outcome="violation",
        findings=(RecordedAnomaly("lost-write", "Lost write"),),
        page="report.html",
    )
    page = render_index(triage([record]), store="store").decode()
    assert "javascript:" not in page
    assert 'href="javascript%3Aalert%281%29/1/report.html"' in page
    assert "store<b>" not in page
