"""Derives the JSON Schemas of verdict.json and counterexample.json from the types that write them.

    python docs/reference/schemas.py > docs/reference/verdict.schema.json
    python docs/reference/schemas.py counterexample > docs/reference/counterexample.schema.json

A unit test compares the files with what this makes, and real results with the files.
"""

from __future__ import annotations

import inspect
import re
import sys
from typing import Any

import msgspec

from splitbrain.reports.counterexample import Counterexample
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import EXIT_CODES, INTERRUPTED_CODE

ADDRESS = "https://json-schema.org/draft/2020-12/schema"


def verdict_schema() -> dict[str, Any]:
    """Return the JSON Schema (draft 2020-12) of `Result.to_json`: the fields of `Result`, and the exit code."""
    codes = sorted({*EXIT_CODES.values(), INTERRUPTED_CODE})
    schema = _build_schema(Result, "verdict.json")
    schema["properties"]["exit_code"] = {"enum": codes, "description": "What the command exits with."}
    schema["required"] = sorted(schema["properties"])  # all of them are always written
    return schema


def counterexample_schema() -> dict[str, Any]:
    """Return the JSON Schema of `Counterexample.to_json`, which omits fields that have their default value."""
    return _build_schema(Counterexample, "counterexample.json")


def _build_schema(root_type: type, title: str) -> dict[str, Any]:
    """Put the root type at the top of the schema, and all types that it uses into `$defs`."""
    _, definitions = msgspec.json.schema_components([root_type], ref_template="#/$defs/{name}")
    for definition in definitions.values():
        _describe_properties(definition)
    root = definitions.pop(root_type.__name__)
    return {
        "$schema": ADDRESS,
        "title": title,
        "description": root["description"],
        "type": "object",
        "properties": root["properties"],
        "required": root["required"],
        "$defs": definitions,
    }


def _describe_properties(definition: dict[str, Any]) -> None:
    """Move each attribute's description from the class docstring to its property."""
    summary, _, attributes = inspect.cleandoc(definition.get("description", "")).partition("Attributes:")
    definition["description"] = " ".join(summary.split())
    properties = definition["properties"]
    # An entry begins with one or more names and a colon: "key: the object." or "fault: its id; start_ns, stop_ns: …".
    any_name = "|".join(map(re.escape, properties))
    entry_start = rf"(?:^|[\s;])((?:{any_name})(?:, (?:{any_name}))*): "
    _, *names_and_texts = re.split(entry_start, attributes)
    for names, text in zip(names_and_texts[::2], names_and_texts[1::2], strict=True):
        for name in names.split(", "):
            if "$ref" not in properties[name]:
                properties[name]["description"] = " ".join(text.split()).rstrip(";")


def schema_text(schema: dict[str, Any]) -> str:
    """Format a schema as the content of its file."""
    return msgspec.json.format(msgspec.json.encode(schema), indent=2).decode() + "\n"


if __name__ == "__main__":
    build_schema = counterexample_schema if sys.argv[1:] == ["counterexample"] else verdict_schema
    sys.stdout.write(schema_text(build_schema()))
