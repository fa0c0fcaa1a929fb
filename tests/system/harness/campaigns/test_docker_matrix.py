"""leader-follower keeps its guarantees on containers: in a row of its table, and under faults in a nightly run."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.harness.campaigns.nightly.matrix import list_rows
from splitbrain.harness.cli import main

pytestmark = [pytest.mark.docker, pytest.mark.extended]

NIGHTLY = """
plan = { on = "docker", seed = 1, nodes = 3, interval_s = 0.7, duration_s = 0.9, time_limit_s = 5, quiet_s = 2 }

[[configurations]]
nemesis = ["partition"]
target = "leader"
expect = "holds"

[[configurations]]
nodes = 5
nemesis = ["kill"]
target = "minority"
expect = "holds"

[[configurations]]
workload = "session"
nemesis = ["partition"]
options = { read = "session" }
expect = "holds"

[[configurations]]
workload = "session"
nemesis = ["partition"]
options = { read = "follower" }

[[configurations]]
nemesis = ["partition"]
target = "leader"
options = { replication = "async" }
"""


def test_a_row_of_the_matrix_holds_on_containers(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    calm = [cell for cell in list_rows("leader-follower", "docker") if cell.workload == "register" and not cell.faults]
    row = next(cell.describe() for cell in calm if all(guarantee.holds for guarantee in cell.guarantees.values()))
    words = ["run", "leader-follower", "--matrix", "--on", "docker", "--only", row, "--time-limit", "3"]
    code = main([*words, "--store", str(tmp_path / "store"), "--json"])
    nightly = json.loads(capsys.readouterr().out)
    assert (code, nightly["outcomes"]) == (0, {"valid": 1}), nightly["results"]


@pytest.mark.torture
def test_the_store_satisfies_its_guarantees_under_faults(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "nightly.toml").write_text(NIGHTLY)
    code = main(["nightly", str(tmp_path / "nightly.toml"), "--store", str(tmp_path / "store")])
    assert code == 0, capsys.readouterr().out
