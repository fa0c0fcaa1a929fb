"""MySQL as `splitbrain run` tests it. Its anomalies depend on timing, and are left to the nightly workflow."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.archive.store import Run
from splitbrain.formats.reader import read_history
from splitbrain.harness import cli
from splitbrain.history.functions import is_read_only

pytestmark = [pytest.mark.docker, pytest.mark.extended]


def test_serializable_transactions_commit_on_a_primary_that_waits_for_its_replica(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """With `--fall-back never`, no commit returns unless replication works. A slow machine only commits fewer."""
    options = "--nodes 2 --fall-back never --isolation serializable --workload txn --nemesis none"
    load = "--time-limit 5 --concurrency 3 --rate 50 --op-timeout 60"
    cli.main(["run", "mysql", *options.split(), *load.split(), "--seed", "1", "--store", str(tmp_path), "--json"])
    result = json.loads(capsys.readouterr().out)
    assert result["outcome"] in ("valid", "untested"), result

    events = read_history(Run((tmp_path / "latest").resolve()).history_path).events
    assert any(op.f == "txn" and op.type == "ok" and not is_read_only(op) for op in events), result
