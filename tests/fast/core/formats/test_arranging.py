"""Properties that depend on the whole file: the order of events, their processes and their keys."""

import json

import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.formats.normalize import add_invocations, separate_overlaps
from splitbrain.formats.reader import read_history
from splitbrain.formats.validate import WrittenEvent
from splitbrain.history.op import NEMESIS


def read(tmp_path, *events):
    """Write the events to a file and read it. Returns (process, type, f, key, value) for each."""
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(event) + "\n" for event in events))
    history = read_history(path)
    assert [op.index for op in history.events] == list(range(len(history.events)))
    return [(op.process, op.type, op.f, op.key, op.value) for op in history.events]


def list_processes(rows):
    return [process for process, *_ in rows]


def list_keys_and_values(rows):
    return [(key, value) for *_, key, value in rows]


def event(process, type_, f="read", value=None, **more):
    return {"process": process, "type": type_, "f": f, "value": value, **more}


# ── order ────────────────────────────────────────────────────────────────────────────────────────────────────────────

WRITE = [event(0, "invoke", "write", 1), event(0, "ok", "write", 1)]
READ = [event(1, "invoke"), event(1, "ok")]


def numbered(events, numbers, name="index"):
    return [{**fields, name: number} for fields, number in zip(events, numbers, strict=True)]


def test_the_index_gives_the_order_where_it_contradicts_the_lines(tmp_path):
    rows = read(tmp_path, *numbered([*READ, *WRITE], [20, 30, 0, 10]))
    assert list_processes(rows) == [0, 0, 1, 1]


def test_events_of_one_index_stay_in_the_order_of_the_lines(tmp_path):
    rows = read(tmp_path, *numbered([*READ, *WRITE], [7, 7, 0, 0]))
    assert list_processes(rows) == [0, 0, 1, 1]


def test_an_index_that_only_some_have_must_agree_with_the_order(tmp_path):
    first, *rest = numbered([*READ, *WRITE], [1, 2, 3, 4])
    assert len(read(tmp_path, first, *READ[1:], *rest[1:])) == 4
    with pytest.raises(HistoryError, match="line 2: the event has no index, while those of others give another order"):
        read(tmp_path, rest[-1], *READ, first)
    late = numbered([*WRITE, *READ], [10, 100, 20, 30], "time")
    rows = read(tmp_path, *late[:-1], {**late[-1], "index": 0})
    assert list_processes(rows) == [0, 1, 1, 0]


def test_the_time_gives_the_order_where_there_is_no_index_and_the_lines_contradict_it(tmp_path):
    timed = numbered([*WRITE, *READ], [10, 100, 20, 30], "time")
    assert list_processes(read(tmp_path, *timed)) == [0, 1, 1, 0]
    indexed = numbered(timed, range(4))
    with pytest.raises(HistoryError, match="the indexes and the times give different orders"):
        read(tmp_path, *indexed)


def test_a_time_that_not_every_event_has_decides_nothing(tmp_path):
    rows = read(tmp_path, *numbered([*WRITE, *READ], [10, 100, None, 30], "time"))
    assert list_processes(rows) == [0, 0, 1, 1]


def test_operations_with_equal_timestamps_overlap(tmp_path):
    rows = read(tmp_path, *numbered([*READ, *WRITE], [20, 30, 10, 20], "time"))
    assert [(process, type_) for process, type_, *_ in rows][1:3] == [(1, "invoke"), (0, "ok")]


# ── keys ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_pairs_are_keys_and_values_if_a_read_requests_one(tmp_path):
    writes = [event(0, "invoke", "write", [1, 5]), event(0, "ok", "write", [1, 5])]
    assert list_keys_and_values(read(tmp_path, *writes)) == [(None, [1, 5])] * 2
    reads = [event(0, "invoke", value=[2, None]), event(0, "fail", value="timeout")]
    assert list_keys_and_values(read(tmp_path, *writes, *reads)) == [(1, 5), (1, 5), (2, None), (2, "timeout")]


@pytest.mark.parametrize("odd", [event(1, "invoke", "write", 7), event(1, "invoke")])
def test_in_a_keyed_history_every_value_needs_a_key(tmp_path, odd):
    with pytest.raises(HistoryError, match=r"line 2: the value must be \[key, value\], as a read asks for"):
        read(tmp_path, event(0, "invoke", value=[2, None]), odd)


def test_a_response_about_another_key_is_rejected(tmp_path):
    with pytest.raises(HistoryError, match=r"line 2: the value must be \[key, value\]"):
        read(tmp_path, event(0, "invoke", value=[2, None]), event(0, "ok", value=[3, 1]))


def test_an_event_that_names_its_key_has_its_value_as_it_is(tmp_path):
    rows = read(tmp_path, event(0, "invoke", "write", [1, 5], key="k"), event(1, "invoke", value=[2, None]))
    assert list_keys_and_values(rows) == [("k", [1, 5]), (2, None)]


# ── completions alone ────────────────────────────────────────────────────────────────────────────────────────────────


def test_each_completion_of_a_file_without_invocations_gets_one():
    events, unordered = add_invocations(
        [WrittenEvent(process=0, type="ok", f="txn", value=[["r", 1, 2]], version=(1, 2))]
    )
    assert [(op.type, op.value, op.version) for op in events] == [
        ("invoke", [["r", 1, None]], None),
        ("ok", [["r", 1, 2]], (1, 2)),
    ]
    assert not unordered


def test_an_added_invocation_directly_follows_the_previous_operation_of_its_process():
    completions = [
        WrittenEvent(process=process, type="ok", f="write", value=value) for value, process in enumerate((0, 1, 0))
    ]
    events, _ = add_invocations(completions)
    assert [(op.process, op.type) for op in events] == [
        (0, "invoke"), (1, "invoke"), (0, "ok"), (0, "invoke"), (1, "ok"), (0, "ok"),
    ]  # fmt: skip


def test_in_any_other_file_a_completion_without_an_invocation_is_rejected(tmp_path):
    with pytest.raises(HistoryError, match="line 3: process 1 completes read that it never invoked"):
        read(tmp_path, *WRITE, event(1, "ok"))


# ── several operations of a process at once ──────────────────────────────────────────────────────────────────────────


def test_each_operation_gets_its_own_process(tmp_path):
    rows = read(tmp_path, event(0, "invoke"), *WRITE, event(0, "ok", value=1))
    assert list_processes(rows) == [0, "p0.2", "p0.2", 0]


def test_values_distinguish_operations_of_one_function():
    events = [
        WrittenEvent(process=0, type="invoke", f="write", value=1),
        WrittenEvent(process=0, type="invoke", f="write", value=2),
        WrittenEvent(process=0, type="ok", f="write", value=2),
    ]
    assert [op.process for op in separate_overlaps(events)] == [0, "p0.2", "p0.2"]


def test_transactions_are_paired_regardless_of_their_read_results():
    invoked = ([["append", 1, 5]], [["r", 1, None]], [["r", 2, None]])
    returned = ([["r", 2, [7]]], [["append", 1, 5]], [["r", 1, [5]]])
    events = [WrittenEvent(process=0, f="txn", value=value) for value in invoked]
    events += [WrittenEvent(process=0, type="ok", f="txn", value=value) for value in returned]
    assert [op.process for op in separate_overlaps(events)] == [0, "p0.2", "p0.3", "p0.3", 0, "p0.2"]


TWO_READS = [WrittenEvent(process=0, f="read")] * 2


@pytest.mark.parametrize(
    "events",
    [
        [*TWO_READS, WrittenEvent(process=0, type="ok", f="read", value=2)],
        [WrittenEvent(process=0, f="read"), WrittenEvent(process=0, type="ok", f="write", value=1)],
        TWO_READS,
    ],
    ids=["it may be either", "it fits neither", "both are open for ever"],
)
def test_an_ambiguous_completion_is_not_guessed(events):
    assert separate_overlaps(events) is None


def test_faults_stay_as_they_are():
    assert separate_overlaps([WrittenEvent(process=NEMESIS, type="info", f="kill")])[0].process == NEMESIS
