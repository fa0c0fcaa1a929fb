"""The counterexample in the documentation is what the command prints."""

from __future__ import annotations

import pytest

from tests.support import ROOT

PAGE = (ROOT / "docs" / "how-to" / "debug-a-failure.md").read_text(encoding="utf-8")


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
