"""Each product shows one known anomaly, and stays valid in the safe configuration.

All products together take too long for `make test-all`, so it tests a fixed few, and the nightly workflow all.
SPLITBRAIN_PRODUCTS chooses others: `all`, or names such as `kafka,redis`.
"""

from __future__ import annotations

import os
import subprocess
import sys
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any

import pytest

from splitbrain.archive import index
from splitbrain.harness import cli
from splitbrain.harness.campaigns.nightly.known_anomalies import read_entries
from tests.support import ROOT

pytestmark = pytest.mark.extended

IN_THE_GATE = ["etcd", "postgres", "redis"]
"""One product that replicates by consensus, one with SQL, and one that runs two programs on each node."""
NO_PRODUCTS = {"leader-follower", "custom"}
PRODUCTS = sorted(entry_points(group="splitbrain.systems").names - NO_PRODUCTS)
ENTRIES = {entry.product: entry for entry in read_entries() if entry.ci}


def choose_products(request: str) -> list[str]:
    if not request:
        return IN_THE_GATE
    if request == "all":
        return PRODUCTS
    return request.split(",")


def chosen_cases() -> list[Any]:
    cases = []
    for product in choose_products(os.environ.get("SPLITBRAIN_PRODUCTS", "")):
        needs_loop = product in ENTRIES and "--disk loop" in ENTRIES[product].run
        cases.append(pytest.param(product, marks=[pytest.mark.loop] if needs_loop else []))
    return cases


def test_the_gate_shows_anomalies_and_the_nightly_leaves_none_out() -> None:
    assert set(choose_products("")) <= set(ENTRIES)
    assert set(ENTRIES) <= set(choose_products("all"))


@pytest.mark.docker
@pytest.mark.parametrize("product", chosen_cases())
@pytest.mark.real_time
def test_the_anomaly_is_found_and_its_control_is_valid(
    product: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A product without an entry for CI has only a control: a run without faults."""
    if product in ENTRIES:
        command = ["demo", "anomalies", ENTRIES[product].name, "--controls", "1"]
    else:
        command = ["run", product, "--nemesis", "none", "--time-limit", "15"]
    assert cli.main([*command, "--store", str(tmp_path)]) == 0, "".join(capsys.readouterr())
    if product == "mongodb":
        compare_with_rollback_files(tmp_path)


def compare_with_rollback_files(store: Path) -> None:
    """The run that showed MongoDB's rollback must report exactly the writes that MongoDB says it has lost."""
    violations = [record for record in index.read(store) if record.outcome == "violation"]
    command = [sys.executable, ROOT / "benchmarks/runs/mongodb_rollback.py", store / violations[-1].run]
    comparison = subprocess.run(command, capture_output=True, text=True, check=False)
    assert comparison.returncode == 0, comparison.stdout + comparison.stderr
