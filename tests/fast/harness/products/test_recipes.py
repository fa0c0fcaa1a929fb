"""What recipes fetch for the images that they build."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from splitbrain.harness.products import go_module, recipes


def test_a_program_may_come_from_another_module_of_any_major_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands: list[Sequence[str]] = []
    monkeypatch.setattr(recipes, "_find_go", lambda _folder: "go")
    monkeypatch.setattr(recipes, "_run", lambda words, _folder: commands.append(words))
    recipe = go_module("example.org/server/v2@v2.1.0", server="cmd.Main()", control="example.org/control/v2/cmd.Main()")
    assert recipe.fetch is not None
    recipe.fetch(tmp_path)
    assert [words[2] for words in commands if words[1] == "get"] == [
        "example.org/server/v2@v2.1.0",
        "example.org/control/v2@v2.1.0",
    ]
