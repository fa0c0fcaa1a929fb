"""The stores of several jobs become one night, and a repeated batch becomes the next."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.archive import index
from splitbrain.harness.archive.merging import merge_night
from splitbrain.harness.archive.record import Configuration, Found, Record
from splitbrain.harness.archive.triage import triage
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.cli import main


def job(store: Path, at: str, fault: str, *anomalies: str) -> Path:
    record = Record(
        run=f"s/{at}-{fault}",
        at=f"2026-12-{at}:00:00+00:00",
        configuration=Configuration("store"),
        faults=(fault,),
        outcome="violation" if anomalies else "valid",
        findings=tuple(Found(name, name) for name in anomalies),
    )
    index.add(store, [record])
    return store


def states(store: Path) -> list[tuple[str, str]]:
    return [(finding.anomaly, finding.state) for finding in triage(index.read(store)).findings]


def test_jobs_on_both_sides_of_midnight_are_one_night_even_when_the_summary_is_retried(tmp_path: Path) -> None:
    jobs = [job(tmp_path / "a", "01T23", "kill", "lost"), job(tmp_path / "b", "02T00", "pause")]
    for _ in range(2):
        merge_night(tmp_path / "store", jobs)
        assert [record.date for record in index.read(tmp_path / "store")] == ["2026-12-01"] * 2
        assert states(tmp_path / "store") == [("lost", "new")]


def test_a_batch_that_is_repeated_on_one_date_is_another_night(tmp_path: Path) -> None:
    store = tmp_path / "store"
    merge_night(store, [job(tmp_path / "a", "01T01", "kill", "lost")])
    merge_night(store, [job(tmp_path / "b", "01T02", "pause")])
    assert states(store) == [("lost", "new")], "a batch that tests something else shares the night"
    merge_night(store, [job(tmp_path / "c", "01T03", "kill", "lost")])
    job(store, "01T04", "clock", "stale")
    assert states(store) == [("stale", "new"), ("lost", "new")], "a repeated night stays red"
    assert triage(index.read(store)).nights == ("2026-12-01", "2026-12-01T030000")


def test_an_artefact_reaches_nothing_outside_of_the_store(tmp_path: Path) -> None:
    source = job(tmp_path / "jobs" / "a", "01T01", "kill")
    [record] = index.read(source)
    (tmp_path / "secret").write_text("secret")
    (source / record.run / "report.html").symlink_to(tmp_path / "secret")
    (source / record.run / index.RECORD).write_bytes(record.to_line() + replace(record, run="../a").to_line())
    assert len(merge_night(tmp_path / "store", [source])) == 1
    assert not (tmp_path / "a").exists() and not (tmp_path / "store" / record.run / "report.html").exists()


def test_a_night_without_runs_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no judged run"):
        merge_night(tmp_path / "store", [tmp_path / "jobs" / "*"])


def test_a_job_may_use_one_store_night_after_night(tmp_path: Path) -> None:
    store = tmp_path / "store"
    for at in ("01T01", "02T01", "02T01"):
        merge_night(store, [job(tmp_path / "a", at, "kill", "lost")])
    assert [record.date for record in index.read(store)] == ["2026-12-01", "2026-12-02"]
    assert states(store) == [("lost", "open")]


def test_a_job_that_left_no_run_does_not_pass(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["runs", "summary", "--store", str(tmp_path / "store"), str(job(tmp_path / "a", "01T01", "kill"))]
    assert (main(words), main([*words, str(tmp_path / "dead")])) == (0, 2)
    assert "dead, so its job proved nothing" in capsys.readouterr().err


def test_an_artefact_cannot_control_the_terminal(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    files = ["--store", str(tmp_path / "store"), "--known", str(tmp_path / "known.toml")]
    main(["runs", "summary", str(job(tmp_path / "a", "01T01", "kill\x1b", "lost\x1b[2J\n::error::forged")), *files])
    main(["runs", "known", *files])
    main(["runs", "known", triage(index.read(tmp_path / "store")).findings[0].id, "why", *files])
    printed = capsys.readouterr().out
    assert printed.count("forged") == 4 and "\x1b" not in printed and "\n::" not in printed


def test_the_page_marks_findings_in_the_file_that_the_night_read(tmp_path: Path) -> None:
    source = job(tmp_path / "a", "01T01", "kill", "lost")
    main(["runs", "summary", str(source), "--store", str(tmp_path / "store"), "--known", "plans/known.toml"])
    assert "--known plans/known.toml" in (tmp_path / "store/nights/latest.html").read_text()
