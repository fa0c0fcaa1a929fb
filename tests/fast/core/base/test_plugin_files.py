"""A Python file adds to the registry, through `--plugin` or the variable SPLITBRAIN_PLUGINS."""

import os
from pathlib import Path

import pytest

from splitbrain.base import plugin_files, registry
from splitbrain.harness.cli import main

ANOTHER_KILL = """
from splitbrain.base import registry

FAULTS = {"murder": registry.load("faults", "kill")}
"""


def write_plugin(directory: Path, source: str, name: str = "mine.py") -> str:
    (directory / name).write_text(source)
    return str(directory / name)


@pytest.mark.parametrize("group", registry.GROUPS)
def test_a_file_adds_to_each_group(group, tmp_path, monkeypatch):
    built_in = registry.names(group)
    monkeypatch.setenv(plugin_files.VARIABLE, write_plugin(tmp_path, f"{group.upper()} = {{'mine': 7}}"))
    assert registry.names(group) == sorted([*built_in, "mine"])
    assert registry.load(group, "mine") == 7


def test_the_option_holds_for_one_command(tmp_path, capsys):
    file = write_plugin(tmp_path, ANOTHER_KILL)
    assert main(["list", "faults", "--plugin", file, f"--plugin={file}"]) == 0
    assert "murder" in capsys.readouterr().out
    assert plugin_files.VARIABLE not in os.environ
    assert "murder" not in registry.names("faults")


def test_a_file_imports_the_modules_beside_it(tmp_path, monkeypatch):
    write_plugin(tmp_path, "NUMBER = 7", "beside_a_plugin.py")
    file = write_plugin(tmp_path, "from beside_a_plugin import NUMBER\nMODELS = {'mine': NUMBER}")
    monkeypatch.setenv(plugin_files.VARIABLE, file)
    assert registry.load("models", "mine") == 7


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("FAULTS = {'kill': 1}", "there is a fault 'kill' already"),
        ("FAULTS = [1]", "FAULTS must be a dict by name"),
        ("FAULT = {'mine': 1}", "adds nothing"),
        ("\n1 / 0", "mine.py, line 2: ZeroDivisionError"),
        ("raise SystemExit(0)", "mine.py, line 1: SystemExit"),
    ],
)
def test_an_error_in_the_file_is_reported_before_the_command_starts(source, message, tmp_path, capsys):
    assert main(["list", "systems", "--plugin", write_plugin(tmp_path, source)]) == 254
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(("words", "message"), [([], "needs a Python file"), (["absent.py"], "no plugin file")])
def test_the_option_needs_a_file_that_exists(words, message, capsys):
    assert main(["list", "--plugin", *words]) == 254
    assert message in capsys.readouterr().err
