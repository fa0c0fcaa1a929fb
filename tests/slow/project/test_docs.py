"""The documents are correct: commands exit as documented, options and targets exist, and code samples run.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT, documents
from tests.support.documented_commands import (
    COMMAND_S,
    PROJECT,
    commands_of,
    options_named,
    run,
)

pytestmark = pytest.mark.extended


@pytest.fixture
def workspace(tmp_path: Path, tickets: Path) -> tuple[Path, dict[str, str]]:
    """An empty directory with the examples in it, and an environment in which the plugin is installed."""
    shutil.copytree(ROOT / "examples", tmp_path / "examples", ignore=shutil.ignore_patterns("__pycache__"))
    variables = {"SPLITBRAIN_SEED": "1", "NO_COLOR": "1", "COLUMNS": "100", "PYTHONPATH": str(tickets)}
    return tmp_path, dict(os.environ) | variables


def page_case(page: Path) -> object:
    """The page as a test case."""
    if page.name == "leader-follower.md":  # it takes a minute, and test_statements.py makes most of its runs
        return pytest.param(page, marks=[pytest.mark.torture])
    needs_real_time = any("real time" in command.needs for command in commands_of(page, docker=False))
    return pytest.param(page, marks=[pytest.mark.real_time] if needs_real_time else [])


@pytest.mark.parametrize(
    "page", [page_case(page) for page in documents.pages() if commands_of(page, docker=False)], ids=str
)
def test_the_commands_of_a_page_exit_as_it_says(page: Path, workspace: tuple[Path, dict[str, str]]) -> None:
    for command in commands_of(page, docker=False):
        run(command, *workspace)


@pytest.fixture(scope="module")
def options(tickets: Path) -> set[str]:
    """Every option of every subcommand, of every workload's, environment's and system's `run` too."""
    from splitbrain.harness.cli import COMMANDS
    from splitbrain.harness.cli.runs import COMMANDS as RUNS_COMMANDS

    points = PROJECT["project"]["entry-points"]
    runs = [["run", "--workload", name] for name in points["splitbrain.workloads"]]
    runs += [["run", "--on", name] for name in points["splitbrain.environments"]]
    runs += [["run", name] for name in points["splitbrain.systems"]]
    runs.append(["run", "--client", "http://{host}:{port}"])
    # In one process: each of so many starts would take a second.
    code = (
        "import sys, json; from splitbrain.harness.cli import main; print(*[main(w) for w in json.loads(sys.argv[1])])"
    )
    commands = [[name] for name in COMMANDS]
    commands += [["runs", name] for name in RUNS_COMMANDS]
    commands += [["demo", "anomalies"], ["run", "--matrix"]]
    arguments = json.dumps([*([*words, "--help"] for words in commands), *([*words, "--help-all"] for words in runs)])
    environment = {**os.environ, "COLUMNS": "200", "PYTHONHASHSEED": "0"}
    done = subprocess.run(
        [sys.executable, "-c", code, arguments], capture_output=True, text=True, timeout=COMMAND_S, env=environment
    )
    assert done.returncode == 0 and set(done.stdout.splitlines()[-1]) == {"0", " "}, done.stdout[-500:] + done.stderr
    return {"--help", "--version", "--completion", "--debug", "--plugin"} | set(
        re.findall(r"(?<![\w-])--[a-z][a-z_-]*", done.stdout)
    )


# Options that a page invents as an example, or quotes from another tool.
MADE_UP = {
    Path("docs/how-to/writing-a-workload.md"): {"--counters"},
    # The options of the reader's own client and server.
    Path("docs/how-to/test-your-system.md"): {"--password", "--id", "--join", "--raft"},
    Path("docs/reference/custom-server.md"): {"--password", "--cluster", "--join", "--peer", "--seeds", "--voters"},
    Path("docs/reference/other-formats.md"): {"--consistency-models", "--expected-consistency-model"},  # Jepsen's
}


@pytest.mark.parametrize("page", documents.pages(), ids=str)
def test_every_option_that_is_named_exists(page: Path, options: set[str]) -> None:
    named = options_named(documents.text(page)) - MADE_UP.get(page, set())
    assert named <= options, f"{page}: there is no {', '.join(sorted(named - options))}"
