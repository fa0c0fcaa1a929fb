"""A dozen broken files of each format: a one-line error with the line number; never a stack trace."""

import pytest

from splitbrain.harness.cli import main

HEAD = '{"splitbrain":1,"model":"register"}\n'
INVOKE = '{"process":0,"type":"invoke","f":"write","value":1}\n'
JSON_LINES = [
    (HEAD + INVOKE + '{"process":0,"type":"ok"\n' + INVOKE, 'line 3: this is not JSON (input data was truncated): {"p'),
    (
        HEAD + INVOKE + '{"process":0,"type":"done","f":"write"}\n',
        'line 3: the type must be invoke, ok, fail or info, not "done".',
    ),
    (
        HEAD + '{"process":1.5,"type":"invoke","f":"read"}\n',
        "line 2: the process must be a whole number or a name, not 1.5.",
    ),
    (HEAD + '{"process":null,"f":"read"}\n', "line 2: the event does not name its process."),
    (HEAD + '{"process":0,"type":"invoke","f":7}\n', "line 2: the f must be a name, not 7."),
    (
        HEAD + '{"process":0,"f":"read","time":"noon"}\n',
        'line 2: the time must be a number of nanoseconds that fits in 64 bits, not "noon".',
    ),
    (
        HEAD + INVOKE + '{"process":0,"type":"ok","version":[1,2,3]}\n',
        "line 3: the version must be a whole number, or two: [generation, index], not [1,2,3].",
    ),
    (
        HEAD + '{"process":0,"f":"read","session":[1]}\n',
        "line 2: the session must be a whole number or a name, not [1].",
    ),
    (HEAD + '{"process":0,"f":"read","index":"3"}\n', "line 2: the index must be a whole number that fits in 64"),
    ('{"splitbrain":1,"model":7}\n' + INVOKE, "line 1: the model must be a name, not 7."),
    ('{"splitbrain":1,"fail_cas":"maybe"}\n', 'the fail_cas must be drop, mismatch or returned, not "maybe".'),
    ('{"splitbrain":1,"order":"none"}\n', 'line 1: the order must be session, time, or "", not "none".'),
    ('{"splitbrain":7}\n', "line 1: the splitbrain must be 1, the version of the format, not 7."),
    (
        INVOKE + '{"splitbrain":1,"model":"register"}\n',
        "line 2: the event names neither its process nor what was done; only",
    ),
    (HEAD + '{"type":"invoke"}\n', "line 2: the event names neither its process nor what was done"),
    (HEAD + INVOKE + INVOKE, "line 3: process 0 invokes write while its write of line 2 is still running."),
    (HEAD + "\x00\n" + INVOKE, "line 2: this is not JSON (invalid character (byte 0))"),
    ("", "the file is empty; expected a history."),
]
EDN_INVOKE = "{:type :invoke, :f :read, :process 0}\n"
EDN = [
    (
        "{:type :invoke, :process 0\n" + EDN_INVOKE,
        "line 1: this is not EDN: found '{' that is not closed before the next",
    ),
    (
        "[{:type :invoke, :process 0\n " + EDN_INVOKE + "]",
        "line 3: this is not EDN: found ']', expected the '}' of '{'",
    ),
    (
        EDN_INVOKE + "{:type :done, :f :read, :process 0}\n",
        'line 2: the type must be invoke, ok, fail or info, not "done".',
    ),
    ("{:type :invoke, :f :read, :process 1.5}\n", "line 1: the process must be a whole number or a name, not 1.5."),
    ("{:type :invoke, :f 7, :process 0}\n", "line 1: the f must be a name, not 7."),
    (
        '{:type :invoke, :f :read, :process 0, :time "noon"}\n',
        'line 1: the time must be a number of nanoseconds that fits in 64 bits, not "noon".',
    ),
    (EDN_INVOKE + "\n{:type :ok, :f}\n", "line 3: this is not EDN: found a map with a key and no value."),
    (EDN_INVOKE + "]\n", "line 2: this is not EDN: found ']', expected a value."),
    (
        "{:type :invoke, :f :write, :process 0, :value 12x}\n",
        "line 1: this is not EDN: found '12x', expected a number.",
    ),
    (
        "{:type :invoke, :f :write, :process 0, :value 1/0}\n",
        "line 1: this is not EDN: found '1/0', expected a number.",
    ),
    ("[1 2 3]\n", "line 1: an event is an object with fields such as process, type and f, not 1."),
    (
        EDN_INVOKE + "{:type :ok, :process 0, :version [1 2 3]}\n",
        "line 2: the version must be a whole number, or two: [generation, index], not [1,2,3].",
    ),
    ("{:type :invoke}\n", "line 1: the event names neither its process nor what was done"),
]
LOG_INVOKE = "INFO  jepsen.util - 0\t:invoke\t:write\t1\n"
LOG_OK = "INFO  jepsen.util - 0\t:ok\t:write\t"
LOGS = [
    (LOG_INVOKE + LOG_OK + "[1 2}\n", "line 2: its value is not EDN: found '}', expected the ']' of '['."),
    (LOG_INVOKE + LOG_OK + "12x\n", "line 2: its value is not EDN: found '12x', expected a number."),
    (LOG_INVOKE + LOG_OK + '"abc\n', "line 2: its value is not EDN: '\"abc' ends too early."),
    (LOG_INVOKE + LOG_OK + "[1 2\n", "line 2: its value is not EDN: '[1 2' ends too early."),
    (LOG_INVOKE + LOG_OK + "{:a}\n", "line 2: its value is not EDN: found a map with a key and no value."),
    (LOG_INVOKE + LOG_OK + "1/0\n", "line 2: its value is not EDN: found '1/0', expected a number."),
    (LOG_INVOKE + LOG_OK + "]\n", "line 2: its value is not EDN: found ']', expected a value."),
    (
        LOG_INVOKE + "INFO  jepsen.util - 0\t:done\t:write\t1\n",
        "line 2: found process 0 and type :done; expected a number",
    ),
    (
        LOG_INVOKE + "INFO  jepsen.util - x\t:ok\t:write\t1\n",
        "line 2: found process x and type :ok; expected a number or",
    ),
    (
        "\n" + LOG_INVOKE * 2 + "INFO  jepsen.util - 0\t:ok\t:cas\t[1 2]\n",
        "line 3: process 0 invokes write while its write",
    ),
    ("INFO  something.else - 0\t:invoke\t:write\t1\n", "line 1: found INFO something.else"),
]
TXN = '{"type":"invoke","process":0,"f":"txn","value":[["r","x",null]]}'
ELLE = [
    (f'[{TXN},\n{{"type":"ok"', "line 2: this is not a complete JSON array: input data was truncated."),
    (f'[{TXN},\n{{"type":"fine","process":0}}]', 'line 2: the type must be invoke, ok, fail or info, not "fine".'),
    ('[{"type":"invoke","process":[0],"f":"txn"}]', "line 1: the process must be a whole number or a name, not [0]."),
    (f"[{TXN},\n\n7]", "line 3: an event is an object with fields such as process, type and f, not 7."),
    (f"[{TXN},\nnull]", "line 2: an event is an object with fields such as process, type and f, not null."),
    (
        '[{"type":"invoke","process":0,"time":"noon"}]',
        'line 1: the time must be a number of nanoseconds that fits in 64 bits, not "noon".',
    ),
    ('[{"type":"invoke","process":0,"f":[]}]', "line 1: the f must be a name, not []."),
    (f"[{TXN},,]", "line 1: this is not a complete JSON array: invalid character"),
    (f"[{TXN}\n{TXN}]", "line 2: this is not a complete JSON array: expected ',' or ']'"),
    (
        '[{"process":0,"f":"txn","version":[1]}]',
        "line 1: the version must be a whole number, or two: [generation, index], not [1].",
    ),
    ('[{"type":"invoke"}]', "line 1: the event names neither its process nor what was done"),
    ('[{"model":7},\n' + TXN + "]", "line 1: the model must be a name, not 7."),
    (
        '{"type":"invoke","process":0,"f":"txn","session":{}}',
        "line 1: the session must be a whole number or a name, not {}.",
    ),
]
ALL = {"history.jsonl": JSON_LINES, "history.edn": EDN, "register.log": LOGS, "history.json": ELLE}


@pytest.mark.parametrize(
    ("name", "text", "message"), [(name, text, message) for name, cases in ALL.items() for text, message in cases]
)
def test_each_error_gives_a_one_line_error_with_its_line(name, text, message, tmp_path, capsys):
    path = tmp_path / name
    path.write_text(text, encoding="utf-8")
    model = "transactions" if name == "history.json" else "register"
    code = main(["check", str(path), "--model", model])
    out, err = capsys.readouterr()
    assert code == 254
    assert out == ""
    assert message in err
    assert err.count("\n") == 1
