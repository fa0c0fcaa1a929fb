"""Jepsen's text files: history.txt, jepsen.log, and the logs that Porcupine keeps."""

import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.formats.reader import read_history

LOG = """INFO  jepsen.core - Running
INFO  jepsen.util - 0\t:invoke\t:write\t1
INFO  jepsen.util - 1\t:invoke\t:cas\t[1 2]
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - 0\t:ok\t:write\t1
INFO  jepsen.util - 1\t:info\t:cas\t:timed-out
INFO  jepsen.util - 2\t:invoke\t:read\tnil
INFO  jepsen.util - 2\t:fail\t:read\t:timed-out
"""


def read(tmp_path, text):
    path = tmp_path / "etcd.log"
    path.write_text(text)
    return read_history(path)


def test_a_log_becomes_operations_and_other_lines_are_left_out(tmp_path):
    history = read(tmp_path, LOG)
    assert [(op.process, op.type, op.f, op.value) for op in history.events[:2]] == [
        (0, "invoke", "write", 1),
        (1, "invoke", "cas", [1, 2]),
    ]
    assert [op.type for op in history.events] == ["invoke", "invoke", "info", "ok", "info", "invoke", "fail"]


def test_a_keyword_in_the_place_of_the_value_is_an_error(tmp_path):
    timed_out = read(tmp_path, LOG).events[4]
    assert (timed_out.value, timed_out.error) == (None, "timed-out")


def test_a_log_is_of_one_register_where_a_failed_cas_saw_something_else(tmp_path):
    header = read(tmp_path, LOG).header
    assert (header.model, header.fail_cas) == ("cas-register", "mismatch")


def test_faults_keep_their_process(tmp_path):
    assert read(tmp_path, LOG).events[2].process == "nemesis"


def test_a_value_that_is_not_edn_is_rejected_with_its_line(tmp_path):
    broken_log = LOG.replace(":invoke\t:write\t1", ":invoke\t:write\t)")
    with pytest.raises(HistoryError, match=r"etcd\.log, line 2: its value is not EDN"):
        read(tmp_path, broken_log)


def test_a_completion_without_a_pending_invocation_is_rejected(tmp_path):
    lines = ("0\t:invoke\t:write\t3", "0\t:ok\t:read\t3", "0\t:ok\t:read\t3")
    with pytest.raises(HistoryError, match="line 2: process 0 invoked write and completes read"):
        read(tmp_path, "".join(f"INFO  jepsen.util - {line}\n" for line in lines))


def test_a_comment_after_a_value_is_not_an_error(tmp_path):
    (event,) = read(tmp_path, "INFO  jepsen.util - 6 \t:invoke :write \t38 \t:hint 0\n").events
    assert event.f == "write"
    assert event.value == 38
    assert event.error is None


PREFIXES = [
    "",
    "2024-01-06 15:07:52,664{GMT}\tINFO\t[jepsen worker 0] jepsen.util: ",
    "2025-09-01 10:00:00,000{GMT}\tINFO\t[jepsen worker 0-n1] jepsen.print: ",
    "INFO [2019-11-08 06:38:56,868] jepsen worker 4 - jepsen.util ",
    "[2019-11-08 06:38:56,868] INFO  jepsen.util - ",
]
LINES = [
    '0\t:invoke\t:write\t[3 "a b"]',
    ":nemesis\t:info\t:start\t#<Object [unbalanced>",
    '0\t:ok\t:write\t[3 "a b"]',
    "1\t:invoke\t:cas\t[3 [1 2]]",
    '1\t:fail\t:cas\t[3 [1 2]]\tindeterminate: 5xx } from "n1\n\tat some.Class (File.java:3)',
    "2\t:invoke\t:read\t[3 nil]",
    '2\t:ok\t:read\t[3 "a b"]',
]


@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("prefix", PREFIXES)
def test_the_table_and_the_logs_of_all_years_give_the_same_history(prefix, end, tmp_path):
    preamble = f"{prefix}Setting up\n" * 300 if prefix else ""
    history = read(tmp_path, preamble + "".join(prefix + line + end for line in LINES))
    assert (history.header.model, history.header.fail_cas) == ("cas-register", "drop")
    assert [(op.key, op.value) for op in history.events if op.type == "ok"] == [(3, "a b"), (3, "a b")]
    assert history.events[4].error.startswith("indeterminate: 5xx }")


def test_a_table_with_a_line_that_is_not_an_event_is_rejected(tmp_path):
    with pytest.raises(HistoryError, match="line 2: found hello; expected a process"):
        read(tmp_path, "0\t:invoke\t:write\t1\nhello\n0\t:ok\t:write\t1\n")


def test_a_log_that_is_truncated_inside_a_value_keeps_the_lines_before(tmp_path):
    history = read(tmp_path, f"{PREFIXES[1]}0\t:invoke\t:read\tnil\n{PREFIXES[1]}0\t:ok\t:read\t[1 2")
    assert len(history.events) == 1
    assert "truncated in line 2" in history.truncated


def test_a_log_without_operations_is_rejected(tmp_path):
    with pytest.raises(HistoryError, match="line 2: this Jepsen log ends before any operation"):
        read(tmp_path, "2024-01-06 15:07:51,693{GMT}\tINFO\t[main] jepsen.core: Command line:\nlein run test\n")
