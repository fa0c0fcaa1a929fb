"""docs/reference/verdict.schema.json says what `--json` prints and what verdict.json holds."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest

from splitbrain.harness.cli import main
from splitbrain.verdicts.result import FaultEvidence, Result
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support import ROOT, json_schema

SCHEMA = ROOT / "docs" / "reference" / "verdict.schema.json"
HISTORIES = ROOT / "examples" / "histories"


@pytest.fixture(scope="module")
def schema() -> dict[str, Any]:
    return json.loads(SCHEMA.read_text(encoding="utf-8"))


def run_json(words: list[str], capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:

    main([*words, "--json"])
    return json.loads(capsys.readouterr().out)


@pytest.mark.parametrize(
    "name", ["stale-read.jsonl", "lost-update.jsonl", "forgotten-write.jsonl", "doubtful-write.jsonl"]
)
def test_the_verdict_of_a_history_fits_the_schema(
    name: str, schema: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    verdict = run_json(["check", str(HISTORIES / name)], capsys)
    assert list(json_schema.problems(verdict, schema, schema)) == []


def test_the_schema_names_every_field(schema: dict[str, Any]) -> None:
    """Otherwise users would be the first to notice a field that the schema lacks."""
    named = json.dumps(schema)
    for kind in (Result, FaultEvidence, Verdict, Anomaly):
        missing = [field for field in kind.__struct_fields__ if f'"{field}"' not in named]
        assert not missing, f"{SCHEMA.name} does not name {missing} of {kind.__name__}"


@pytest.mark.parametrize("name", ["outcome", "verdicts", "exit_code", "counts"])
def test_a_verdict_with_a_missing_field_is_caught(
    name: str, schema: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    verdict = run_json(["check", str(HISTORIES / "stale-read.jsonl")], capsys)
    del verdict[name]
    assert any(name in problem for problem in json_schema.problems(verdict, schema, schema))


def test_a_verdict_of_wrong_types_is_caught(schema: dict[str, Any], capsys: pytest.CaptureFixture[str]) -> None:
    verdict = run_json(["check", str(HISTORIES / "stale-read.jsonl")], capsys)
    wrong = {"outcome": "fine", "exit_code": "1", "verdicts": {}, "duration_ns": None}
    for name, value in wrong.items():
        problems = list(json_schema.problems({**verdict, name: value}, schema, schema))
        assert any(problem.startswith(f"$.{name}") for problem in problems), f"{name} = {value!r} passes"


def test_the_validator_rejects_a_keyword_that_it_does_not_know() -> None:
    with pytest.raises(ValueError, match="not understood"):
        list(json_schema.problems(1, {"multipleOf": 2}, {}))


def test_the_validator_agrees_with_msgspec_on_its_own_schemas() -> None:
    """A second opinion: msgspec makes the schema and the data, both of the same types."""
    generated = msgspec.json.schema(Verdict)
    verdict = Verdict("c", "invalid", anomalies=(Anomaly("n", "g", "s", ops=(1, 2)),), measures={"m_s": 0.5})
    data = json.loads(msgspec.json.encode(verdict))
    assert list(json_schema.problems(data, generated, generated)) == []
    assert list(json_schema.problems({**data, "answer": "maybe"}, generated, generated)) != []
