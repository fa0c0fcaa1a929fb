"""What real files of Jepsen contain besides plain operations, and the ways in which people name them."""

import gzip
import json
import os

import pytest

from splitbrain.formats.foreign.edn import read_edn
from splitbrain.formats.reader import read_history
from splitbrain.harness.cli import main
from splitbrain.observations.faults import fault_windows


def as_edn(events):
    """Turn "0 invoke write 1; 0 ok write 1" into one map per line."""
    lines = []
    for index, event in enumerate(events.split(";")):
        process, kind, f, value = event.split(maxsplit=3)
        lines.append(
            f"{{:index {index}, :time {index}00000000, :process {process}, :type :{kind}, :f :{f}, :value {value}}}\n"
        )
    return "".join(lines)


def as_table(events, prefix=""):
    lines = []
    for event in events.split(";"):
        process, kind, f, value = event.split(maxsplit=3)
        lines.append(f"{prefix}{process}\t:{kind}\t:{f}\t{value}\n")
    return "".join(lines)


@pytest.fixture
def check(tmp_path, capsys):
    """Write files and check their directory. Returns the exit code, and the output with whitespace collapsed."""

    def run(files, *options):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        code = main(["check", str(tmp_path), *options])
        printed = capsys.readouterr()
        return code, " ".join((printed.err + printed.out).split())

    return run


FINE = "0 invoke write 1; 0 ok write 1; 1 invoke read nil; 1 ok read 1"
STALE = "0 invoke write 2; 0 ok write 2; 0 invoke write 3; 0 ok write 3; 1 invoke read nil; 1 ok read 2"
READS_ZERO = "1 invoke read nil; 1 ok read 0"
KNOSSOS = "{:configs ({:model #knossos.model.CASRegister{:value %s}}),\n :valid? %s}"


@pytest.mark.parametrize(
    "beginning",
    [
        READS_ZERO,
        "1 invoke cas [0 4]; 1 ok cas [0 4]",
        f"2 invoke cas [3 0]; {READS_ZERO}; 2 fail cas [3 0]",
    ],
)
@pytest.mark.parametrize(
    "files", [{"results.edn": "{:valid? true}"}, {"jepsen.log": ":model #knossos.model.CASRegister{:value 0}"}]
)
def test_a_register_starts_at_zero_if_its_directory_supports_that(beginning, files, check):
    code, text = check({"history.edn": as_edn(f"{beginning}; {FINE}"), **files})
    assert code == 0
    assert ("taken to start at 0" if "jepsen.log" in files else "taken as unknown") in text


KILL = ':nemesis info kill ["n2"]; :nemesis info kill ["n2"]'


@pytest.mark.parametrize("ending", ["jsonl", "edn"])
def test_an_unknown_start_outlasts_a_fault_and_a_conversion(ending, tmp_path, check):
    events = f"{KILL}; 1 invoke read nil; 1 ok read 7; {FINE}"
    assert check({"history.edn": as_edn(events), "results.edn": "{:valid? true}"})[0] == 0
    target = str(tmp_path / f"converted.{ending}")
    assert main(["check", str(tmp_path), "--convert-to", target]) == 0
    assert main(["check", target]) == 0
    assert main(["check", target, "--initial", "null"]) == 1


def test_keys_with_leftovers_need_an_unknown_start_and_a_checker_that_allows_it(check):
    files = {"history.edn": as_edn("0 invoke read [1 nil]; 0 ok read [1 7]; 0 invoke read [2 nil]; 0 ok read [2 9]")}
    code, text = check(files, "--model", "register")
    assert code == 1
    assert "add --initial unknown" in text
    assert check(files, "--model", "register", "--initial", "unknown")[0] == 0
    assert check(files, "--model", "session", "--initial", "unknown")[0] == 254
    assert check(files, "--model", "register", "--initial", "unknown", "--check", "causal")[0] == 254


def test_without_support_the_violation_states_its_assumption(check):
    code, text = check({"history.edn": as_edn(f"{READS_ZERO}; {FINE}")})
    assert code == 1
    assert "add --initial 0" in text


@pytest.mark.parametrize(
    ("events", "results", "options"),
    [
        (f"{READS_ZERO}; {FINE}", KNOSSOS % ("nil", "false"), ()),
        (f"{READS_ZERO}; {FINE}", "{:valid? true}", ("--initial", "null")),
        (f"{FINE}; {READS_ZERO}", "{:valid? true}", ()),
        (f"1 invoke read nil; 1 ok read nil; {READS_ZERO}; {FINE}", "{:valid? true}", ()),
    ],
)
def test_a_zero_that_cannot_be_the_initial_value_is_a_violation(events, results, options, check):
    code, text = check({"history.edn": as_edn(events), "results.edn": results}, *options)
    assert code == 1
    assert "add --initial" not in text


def test_the_counterexample_of_a_register_that_starts_at_zero_identifies_the_right_read(check):
    code, text = check({"history.edn": as_edn(f"{READS_ZERO}; {STALE}"), "results.edn": KNOSSOS % (3, "false")})
    assert code == 1
    assert "never written" not in text


@pytest.mark.parametrize("form", ["[7 {}]", "{}"])
@pytest.mark.parametrize(("last", "code"), [("[2 5]", 0), ("[1 4]", 1)])
def test_versions_are_not_mistaken_for_values(form, last, code, check):
    operations = [("write", "[nil 4]", "[1 4]"), ("cas", "[nil [4 5]]", "[2 [4 5]]"), ("read", "[nil nil]", last)]
    events = []
    for f, argument, result in operations:
        events.append(f"0 invoke {f} {form.format(argument)}; 0 ok {f} {form.format(result)}")
    assert check({"history.edn": as_edn(";".join(events))})[0] == code


@pytest.mark.parametrize(
    ("put", "take", "found", "model"),
    [
        ("write", "read", "7", "register"),
        ("write", "read", "7", "session"),
        ("add", "read", "[7]", "set-full"),
        ("enqueue", "dequeue", "7", "queue"),
    ],
)
def test_a_failed_write_is_reported_only_if_it_began_before_the_read_ended(put, take, found, model, check):
    failed = f"0 invoke {put} 7; 0 fail {put} 7"
    read = f"1 invoke {take} nil; 1 ok {take} {found}"
    for events, is_blamed in ((f"{read}; {failed}", False), (f"{failed}; {read}; {failed}", True)):
        code, text = check({"history.edn": as_edn(events)}, "--model", model)
        assert code == 1
        assert ("never" not in text) == is_blamed, text


def test_a_failed_transaction_that_began_after_the_read_is_not_reported(check):
    events = (
        "1 invoke txn [[:r 1 nil]]; 1 ok txn [[:r 1 [7]]]; 0 invoke txn [[:append 1 7]]; 0 fail txn [[:append 1 7]]"
    )
    code, text = check({"history.edn": as_edn(events)})
    assert code == 1
    assert "7 there was never written" in text
    assert "had failed" not in text


ISOLATED = '[:isolated {"n1" #{"n2" "n3"}, "n2" #{"n1"}, "n3" #{"n1"}}]'


def nemesis(*actions):
    return ";".join(f":nemesis info {f} nil; :nemesis info {f} {answer}" for f, answer in actions)


@pytest.mark.parametrize(
    ("actions", "faults"),
    [
        ([("start", ISOLATED), ("stop", ":network-healed")], [("partition", "n1 | n2 n3", ("n1",), 3)]),
        ([("start", '"Cut off {:n1 #{:n2}, :n2 #{:n1}}"')], [("partition", "n1 | n2", ("n1",), None)]),
        (
            [("start-partition", '[:isolated {"n1" #{"n2"}}]'), ("stop-partition", "nil"), ("stop-partition", "nil")],
            [("partition", "n1 does not hear n2", ("n1",), 3)],
        ),
        (
            [("kill", '{"n1" :killed}'), ("kill", '{"n2" :killed}'), ("start", '{"n1" :started}')],
            [("kill", "", ("n1",), 5), ("kill", "", ("n2",), 5)],
        ),
        ([("pause", '{"n3" ""}'), ("resume", "nil"), ("start", '{"n1" :started}')], [("pause", "", ("n3",), 3)]),
    ],
)
def test_the_actions_of_the_nemesis_become_faults(actions, faults, tmp_path):
    (tmp_path / "history.edn").write_text(as_edn(f"{nemesis(*actions)}; {FINE}"))
    windows = fault_windows(read_history(tmp_path).events)
    assert [(window.kind, window.detail, window.nodes, window.stop_index) for window in windows] == faults
    assert not any(window.proven for window in windows)


def test_the_counterexample_has_the_fault_and_the_lines_of_the_file(check):
    partition = nemesis(("start", ISOLATED))
    _, text = check({"history.edn": "\n" + as_edn(f"{partition}; {STALE}")})
    assert "A partition isolates n1 from the other two." in text
    assert "step 3 is in lines 6 and 7; step 4 is in lines 8 and 9" in text


def test_a_log_with_two_runs_is_rejected_at_the_second(check):
    run = "INFO [main] jepsen.core: Running test:\n" + as_table(FINE, "INFO [worker] jepsen.util: ")
    code, text = check({"jepsen.log": run + run})
    assert code == 254
    assert "line 6: a second run starts here" in text


@pytest.mark.parametrize(("value", "code"), [("nil", 0), ("5", 254)])
def test_an_init_is_omitted_unless_it_may_store_something(value, code, check):
    assert check({"history.edn": as_edn(f"0 invoke init {value}; 0 ok init {value}; {FINE}")})[0] == code


@pytest.mark.parametrize("prefix", ["", "INFO [worker] jepsen.util: "])
def test_values_and_errors_may_span_several_lines(prefix, tmp_path):
    write = "0 invoke write [1\n 2]; 0 info write [1 2]\t#error {\n :via :a :b}"
    events = f':nemesis info start "a\nb"; {write}; 1 invoke read nil'
    (tmp_path / "history.txt").write_text(as_table(events, prefix))
    history = read_history(tmp_path)
    assert [event.value for event in history.events] == ["a\nb", [1, 2], [1, 2], None]
    assert history.lines == [1, 3, 5, 7]


def test_a_directory_of_runs_names_its_newest_and_follows_latest(check, tmp_path):
    code, text = check({"kv/2024/history.edn": as_edn(STALE), "kv/2025/history.edn": as_edn(FINE)})
    assert code == 254
    assert f"such as {tmp_path}/kv/2025" in text
    (tmp_path / "latest").symlink_to("kv/2024")
    assert check({})[0] == 1


def test_a_run_in_the_binary_format_is_rejected_as_binary(check):
    assert "binary format" in check({"test.jepsen": "JEPSEN\0"})[1]


def test_the_target_of_a_symlink_is_not_quoted(check, tmp_path):
    (tmp_path / "history.edn").symlink_to("secret")
    code, text = check({"secret": "hunter2\n"})
    assert code == 254
    assert "hunter2" not in text


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_a_history_may_come_through_a_pipe(pack, capsys):
    reading, writing = os.pipe()
    with os.fdopen(writing, "wb") as pipe:
        pipe.write(pack(as_edn(FINE).encode()))
    with os.fdopen(reading, "rb"):
        assert main(["check", f"/dev/fd/{reading}", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["counts"]["ok"] == 2


@pytest.mark.parametrize("text", ["{:a 1, :b :c, :d 2.5, :e :f?, }", "#x{:a 1, :b :c, #_ 1 :d 2.5 :e :f?}"])
def test_the_first_entries_of_a_map_are_read_like_any_other(text):
    assert read_edn(text).values == [{"a": 1, "b": "c", "d": 2.5, "e": "f?"}]


def test_a_vector_of_numbers_is_read_like_any_other():
    assert read_edn("[1 2] [1  2] [1 2.5] #_[3] [1 2N] {[1 2] 3}").values == [
        [1, 2],
        [1, 2],
        [1, 2.5],
        [1, 2],
        {"[1,2]": 3},
    ]
