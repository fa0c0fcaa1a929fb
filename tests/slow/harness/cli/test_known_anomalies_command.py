"""`splitbrain demo anomalies`: what counts as found and as valid.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.harness import cli
from splitbrain.harness.campaigns.nightly import known_anomalies as entries
from tests.support.synthetic_entries import write_entry


@pytest.fixture(autouse=True)
def one_entry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(entries, "DIRECTORY", tmp_path)
    write_entry()


def test_real_runs_find_an_anomaly_of_the_leader_follower_store(capsys: pytest.CaptureFixture[str]) -> None:
    common = "--workload session --nemesis none --time-limit 2"
    write_entry(f"{common} --replication async --read follower", f"{common} --read session")
    assert cli.main(["demo", "anomalies", "--controls", "1"]) == 0
    assert "Read-your-writes violated (as expected)" in capsys.readouterr().out


def test_a_missing_engine_fails_the_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent")
    write_entry("etcd")
    assert cli.main(["demo", "anomalies"]) == 255
    assert "Docker" in capsys.readouterr().err
