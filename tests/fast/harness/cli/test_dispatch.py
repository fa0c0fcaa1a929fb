"""The thirteen commands: how they are listed, and what a wrong name gets."""

from __future__ import annotations

import re

import pytest

from splitbrain.harness.cli import COMMANDS, demo, main, runs

Output = pytest.CaptureFixture[str]


def test_the_help_lists_thirteen_commands_in_three_groups(capsys: Output) -> None:
    assert main(["--help"]) == 0
    text = capsys.readouterr().out
    groups = {}
    for title, rows in re.findall(r"^([a-z ]+):\n((?:  .*\n)+)", text, re.MULTILINE):
        groups[title] = re.findall(r"^  (\w+)", rows, re.MULTILINE)
    assert groups == {
        "test": ["run", "hunt", "nightly", "check"],
        "understand": ["show", "replay", "shrink", "runs"],
        "set up": ["demo", "init", "list", "doctor", "cleanup"],
    }
    assert max(map(len, text.splitlines())) <= 80


@pytest.mark.parametrize(
    "command",
    [*COMMANDS, *(f"runs {name}" for name in runs.COMMANDS), *(f"demo {name}" for name in demo.COMMANDS)],
)
def test_every_command_has_a_help_under_its_own_name_that_fits_80_columns(
    command: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    assert main([*command.split(), "--help"]) == 0
    text = capsys.readouterr().out
    assert text.startswith(f"usage: splitbrain {command} ")
    assert [line for line in text.splitlines() if len(line) > 80] == []
    assert main(["help", *command.split()]) == 0
    assert capsys.readouterr().out == text


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("shwo", "Did you mean 'show'?"),
        ("etcd@3.5", "Did you mean `splitbrain run etcd@3.5`?"),
        ("xyzzy", "`splitbrain --help` lists the commands."),
        ("runs sumary", "Did you mean 'summary'?"),
        ("demo anomaly", "Did you mean 'anomalies'?"),
        ("list runs", "`splitbrain runs list`"),
        ("--completion tcsh", "SHELL cannot be 'tcsh'"),
        ("check x.jsonl --convert-to x.txt", "Use the extension .jsonl or .edn"),
        ("check x.jsonl --convert-to x.edn --html x.html", "does not check the history: remove --html"),
    ],
)
def test_a_wrong_command_gets_a_one_line_hint(words: str, advice: str, capsys: Output) -> None:
    assert main(words.split()) == 254
    (complaint,) = capsys.readouterr().err.splitlines()
    assert advice in complaint
