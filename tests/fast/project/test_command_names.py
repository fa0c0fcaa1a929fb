"""No document, message, page or workflow names a command that does not exist."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from splitbrain.harness import cli
from splitbrain.harness.cli import demo, runs
from tests.support import ROOT

DIRECTORIES = (
    ".ci", ".github", ".gitlab", "benchmarks", "checkers", "docs", "examples", "harness", "reports",
    "splitbrain", "system_under_test", "workloads",
)  # fmt: skip
SUFFIXES = ("", ".py", ".md", ".toml", ".yml", ".js", ".html", ".txt", ".sh", ".json")
# Where "splitbrain" is certainly a command, and not the subject of a sentence.
TYPED = re.compile(r"""(?:`|\$ |<code>|bin/|\$\(BIN\)/)splitbrain ([a-z][a-z-]*)(?: ([a-z][a-z-]*))?""")
IN_A_LIST = re.compile(r'\["splitbrain", "([a-z][a-z-]*)"(?:, "([a-z][a-z-]*)")?')
IN_A_WORKFLOW = re.compile(r"(?: {6}arguments|SPLITBRAIN_ARGUMENTS):(?: >-\n)? +([a-z][a-z-]*)(?![\w:])(?: ([a-z]+))?")


def find_wrong_commands(text: str) -> Iterator[str]:
    for pattern in (TYPED, IN_A_LIST, IN_A_WORKFLOW):
        for command, subcommand in pattern.findall(text):
            subcommands = {"runs": runs.COMMANDS, "demo": demo.COMMANDS}.get(command)
            if command not in cli.COMMANDS:
                yield command
            elif subcommands and subcommand and subcommand not in subcommands:
                yield f"{command} {subcommand}"


def test_every_command_that_is_named_exists() -> None:
    files = [*ROOT.glob("*.md"), ROOT / "Makefile"]
    for directory in DIRECTORIES:
        files += (ROOT / directory).rglob("*")

    wrong = {}
    for file in files:
        if file.suffix not in SUFFIXES or not file.is_file():
            continue
        text = file.read_text(encoding="utf-8", errors="replace")
        if "splitbrain" not in text:
            continue
        commands = set(find_wrong_commands(text))
        if commands:
            wrong[str(file.relative_to(ROOT))] = commands
    assert not wrong


@pytest.mark.parametrize(
    ("text", "wrong"),
    [
        ("Use `splitbrain frobnicate`.", {"frobnicate"}),
        ("$ splitbrain runs merge a b", {"runs merge"}),
        ('["splitbrain", "known", name]', {"known"}),
        ("      arguments: >-\n    explore --seeds 5", {"explore"}),
        ("splitbrain needs Python; `splitbrain demo anomalies --list` and `splitbrain run etcd` work.", set()),
    ],
)
def test_a_command_that_does_not_exist_is_caught(text: str, wrong: set[str]) -> None:
    assert set(find_wrong_commands(text)) == wrong
