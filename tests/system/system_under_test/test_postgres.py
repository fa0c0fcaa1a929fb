"""PostgreSQL under `splitbrain run`: its guarantees hold, and its documented anomalies are detected."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness import cli

pytestmark = [pytest.mark.docker, pytest.mark.extended]


def run(directory: Path, capsys: pytest.CaptureFixture[str], *words: str) -> dict[str, Any]:
    """The result of one run of PostgreSQL."""
    cli.main(["run", "postgres", "--store", str(directory), "--seed", "1", "--json", *words])
    return dict(json.loads(capsys.readouterr().out))


def test_transactions_are_serializable_under_faults(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    # After a restart of the primary, its standbys take up to 5 s to reconnect. Nothing commits until then.
    faults = ("--nemesis", "partition,kill,pause", "--interval", "8", "--fault-duration", "1.5", "--time-limit", "45")
    result = run(tmp_path, capsys, "--workload", "txn", "--isolation", "serializable", *faults)
    assert result["outcome"] == "valid", result["reason"]


def test_a_failover_loses_unreplicated_writes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    faults = ("--nemesis", "postgres-failover", "--interval", "1.5", "--fault-duration", "4", "--time-limit", "12")
    result = run(tmp_path, capsys, "--workload", "set", *faults)
    assert result["outcome"] == "violation", result
    assert {fault["kind"] for fault in result["faults"]} == {"postgres-failover"}
