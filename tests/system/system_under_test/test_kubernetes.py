"""One short run of Kubernetes. Faults and the known anomalies are left to the nightly workflow."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.harness import cli

# The start of nine programs would starve other tests.
pytestmark = [pytest.mark.docker, pytest.mark.real_time, pytest.mark.extended]


def test_every_new_node_gets_its_own_pod_network(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    # This workload needs all three programs. Its first burst alone has enough operations, however slow the machine is.
    load = ["--workload", "pod-networks", "--concurrency", "24", "--rate", "12", "--op-timeout", "60"]
    calm = ["--nemesis", "none", "--lease", "default", "--time-limit", "10", "--quiet-period", "0"]
    cli.main(["run", "kubernetes", *load, *calm, "--store", str(tmp_path), "--seed", "1", "--json"])
    result = json.loads(capsys.readouterr().out)
    assert result["outcome"] == "valid", result
    assert json.loads((Path(result["run"]) / "product.json").read_text())["version"] == "1.34.3"
