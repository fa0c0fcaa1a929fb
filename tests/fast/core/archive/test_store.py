"""The store: atomic writes, links to the newest run, and clear errors."""

import os

import pytest

from splitbrain.archive.store import Run, create_run, open_run
from splitbrain.base.errors import StoreError, UsageError
from splitbrain.plan import Plan
from splitbrain.verdicts.result import Counts, Result
from splitbrain.verdicts.verdict import Verdict

RESULT = Result("valid", "Held.", "t", Counts(1, 1, 0, 0), (Verdict("x", "valid"),))


def test_a_run_keeps_its_plan_and_result(tmp_path):
    run = create_run(tmp_path, Plan(seed=4))
    run.write("verdict.json", RESULT.to_json())
    reopened = open_run(tmp_path / "latest")
    assert reopened.path == run.path
    assert reopened.plan() == Plan(seed=4)
    assert reopened.result() == RESULT


def test_latest_points_at_the_newest_run(tmp_path):
    create_run(tmp_path, Plan())
    second = create_run(tmp_path, Plan())
    assert (tmp_path / "latest").resolve() == second.path
    assert (tmp_path / "leader-follower-register" / "latest").resolve() == second.path


def test_replacing_a_file_leaves_no_temporary_file(tmp_path):
    run = create_run(tmp_path, Plan())
    run.write("a/b.txt", b"one")
    run.write("a/b.txt", b"two")
    assert [path.name for path in (run.path / "a").iterdir()] == ["b.txt"]
    assert (run.path / "a/b.txt").read_bytes() == b"two"


def test_a_write_error_names_the_file(tmp_path):
    run = create_run(tmp_path, Plan())
    (run.path / "report.html").mkdir()
    with pytest.raises(StoreError, match=r"report\.html: cannot be written"):
        run.write("report.html", b"x")


def test_a_directory_that_is_not_a_run_is_rejected(tmp_path):
    with pytest.raises(UsageError, match="not a run directory"):
        open_run(tmp_path)


def test_a_broken_plan_names_file_and_field(tmp_path):
    run = create_run(tmp_path, Plan())
    (run.path / "plan.json").write_bytes(b'{"system": "\xa8"}')
    with pytest.raises(UsageError, match=r"plan\.json: is broken"):
        run.plan()
    (run.path / "plan.json").write_text('{"nodes": "five"}')
    with pytest.raises(UsageError, match=r"plan\.json: is broken.*nodes"):
        run.plan()


def test_no_link_in_a_run_directory_is_followed(tmp_path):
    run = create_run(tmp_path / "store", Plan())
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "victim").write_text("precious")
    for name in ("verdict.json", ".junit.xml.part", "log.jsonl", "history.jsonl"):
        (run.path / name).unlink(missing_ok=True)
        (run.path / name).symlink_to(outside / "victim")
    (run.path / "certificates").symlink_to(outside)
    run.write("verdict.json", b"{}")
    run.write("junit.xml", b"<x/>")
    run.log("event")
    with pytest.raises(StoreError, match=r"certificates/x\.json: cannot be written"):
        run.write("certificates/x.json", b"{}")
    for name in ("history.jsonl", "certificates/victim", "log.jsonl"):
        with pytest.raises(UsageError, match="is a symbolic link, and no link in a run directory is followed"):
            run.file(name)
    assert {path.name: path.read_text() for path in outside.iterdir()} == {"victim": "precious"}
    assert (run.path / "verdict.json").read_bytes() == b"{}"
    assert not (run.path / "verdict.json").is_symlink()


def test_only_regular_files_are_opened(tmp_path):
    """Reading a pipe would wait forever."""
    run = create_run(tmp_path, Plan())
    os.mkfifo(run.path / "verdict.json")
    with pytest.raises(UsageError, match=r"verdict\.json is no file"):
        run.result()


def test_durations_of_phases_and_checkers_come_from_the_log(tmp_path) -> None:
    run = Run(tmp_path)
    assert run.durations() == []
    marks = (("00", "phase", "main"), ("09", "checker", "sets"), ("11", "history", ""), ("12", "end", ""))
    lines = [f'{{"at":"2026-01-01T00:00:{at}+00:00","event":"{event}","name":"{name}"}}' for at, event, name in marks]
    (tmp_path / "log.jsonl").write_text("\n".join(lines), encoding="utf-8")
    assert run.durations() == [("main", 9.0), ("sets", 3.0)]
