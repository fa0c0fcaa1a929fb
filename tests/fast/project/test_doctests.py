"""The examples in docstrings are true."""

from __future__ import annotations

import doctest
import importlib

import pytest

from tests.support import ROOT

DIRECTORIES = ("harness", "system_under_test", "checkers", "workloads", "reports")


def modules_with_examples() -> list[str]:
    """Search the text, because importing every module would take seconds."""
    paths = [*(ROOT / "splitbrain").rglob("*.py"), *(ROOT / "tests" / "support").rglob("*.py")]
    for directory in DIRECTORIES:
        paths += (ROOT / directory).rglob("*.py")

    names = []
    for path in sorted(paths):
        if ">>> " not in path.read_text(encoding="utf-8"):
            continue
        parts = path.relative_to(ROOT).with_suffix("").parts
        if parts[0] in DIRECTORIES:
            parts = ("splitbrain", *parts)
        names.append(".".join(parts).removesuffix(".__init__"))
    return names


@pytest.mark.parametrize("name", modules_with_examples())
def test_the_examples_of_a_module_are_true(name: str) -> None:
    results = doctest.testmod(importlib.import_module(name), verbose=False, report=False)
    assert results.attempted > 0, "doctest does not find the examples"
    assert results.failed == 0, "the captured output shows which"
