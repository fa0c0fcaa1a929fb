"""Run directories and workloads of Jepsen and Maelstrom, checked by `splitbrain check`."""

import json

import pytest

from splitbrain.formats import reader
from splitbrain.formats.reader import read_history
from splitbrain.harness.cli import main


def operation(process, f, argument, result=None, *, at_s=0, outcome="ok", more=""):
    """The two events of an operation as (seconds, process, type, f, value, more fields)."""
    return [(at_s, process, "invoke", f, argument, more), (at_s, process, outcome, f, result or argument, more)]


def as_edn(events):
    lines = []
    for index, (at_s, process, kind, f, value, more) in enumerate(events):
        time_ns = at_s * 10**9 + index
        fields = f":index {index}, :time {time_ns}, :type :{kind}, :process {process}, :f :{f}, :value {value} {more}"
        lines.append("{" + fields + "}\n")
    return "".join(lines)


def as_table(events):
    return "".join(f"{process}\t:{kind}\t:{f}\t{value}\n" for _, process, kind, f, value, _ in events)


def as_log(events):
    lines = []
    for event in events:
        at_s = event[0]
        lines.append(f"2024-03-01 10:00:{at_s:02},000{{GMT}}\tINFO\t[jepsen worker 0] jepsen.util: {as_table([event])}")
    return "".join(lines)


FORMS = {"history.edn": as_edn, "history.txt": as_table, "jepsen.log": as_log}


@pytest.fixture
def check(tmp_path, capsys):
    """Write a run directory and check it. Returns the exit code, and the result or the error."""

    def run(files, *options):
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        code = main(["check", str(tmp_path), "--json", *options])
        printed = capsys.readouterr()
        if code == 254:  # refused
            return code, printed.err + printed.out
        return code, json.loads(printed.out)

    return run


BROADCASTS = [*operation(0, "broadcast", "7"), *operation(1, "read", "nil", "[]")]


@pytest.mark.parametrize("name", FORMS)
@pytest.mark.parametrize(("last", "code"), [("[7]", 0), ("[]", 1)])
def test_unmarked_final_reads_are_found_in_every_form(name, last, code, check):
    events = [*BROADCASTS, *operation(1, "read", "nil", last, at_s=10), *operation(0, "read", "nil", "[7]", at_s=10)]
    assert check({name: FORMS[name](events), "results.edn": "{:valid? :unknown}"})[0] == code


@pytest.mark.parametrize("name", FORMS)
def test_an_interrupted_run_is_not_reported_for_a_read_that_lags(name, check):
    assert check({name: FORMS[name](BROADCASTS)})[0] == 2


def test_a_pause_with_a_pending_operation_is_not_convergence_time(check):
    slow = [(0, 2, "invoke", "read", "nil", ""), (10, 2, "info", "read", "nil", "")]
    events = [*BROADCASTS, *slow, *operation(1, "read", "nil", "[]", at_s=10)]
    assert check({"history.edn": as_edn(events)})[0] == 2


LAGGING_SET = as_edn(
    [*operation(0, "add", "1"), *operation(1, "read", "nil", "#{}"), *operation(1, "read", "nil", "#{1}")]
)


def test_a_set_without_a_hint_is_rejected_with_its_candidates(check):
    code, error = check({"history.edn": LAGGING_SET})
    assert code == 254
    assert "set-full or set-final or eventual-set" in error


@pytest.mark.parametrize(("reads", "code"), [(["2", "2"], 0), (["0", "2"], 254), (["[2]", "[2 9]"], 1)])
def test_a_model_is_required_only_if_the_candidates_disagree(reads, code, check):
    first, last = reads
    events = [*operation(0, "add", "2"), *operation(1, "read", "nil", first), *operation(1, "read", "nil", last)]
    assert check({"history.edn": as_edn(events)})[0] == code


def test_the_model_is_inferred_from_the_figures_of_the_results(check):
    assert check({"history.edn": LAGGING_SET, "results.edn": "{:valid? true, :stable-count 1}"})[0] == 0


def test_echo_is_rejected_as_having_nothing_to_check(check):
    code, error = check({"history.edn": as_edn(operation(0, "echo", '"hi"'))})
    assert code == 254
    assert "line 1: this is Maelstrom's echo workload" in error


STALE = as_edn([*operation(0, "txn", "[[:w 4 1]]"), *operation(1, "txn", "[[:r 4 nil]]")])


@pytest.mark.parametrize(
    ("log", "code"),
    [
        (" :workload :txn-rw-register\n :consistency-models [:read-committed]\n", 0),
        (" :consistency-models\n (:read-uncommitted :serializable)\n", 0),
        (" :consistency-models #{:serializable :strict-serializable}\n", 1),
        ("lein run test -w txn-rw-register --consistency-models read-committed\n", 0),
        (" :isolation :strict-serializable\n :expected-consistency-model :snapshot-isolation\n", 0),
        (" :consistency-models [:cursor-stability]\n", 0),
        (" :consistency-models [:of-tomorrow]\n", 254),
        ("", 1),
    ],
)
def test_a_directory_is_checked_by_the_level_that_its_log_specifies(log, code, check):
    assert check({"history.edn": STALE, "jepsen.log": log})[0] == code


def test_an_option_overrides_the_directory_and_both_verdicts_are_shown(check):
    files = {"history.edn": STALE, "jepsen.log": ":consistency-models [:serializable]", "results.edn": "{:valid? true}"}
    code, result = check(files, "--check", "strict-serializable")
    assert code == 1
    assert result["notes"] == [
        "results.edn says valid; our verdict is violation.",
        "jepsen.log asks for serializable; strict-serializable was checked.",
    ]


@pytest.mark.parametrize(
    ("results", "note"),
    [
        ("{:perf {:valid? true},\n :workload {:valid? false},\n :valid? false}", "says invalid (in workload), which"),
        ("{:perf\n {:valid? true},\n :error #<not edn)>,\n :valid? :unknown}", "says unknown;"),
    ],
)
def test_the_verdict_of_a_directory_is_the_outermost_one(results, note, check):
    _, result = check({"history.edn": STALE, "results.edn": results})
    assert note in result["notes"][0]


def test_fields_that_a_jepsen_client_added_are_not_mistaken_for_ours(check):
    assert check({"history.edn": as_edn(operation(0, "generate", "nil", "1", more=':version 3 :token "a"'))})[0] == 0


def test_an_empty_history_falls_back_to_the_log(check):
    assert check({"history.edn": "", "jepsen.log": as_log(operation(0, "generate", "nil", "1"))})[0] == 0


@pytest.mark.parametrize(("other", "code"), [("[[:r 0 1] [:r 1 1]]", 0), ("[[:r 0 nil] [:r 1 1]]", 1)])
def test_read_and_write_micro_ops_are_the_long_fork_workload(other, code, check):
    asked = "[[:r 0 nil] [:r 1 nil]]"
    events = [
        *operation(0, "write", "[[:w 0 1]]"),
        *operation(1, "write", "[[:w 1 1]]"),
        *operation(2, "read", asked, "[[:r 0 1] [:r 1 nil]]"),
        *operation(3, "read", asked, other),
    ]
    assert check({"history.edn": as_edn(events)})[0] == code


def test_jepsens_kafka_workload_is_translated(tmp_path):
    events = [
        *operation(0, "send", "[[:send 3 10]]", "[[:send 3 [0 10]]]"),
        *operation(1, "crash", "nil", outcome="info"),
        *operation(2, "assign", "[3]", more=":seek-to-beginning? true"),
        *operation(2, "assign", "[3 4]"),
        *operation(2, "poll", "[[:poll]]"),
        *operation(2, "poll", "[[:poll]]", "[[:poll {3 [[0 10]]}]]", more=":rebalance-log [{:keys [3]}]"),
        *operation(2, "txn", "[[:poll]]", "[[:poll {3 [[0 10]]}]]", outcome="fail"),
    ]
    path = tmp_path / "history.edn"
    path.write_text(as_edn(events))
    polled = ["poll", {"3": [[0, 10]]}]
    rebalance = ["rebalance", ["3"]]
    assert [op.value for op in read_history(path).events if op.type != "invoke"] == [
        [["send", "3", [0, 10]]],
        {"3": 0},
        {"3": None, "4": None},
        [["poll", {}]],
        [rebalance, polled, rebalance],
        [polled, rebalance],
    ]


@pytest.mark.parametrize(("name", "code"), [("history.edn", 1), ("history.txt", 0)])
def test_an_assign_may_be_a_seek_only_in_a_file_that_does_not_record_seeks(name, code, check):
    reading = [*operation(1, "assign", "[3]"), *operation(1, "poll", "[[:poll]]", "[[:poll {3 [[0 10]]}]]")]
    events = [*operation(0, "send", "[[:send 3 10]]", "[[:send 3 [0 10]]]"), *reading, *reading]
    assert check({name: FORMS[name](events)})[0] == code


@pytest.mark.parametrize("ending", ["jsonl", "edn"])
def test_a_final_read_stays_final_in_another_format_and_in_a_long_file(ending, tmp_path, monkeypatch):
    monkeypatch.setattr(reader, "LONG", 0)
    source = tmp_path / "history.edn"
    source.write_text(as_edn([*BROADCASTS, *operation(1, "read", "nil", "[]", more=":final? true")]))
    target = tmp_path / f"converted.{ending}"
    assert main(["check", str(source), "--convert-to", str(target)]) == 0
    assert main(["check", str(target), "--json"]) == 1


FINAL = ":final? true"
ADD = operation(0, "broadcast", "7")


def read(process, result, at_s=10, more=""):
    return operation(process, "read", "nil", result, at_s=at_s, more=more)


def fault(f, at_s):
    return [(at_s, ":nemesis", "info", f, "nil", "")] * 2


@pytest.mark.parametrize(
    ("events", "code"),
    [
        pytest.param([*ADD, *read(1, "[]"), *read(1, "[7]", 11)], 0, id="a later read converges"),
        pytest.param([*ADD, *read(1, "[]", more=FINAL), *read(1, "[7]", more=FINAL)], 0, id="a later final read does"),
        pytest.param([*ADD, *read(1, "[7]", more=FINAL), *read(1, "[]", more=FINAL)], 1, id="a later read loses"),
        pytest.param([*ADD, *read(1, "[]", more=FINAL), *read(2, "[7]", more=FINAL)], 1, id="another node converges"),
        pytest.param([*fault("start-partition", 0), *ADD, *read(1, "[]")], 2, id="a fault is in force"),
        pytest.param([*ADD, *fault("stop-partition", 9), *read(1, "[]")], 2, id="a fault has just ended"),
        pytest.param([*ADD, *fault("stop-partition", 1), *read(1, "[]")], 1, id="a fault ended long ago"),
        pytest.param([ADD[0], *read(1, "[]", 0, FINAL), ADD[1]], 2, id="the add ends after the final read"),
        pytest.param([*read(1, "[]", 0, FINAL), *ADD, *read(2, "[7]", more=FINAL)], 2, id="one final read is early"),
        pytest.param([*ADD, *read(1, "[]", 1, ':node "n2"'), *read(0, "[7]", more=':node "n1"')], 2, id="unread node"),
    ],
)
def test_final_reads_decide_only_what_they_show(events, code, check):
    assert check({"history.edn": as_edn(events)})[0] == code


@pytest.mark.parametrize(("last", "code"), [("[7]", 0), ("[]", 2)])
def test_without_times_or_results_the_last_reads_cause_no_false_positive(last, code, check):
    assert check({"history.txt": as_table([*ADD, *read(1, last), *read(0, "[7]")])})[0] == code


OWN_WRITE_MISSED = as_edn([*operation(0, "txn", "[[:w 4 1]]"), *operation(0, "txn", "[[:r 4 nil]]")])
SKEWED = as_edn([*operation(0, "txn", "[[:r 1 nil] [:w 2 1]]"), *operation(1, "txn", "[[:r 2 nil] [:w 1 1]]")])
FAILED_SEND = as_edn(
    [
        *operation(0, "txn", "[[:send 1 1]]", outcome="fail"),
        *operation(1, "assign", "[1]"),
        *operation(1, "poll", "[[:poll]]", "[[:poll {1 [[0 1]]}]]"),
    ]
)
UNORDERED = as_edn(
    [
        *operation(0, "enqueue", "1"),
        *operation(0, "enqueue", "2"),
        *operation(0, "dequeue", "nil", "2"),
        *operation(0, "dequeue", "nil", "1"),
    ]
)


@pytest.mark.parametrize(
    ("history", "log", "results", "code"),
    [
        (OWN_WRITE_MISSED, ":consistency-models [:serializable :strong-session-snapshot-isolation]", "", 1),
        (SKEWED, ":consistency-models [:strong-session-snapshot-isolation :serializable]", "", 1),
        (SKEWED, "test --consistency-models read-committed --consistency-models serializable", "", 1),
        (SKEWED, ':consistency-models ["snapshot-isolation"]', "", 0),
        (SKEWED, ":isolation :repeatable-read", "", 0),
        (FAILED_SEND, ':isolation-level "read_uncommitted"', "", 0),
        (FAILED_SEND, ':isolation-level "read_committed"', "", 1),
        (LAGGING_SET, "", "{:valid? false, :stable-count 1, :stale-count 1, :lost-count 0}", 1),
        (UNORDERED, "", "{:valid? true, :final-queue #knossos.model.UnorderedQueue{:pending #{}}}", 0),
    ],
    ids=range(9),
)
def test_the_settings_of_a_directory_are_applied(history, log, results, code, check):
    assert check({"history.edn": history, "jepsen.log": log, "results.edn": results})[0] == code


@pytest.mark.parametrize("ending", ["jsonl", "edn"])
def test_a_converted_directory_keeps_its_level(ending, tmp_path, check):
    target = tmp_path / f"converted.{ending}"
    assert check({"history.edn": SKEWED, "jepsen.log": ":consistency-models [:snapshot-isolation]"})[0] == 0
    assert main(["check", str(tmp_path), "--convert-to", str(target)]) == 0
    assert main(["check", str(target), "--json"]) == 0


MISSED_PUT = as_edn([*operation(0, "put", '"a"', more=":key 1"), *operation(0, "get", "nil", more=":key 1")])


@pytest.mark.parametrize(
    ("history", "options", "code"),
    [
        (FAILED_SEND, "--check PL-1", 0),
        (FAILED_SEND, "--check serializable", 254),
        (FAILED_SEND, "--initial 0", 254),
        (MISSED_PUT, "--nil-reads unknown", 2),
        (MISSED_PUT, "--check serializable", 254),
        (SKEWED, "--nil-reads unknown", 254),
        (as_edn([*operation(0, "put", '"a"', more=':key "k"'), *operation(0, "delete", '"k"')]), "", 254),
        (as_edn([*operation(0, "increment", "1"), *read(1, "1", more=FINAL)]), "--check serializable", 254),
    ],
    ids=range(8),
)
def test_a_setting_that_would_be_ignored_is_applied_or_rejected(history, options, code, check):
    assert check({"history.edn": history}, *options.split())[0] == code


def test_the_history_file_of_a_directory_is_checked_as_the_directory_is(tmp_path, check):
    assert check({"history.edn": SKEWED, "jepsen.log": ":consistency-models [:snapshot-isolation]"})[0] == 0
    assert main(["check", str(tmp_path / "history.edn"), "--json"]) == 0


def test_set_full_loses_an_element_that_only_a_read_had_shown(check):
    events = [*operation(0, "add", "1", outcome="info"), *read(1, "#{1}", 1), *read(1, "#{}", 2)]
    results = "{:valid? false :stable-count 0 :lost-count 1}"
    assert check({"history.edn": as_edn(events), "results.edn": results})[0] == 1


def test_an_unordered_queue_that_was_not_drained_is_not_a_false_positive(check):
    events = [*operation(0, "enqueue", "1"), *operation(0, "enqueue", "2"), *operation(0, "dequeue", "nil", "2")]
    assert check({"history.edn": as_edn(events), "results.edn": "{:final-queue #a.UnorderedQueue{}}"})[0] in (0, 2)


@pytest.mark.parametrize(("more", "code"), [("", 0), (FINAL, 2)])
def test_a_stream_may_lag_unless_its_last_call_is_final(more, code, check):
    events = [
        *operation(1, "watch", '{"key" "a" "from" 1}'),
        *operation(0, "put", "1", more=':key "a" :version [0 2]'),
        *operation(1, "events", "nil", '[[["put" "a" 1 2]]]'),
        *operation(0, "put", "2", more=':key "a" :version [0 3]'),
        *operation(1, "events", "nil", "[]", more=more),
    ]
    history = '; splitbrain header: {"splitbrain": 1, "model": "watch"}\n' + as_edn(events)
    assert check({"history.edn": history})[0] == code
