"""A verdict and its HTML report claim only what the history shows."""

import html
import json
import re
import shlex
from pathlib import Path

import msgspec
import pytest

from splitbrain.base import registry
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.cli import main
from splitbrain.harness.cli.check import _check
from splitbrain.harness.publishing import html_reports
from splitbrain.plan import Plan
from splitbrain.verdicts.states import find_level_states
from tests.support.handwritten import call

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


@pytest.fixture
def check_lines(capsys):
    """Check a file of these lines. Returns the exit code, and the output as one line."""

    def check(lines, *arguments):
        objects = [
            {name: value for name, value in line.items() if name != "index"} for line in msgspec.to_builtins(lines)
        ]
        Path(FILE).write_bytes(msgspec.json.Encoder().encode_lines(objects))
        code = main(["check", FILE, *arguments])
        return code, " ".join("".join(capsys.readouterr()).split())

    return check


TWO_WRITES = call("write", 1) + call("write", 2)
BACKWARD_READS = call("read", result=2, process=1) + call("read", result=1, process=1)


def test_the_history_of_a_run_is_valid_only_if_it_reaches_the_final_reads(check_lines):
    start = [{"splitbrain": 1, "model": "register", "plan": "abc"}, *TWO_WRITES, *call("read", result=2)]
    assert check_lines([*start, {"process": "nemesis", "type": "info", "f": "final-reads"}])[0] == 0
    assert check_lines(start + BACKWARD_READS)[0] == 1
    assert check_lines(start)[0] == 2
    main(["check", FILE, "--convert-to", "copy.edn"])
    assert main(["check", "copy.edn"]) == 2


@pytest.mark.parametrize("names", ["monotonic-writes", "writes-follow-reads", "monotonic-writes,writes-follow-reads"])
def test_a_guarantee_that_no_read_of_a_register_can_violate_is_untested(check_lines, names):
    events = call("write", 1) + call("read", result=1) + call("write", 2) + BACKWARD_READS
    code, text = check_lines(events, "--check", names)
    assert code == 2
    assert "Add monotonic-reads" in text


def test_guarantees_that_fail_only_together_are_not_each_the_weakest(check_lines):
    _, text = check_lines(TWO_WRITES + BACKWARD_READS, "--check", "pram")
    assert "monotonic-reads together with monotonic-writes" in text
    assert "weakest" not in text


def test_counts_are_not_read_as_amounts_if_the_counter_starts_above_zero(check_lines):
    operations = [("increment", 101), ("increment", 102), ("read", 102)]
    records = [
        {"client": 0, "op": f, "value": value, "start": 2 * row, "end": 2 * row + 1}
        for row, (f, value) in enumerate(operations)
    ]
    options = ["--model", "counter", "--initial", "100"]
    assert check_lines(records, *options)[0] == 254
    assert check_lines(records, *options, "--names", "output=value")[0] == 0


def test_increments_that_may_echo_their_amounts_get_advice_that_works(check_lines):
    lines = [{"model": "counter"}, *call("increment", 1), *call("increment", 1), *call("read", result=2)]
    assert "--names add=increment" in check_lines(lines)[1]
    assert check_lines(lines, "--names", "add=increment")[0] == 0


def test_a_field_that_names_only_reads_is_not_suggested_as_the_operation(check_lines):
    records = [
        {"client": 0, "access": "read", "what": f, "value": 1, "start": 2 * row, "end": 2 * row + 1}
        for row, f in enumerate(["store", "fetch", "fetch", "store"])
    ]
    assert "f=access" not in check_lines(records)[1]


def test_an_unknown_header_field_gets_a_warning(check_lines):
    assert (
        "Ignored header fields: start_value." in check_lines([{"model": "register", "start_value": 1}, *TWO_WRITES])[1]
    )


def test_skipped_events_of_jepsens_kafka_tests_are_counted(check_lines):
    events = call("send", [["send", 1, 7]], [["send", 1, [0, 7]]]) + call("crash", end="info")
    assert "2 of crash" in check_lines(events)[1]


def test_an_element_that_comes_back_as_a_string_is_pointed_out(check_lines):
    _, text = check_lines(call("add", 1) + call("read", result=["1"]), "--model", "set-full")
    assert 'the string "1", which is not the number 1' in text


def test_a_counterexample_omits_a_failed_add_that_cannot_explain_the_count(check_lines):
    failed = [event for amount in (5, 100, -1) for event in call("add", amount, end="fail", error="timeout")]
    _, text = check_lines(call("add", 1) + failed + call("read", result=6), "--model", "counter")
    assert "adds 5" in text


def test_a_cas_that_wrongly_fails_is_not_said_to_precede_the_write(check_lines):
    _, text = check_lines(TWO_WRITES + call("cas", [2, 3], end="fail"), "--fail-cas", "mismatch")
    assert "failed a CAS from 2, although that was the current value" in text
