"""The documents are correct: commands exit as documented, options and targets exist, and code samples run.

These tests need a Docker engine; the others are in tests/fast.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from tests.support import ROOT, documents
from tests.support.documented_commands import (
    commands_of,
    run,
)

pytestmark = pytest.mark.extended


@pytest.fixture
def workspace(tmp_path: Path, tickets: Path) -> tuple[Path, dict[str, str]]:
    """An empty directory with the examples in it, and an environment in which the plugin is installed."""
    shutil.copytree(ROOT / "examples", tmp_path / "examples", ignore=shutil.ignore_patterns("__pycache__"))
    variables = {"SPLITBRAIN_SEED": "1", "NO_COLOR": "1", "COLUMNS": "100", "PYTHONPATH": str(tickets)}
    return tmp_path, dict(os.environ) | variables


@pytest.mark.docker
@pytest.mark.real_time
def test_the_commands_that_need_docker_exit_as_the_page_says(workspace: tuple[Path, dict[str, str]]) -> None:
    commands = [command for page in documents.pages() for command in commands_of(page, docker=True)]
    distinct = {(command.words, command.exit_code): command for command in commands}
    for command in distinct.values():
        run(command, *workspace)
