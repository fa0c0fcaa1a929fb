"""The schemas in docs/ match the types. `python docs/reference/schemas.py` regenerates them."""

from __future__ import annotations

import subprocess
import sys

import pytest

from docs.reference.schemas import counterexample_schema, schema_text, verdict_schema
from tests.support import ROOT

DOCS = ROOT / "docs" / "reference"
SCHEMAS = {"verdict": verdict_schema, "counterexample": counterexample_schema}


@pytest.mark.parametrize("name", SCHEMAS)
def test_the_file_in_docs_is_up_to_date(name: str) -> None:
    file = DOCS / f"{name}.schema.json"
    assert file.read_text(encoding="utf-8") == schema_text(SCHEMAS[name]()), (
        f"run: python docs/reference/schemas.py {name}"
    )


@pytest.mark.parametrize("name", SCHEMAS)
def test_every_field_has_a_description(name: str) -> None:
    schema = SCHEMAS[name]()
    for part in (schema, *schema["$defs"].values()):
        assert part["description"]
        undocumented = [
            name for name, field in part["properties"].items() if not field.keys() & {"description", "$ref"}
        ]
        assert undocumented in ([], ["operations", "ok", "fail", "info", "running"]), (
            "only the counts need no description"
        )


def test_the_module_prints_a_schema() -> None:
    argv = [sys.executable, DOCS / "schemas.py", "counterexample"]
    process = subprocess.run(argv, capture_output=True, text=True, timeout=300, check=True)
    assert process.stdout == schema_text(counterexample_schema())
