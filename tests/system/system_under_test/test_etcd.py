"""etcd as `splitbrain run` tests it: what it guarantees holds under faults."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness import cli
from splitbrain.system_under_test import etcd_watch

pytestmark = pytest.mark.docker


def run(directory: Path, capsys: pytest.CaptureFixture[str], *words: str) -> dict[str, Any]:
    """The result of one run."""
    cli.main(["run", *words, "--store", str(directory), "--seed", "1", "--json"])
    return dict(json.loads(capsys.readouterr().out))


def test_linearizable_reads_stay_so_under_faults_of_every_type(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    faults = ("--nemesis", "partition,kill,pause", "--interval", "0.5", "--fault-duration", "2", "--time-limit", "15")
    result = run(tmp_path, capsys, "etcd", *faults)
    assert result["outcome"] == "valid", result
    tested = json.loads((Path(result["run"]) / "product.json").read_text())
    assert tested["version"].startswith("3.5.")
    assert tested["digest"].rpartition(":")[0].endswith("sha256")


@pytest.mark.extended
def test_range_reads_show_no_phantoms(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    result = run(tmp_path, capsys, "etcd", "--workload", "ranges", "--nemesis", "none", "--time-limit", "3")
    assert result["outcome"] == "valid", result


WATCH = ("etcd-watch", "--workload", "watch", "--nodes", "3", "--concurrency", "6", "--rate", "100")


@pytest.mark.extended
def test_watch_streams_resume_without_a_gap(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    faults = ("--nemesis", "kill", "--target", "follower-1", "--interval", "2", "--fault-duration", "1")
    result = run(tmp_path, capsys, *WATCH, *faults, "--time-limit", "8")
    assert result["outcome"] == "valid", result


@pytest.mark.extended
def test_a_watch_that_drops_deletions_is_caught(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    parse = etcd_watch.EtcdWatchingClient.parse_response

    def drop_deletions(client: etcd_watch.EtcdWatchingClient, line: Any) -> Any:
        response = parse(client, line)
        if isinstance(response, int):
            return response
        return [event for event in response if event[0] != "delete"] or response

    monkeypatch.setattr(etcd_watch.EtcdWatchingClient, "parse_response", drop_deletions)
    result = run(tmp_path, capsys, *WATCH, "--nemesis", "none", "--time-limit", "3")
    assert result["outcome"] == "violation", result
    assert "lost-event" in {anomaly["name"] for anomaly in result["verdicts"][0]["anomalies"]}
