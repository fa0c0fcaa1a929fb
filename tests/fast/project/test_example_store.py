"""The tutorial's store recovers from a power loss."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

from tests.support import ROOT


@pytest.mark.parametrize("tail", ["", '["x", "b', '["x", "b", 2]', '\0\0\0"b", 2]\n'])
def test_recovery_truncates_a_torn_write(tail: str, tmp_path: Path) -> None:
    store = runpy.run_path(str(ROOT / "examples" / "any-language" / "store.py"))
    log = tmp_path / "log"
    log.write_text('["x", "a", 1]\n' + tail)
    node = store["Node"]("n1", {"n1": "unused"}, tmp_path)
    with node.log:
        node.recover()
        node.write("y", "c")
    assert log.read_text() == '["x", "a", 1]\n["y", "c", 2]\n'
