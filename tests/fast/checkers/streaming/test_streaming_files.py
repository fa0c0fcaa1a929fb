"""Streamed files get the same verdicts and error messages as files that are read whole."""

import json
from functools import partial
from itertools import count

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.streaming import StreamingCounter, StreamingRegister, StreamingSessions, StreamMonitor
from splitbrain.checkers.streaming.files import check_stream
from splitbrain.harness.base.errors import HistoryError
from splitbrain.harness.cli import main
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.streaming import EventStream, StreamError
from tests.support.made_histories import Story


def write_story(path, story):
    lines = [msgspec.json.encode(story.header), *(msgspec.json.encode(op) for op in story.events)]
    path.write_bytes(b"\n".join(lines) + b"\n")
    return path


def make_stale_read(model="session"):
    story = Story(model=model)
    story.write(1, 1, (1, 1))
    story.fault("start")
    story.write(1, 2, (1, 2))
    story.fault("stop")
    story.read(1, 1, (1, 1))
    return story


@pytest.mark.parametrize("block_bytes", [1, 7, 100, 1 << 20])
def test_a_file_is_read_the_same_in_blocks_of_any_size(tmp_path, block_bytes):
    story = make_stale_read()
    stream = EventStream(write_story(tmp_path / "history.jsonl", story), block_bytes=block_bytes)
    assert msgspec.json.encode([op for events in stream for op in events]) == msgspec.json.encode(story.events)
    assert stream.header.model == "session"
    assert stream.count == len(story.events)
    assert stream.truncated == ""


@pytest.mark.parametrize("cut", [1, 30])
def test_a_file_that_was_cut_off_is_streamed_up_to_its_last_whole_line(tmp_path, cut):
    story = make_stale_read()
    path = write_story(tmp_path / "history.jsonl", story)
    path.write_bytes(path.read_bytes()[: -1 - cut])
    stream = EventStream(path, block_bytes=64)
    assert sum(map(len, stream)) == len(story.events) - 1
    last_line = len(story.events) + 1
    assert stream.truncated == f"history.jsonl was cut off inside line {last_line}; events kept: the 9 before it."


def read_answers(capsys):
    """Return each checker's answer from the JSON that the command has printed."""
    result = json.loads(capsys.readouterr().out)
    return {verdict["checker"]: verdict["answer"] for verdict in result["verdicts"]}


@pytest.mark.parametrize("model", ["session", "register"])
def test_a_violation_is_found_in_a_streamed_file(tmp_path, model, capsys):
    path = write_story(tmp_path / "history.jsonl", make_stale_read(model))
    result = check_stream(path)
    assert result.outcome == "violation"
    assert result.counts.operations == 3
    assert result.faults[0].proven is True
    assert main(["check", str(path), "--stream", "--json"]) == 1
    streamed = read_answers(capsys)
    assert main(["check", str(path), "--json"]) == 1
    whole = read_answers(capsys)
    for checker in streamed.keys() & whole.keys():
        assert streamed[checker] == whole[checker]
    assert main(["check", str(path), "--stream"]) == 1
    assert "VIOLATION" in capsys.readouterr().out


def test_a_large_session_history_is_streamed_without_being_asked(tmp_path, monkeypatch, capsys):
    path = write_story(tmp_path / "history.jsonl", make_stale_read())
    monkeypatch.setattr("splitbrain.harness.judging.streaming.STREAM_THRESHOLD_BYTES", 10)
    assert main(["check", str(path), "--json"]) == 1
    assert "forgotten" in capsys.readouterr().out  # only a streaming checker forgets
    assert main(["check", str(write_story(tmp_path / "other.jsonl", make_stale_read("register"))), "--json"]) == 1
    assert "forgotten" not in capsys.readouterr().out


HEADER_LINE = '{"splitbrain":1,"model":"session"}\n'
READ = '{"process":0,"type":"invoke","f":"read"}\n'


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (HEADER_LINE + '{"process":0,"type":"invoke","f":3}\n', "line 2: the f must be a name, not 3."),
        (HEADER_LINE + "\n{broken}\n{}\n", "line 3: this is not JSON"),
        ('{"splitbrain":1,"model":7}\n', "line 1: the model must be a name"),
        (HEADER_LINE + READ + "\n" + READ.replace("invoke", "ok"), "line 4: a read that succeeded needs something"),
        (HEADER_LINE + "{}\n", "line 2: the event names neither its process"),
        (HEADER_LINE + READ.replace("read", "raed"), "line 2: the operation is called raed, but a session has only"),
    ],
)
def test_a_broken_file_is_refused_in_the_same_sentence_whether_it_is_streamed_or_not(tmp_path, text, message, capsys):
    path = tmp_path / "history.jsonl"
    path.write_text(text)
    assert main(["check", str(path), "--stream"]) == 254
    sentence = capsys.readouterr().err
    assert message in sentence
    assert main(["check", str(path)]) == 254
    assert capsys.readouterr().err == sentence


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[]", "it does not begin with one JSON operation per line"),
        ('{"splitbrain":1,"model":"queue"}\n', "it is of the model queue"),
        (READ, "no --model is given"),
        (HEADER_LINE + READ * 2, "process 0 invokes read while its read of line 2 is still running"),
        (
            HEADER_LINE + READ + '{"process":1,"type":"ok","f":"read"}\n',
            "process 1 completes read that it never invoked",
        ),
        (
            HEADER_LINE + READ.replace("{", '{"index":7,') + READ.replace("0", "1").replace("{", '{"index":6,'),
            "not in the order",
        ),
        (
            HEADER_LINE + READ.replace("{", '{"time":7,') + READ.replace("0", "1").replace("{", '{"time":6,'),
            "not in the order",
        ),
        (HEADER_LINE + READ + READ.replace("{", '{"index":1,'), "some events have an index and others have none"),
        (HEADER_LINE + READ.replace("read", "write"), "the value of a write is not known"),
        (HEADER_LINE + READ.replace("}", ',"value":[1,null]}'), "its values may be"),
    ],
)
def test_a_history_that_cannot_be_streamed_is_inconclusive(tmp_path, text, message, capsys):
    path = tmp_path / "history.jsonl"
    path.write_text(text)
    with pytest.raises(StreamError, match=message):
        check_stream(path)
    assert main(["check", str(path), "--stream"]) == 2
    assert "Leave out --stream" in " ".join(capsys.readouterr().out.split())


def test_a_missing_file_gives_a_clear_error(tmp_path):
    with pytest.raises(HistoryError, match="cannot be read"):
        check_stream(tmp_path / "nowhere.jsonl")


def test_irrelevant_oddities_in_foreign_files_are_tolerated(tmp_path):
    path = tmp_path / "foreign.jsonl"
    path.write_text(
        '{"process":0,"type":"invoke","f":"write","value":1,"time":1.5,"index":7}\n'
        '{"process":0,"type":"ok","f":"write","value":1,"error":["why"],"version":[1,1],"index":8}\n'
    )
    assert check_stream(path, {"model": "session"}).outcome == "valid"


def test_a_monitor_reports_only_the_first_violation():
    story = make_stale_read()
    story.read(1, None, (0, 0))
    monitor = StreamMonitor([StreamingSessions(story.header), StreamingRegister(story.header)])
    reports = [monitor.event(op) for op in story.events]
    sentences = [report for report in reports if report]
    assert sentences == [
        "read-your-writes was broken by the operation at event 8:"
        " At k, p1 wrote version 1.2, then read 1 (version 1.1)."
    ]


def test_streaming_sessions_without_versions_is_unknown_with_a_reason():
    story = Story(model="session")
    story.write(1, 1)
    story.write(1, 2, (1, 2), key="other")
    checker = StreamingSessions(story.header)
    for op in story.events:
        assert not checker.event(op)
    assert {verdict.reason for verdict in checker.verdicts()} == {"k: operation 0 returned no version."}


def test_garbage_and_aborted_reads_are_found_while_streaming():
    story = Story(model="session")
    story.write(1, 1, (1, 1))
    garbage = story.read(2, 99, (1, 2))
    failed_write = story.event(3, "invoke", "write", 5)
    story.read(2, 5, (1, 3))
    story.event(3, "fail", "write", 5)
    checker = StreamingSessions(story.header, ("monotonic-reads",))
    anomalies = [anomaly for op in story.events for anomaly in checker.event(op)]
    assert [(anomaly.name, anomaly.culprit) for anomaly in anomalies] == [
        ("garbage-read", garbage),
        ("aborted-read", failed_write),
    ]


def test_an_operation_that_a_counter_lacks_makes_the_verdict_unknown():
    counter = StreamingCounter(Header(splitbrain=1, model="counter"))
    for number, event_type in enumerate(("invoke", "ok")):
        counter.event(Op(index=number, process=0, type=event_type, f="enqueue", value=1))
    (verdict,) = counter.verdicts()
    assert verdict.answer == "unknown"
    assert verdict.reason.startswith("'enqueue' is not an operation of a count")


def test_no_guarantee_is_called_valid_where_a_key_could_not_be_judged(tmp_path):
    story = make_stale_read()
    story.write(2, 7, None, key="without versions")
    [verdict] = check_stream(write_story(tmp_path / "history.jsonl", story)).verdicts
    assert {part.answer for part in verdict.parts} == {"invalid", "unknown"}


def test_no_guarantee_is_called_valid_if_the_budget_ends_before_the_file(tmp_path, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.streaming.files.EventStream", partial(EventStream, block_bytes=150))
    story = Story(model="session")
    for number in range(1, 100):
        story.write(1, number, (1, number))
    budget = Budget(10, now_ns=count(step=10**9).__next__)  # each look at the clock takes a second
    [verdict] = check_stream(write_story(tmp_path / "history.jsonl", story), budget=budget).verdicts
    assert 0 < verdict.counts["writes"] < 99
    assert {verdict.answer, *(part.answer for part in verdict.parts)} == {"unknown"}
