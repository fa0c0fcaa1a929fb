"""`--keep`: the oldest runs are removed, and nothing else.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.archive.known_findings import KNOWN, KnownFinding, add_known_finding
from splitbrain.harness.cli import main
from tests.support.archived_runs import STORE, make_run


@pytest.fixture
def store(tmp_path: Path) -> Path:
    (tmp_path / "precious").mkdir()
    (tmp_path / "precious/file").write_text("mine")
    return tmp_path / "store"


def test_a_run_removes_older_ones_and_says_so(store: Path, capsys: pytest.CaptureFixture[str]) -> None:
    old = make_run(store, 1)
    options = ["--time-limit", "0.5", "--quiet-period", "0.1", "--nemesis", "none", "--seed", "1", "--nodes", "3"]
    main(["run", *options, "--store", str(store), "--keep", "1"])
    assert f"Removed {store / old.run}: 0.0 MB." in capsys.readouterr().err
    assert [path.parent.parent.name for path in store.glob("*/2*/plan.json")] == ["leader-follower-register"]


def test_a_run_spares_what_is_known_beside_its_plan(store: Path) -> None:
    make_run(store, 1)
    make_run(store, 2, "stale-read")
    add_known_finding(
        store.parent / KNOWN, KnownFinding(configuration=STORE.key, fault="none", anomaly="lost-write", reason="old")
    )
    plan = store.parent / "plan.toml"
    plan.write_text("time_limit_s = 0.3\nquiet_s = 0.1\nnemesis = []\nseed = 1\n")
    main(["run", str(plan), "--store", str(store), "--keep", "1"])
    assert [path.parent.name[6:8] for path in store.glob("store-register/*/plan.json")] == ["01"]
