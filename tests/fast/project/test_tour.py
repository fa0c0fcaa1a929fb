"""The tour of the code and the map in ARCHITECTURE.md lead to files and names that exist."""

from __future__ import annotations

import ast
import re

import pytest

from tests.support import ROOT

TOUR = (ROOT / "docs/contributing/tour.md").read_text(encoding="utf-8")
# A stop is a numbered item that starts with a path, as in "1. **`splitbrain/plan.py`** …". It ends at the next item or
# heading.
STOP = re.compile(r"^\d+\. \*\*`([^`]+)`\*\*(.*?)(?=^\d+\. |^## |\Z)", re.MULTILINE | re.DOTALL)
LOOK_AT = re.compile(r"\*Look at\*[^`]*`([\w.]+)`")
STOPS = [(path, LOOK_AT.findall(text)) for path, text in STOP.findall(TOUR)]


def names_in(path: str) -> set[str]:
    """Return the name of every function, class and method that a file defines."""
    tree = ast.parse((ROOT / path).read_text(encoding="utf-8"))
    definitions = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
    return {node.name for node in ast.walk(tree) if isinstance(node, definitions)}


def test_each_of_the_three_walks_has_eight_stops() -> None:
    assert len(STOPS) == 24


@pytest.mark.parametrize(("path", "names"), STOPS, ids=[f"{n}-{path}" for n, (path, _) in enumerate(STOPS, 1)])
def test_a_stop_of_the_tour_exists(path: str, names: list[str]) -> None:
    assert names, f"{path}: say what to look at"
    assert {name.rpartition(".")[2] for name in names} <= names_in(path)


def test_the_map_of_the_architecture_names_files_that_exist() -> None:
    text = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    paths = set(
        re.findall(r"`((?:splitbrain|harness|checkers|workloads|reports|system_under_test|tests|docs)/[\w/.]*)`", text)
    )
    assert len(paths) > 20
    assert not {path for path in paths if not (ROOT / path).exists()}
