"""Reading histories: ours, JSON arrays and Jepsen's EDN; and a one-line error for each invalid input."""

import msgspec
import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.formats.reader import read_history
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, Op

HEADER = b'{"splitbrain":1,"model":"register","workload":"session"}\n'
READ = Op(index=0, time=5, process=0, type="invoke", f="read", key="k")
DONE = Op(index=1, time=9, process=0, type="ok", f="read", key="k", value=3, node="n1", version=(1, 7))


def encode_line(op):
    return msgspec.json.encode(op) + b"\n"


def write_file(tmp_path, content, name="history.jsonl"):
    path = tmp_path / name
    path.write_bytes(content)
    return path


def error_for(tmp_path, content, name="history.jsonl"):
    with pytest.raises(HistoryError) as caught:
        read_history(write_file(tmp_path, content, name))
    message = str(caught.value)
    assert "\n" not in message
    assert message.startswith(str(tmp_path))
    return message.removeprefix(str(tmp_path) + "/")


def test_our_history_round_trips(tmp_path):
    history = read_history(write_file(tmp_path, HEADER + encode_line(READ) + encode_line(DONE)))
    assert history.header == Header(1, "register", workload="session")
    assert list(history.events) == [READ, DONE]
    assert history.truncated == ""


def test_a_run_directory_stands_for_its_history(tmp_path):
    write_file(tmp_path, HEADER + encode_line(READ) + encode_line(DONE))
    assert len(read_history(tmp_path).events) == 2


def test_a_history_without_header_is_foreign(tmp_path):
    assert read_history(write_file(tmp_path, encode_line(READ) + encode_line(DONE))).header.splitbrain == 0


def test_a_truncated_history_is_read_up_to_its_last_complete_line(tmp_path):
    history = read_history(write_file(tmp_path, HEADER + encode_line(READ) + encode_line(DONE)[:-9]))
    assert list(history.events) == [READ]
    assert history.truncated == "history.jsonl is truncated in line 3; events kept: the 1 before it."


def test_a_last_line_without_newline_is_complete_if_it_is_json(tmp_path):
    history = read_history(write_file(tmp_path, HEADER + encode_line(READ) + encode_line(DONE).rstrip()))
    assert len(history.events) == 2
    assert history.truncated == ""


def test_a_broken_line_in_the_middle_rejects_the_file(tmp_path):
    message = error_for(tmp_path, HEADER + encode_line(READ)[:-9] + b"\n" + encode_line(DONE))
    assert message.startswith("history.jsonl, line 2: this is not JSON")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "the file is empty; expected a history."),
        (b"\n \n", "the file is empty; expected a history."),
        (b"hello", "line 1: found hello; expected a history: one JSON operation per line, a JSON array"),
        (
            HEADER + b'{"process":0,"type":"maybe","f":"read"}\n',
            'line 2: the type must be invoke, ok, fail or info, not "maybe".',
        ),
        (HEADER + b'{"process":0,"type":"invoke","f":7}\n', "line 2: the f must be a name, not 7."),
        (
            HEADER + b'{"time":"x","process":0}\n',
            'line 2: the time must be a number of nanoseconds that fits in 64 bits, not "x".',
        ),
        (HEADER + encode_line(READ) + encode_line(DONE) * 2, "line 4: process 0 completes read that it never invoked."),
        (
            HEADER + encode_line(READ) * 2 + encode_line(DONE),
            "line 3: process 0 invokes read while its read of line 2 is still running.",
        ),
        (HEADER + b"\n\n" + encode_line(READ) + b"\n" + encode_line(DONE) * 2, "line 7: process 0 completes read"),
        (HEADER + b'{"type":"invoke"}\n', "line 2: the event names neither its process nor what was done; only the"),
        (b'{"splitbrain":"one"}\n', 'line 1: the splitbrain must be 1, the version of the format, not "one".'),
    ],
)
def test_an_error_names_its_line(tmp_path, content, message):
    assert message in error_for(tmp_path, content)


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(HistoryError, match=r"nowhere\.jsonl: no such file"):
        read_history(tmp_path / "nowhere.jsonl")


def test_invalid_utf_8_is_reported(tmp_path):
    content = HEADER + b'{"f":"\xff","process":1}\n' + encode_line(READ)
    assert "line 2: this is not JSON (a byte that is not UTF-8)" in error_for(tmp_path, content)


def test_a_json_array_is_a_history_with_or_without_header(tmp_path):
    ops = encode_line(READ).strip() + b",\n" + encode_line(DONE).strip()
    for content in (b"[" + ops + b"]", b"[" + HEADER.strip() + b"," + ops + b"]"):
        assert list(read_history(write_file(tmp_path, content)).events) == [READ, DONE]


def test_a_json_array_that_is_truncated_is_rejected_with_its_line(tmp_path):
    assert "line 2: this is not a complete JSON array" in error_for(
        tmp_path, b"[" + encode_line(READ) + b",{", "history.json"
    )


def test_an_element_that_is_not_an_operation_is_named_by_its_line(tmp_path):
    assert "line 2: the f must be a name, not 7." in error_for(tmp_path, b'[{"f":"read","process":0},\n{"f":7}]')


def test_foreign_indices_are_replaced_and_odd_errors_are_kept_as_text(tmp_path):
    content = b'{"index":7,"time":1.5,"process":0,"type":"invoke","f":"read"}\n'
    content += b'{"index":7,"time":2,"process":0,"type":"info","f":"read","error":["timeout",3]}\n'
    events = read_history(write_file(tmp_path, content)).events
    assert [op.index for op in events] == [0, 1]
    assert events[0].time == 1_500_000_000  # a time with a fraction is in seconds
    assert events[1].error == '["timeout",3]'


def test_fault_events_need_no_invocation(tmp_path):
    fault = Op(index=0, time=1, process=NEMESIS, type="info", f="start-partition")
    assert list(read_history(write_file(tmp_path, HEADER + encode_line(fault))).events) == [fault]


def test_jepsens_history_is_read(tmp_path):
    text = """{:type :invoke, :f :read, :value nil, :process 0, :time 10, :index 0}
              {:type :invoke, :f :start, :process :nemesis, :value nil, :time 11, :index 1}
              {:type :ok, :f :read, :value 3, :process 0, :time 20, :index 2}"""
    events = read_history(write_file(tmp_path, text.encode(), "history.edn")).events
    assert [(op.process, op.type, op.f, op.value) for op in events] == [
        (0, "invoke", "read", None),
        (NEMESIS, "invoke", "start", None),
        (0, "ok", "read", 3),
    ]


def test_jepsens_independent_keys_are_split_from_values(tmp_path):
    text = """[{:type :invoke, :f :read, :value [7 nil], :process 0}
               {:type :ok, :f :read, :value [7 3], :process 0}
               {:type :invoke, :f :cas, :value [7 [3 4]], :process 0}
               {:type :ok, :f :cas, :value [7 [3 4]], :process 0}]"""
    events = read_history(write_file(tmp_path, text.encode(), "history.edn")).events
    assert [(op.key, op.value) for op in events] == [(7, None), (7, 3), (7, [3, 4]), (7, [3, 4])]


def test_a_truncated_edn_history_keeps_its_complete_operations(tmp_path):
    text = '[{:type :invoke, :f :read, :process 0}\n{:type :ok, :f :read, :process 0, :error "tim'
    history = read_history(write_file(tmp_path, text.encode(), "history.edn"))
    assert len(history.events) == 1
    assert "truncated in line 2" in history.truncated


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{:type :ok :f}", "line 1: this is not EDN: found a map with a key and no value"),
        ("{:type :ok\n]", "line 2: this is not EDN: found ']', expected the '}' of '{'"),
        ("{:type :ok :process 0\n :value 1/0}", "line 2: this is not EDN: found '1/0', expected a number"),
        ("{:type :late, :f :read, :process 0}", 'line 1: the type must be invoke, ok, fail or info, not "late".'),
        (
            "\n{:type :invoke :f :write :process 0}{:type :ok :f :read :process 0}{:type :ok :f :read :process 0}",
            "line 2: process 0 invoked write and completes read.",
        ),
    ],
)
def test_an_error_in_edn_names_its_line(tmp_path, text, message):
    assert message in error_for(tmp_path, text.encode(), "history.edn")


@pytest.mark.parametrize("name", ["history.jsonl", "history.edn"])
def test_completions_without_a_process_have_no_order(tmp_path, name):
    jsonl = (
        b'{"process":null,"type":"ok","f":"txn","value":[["w","x",1]]}\n{"type":"ok","f":"txn","value":[["r","x",1]]}\n'
    )
    edn = b'{:process nil :type :ok :f :txn :value [[:w "x" 1]]} {:type :ok :f :txn :value [[:r "x" 1]]}'
    content = edn if name == "history.edn" else jsonl
    history = read_history(write_file(tmp_path, content, name))
    assert [(op.process, op.type) for op in history.events] == [(0, "invoke"), (1, "invoke"), (0, "ok"), (1, "ok")]
    assert (history.header.order, history.header.level) == ("session", "serializable")
