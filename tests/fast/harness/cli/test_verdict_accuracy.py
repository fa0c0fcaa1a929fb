"""A verdict and its HTML report claim only what the history shows."""

import html
import json
import re
import shlex
from pathlib import Path

import pytest

from splitbrain.base import registry
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.cli import main
from splitbrain.harness.cli.check import _check
from splitbrain.harness.publishing import html_reports
from splitbrain.plan import Plan
from splitbrain.verdicts.states import find_level_states

FILE = "history.jsonl"


@pytest.fixture(autouse=True)
def _in_a_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "80")


def save(model, operations, end="ok"):
    """Write operations that follow one another, each as "process f value [key]", with semicolons between."""
    events = [{"splitbrain": 1, "model": model}]
    for operation in operations.split(";"):
        process, f, value, *rest = operation.split()
        key = rest[0] if rest else "x"
        event = {"process": int(process), "f": f, "key": key, "value": json.loads(value)}
        invocation = dict(event)
        if f in ("read", "pop"):
            invocation["value"] = None
        events += [invocation, event | {"type": end}]
    Path(FILE).write_text("".join(json.dumps(event) + "\n" for event in events))


def find_levels(**options):
    checked = _check(CheckOptions(Path(FILE), **options), lambda _: None)
    return find_level_states([*checked.result.verdicts, *html_reports.check_levels(checked.result, checked.history)])


CORRECT = [
    ("register", "0 write 1; 1 read 1; 0 write 2; 1 read 2"),
    ("cas-register", "0 write 1; 0 cas [1,2]; 1 read 2"),
    ("counter", "0 add 1; 1 read 1; 0 add 1; 1 read 2"),
    ("set", "0 add 1; 1 read [1]; 0 add 2; 1 read [1,2]"),
    ("set", "0 add 1; 0 remove 1; 1 read []"),
    ("list", "0 append 1; 1 read [1]; 0 append 2; 1 read [1,2]"),
    ("transactions", '0 txn [["w","x",1]]; 1 read 1'),
]


@pytest.mark.parametrize(("model", "operations"), CORRECT)
def test_no_checker_flags_a_correct_history(model, operations):
    save(model, operations)
    codes = {name: main(["check", FILE, "--check", name]) for name in registry.names("checkers")}
    assert {name: code for name, code in codes.items() if code not in (0, 2, 254)} == {}


@pytest.mark.parametrize(("model", "operations"), CORRECT)
def test_linearizability_is_decided_or_rejected_with_advice(model, operations, capsys):
    save(model, operations)
    code = main(["check", FILE, "--check", "linearizability"])
    has_advice = "strict-serializable" in capsys.readouterr().err
    assert (code, has_advice) == ((254, True) if model == "transactions" else (0, False))


def test_a_shortened_transaction_shows_every_key_of_its_cycle(capsys):
    appends = ",".join(f'["append","x",{element}]' for element in range(7))
    save("transactions", f'0 txn [{appends},["r","y",[]]]; 1 txn [["r","x",[]],["append","y",1]]')
    assert main(["check", FILE, "--check", "serializable"]) == 1
    assert "appends 6 to x and reads y: [], and 5 more" in " ".join(capsys.readouterr().out.split())


def test_a_counterexample_shows_the_read_that_fixed_the_state(capsys):
    save("kv", '0 put "a"; 1 put "b"; 2 get "b"; 0 get "a"')
    Path(FILE).write_text(Path(FILE).read_text().replace('"b", "type": "ok"', '"b", "type": "info"', 1))
    assert main(["check", FILE]) == 1
    assert re.search(r"p1 writes b.*\n.*p2 reads x: b", capsys.readouterr().out)


def test_a_run_rejects_a_checker_of_another_model(capsys):
    assert main(["run", "--workload", "queue", "--check", "monotonic-reads", "--time-limit", "1"]) == 254
    assert "queue workload tests none of --check monotonic-reads" in capsys.readouterr().err


@pytest.mark.parametrize("name", registry.names("workloads"))
def test_the_checkers_of_a_workload_can_be_named(name):
    workload = registry.load("workloads", name)
    plan = Plan(workload=name, options={option.name: option.default for option in workload.options})
    model = workload.header(plan).model
    assert [checker.info.name for checker in workload.checkers(plan) if not suites.can_check(checker, model)] == []


@pytest.mark.parametrize("model", ["register", "session"])
@pytest.mark.parametrize(("writer", "state"), [(0, "broken"), (2, "held")])
def test_a_violation_of_real_time_violates_no_level_that_ignores_it(model, writer, state, monkeypatch):
    monkeypatch.setattr(html_reports, "LEVELS_BUDGET_S", 600.0)
    save(model, f"0 write 1; {writer} write 2; 1 read 2; 1 read 1")
    states = find_levels()
    assert {states[name].state for name in ("pram", "causal-convergent", "sequential")} == {state}
    assert states["monotonic-reads"].state == states["linearizability"].state == "broken"


def test_the_levels_of_registers_are_not_checked_on_a_set():
    save("grow-set", "0 add 1; 0 add 2; 1 read [1]")
    levels = find_levels(checkers=("linearizability",))
    assert [name for name, level in levels.items() if level.state == "broken"] == ["linearizability"]


@pytest.mark.parametrize("page", [FILE, "link.html", "missing/page.html"])
def test_an_html_report_in_a_bad_place_is_rejected_and_the_history_stays(page):
    save("register", "0 write 1")
    before = Path(FILE).read_text()
    Path("link.html").symlink_to(FILE)
    assert main(["check", FILE, "--html", page]) == 254
    assert Path(FILE).read_text() == before


def test_the_command_on_the_html_report_gives_the_same_verdict():
    save("register", '0 read "a"; 0 write "b"; 0 read "b"')
    assert main(["check", FILE, "--initial", '"a"', "--check", "sequential,pram", "--html", "page.html"]) == 0
    command = re.search(r">splitbrain (check [^<]*)<", Path("page.html").read_text(encoding="utf-8"))[1]
    assert main(shlex.split(html.unescape(command))) == 0


@pytest.mark.parametrize(
    ("model", "operations", "message"),
    [
        ("grow-set", "0 add 1; 0 add 2; 1 read []", "2 of 2 acknowledged elements"),
        ("register", "0 write 1; 0 write 2; 1 read 1", "read: 1 "),
        ("stack", "0 push 1; 1 push 2; 2 pop 1; 3 pop 2", "p2 pops 1 from x"),
        ("session", "0 write 1; 1 read 1; 1 write 2 y; 2 read 2 y; 2 read null", "violated in combination"),
    ],
)
def test_the_verdict_names_what_was_found(model, operations, message, capsys):
    save(model, operations)
    assert main(["check", FILE]) == 1
    assert message in capsys.readouterr().out


def test_a_checker_that_reports_one_anomaly_per_key_gives_only_a_lower_bound(capsys):
    save("set-full", "0 add 1; 0 add 2; 1 read []")
    assert main(["check", FILE, "--check", "linearizability"]) == 1
    assert "at least 1 acknowledged element" in capsys.readouterr().out


def test_an_untested_history_says_so_once(capsys):
    save("register", "0 write 1", end="fail")
    assert main(["check", FILE]) == 2
    output = capsys.readouterr().out
    assert output.startswith("UNTESTED ?  None of the 1 operations succeeded\n")
    assert output.count("operations succeeded") == 1
