"""A plugin is treated like a built-in part, and an error in one gives a message that names it."""

import json

import pytest

from splitbrain.checkers.core.separate_process import terminate_idle_processes
from splitbrain.harness.cli import main
from tests.support import ROOT

MODEL = """
from splitbrain import IMPOSSIBLE, UNKNOWN, Model
def step(state, call):
    {body}
MODELS = {{"mine": Model(name="mine", fs=("peek",), step=step, initial=0{more})}}
"""
CHECKER = """
from splitbrain import Anomaly, CheckerInfo, Verdict
class Mine:
    info = CheckerInfo("mine", polls_budget={polls})
    def check(self, history, budget):
        return {verdict}
CHECKERS = {{"mine": Mine}}
"""
FAULT = """
from splitbrain import Evidence, FaultKind
class Broken:
    def __init__(self, context): pass
    async def inject(self, nodes): 1 / 0
    async def heal(self, nodes): return Evidence("healed", proven=True)
FAULTS = {"mine": FaultKind(summary="mine", needs={"processes"}, make=Broken)}
"""
SHORT_RUN = ["--nodes", "3", "--seed", "1", "--time-limit", "3", "--rate", "20"]


@pytest.fixture
def command(tmp_path, capsys, monkeypatch):
    """Run a command with a plugin file. Returns the exit code, and all output on one line."""
    monkeypatch.chdir(tmp_path)

    def run(source, *words):
        terminate_idle_processes()  # they know the plugin files of an earlier command
        (tmp_path / "mine.py").write_text(source)
        code = main([*words, "--plugin", "mine.py"])
        return code, " ".join("".join(capsys.readouterr()).split())

    yield run
    terminate_idle_processes()


def write_history(directory, model="mine", f="peek", count=1):
    events = [{"splitbrain": 1, "model": model}]
    for number in range(count):
        events.append({"process": 0, "type": "invoke", "f": f, "key": number % 50})
        events.append({"process": 0, "type": "ok", "f": f, "key": number % 50, "value": 0})
    (directory / "h.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))


@pytest.mark.parametrize(
    ("body", "more", "code", "sentence"),
    [
        ("return state", "", 0, "✓ linearizability"),
        ("return IMPOSSIBLE if call.key == 7 else state", "", 1, "VIOLATION"),
        ("return state", ", key=lambda call: call.key % 2", 2, "cannot be divided by key"),
    ],
)
def test_a_model_is_divided_for_the_memory_unless_it_joins_keys(body, more, code, sentence, command, tmp_path):
    write_history(tmp_path, count=20_000)
    ended, output = command(MODEL.format(body=body, more=more), "check", "h.jsonl", "--memory", "10")
    assert ended == code, output
    assert sentence in output


@pytest.mark.real_time
def test_a_divided_model_that_never_returns_is_ended(command, tmp_path):
    write_history(tmp_path, count=20_000)
    source = MODEL.format(body="__import__('time').sleep(600)", more="")
    code, output = command(source, "check", "h.jsonl", "--memory", "10", "--check-timeout", "2")
    assert code == 2
    assert "time limit" in output


def test_an_error_in_a_model_names_its_line(command, tmp_path):
    write_history(tmp_path)
    code, output = command(MODEL.format(body="1 / 0", more=""), "check", "h.jsonl")
    assert code == 2
    assert "division by zero (mine.py, line 4)" in output


@pytest.mark.parametrize("polls", [True, False])
@pytest.mark.parametrize(
    ("verdict", "sentence"),
    [
        ("None", "returned NoneType, not a Verdict. This is a bug in the checker mine."),
        ("Verdict('mine', 'INVALID')", "returned the result 'INVALID'"),
        ("Verdict('mine', 'valid', anomalies=(Anomaly(name='a', guarantee='b', sentence='c'),))", "lists anomalies"),
        ("1 / 0", "(mine.py, line 6)"),
    ],
)
def test_a_wrong_checker_is_inconclusive(verdict, sentence, polls, command, tmp_path):
    write_history(tmp_path, model="register", f="read")
    code, output = command(CHECKER.format(verdict=verdict, polls=polls), "check", "h.jsonl", "--check", "mine")
    assert code == 2
    assert sentence in output


@pytest.mark.parametrize(
    ("source", "words", "sentence"),
    [
        ("MODELS = {'mine': 3}", [], "the model 'mine' is not a Model"),
        ("CHECKERS = {'mine': 3}", ["--check", "mine"], "the checker 'mine' is not a class"),
        ("CHECKERS = {'mine': 3}", ["--check", "yours"], "add --plugin FILE"),
        ("CHECKERS = {'mine': 3}", [], "add --plugin FILE"),
    ],
)
def test_a_name_that_is_unknown_or_holds_something_else_is_rejected(source, words, sentence, command, tmp_path):
    write_history(tmp_path)
    code, output = command(source, "check", "h.jsonl", *words)
    assert code == 254
    assert sentence in output


def test_an_error_in_a_fault_is_shown_with_its_line(command):
    _, output = command(FAULT, "run", "--nemesis", "mine", "--store", "store", *SHORT_RUN)
    assert "took effect (ZeroDivisionError: division by zero, in mine.py, line 5)" in output


def test_the_printed_commands_name_the_plugin(command, tmp_path):
    source = (ROOT / "examples" / "plugins" / "empty_read.py").read_text()
    _, output = command(source, "run", "--check", "never-empty", "--read", "follower", "--store", "store", *SHORT_RUN)
    option = f"--plugin {tmp_path / 'mine.py'}"
    assert option in output.partition("reproduce splitbrain run")[2].partition(" directory store")[0]
    assert option in output.partition("splitbrain replay")[2]
    assert option in (tmp_path / "store" / "latest" / "report.html").read_text()
    assert main(["replay", "store/latest", *option.split()]) == 0
