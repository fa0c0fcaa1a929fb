"""The JSON Schemas of verdict.json and story.json, derived from the types that write them, so that neither can drift.

    python -m splitbrain.reports.ci.schema > docs/reference/verdict.schema.json
    python -m splitbrain.reports.ci.schema story > docs/reference/story.schema.json

A unit test compares the files with what this makes, and real results with the files.
"""

from __future__ import annotations

import inspect
import re
import sys
from typing import Any

import msgspec

from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import EXIT_CODES, INTERRUPTED_CODE
from splitbrain.reports.story import Story

ADDRESS = "https://json-schema.org/draft/2020-12/schema"


def verdict_schema() -> dict[str, Any]:
    """JSON Schema (draft 2020-12) of `Result.to_json`: the fields of `Result`, and the exit code."""
    codes = sorted({*EXIT_CODES.values(), INTERRUPTED_CODE})
    schema = _build_schema(Result, "verdict.json")
    schema["properties"]["exit_code"] = {"enum": codes, "description": "What the command exits with."}
    schema["required"] = sorted(schema["properties"])  # all of them are always written
    return schema


def story_schema() -> dict[str, Any]:
    """JSON Schema of `Story.to_json`. Fields that have their default value are left out of the file."""
    return _build_schema(Story, "story.json")


def _build_schema(kind: type, title: str) -> dict[str, Any]:
    (_,), parts = msgspec.json.schema_components([kind], ref_template="#/$defs/{name}")
    for part in parts.values():
        _describe_properties(part)
    whole = parts.pop(kind.__name__)
    head = {"$schema": ADDRESS, "title": title, "description": whole.pop("description"), "type": "object"}
    return {**head, "properties": whole["properties"], "required": whole["required"], "$defs": parts}


def _describe_properties(part: dict[str, Any]) -> None:
    """Move each attribute's description from the class docstring to its property."""
    summary, _, attributes = inspect.cleandoc(part.get("description", "")).partition("Attributes:")
    part["description"] = " ".join(summary.split())
    names = "|".join(map(re.escape, part["properties"]))
    # "key: the object." or "fault: its id; kind: what; start_ns, stop_ns: when."
    heads = list(re.finditer(rf"(?:^|[\s;])((?:{names})(?:, (?:{names}))*): ", attributes))
    ends = [*(head.start() for head in heads[1:]), len(attributes)][: len(heads)]
    for head, end in zip(heads, ends, strict=True):
        text = " ".join(attributes[head.end() : end].split()).rstrip(";")
        for name in head[1].split(", "):
            if "$ref" not in part["properties"][name]:
                part["properties"][name]["description"] = text


def schema_text(schema: dict[str, Any]) -> str:
    """The content of a schema file."""
    return msgspec.json.format(msgspec.json.encode(schema), indent=2).decode() + "\n"


if __name__ == "__main__":
    sys.stdout.write(schema_text(story_schema() if sys.argv[1:] == ["story"] else verdict_schema()))
