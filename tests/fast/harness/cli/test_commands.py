"""The command line: exit codes, one-line errors, results on standard output."""

import dataclasses
import json
import os
import stat

import pytest

from splitbrain.base import registry
from splitbrain.formats.validate import MODELS
from splitbrain.harness.analysis import suites
from splitbrain.harness.cli import main
from splitbrain.harness.cli.listing import GROUPS
from splitbrain.plan import Plan

GOOD = """{"splitbrain":1,"model":"register"}
{"index":0,"time":0,"process":0,"type":"invoke","f":"write","value":1}
{"index":1,"time":10,"process":0,"type":"ok","f":"write","value":1}
{"index":2,"time":20,"process":1,"type":"invoke","f":"read"}
{"index":3,"time":30,"process":1,"type":"ok","f":"read","value":1}
"""
STALE = GOOD.replace('"f":"read","value":1', '"f":"read","value":null')


def save(tmp_path, text, name="history.jsonl"):
    file = tmp_path / name
    file.write_text(text)
    return str(file)


def format_lines(*records):
    return "".join(json.dumps(record) + "\n" for record in records)


def format_sequential(operations):
    """Format operations that succeed one after another. Each is (process, f, argument, result)."""
    events = []
    for process, f, argument, result in operations:
        events.append({"process": process, "type": "invoke", "f": f, "value": argument})
        events.append({"process": process, "type": "ok", "f": f, "value": result})
    return format_lines(*events)


def test_a_good_history_exits_0(tmp_path, capsys):
    assert main(["check", save(tmp_path, GOOD)]) == 0
    assert "linearizability" in capsys.readouterr().out.lower()


def test_a_stale_read_exits_1_and_shows_both_operations(tmp_path, capsys):
    assert main(["check", save(tmp_path, STALE), "--json"]) == 1
    result = json.loads(capsys.readouterr().out)
    assert result["outcome"] == "violation"
    assert result["exit_code"] == 1
    (anomaly,) = result["verdicts"][0]["anomalies"]
    assert anomaly["ops"] == [0, 2]
    assert anomaly["decisive_op"] == 2


def test_the_model_on_the_command_line_wins(tmp_path):
    assert main(["check", save(tmp_path, GOOD), "--model", "cas-register"]) == 0


def test_the_initial_value_can_be_given(tmp_path):
    header, _write, _written, *read = GOOD.splitlines()
    read_first = "\n".join([header, *read]) + "\n"
    file = save(tmp_path, read_first)
    assert main(["check", file]) == 1
    assert main(["check", file, "--initial", "1"]) == 0


@pytest.mark.parametrize(
    ("argv", "complaint"),
    [
        (["chekc"], "check"),
        (["check", "nowhere.jsonl"], "nowhere.jsonl"),
        (["check"], "specify a history file"),
        (["run", "--workload", "regster"], "Did you mean 'register'"),
        (["show", "nowhere"], "not a run directory"),
        (["doctor", "mysql"], "`splitbrain run mysql --dry-run`"),
        (["list", "wokloads"], "workloads"),
        (["hunt", "--jobs", "257"], "can be at most 256 processes, not '257'"),
    ],
)
def test_errors_exit_254_with_a_one_line_error(argv, complaint, capsys):
    assert main(argv) == 254
    output = capsys.readouterr()
    assert output.out == ""
    assert complaint in output.err
    assert len(output.err.strip().splitlines()) == 1
    assert "Traceback" not in output.err


def test_a_broken_line_is_named_by_its_number(tmp_path, capsys):
    lines = GOOD.splitlines()
    lines[2] = lines[2][:25]
    assert main(["check", save(tmp_path, "\n".join(lines) + "\n")]) == 254
    error = capsys.readouterr().err
    assert "3" in error
    assert len(error.strip().splitlines()) == 1


def test_a_missing_model_is_inferred_from_the_operations(tmp_path, capsys):
    assert main(["check", save(tmp_path, GOOD.replace('"model":"register"', '"model":""'))]) == 0
    assert "linearizability" in capsys.readouterr().out


def test_a_model_that_cannot_be_inferred_must_be_specified(tmp_path, capsys):
    ambiguous = GOOD.replace('"model":"register"', '"model":""').replace('"write"', '"dance"')
    assert main(["check", save(tmp_path, ambiguous)]) == 254
    assert "--model" in capsys.readouterr().err


def test_a_history_that_was_truncated_is_checked_and_says_so(tmp_path, capsys):
    assert main(["check", save(tmp_path, GOOD + '{"index":4,"time":40,"proc'), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["truncated"]


@pytest.mark.parametrize("command", [[], ["run"], ["check"], ["show"], ["list"], ["doctor"], ["cleanup"]])
def test_help_exits_0_and_goes_to_standard_output(command, capsys):
    assert main([*command, "--help"]) == 0
    assert "usage: splitbrain" in capsys.readouterr().out


def test_a_dry_run_prints_the_plan_and_starts_nothing(tmp_path, capsys):
    assert main(["run", "--dry-run", "--seed", "5", "--store", str(tmp_path / "store")]) == 0
    assert json.loads(capsys.readouterr().out)["seed"] == 5
    assert not (tmp_path / "store").exists()


@pytest.mark.parametrize("group", [group for group in GROUPS if group != "runs"])
def test_list_describes_everything_registered_in_one_line(group, capsys):
    assert main(["list", group]) == 0
    lines = capsys.readouterr().out.splitlines()
    first_fact = {"checkers": "role: ", "models": "checkers: "}
    if group in first_fact:  # each has a second line
        for line in lines[1::2]:
            assert first_fact[group] in line
            assert "cost: " in line
            assert "source: " in line
        lines = lines[::2]
    rows = [line.split(maxsplit=1) for line in lines]
    names = list_models_without_synonyms() if group == "models" else registry.names(group)
    assert [name for name, _ in rows] == names
    for name, summary in rows:
        assert len(summary.split()) > 1, name
        assert "`" not in summary, name
        assert not summary.startswith("("), name


def test_list_names_the_versions_and_workloads_of_a_system(capsys):
    assert main(["list", "mysql"]) == 0
    rows = dict(line.split(maxsplit=1) for line in capsys.readouterr().out.splitlines())
    assert rows["recipes"] == "8.4.2"
    assert "txn" in rows["workloads"]
    assert "watch" not in rows["workloads"]


def test_list_shows_plugins_that_have_no_description_or_cannot_be_loaded(monkeypatch, capsys):
    @dataclasses.dataclass
    class SilentPlugin:
        name: str = "silent"

    class BrokenEntryPoint:
        value = "nowhere:THING"

        def load(self):
            raise ValueError("bad\x1b[2J")

    class SilentEntryPoint:
        def load(self):
            return SilentPlugin()

    monkeypatch.setattr(
        registry, "_entries", lambda group: {"broken": BrokenEntryPoint(), "silent": SilentEntryPoint()}
    )
    assert main(["list", "systems"]) == 0
    broken, silent = capsys.readouterr().out.splitlines()
    assert broken.endswith("(nowhere:THING) cannot be loaded: ValueError: bad\\u001b[2J.")
    assert silent == "silent"


@pytest.mark.parametrize("read_value", ([], [1]))
def test_a_long_history_of_transactions_is_checked_like_a_short_one(read_value, tmp_path, monkeypatch, capsys):
    from splitbrain.formats import reader

    path = tmp_path / "history.jsonl"
    append = [["append", "x", 1]]
    read = [["r", "x", read_value]]
    events = format_sequential([(0, "txn", append, append), (1, "txn", read, read)])
    path.write_text('{"splitbrain":1}\n' + events, encoding="utf-8")
    printed = []
    for length in (reader.LONG, 0):
        monkeypatch.setattr(reader, "LONG", length)
        code = main(["check", str(path), "--check", "strict-serializable"])
        printed.append((code, capsys.readouterr().out))
    as_short, as_long = printed
    assert as_short == as_long
    expected_code = 0 if read_value else 1
    assert as_short[0] == expected_code


def list_models_without_synonyms():
    return [name for name in registry.names("models") if registry.load("models", name).name == name]


def test_every_checker_and_model_has_a_bound_and_a_source():
    assert {row["name"] for row in suites.describe_models()} == {*list_models_without_synonyms()}
    for row in [*map(suites.describe_checker, registry.names("checkers")), *suites.describe_models()]:
        assert row["cost"], row["name"]
        assert row["source"], row["name"]


def test_every_checker_and_model_has_its_own_description():
    for row in [*map(suites.describe_checker, registry.names("checkers")), *suites.describe_models()]:
        summary = row["summary"]
        assert len(summary.split()) > 2, row["name"]
        assert summary.removesuffix(".") != row["name"], row["name"]
        assert "docstring" not in summary, row["name"]
        assert not summary.startswith("the same"), row["name"]


@pytest.mark.parametrize("model", MODELS)
def test_an_operation_unknown_to_the_model_is_rejected(model, tmp_path, capsys):
    operations = """{"process":0,"type":"invoke","f":"frobnicate","value":1}
{"process":0,"type":"ok","f":"frobnicate","value":1}
"""
    assert main(["check", save(tmp_path, operations), "--model", model]) == 254
    message = capsys.readouterr().err
    assert f"line 1: the operation is called frobnicate, but a {model} has only {', '.join(MODELS[model])}." in message


def test_every_workload_uses_only_operations_of_its_model():
    for name in registry.names("workloads"):
        workload = registry.load("workloads", name)
        assert workload.operations <= {*MODELS[workload.header(Plan()).model]}, name


def test_every_model_that_is_declared_has_the_functions_that_readers_know():
    for name in registry.names("models"):
        assert {*registry.load("models", name).fs} <= {*MODELS[name]}, name


def test_transactions_without_a_name_are_checked(tmp_path, capsys):
    dirty = """[{"index":0,"process":0,"type":"invoke","value":[["append","x",1]]},
 {"index":1,"process":0,"type":"fail","value":[["append","x",1]]},
 {"index":2,"process":1,"type":"invoke","value":[["r","x",null]]},
 {"index":3,"process":1,"type":"ok","value":[["r","x",[1]]]}]"""
    file = save(tmp_path, dirty, "history.json")
    assert main(["check", file]) == 1
    assert "had failed" in capsys.readouterr().out
    assert main(["check", file, "--convert-to", str(tmp_path / "named.jsonl")]) == 0
    assert '"f":"txn"' in (tmp_path / "named.jsonl").read_text()


@pytest.mark.parametrize(
    ("options", "code", "message"),
    [
        (("--model", "session"), 1, "one order of writes that respects real time"),
        (("--model", "session", "--sessions", "convergent"), 1, "one order of writes, regardless of real time"),
        (("--model", "session", "--sessions", "weak"), 0, "n order of writes for each session"),
        (("--check", "monotonic-reads+writes-follow-reads", "--sessions", "weak,per-key"), 0, "each key independently"),
        (("--check", "monotonic-reads,writes-follow-reads", "--sessions", "weak,per-key"), 0, "each key independently"),
    ],
)
def test_the_definition_of_session_guarantees_is_an_option_and_appears_in_the_verdict(
    options, code, message, tmp_path, capsys
):
    steps = [(0, "write", 1), (1, "write", 2), (2, "read", 1), (2, "read", 2), (3, "read", 2), (3, "read", 1)]
    steps += [(3, "write", 3), (3, "read", 3)]
    events = format_sequential((process, f, value, value) for process, f, value in steps)
    text = '{"splitbrain":1,"model":"session"}\n' + events
    assert main(["check", str(save(tmp_path, text)), *options, "--json"]) == code
    verdicts = json.loads(capsys.readouterr().out)["verdicts"]
    assert all(message in verdict["definition"] for verdict in verdicts if verdict["checker"] != "statistics")


@pytest.mark.parametrize("options", ["odd", "weak,convergent", "per-key,real-time,weak"])
def test_a_definition_of_session_guarantees_that_is_invalid_is_rejected(options, tmp_path, capsys):
    assert main(["check", str(save(tmp_path, GOOD)), "--sessions", options]) == 254
    assert "--sessions must be one of real-time, convergent, weak, and per-key" in capsys.readouterr().err


def test_a_history_without_real_time_is_checked_by_session_order(tmp_path, capsys):
    """The read would be stale if the write before it in the file had ended before it."""
    text = format_sequential([(0, "write", 1, 1), (1, "read", None, None)])
    text += format_sequential([(0, "read", None, 1), (0, "write", 2, 2), (0, "read", None, 2)])
    for model, headline in (
        ("register", "Sequential consistency held."),
        ("cas-register", "Sequential consistency held."),
        ("session", "Read-your-writes, monotonic reads, monotonic writes and writes follow reads held."),
    ):
        header = format_lines({"splitbrain": 1, "model": model, "order": "session"})
        assert main(["check", str(save(tmp_path, header + text)), "--json"]) == 0
        assert json.loads(capsys.readouterr().out)["headline"] == headline


@pytest.mark.parametrize("options", [("--check", "linearizability"), ()])
def test_real_time_checkers_are_inconclusive_without_real_time(options, tmp_path, capsys):
    text = format_sequential([(0, "add", 1, 1), (1, "read", None, 0)])
    for order, code in (("", 1), ("session", 2)):
        header = format_lines({"splitbrain": 1, "model": "counter", "initial": 0, "order": order})
        assert main(["check", str(save(tmp_path, header + text)), *options, "--json"]) == code
        capsys.readouterr()


@pytest.mark.parametrize(("total", "code"), [(1, 0), (2, 1)])
def test_a_counter_to_which_any_amount_is_added_is_decided(total, code, tmp_path):
    text = format_sequential([(0, "add", 3, 3), (0, "add", -2, -2), (0, "read", None, total)])
    assert main(["check", save(tmp_path, text), "--model", "counter"]) == code


@pytest.mark.parametrize(("model", "write", "read"), [("register", "write", "read"), ("queue", "enqueue", "dequeue")])
def test_fields_of_a_value_have_no_order(model, write, read, tmp_path):
    events = [
        {"process": 0, "type": "invoke", "f": write, "value": {"a": 1, "b": 2}},
        {"process": 0, "type": "ok", "f": write, "value": {"a": 1, "b": 2}},
        {"process": 1, "type": "invoke", "f": read},
        {"process": 1, "type": "ok", "f": read, "value": {"b": 2, "a": 1}},
    ]
    assert main(["check", save(tmp_path, format_lines(*events)), "--model", model]) == 0


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("deep.jsonl", '{"process":0,"f":"write","value":' + "[" * 9_999 + "]" * 9_999 + "}\n", "nested too deeply"),
        ("deep.edn", "{:process 0 :f :write :value " + "[" * 999 + "]" * 999 + "}", "more than 400 brackets"),
        ("late.jsonl", '{"process":0,"f":"write","time":' + "9" * 30 + "}\n", "fits in 64 bits"),
        ("huge.jsonl", '{"process":0,"f":"write","value":1e999}\n', "number out of range"),
        ("mac.jsonl", '{"process":0,"f":"write","value":1}\r{"process":0,"type":"ok"}\r', "has no complete operation"),
        ("history.jsonl.gz", "\x1f\x8b\x08", "is corrupt or truncated"),
        (
            "twice.jsonl",
            '{"process":0,"f":"read"}\n' + '{"process":0,"type":"ok","f":"read","value":1}\n' * 2,
            "line 3",
        ),
        ("table.csv", "process,type\n0,invoke\n", "line 1: found process,type 0,invoke"),
    ],
)
def test_a_malformed_file_is_rejected_in_one_line(name, text, message, tmp_path, capsys):
    file = tmp_path / name
    file.write_bytes(text.encode("latin-1"))
    assert main(["check", str(file), "--model", "register"]) == 254
    err = capsys.readouterr().err
    assert message in err
    assert err.count("\n") == 1


def test_drains_count_for_delivery_and_are_rejected_for_order(tmp_path, capsys):
    text = format_sequential([(0, "enqueue", 1, 1), (0, "enqueue", 2, 2), (0, "drain", None, [2, 1])])
    file = save(tmp_path, text)
    assert main(["check", file]) == 0
    assert "2 of 2 acknowledged elements" in capsys.readouterr().out
    assert main(["check", file, "--model", "queue"]) == 254
    assert "--model total-queue" in capsys.readouterr().err


@pytest.mark.parametrize(
    "checker", ["append-only", "counter", "durability", "fenced-lock", "set-full", "at-least-once", "transactions"]
)
def test_a_named_checker_rejects_an_unknown_operation(checker, tmp_path, capsys):
    text = '{"process":0,"f":"ping"}\n{"process":0,"type":"ok","f":"ping"}\n'
    assert main(["check", save(tmp_path, text), "--check", checker]) == 254
    assert "--names ignore=ping" in capsys.readouterr().err


def test_a_value_that_is_nested_too_deeply_gives_a_one_line_error(tmp_path, capsys):
    value = '{"a":' * 940 + "1" + "}" * 940
    text = "".join(f'{{"process":0,"type":"{type_}","f":"enqueue","value":{value}}}\n' for type_ in ("invoke", "ok"))
    assert main(["check", save(tmp_path, text), "--model", "queue"]) in (2, 254)
    captured = capsys.readouterr()
    output = captured.out + captured.err
    assert "nested too deeply" in " ".join(output.split())
    assert "Recursion" not in output


@pytest.mark.parametrize("target", ["copy.jsonl", "copy.edn"])
def test_the_copy_of_a_history_that_was_truncated_says_so(target, tmp_path, capsys):
    source = save(tmp_path, GOOD)
    with (tmp_path / source).open("a") as file:
        file.write('{"process": 0, "ty')
    assert main(["check", source, "--convert-to", str(tmp_path / target)]) == 0
    capsys.readouterr()
    assert main(["check", str(tmp_path / target), "--json"]) == 0
    assert "is truncated in line" in json.loads(capsys.readouterr().out)["truncated"]


def test_convert_replaces_regular_files_only(tmp_path, capsys):
    pipe = tmp_path / "pipe.edn"
    os.mkfifo(pipe)
    assert main(["check", save(tmp_path, GOOD), "--convert-to", str(pipe)]) == 254
    assert "is not a regular file" in capsys.readouterr().err
    assert stat.S_ISFIFO(pipe.stat().st_mode)


def test_convert_writes_to_the_target_of_a_symlink(tmp_path):
    link = tmp_path / "link.edn"
    target = tmp_path / "target.edn"
    link.symlink_to(target)
    for _ in range(2):  # the first time, the link leads to nothing
        assert main(["check", save(tmp_path, GOOD), "--convert-to", str(link)]) == 0
        assert link.is_symlink()
        assert target.read_text().startswith("{:index 0")


@pytest.mark.parametrize("written", [r'"\ud800"', r'[:a "\ud800"]', r"\ud800"])
def test_a_lone_surrogate_in_edn_is_rejected_with_its_line(written, tmp_path, capsys):
    text = (
        "{:type :invoke, :f :read, :process 0}\n{:type :ok, :f :read, :value 1, :process 0, :error " + written + "}\n"
    )
    assert main(["check", save(tmp_path, text, "history.edn"), "--model", "register"]) == 254
    assert "line 2: this is not EDN: found half of a surrogate pair" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--keys", "1000000"), "--keys can be at most 1,000, not 1,000,000"),
        (("--workload", "queue", "--keys", "1001"), "--keys can be at most 1,000"),
        (("--heartbeat-ms", "10000000000"), "--heartbeat-ms can be at most 1,000,000,000"),
        (("--rate", "1e12"), "must be a number below 1,000,000,000"),
    ],
)
def test_a_number_that_is_too_large_is_rejected_with_its_limit(options, message, capsys):
    assert main(["run", "--dry-run", *options]) == 254
    assert message in capsys.readouterr().err


def test_the_short_help_of_run_has_the_recovery_limit(capsys):
    main(["run", "--help"])
    assert "  --recovery-limit " in capsys.readouterr().out


def test_list_aligns_the_failover_of_a_system(capsys):
    assert main(["list", "postgres"]) == 0
    assert "\nfailover   --nemesis " in capsys.readouterr().out
