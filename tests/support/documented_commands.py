"""Runs the commands that the documents show."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.support import ROOT, documents
from tests.support.documents import Command

SPLITBRAIN = (sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())")
COMMAND_S = 600
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))


# test_same_plan.py runs these, and asserts these exit codes and more.
RUN_ELSEWHERE = {
    ("splitbrain run examples/stale-lease.toml", 1),
    ("splitbrain run examples/stale-lease.toml --on docker", 1),
    ("splitbrain run examples/stale-lease.toml --lease monotonic", 0),
}


def run(command: Command, directory: Path, environment: dict[str, str]) -> None:
    if (" ".join(command.words), command.exit_code) in RUN_ELSEWHERE:
        return
    done = subprocess.run(
        [*SPLITBRAIN, *command.words[1:]],
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
    )
    output = f"{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    assert done.returncode == command.exit_code, (
        f"{command} exits {done.returncode}, not {command.exit_code}:\n{output}"
    )
    assert "Traceback" not in done.stderr, f"{command} shows a traceback:\n{output}"
    if command.exit_code == 254:
        assert len(done.stderr.strip().splitlines()) == 1, f"{command}: wanted one sentence:\n{done.stderr}"


def commands_of(page: Path, *, docker: bool) -> list[Command]:
    """The commands of a page that need Docker, or those that do not."""
    return [command for command in documents.commands(page, "splitbrain") if ("docker" in command.needs) == docker]


def options_named(source: str) -> set[str]:
    """Options in code spans that are options, or commands of ours, and in lines that a reader types."""
    codes = [code for code in documents.spans(source) if code.startswith(("--", "splitbrain "))]
    codes += [
        " ".join(command.words) for command in documents.typed_lines("", source) if command.words[0] == "splitbrain"
    ]
    return {option for code in codes for option in re.findall(r"(?<![\w-])--[a-z][a-z_-]*", code)}
