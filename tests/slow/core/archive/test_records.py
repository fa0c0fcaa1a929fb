"""Every run leaves a record that says what was tested, and with which versions.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import platform
from pathlib import Path

import msgspec
import pytest

from splitbrain.archive import index
from splitbrain.harness.cli import main


def test_a_run_is_in_the_index_of_its_store_and_stays_there_once_when_it_is_checked_again(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options = ["--time-limit", "1", "--quiet-period", "0.2", "--nemesis", "none", "--seed", "3", "--bug", "no-fencing"]
    main(["run", *options, "--replication", "async", "--store", str(tmp_path)])
    [record] = index.read(tmp_path)
    assert record.configuration.key == "leader-follower / register on sim, replication async"
    assert record.versions["Python"] == platform.python_version()
    assert "splitbrain" in record.versions
    assert record.seed == 3
    assert record.fault == "none"
    assert record.page == "report.html"
    assert record.operations > 50
    assert record.p50_ms
    assert record.at.startswith("20")
    record = msgspec.structs.replace(record, nightly="2026-12-01")
    index.add(tmp_path, [record])
    main(["check", str(tmp_path / record.run)])
    assert index.read(tmp_path) == [record]
    capsys.readouterr()


def test_a_run_whose_record_is_truncated_stays_in_an_index_that_is_rebuilt(tmp_path: Path) -> None:
    main(["run", "--time-limit", "1", "--rate", "20", "--nemesis", "none", "--seed", "3", "--store", str(tmp_path)])
    [record] = index.read(tmp_path)
    (tmp_path / record.run / index.RECORD).write_bytes(record.to_line()[:50])
    assert main(["runs", "index", "--rebuild", "--store", str(tmp_path)]) == 0
    assert index.read(tmp_path) == [record]
