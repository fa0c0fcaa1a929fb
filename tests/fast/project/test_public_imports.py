"""Whatever a user copies imports only the public names of `splitbrain`."""

import json
import re

import pytest

import splitbrain
from splitbrain.harness import cli
from tests.support import ROOT, documents


def find_private_imports(source):
    private = re.findall(r"\b(?:from|import) (splitbrain\.[\w.]+)", source)
    for names in re.findall(r"from splitbrain import (\([^)]*|[\w, ]+)", source):
        imported = re.findall(r"(\w+)(?: as \w+)?", names)
        private += [name for name in imported if name not in dir(splitbrain)]
    return private


def test_a_private_import_is_caught():
    source = "from splitbrain.harness import cli\nfrom splitbrain import (\n    Op as Call,\n    reports,\n)"
    assert find_private_imports(source) == ["splitbrain.harness", "reports"]


def test_guides_examples_and_generated_files_import_only_public_names(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert cli.main(["init", "my-store"]) == 0
    for file in [*documents.pages(), *(ROOT / "examples").rglob("*.py"), *tmp_path.rglob("*.py")]:
        assert find_private_imports(documents.text(file)) == [], file


def test_the_version_is_that_of_the_command(capsys):
    cli.main(["--version"])
    assert capsys.readouterr().out == f"splitbrain {splitbrain.__version__}\n"


def test_check_agrees_with_the_command_and_prints_nothing(tmp_path, capsys):
    plan = {"nemesis": (), "time_limit_s": 0.5, "options": {"replication": "async", "read": "follower"}}
    run = splitbrain.run_plan(plan, store=tmp_path).run
    for path in (str(run.path), str(run.history_path)):
        result = splitbrain.check(path)
        assert capsys.readouterr() == ("", "")
        assert cli.main(["check", path, "--json"]) == result.exit_code
        assert json.loads(capsys.readouterr().out)["headline"] == result.headline
    with pytest.raises(splitbrain.SplitbrainError, match="nonesuch"):
        splitbrain.check(tmp_path / "nonesuch.jsonl")
