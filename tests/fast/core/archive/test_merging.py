"""The stores of several jobs become one nightly run, and a repeated batch becomes the next."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.archive import index
from splitbrain.archive.merging import merge_nightly
from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.triage import triage
from splitbrain.base import clock
from splitbrain.base.errors import UsageError
from splitbrain.harness.cli import main


def make_job(store: Path, at: str, fault: str, *anomalies: str) -> Path:
    """Add one run to the store of a job. `at` is a day of December and an hour, such as "01T23"."""
    outcome = "violation" if anomalies else "valid"
    record = Record(
        run=f"s/{at}-{fault}",
        at=f"2026-12-{at}:00:00+00:00",
        configuration=RunConfiguration("store"),
        faults=(fault,),
        page="",  # as after --keep: only the record is left
        outcome=outcome,
        findings=tuple(RecordedAnomaly(name, name) for name in anomalies),
    )
    index.add(store, [record])
    return store


def list_states(store: Path) -> list[tuple[str, str]]:
    return [(finding.anomaly, finding.state) for finding in triage(index.read(store)).findings]


def test_jobs_on_both_sides_of_midnight_are_one_nightly_even_when_the_summary_is_retried(tmp_path: Path) -> None:
    jobs = [make_job(tmp_path / "a", "01T23", "kill", "lost"), make_job(tmp_path / "b", "02T00", "pause")]
    for _ in range(2):
        merge_nightly(tmp_path / "store", jobs)
        assert [record.date for record in index.read(tmp_path / "store")] == ["2026-12-01"] * 2
        assert list_states(tmp_path / "store") == [("lost", "new")]


def test_a_batch_that_is_repeated_on_one_date_is_another_nightly(tmp_path: Path) -> None:
    store = tmp_path / "store"
    merge_nightly(store, [make_job(tmp_path / "a", "01T01", "kill", "lost")])
    merge_nightly(store, [make_job(tmp_path / "b", "01T02", "pause")])
    assert list_states(store) == [("lost", "new")], "a batch that tests something else shares the nightly run"
    merge_nightly(store, [make_job(tmp_path / "c", "01T03", "kill", "lost")])
    make_job(store, "01T04", "clock", "stale")
    assert list_states(store) == [("stale", "new"), ("lost", "new")], "a repeated nightly run stays red"
    assert triage(index.read(store)).nightlies == ("2026-12-01", "2026-12-01T030000")


def test_an_artefact_cannot_escape_the_store(tmp_path: Path) -> None:
    source = make_job(tmp_path / "jobs" / "a", "01T01", "kill")
    [record] = index.read(source)
    (tmp_path / "secret").write_text("secret")
    (source / record.run / "report.html").symlink_to(tmp_path / "secret")
    (source / record.run / index.RECORD).write_bytes(record.to_line() + replace(record, run="../a").to_line())
    assert len(merge_nightly(tmp_path / "store", [source]).records) == 1
    assert not (tmp_path / "a").exists()
    assert not (tmp_path / "store" / record.run / "report.html").exists()


def test_a_nightly_without_runs_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no checked run"):
        merge_nightly(tmp_path / "store", [tmp_path / "jobs" / "*"])


def test_a_job_may_use_one_store_every_night(tmp_path: Path) -> None:
    store = tmp_path / "store"
    for at in ("01T01", "02T01", "02T01"):
        merge_nightly(store, [make_job(tmp_path / "a", at, "kill", "lost")])
    assert [record.date for record in index.read(store)] == ["2026-12-01", "2026-12-02"]
    assert list_states(store) == [("lost", "open")]


def test_a_job_that_left_no_run_does_not_pass(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["runs", "summary", "--store", str(tmp_path / "store"), str(make_job(tmp_path / "a", "01T01", "kill"))]
    assert main(words) == 0
    assert main([*words, str(tmp_path / "dead")]) == 2
    assert "dead is missing" in capsys.readouterr().out


def test_an_artefact_cannot_control_the_terminal(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    files = ["--store", str(tmp_path / "store"), "--known", str(tmp_path / "known.toml")]
    main(
        ["runs", "summary", str(make_job(tmp_path / "a", "01T01", "kill\x1b", "lost\x1b[2J\n::error::forged")), *files]
    )
    main(["runs", "known", *files])
    main(["runs", "known", triage(index.read(tmp_path / "store")).findings[0].id, "why", *files])
    printed = capsys.readouterr().out
    assert printed.count("forged") == 3
    assert "\x1b" not in printed
    assert "\n::" not in printed


def test_the_html_report_marks_findings_in_the_file_that_the_nightly_read(tmp_path: Path) -> None:
    source = make_job(tmp_path / "a", "01T01", "kill", "lost")
    main(["runs", "summary", str(source), "--store", str(tmp_path / "store"), "--known", "plans/known.toml"])
    assert "--known plans/known.toml" in (tmp_path / "store/nights/latest.html").read_text()


def list_gaps(store: Path, *jobs: Path, **options) -> list[str]:
    return [
        problem.clause.replace(f"{store.parent}/", "") for problem in merge_nightly(store, jobs, **options).problems
    ]


def test_a_job_that_did_not_run_again_is_stale_unless_its_pipeline_is_the_same(tmp_path: Path) -> None:
    for pipelines, expected in ((("", ""), ["job a is stale"]), (("1", "2"), ["job a is stale"]), (("1", "1"), [])):
        directory = tmp_path / "-".join(pipelines)
        a = make_job(directory / "a", "01T01", "kill", "lost")
        b = make_job(directory / "b", "01T01", "pause")
        assert list_gaps(directory / "store", a, b, pipeline=pipelines[0]) == []
        make_job(b, "01T02", "pause")
        for _ in range(2):
            assert list_gaps(directory / "store", a, b, pipeline=pipelines[1]) == expected
    assert list_states(directory / "store") == [("lost", "new")], (
        "running another job again does not make the nightly run green"
    )


def test_a_pipeline_that_is_run_again_days_later_still_fails(tmp_path: Path) -> None:
    for at, pipeline, state in (("01T01", "1", "new"), ("04T01", "1", "new"), ("05T01", "2", "open")):
        merge_nightly(tmp_path / "store", [make_job(tmp_path / at, at, "kill", "lost")], pipeline=pipeline)
        assert list_states(tmp_path / "store") == [("lost", state)]


def test_a_job_from_days_ago_is_stale_though_no_summary_has_seen_it(tmp_path: Path) -> None:
    jobs = [make_job(tmp_path / "a", "01T01", "kill"), make_job(tmp_path / "b", "03T01", "pause")]
    assert list_gaps(tmp_path / "store", *jobs) == ["job a is stale"]


def test_a_summary_cannot_be_repeated_the_next_day(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    a = make_job(tmp_path / "a", "01T01", "kill")
    assert list_gaps(tmp_path / "store", a) == list_gaps(tmp_path / "store", a) == []
    tomorrow = clock.utc_now() + timedelta(days=1)
    monkeypatch.setattr(clock, "utc_now", lambda: tomorrow)
    assert list_gaps(tmp_path / "store", a) == ["job a is stale"]


def test_a_job_of_the_previous_nightly_run_is_missed_until_the_user_says_that_it_is_gone(tmp_path: Path) -> None:
    store = tmp_path / "store"
    assert list_gaps(store, make_job(tmp_path / "1", "01T01", "kill"), make_job(tmp_path / "2", "01T01", "pause")) == []
    assert list_gaps(store, make_job(tmp_path / "3", "02T01", "kill"), make_job(tmp_path / "4", "02T01", "clock")) == []
    assert list_gaps(store, make_job(tmp_path / "5", "03T01", "kill")) == ["job 4 is missing"]
    assert list_gaps(store, make_job(tmp_path / "6", "04T01", "kill")) == ["job 4 is missing"]
    assert list_gaps(store, make_job(tmp_path / "7", "05T01", "kill"), expected_jobs=1) == []
    assert list_gaps(store, make_job(tmp_path / "8", "06T01", "kill")) == []
    assert list_gaps(store, make_job(tmp_path / "9", "07T01", "kill"), expected_jobs=2) == ["a job is missing"]


def test_a_killed_run_counts_against_its_own_nightly_only(tmp_path: Path) -> None:
    a = make_job(tmp_path / "a", "01T01", "kill")
    (a / "s/20261201T010500-000000").mkdir()
    for _ in range(2):
        assert list_gaps(tmp_path / "store", a) == ["run a/s/20261201T010500-000000 is unfinished"]
    assert list_gaps(tmp_path / "store", make_job(a, "02T01", "kill")) == []
