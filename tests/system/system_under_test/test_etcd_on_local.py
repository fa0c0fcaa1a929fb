"""etcd's product file, unchanged, on the etcd that this machine has installed."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.cli import main

pytestmark = [pytest.mark.etcd, pytest.mark.namespaces, pytest.mark.extended]
CUT_OFF_A_NODE = ("--nemesis", "partition", "--target", "follower-1", "--interval", "1", "--fault-duration", "2")


def run_etcd(store: Path, capsys: pytest.CaptureFixture[str], *words: str) -> dict[str, Any]:
    short = ["--time-limit", "5", "--quiet-period", "0.3", "--seed", "1", "--json", "--store", str(store)]
    main(["run", *words, "--on", "local", *CUT_OFF_A_NODE, *short])
    return dict(json.loads(capsys.readouterr().out))


def test_it_is_valid_and_the_installed_version_is_recorded(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    result = run_etcd(tmp_path, capsys, "etcd")
    assert result["outcome"] == "valid", result["headline"]
    version = json.loads((Path(result["run"]) / "product.json").read_text())["version"]
    assert f"etcd Version: {version}\n" in subprocess.check_output(["etcd", "--version"], text=True)


def test_serializable_reads_are_stale(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    result = run_etcd(tmp_path, capsys, "etcd", "--read", "serializable")
    [verdict] = [verdict for verdict in result["verdicts"] if verdict["checker"] == "linearizability"]
    assert verdict["answer"] == "invalid", result["headline"]
    assert "stale-read" in {anomaly["name"] for anomaly in verdict["anomalies"]}
