"""`check` finds the sessions and the model in the logs of applications, and explains their violations."""

import json

import pytest

from splitbrain.harness.cli import main

BOTH = "read-your-writes,monotonic-reads"


def op(f, value=None, **fields):
    return {"op": f, "value": value, **fields}


@pytest.fixture
def check(tmp_path, capsys):
    """Check operations that by default follow each other, from one client. Returns the exit code and the output."""

    def run(operations, *options, guarantees=BOTH):
        path = tmp_path / "log.jsonl"
        records = [{"client": 1, "start": 10 * n, "end": 10 * n + 5} | one for n, one in enumerate(operations, 1)]
        path.write_text("\n".join(map(json.dumps, records)))
        code = main(["check", str(path), "--check", guarantees, *options])
        return code, " ".join("".join(capsys.readouterr()).split())

    return run


@pytest.mark.parametrize(
    ("writes", "read", "fresh", "stale", "sentence"),
    [
        ([op("put", "a"), op("delete")], "get", None, "a", "deleted the key, then read the older a"),
        ([op("put", "a"), op("append", "b"), op("append", "c")], "get", "abc", "ab", "which lacks c"),
        ([op("append", 1), op("append", 2)], "read", [1, 2], [1], "appended 2, then read [1], which lacks 2"),
        ([op("append", 1), op("append", True)], "read", [1, True], [1, 1], "more often than it was appended"),
        ([op("append", 1), op("append", 1)], "read", [1, 1], [1], "which lacks some of that"),
        ([op("add", "x"), op("add", "y")], "read", ["y", "x"], ["y"], "added x"),
        ([op("add", "x"), op("remove", "x")], "read", [], ["x"], "removed x, then read the set with x"),
        ([op("increment", 2), op("increment", 2)], "read", 4, 2, "which is less than 4"),
        ([op("add", 5), op("add", 7, client=2)], "read", 12, 7, "increments that had begun are [5,7]"),
        ([op("write", 3), op("write", 3), op("write", 4)], "read", 4, 3, "Even the last write of 3"),
        ([op("txn", [["w", "x", 1], ["w", "x", 2]])], "txn", [["r", "x", 2]], [["r", "x", 1]], "had overwritten it"),
    ],
)
def test_each_model_has_session_guarantees(check, writes, read, fresh, stale, sentence):
    assert check([*writes, op(read, fresh), op(read, fresh)])[0] == 0
    code, output = check([*writes, op(read, stale)])
    assert code == 1
    assert sentence in output


@pytest.mark.parametrize(
    ("f", "written", "initial", "fresh"), [("add", 1, 10, 11), ("add", 1, [7], [1, 7]), ("append", 1, [7], [7, 1])]
)
def test_an_object_may_have_an_initial_value(check, f, written, initial, fresh):
    assert check([op(f, written), op("read", fresh), op("read", fresh)], f"--initial={initial}")[0] == 0
    assert check([op(f, written), op("read", initial)], f"--initial={initial}")[0] == 1


def test_the_count_that_an_increment_returns_is_a_read(check):
    increments = [op("increment", 1, result=1, client=2), op("increment", 1, result=2)]
    assert check([*increments, op("read", result=2)])[0] == 0
    assert check([*increments, op("read", result=1)])[0] == 1


def test_a_counter_that_shrinks_is_not_decided(check):
    code, output = check([op("add", 2), op("read", 2), op("add", -1), op("read", 1)])
    assert code == 2
    assert "a counter that grows" in output


@pytest.mark.parametrize("name", ["session", "session_id", "sessionId", "lsid", "client-session"])
def test_a_session_field_overrides_the_client(check, name):
    own = [op("write", 1, **{name: "a"}), op("read", 1, **{name: "a"}), op("read", 1, **{name: "a"})]
    code, output = check([*own, op("read", client=2, **{name: "a"})])
    assert code == 1
    assert "p1 and p2 are in the same session" in output
    assert check([*own, op("read", client=1, **{name: "b"})])[0] == 0


def test_a_field_that_may_name_the_session_must_be_explained(check):
    log = [op("write", 1, session_cookie="a"), op("read", client=2, session_cookie="a")]
    code, output = check(log)
    assert code == 254
    assert "--names session=session_cookie" in output
    assert check(log, "--names", "session=session_cookie")[0] == 1


@pytest.mark.parametrize("guarantees", ["read-your-writes", "causal", "strict-serializable"])
@pytest.mark.parametrize(("start", "code"), [(24, 0), (26, 1)])
def test_a_read_is_bound_by_what_had_completed_when_it_began(check, guarantees, start, code):
    log = [
        op("txn", [["append", "x", 1]], start=0, end=5),
        op("txn", [["r", "x", [1, 2]]], start=10, end=22),
        op("txn", [["append", "x", 2]], start=11, end=23),
        op("txn", [["append", "y", 3]], start=12, end=25),
        op("txn", [["r", "y", []]], start=start, end=30),
    ]
    assert check(log, guarantees=guarantees)[0] == code


@pytest.mark.parametrize("values", ["ab", "aba"])
def test_the_versions_of_reads_order_writes_that_have_none(check, values):
    writes = [op("put", value, client=client, start=1, end=9) for client, value in enumerate(values, 2)]
    reads = [op("get"), op("get", "a", version=3)]
    assert check([*writes, *reads, op("get", "b", version=4)], guarantees="monotonic-reads")[0] == 0
    code, output = check([*writes, *reads, op("get", "b", version=2)], guarantees="monotonic-reads")
    assert code == 1
    assert "(version 2)" in output


def test_an_ignored_operation_is_counted(check):
    log = [op("login"), op("write", 1), op("read", 1), op("read_replica", 1)]
    code, output = check(log)
    assert code == 254
    assert "read=read_replica" in output
    code, output = check(log, "--names", "read=read_replica,ignore=login")
    assert code == 0
    assert "2 of login" in output


@pytest.mark.parametrize(
    ("note", "code"),
    [({}, 1), ({"value": "up"}, 1), ({"value": "x"}, 254), ({"key": "k"}, 254), ({"error": "timeout"}, 254)],
)
def test_an_event_with_data_is_not_a_note(tmp_path, note, code):
    events = [{"type": "info", "f": "store"} | note, {"f": "read"}, {"type": "ok", "f": "read", "value": "x"}]
    path = tmp_path / "log.jsonl"
    path.write_text("\n".join(json.dumps({"process": 0} | event) for event in events))
    assert main(["check", str(path), "--model", "register"]) == code


@pytest.mark.parametrize(("writer", "reader", "code"), [("", "", 0), (2, None, 0), (7, "7", 1)])
def test_sessions_are_equal_only_if_both_are_named_alike(check, writer, reader, code):
    own = [op(f, 1, session_id=writer) for f in ("write", "read", "read")]
    assert check([*own, op("read", client=2, session_id=reader)])[0] == code


def test_completions_alone_are_in_the_order_of_their_session(tmp_path):
    events = [{"process": 0, "f": "write", "value": 1}, {"process": 1, "f": "read", "value": None}]
    path = tmp_path / "log.jsonl"
    path.write_text("\n".join(json.dumps({"type": "ok", "session": "s"} | event) for event in events))
    assert main(["check", str(path), "--check", "read-your-writes"]) == 1


def test_one_time_can_be_the_start_and_the_end(check):
    log = [op("write", 1, end=99), op("read")]
    assert check(log)[0] == 2
    assert check(log, "--names", "start=start,end=start,ignore=end")[0] == 1


def test_increments_whose_values_may_be_counts_must_be_explained(check):
    log = [op("increment", 1), op("increment", 2), op("read", 2)]
    assert check(log)[0] == 254
    assert check(log, "--names", "output=value")[0] == 0
    assert check(log, "--names", "add=increment")[0] == 1


@pytest.mark.parametrize(("result", "code"), [(False, 0), (True, 1)])
def test_a_remove_that_changed_nothing_is_not_a_write(check, result, code):
    log = [op("add", 2), op("add", 1, client=2), op("remove", 1, result=result), op("read", [1, 2])]
    assert check(log, guarantees="read-your-writes")[0] == code


def test_a_write_of_the_model_is_never_ignored(check):
    assert check([op("put", 1), op("delete", delete="x"), op("get", 1)], "--names", "ignore=delete")[0] == 1


def test_the_details_do_not_pass_a_guarantee_that_was_not_tested(check):
    code, output = check([op("write", 1), op("read", 1, client=2)], "--format", "details", guarantees="pram")
    assert code == 2
    assert "? pram No violation, but pram was not tested." in output


def test_a_transaction_cannot_read_its_own_append_twice(check):
    assert check([op("txn", [["append", "x", 2], ["r", "x", [2, 2]]]), op("txn", [["r", "x", [2]]])])[0] == 1
