"""The verdict and the counterexample of a real run fit their schemas, as printed by `--json` and as stored."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.cli import main
from tests.support import ROOT, json_schema

pytestmark = pytest.mark.extended

SCHEMA = ROOT / "docs" / "reference" / "verdict.schema.json"
COUNTEREXAMPLE = ROOT / "docs" / "reference" / "counterexample.schema.json"


@pytest.fixture(scope="module")
def schema() -> dict[str, Any]:
    return json.loads(SCHEMA.read_text(encoding="utf-8"))


def run_json(words: list[str], capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:

    main([*words, "--json"])
    return json.loads(capsys.readouterr().out)


@pytest.mark.parametrize("replication", ["quorum", "async"])
def test_the_verdict_of_a_run_fits_the_schema(
    replication: str, schema: dict[str, Any], capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    words = ["run", "--nemesis", "partition", "--target", "leader", "--time-limit", "10", "--seed", "11"]
    printed = run_json([*words, "--store", str(tmp_path), "--replication", replication], capsys)
    assert list(json_schema.problems(printed, schema, schema)) == []
    stored = json.loads((tmp_path / "latest" / "verdict.json").read_bytes())
    assert list(json_schema.problems(stored, schema, schema)) == []
    assert {name: value for name, value in printed.items() if name not in ("run", "counterexample")} == stored
    counterexample = json.loads((tmp_path / "latest" / "counterexample.json").read_bytes())
    counterexample_schema = json.loads(COUNTEREXAMPLE.read_bytes())
    assert printed["counterexample"] == counterexample
    assert list(json_schema.problems(counterexample, counterexample_schema, counterexample_schema)) == []
