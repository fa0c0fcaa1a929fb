"""The index of a store: adding and reading records, and rebuilding it from the run directories."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.archive import index, known_findings
from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.base.errors import StoreError, UsageError

STORE = RunConfiguration("store", "register", "sim", {"read": "follower", "share": 0.5, "cas": True})


def record(number: int, outcome: str = "valid") -> Record:
    return Record(
        run=f"store-register/run-{number:05}",
        at=f"2026-12-{number % 28 + 1:02}T02:00:00+00:00",
        configuration=STORE,
        outcome=outcome,  # type: ignore[arg-type]  # any string will do
        findings=(RecordedAnomaly("lost-write", "Lost writes", "3 of 9 are gone", True),),
        versions={"splitbrain": "0.1.0, commit 6692d454cef7", "Python": "3.11.7"},
        seed=number,
    )


def test_records_are_read_oldest_first_and_the_latest_record_of_a_run_wins(tmp_path: Path) -> None:
    index.add(tmp_path, [record(2)])
    index.add(tmp_path, [record(1)])
    index.add(tmp_path, [record(2, "violation")])
    assert index.read(tmp_path) == [record(1), record(2, "violation")]


def test_a_missing_index_is_rebuilt_from_the_runs(tmp_path: Path) -> None:
    index.add(tmp_path, [record(1), record(2)])
    (tmp_path / index.INDEX).unlink()
    assert index.read(tmp_path) == [record(1), record(2)]
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "store-register" / "linked").symlink_to(tmp_path / "elsewhere")
    assert index.rebuild(tmp_path) == 2


def test_a_line_that_was_truncated_is_restored_with_one_warning(tmp_path: Path, capsys) -> None:
    index.add(tmp_path, [record(0), record(1), record(2)])
    shutil.rmtree(tmp_path / record(0).run)
    path = tmp_path / index.INDEX
    path.write_bytes(path.read_bytes()[:-40])
    index.add(tmp_path, [record(3)])
    for warnings in (1, 0):
        assert index.read(tmp_path) == [record(0), record(1), record(2), record(3)]
        assert capsys.readouterr().err.count("was rebuilt") == warnings


@pytest.mark.parametrize("kept", [[], [record(1)], [record(1), record(2, "valid")]])
def test_a_nightly_notices_lines_that_are_gone_or_changed(kept: list[Record], tmp_path: Path, capsys) -> None:
    index.add(tmp_path, [record(1), record(2, "violation")])
    (tmp_path / index.INDEX).write_bytes(b"".join(kept_record.to_line() for kept_record in kept))
    for warnings in (1, 0):
        assert index.read(tmp_path, verify=True) == [record(1), record(2, "violation")]
        assert capsys.readouterr().err.count("was rebuilt") == warnings


@pytest.mark.parametrize(
    "wrong", [{"at": "+00:00"}, {"at": "2026-12-01"}, {"nightly": "2026-13-01"}, {"nightly": "2026-12-01/../x"}]
)
def test_a_record_without_a_proper_date_is_left_out(wrong: dict[str, str], tmp_path: Path) -> None:
    index.add(tmp_path, [record(1), replace(record(2), **wrong)])
    assert index.read(tmp_path) == [record(1)]


def test_only_regular_files_are_read_and_written(tmp_path: Path) -> None:
    (tmp_path / "precious").write_text("mine")
    (tmp_path / index.INDEX).symlink_to(tmp_path / "precious")
    for use in (index.rebuild, index.read):
        with pytest.raises(StoreError):
            use(tmp_path)
    assert (tmp_path / "precious").read_text() == "mine"
    os.mkfifo(tmp_path / index.RECORD)
    assert index.read_run(tmp_path) == []


def test_settings_are_named_as_on_the_command_line() -> None:
    assert STORE.key == "store / register on sim, read follower, share 0.5, cas true"


def test_known_findings_are_appended_to_the_users_file_only_once(tmp_path: Path) -> None:
    path = tmp_path / known_findings.KNOWN
    path.write_text("# ours\n", encoding="utf-8")
    mark = known_findings.KnownFinding(
        configuration='a "b" \x7f', fault="kill", anomaly="lost-write", reason="line\nbreak"
    )
    known_findings.add_known_finding(path, mark)
    assert known_findings.read_known_findings(path) == (mark,)
    assert path.read_text(encoding="utf-8").startswith("# ours\n")
    with pytest.raises(UsageError, match="marked as known already"):
        known_findings.add_known_finding(path, mark)
    path.write_text("[[known]]\nreason = 1\n", encoding="utf-8")
    with pytest.raises(UsageError, match="not a list of known findings"):
        known_findings.read_known_findings(path)


def test_a_triage_entry_never_breaks_a_file_that_has_a_list(tmp_path: Path) -> None:
    path = tmp_path / known_findings.KNOWN
    mark = known_findings.KnownFinding(configuration="a", fault="kill", anomaly="lost-write", reason="r")
    path.write_text("known = []  # none yet\n", encoding="utf-8")
    known_findings.add_known_finding(path, mark)
    assert known_findings.read_known_findings(path) == (mark,)
    listed = 'known = [{configuration = "b", fault = "kill", anomaly = "lost-write", reason = "r"}]'
    path.write_text(listed, encoding="utf-8")
    with pytest.raises(UsageError, match="nothing can be added"):
        known_findings.add_known_finding(path, mark)
    assert path.read_text(encoding="utf-8") == listed
