"""The workflows and scripts for continuous integration, as far as they can be checked without running them.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.support import ROOT

SCRIPTS = sorted(path for path in (ROOT / ".ci").iterdir() if path.is_file())


def name(path: Path) -> str:
    return path.name


@pytest.mark.parametrize("path", SCRIPTS, ids=name)
def test_a_script_can_be_run_and_parsed(path: Path) -> None:
    assert os.access(path, os.X_OK), f"{path.name} is not executable"
    first, *rest = path.read_text(encoding="utf-8").splitlines()
    assert first in ("#!/usr/bin/env bash", "#!/bin/bash", "#!/bin/sh", "#!/usr/bin/env python3")
    if "python" not in first:
        assert any(line.startswith("set -e") for line in rest), f"{path.name} goes on after a failure"
        subprocess.run([first.split("/")[-1].split()[-1], "-n", path], check=True, timeout=300)
