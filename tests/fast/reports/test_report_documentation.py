"""The documents and the page's help describe the picture, the keys and the filters correctly and completely."""

from __future__ import annotations

import re

import pytest

from splitbrain.reports.html.page import FILTERS
from tests.support import ROOT

PAGE = (ROOT / "docs" / "how-to" / "debug-a-failure.md").read_text(encoding="utf-8")
REFERENCE = (ROOT / "docs" / "reference" / "reports.md").read_text(encoding="utf-8")
ASSETS = ROOT / "reports" / "html" / "assets"


def test_the_picture_is_what_the_command_prints(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    from splitbrain.harness.cli import main

    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("COLUMNS", "80")
    main(["check", "examples/histories/stale-read.jsonl"])
    printed = capsys.readouterr().out.splitlines()
    from_headline = PAGE.partition("    VIOLATION ✗  Stale read")[2]
    shown = from_headline.partition("\n\nThe report shows")[0]
    lines = [line.removeprefix("    ") for line in shown.splitlines()[1:]]
    assert len(lines) > 8
    assert lines == printed[1:]


def test_every_filter_is_explained() -> None:
    tokens = re.search(r"const TOKENS = \[(.*?)\];", (ASSETS / "filter.js").read_text(encoding="utf-8"), re.DOTALL)
    assert tokens
    names = re.findall(r'"(\w+)"', tokens[1])
    assert len(names) == 14
    shown = " ".join(filter for filter, _ in FILTERS)
    for name in names:
        assert f"`{name}:" in REFERENCE, f"docs lack {name}:"
        assert f"{name}:" in shown, f"the help lacks {name}:"


def test_every_key_is_explained() -> None:
    """The page's own help is made from the list of actions."""
    controls = (ASSETS / "controls.js").read_text(encoding="utf-8")
    keys = set(re.findall(r'\{ key: "([^"]+)", text:', controls))
    assert {"w", "n", "N", "0", "?", "/", "m", "]"} <= keys
    assert {key for key in keys if f"`{key}`" not in REFERENCE and not key.isupper()} == set()
