"""Logs and watch streams through `splitbrain check`: committed offsets, the end of a run, bad input, and messages."""

import msgspec
import pytest

from splitbrain.formats import reader
from splitbrain.harness.cli import main
from splitbrain.history.op import FINAL_READS, NEMESIS, Op


def operation(f, argument=None, answer=msgspec.UNSET, key=None, revision=None):
    """Return the invocation and the completion of a successful operation."""
    op = Op(process=0, f=f, key=key, value=argument)
    version = None if revision is None else (0, revision)
    return [op, op.ok(answer, version)]


def failed(op):
    return [op, op.fail("timeout")]


def indeterminate(op):
    return [op, op.info("timeout")]


SEND = operation("send", [["send", "a", 7]], [["send", "a", [0, 7]]])
POLL = operation("poll", [["poll"]], [["poll", {"a": [[0, 7]]}]])
WATCH = operation("watch", {"prefix": "", "from": 2})
PUTS = operation("put", 1, key="a", revision=2) + operation("put", 2, key="a", revision=3)
FIRST_EVENT = operation("events", None, [[["put", "a", 1, 2]]])
SECOND_EVENT = operation("events", None, [[["put", "a", 2, 3]]])
END = [Op(process=NEMESIS, type="info", f=FINAL_READS)]
FAILED_WATCH = failed(Op(process=1, f="watch", value={"key": "a"}))
COMMITS = SEND + POLL + operation("commit", {"a": 1, "b": 4}, key="g") + operation("commit", {"a": 2}, key="g")
JOIN = operation("subscribe", ["a"], key="g")
SECOND_SEND = operation("send", [["send", "a", 8]], [["send", "a", [1, 8]]])
LATE_POLL = operation("poll", [["poll"]], [["poll", {"a": [[1, 8]]}]])
DRAIN = operation("drain", ["a"], {"a": [[0, 7], [1, 8]]})
SENT = SEND + SECOND_SEND + POLL + DRAIN
CONSUME = operation("txn", [["poll"], ["commit"]], [["poll", {"a": [[0, 7]]}], ["commit", {"a": 1}]])
UNANSWERED_TXN = indeterminate(Op(process=5, f="txn", key="g", value=[["poll"], ["commit"]]))

# name: (events, exit code, a phrase of the output)
# The exit codes are 0 for valid, 1 for a violation, 2 for inconclusive and 254 for bad input.
CASES = {
    "offsets that no answer names": (
        SENT + UNANSWERED_TXN + operation("committed", ["a"], {"a": 1}, "g"),
        2,
        "the history does not record",
    ),
    "a new group begins late": (SENT + JOIN + LATE_POLL, 2, "the group may have started there"),
    "not at its beginning": (SENT + operation("subscribe", {"a": 0}) + LATE_POLL, 1, "group skipped messages"),
    "a member that may seek": (SENT + operation("subscribe", {"a": None}) + LATE_POLL, 0, "✓ log-consistency"),
    "a commit skips": (SENT + JOIN + operation("commit", {"a": 1}) + LATE_POLL, 0, "✓ log-consistency"),
    "a group lags": (SENT + JOIN + POLL, 0, "lagged by 1 message"),
    "a group gets nothing": (SENT + JOIN + END, 2, "no consumer group member received a message"),
    "processed again": (SENT + JOIN + CONSUME + CONSUME, 1, "Exactly-once processing violated"),
    "rewound": (SENT + JOIN + CONSUME + operation("commit", {"a": 0}) + CONSUME, 0, "✓ log-consistency"),
    "a transaction's commit": (
        SENT + JOIN + CONSUME + operation("committed", ["a"], {"a": 1}),
        0,
        "✓ offset-consistency",
    ),
    "its commit is lost": (SENT + JOIN + CONSUME + operation("committed", ["a"], {"a": None}), 1, "No order of the"),
    "the last commit": (
        COMMITS + operation("committed", ["a", "b"], {"a": 2, "b": 4}, "g"),
        0,
        "✓ offset-consistency",
    ),
    "another group": (COMMITS + operation("committed", ["a"], {"a": None}, "h"), 0, "✓ offset-consistency"),
    "an older commit": (
        COMMITS + operation("committed", ["a", "b"], {"a": 1, "b": 4}, "g"),
        1,
        "No order of the commits",
    ),
    "read, then cut off": (SEND + POLL + operation("drain", ["a"], {}), 1, "p0 sends 7 to a at offset 0"),
    "sent twice": (SEND + SEND + POLL, 2, "message 7 of log a is sent twice"),
    "another answer": (operation("send", [["send", "a", 8]], SEND[1].value) + POLL, 2, "which it never sent"),
    "no offset": (SEND + operation("poll", [["poll"]], [["poll", {"a": [7]}]]), 254, "line 4: the value of a poll"),
    "caught up": (WATCH + PUTS + FIRST_EVENT + END + SECOND_EVENT, 0, "✓ watch-consistency"),
    "stuck": (WATCH + PUTS + END + FIRST_EVENT, 2, "had not reached the put of 2 to a at revision 3"),
    "no stream at the end": (WATCH + PUTS + FIRST_EVENT + END + FAILED_WATCH, 2, "p1 could not open a stream"),
    "silent": (WATCH + PUTS + operation("events", None, []), 2, "no stream delivered an event"),
    "a gap": (WATCH + PUTS + SECOND_EVENT, 1, "p0 watches all keys from revision 2"),
    "a revision twice": (WATCH + PUTS + PUTS + FIRST_EVENT, 1, "began after p0 had already seen revision 3"),
    "no key": (WATCH + operation("put", 1) + FIRST_EVENT, 2, "needs a string as its key"),
    "no start": (operation("watch", {"key": "a"}) + FIRST_EVENT, 2, 'needs "from" in its value, or a version'),
    "no watch": (FIRST_EVENT + WATCH, 2, "has no open watch"),
    "no filter": (operation("watch", {}) + WATCH + FIRST_EVENT, 254, "line 1: the value of a watch must be"),
}


@pytest.mark.parametrize("long", [0, reader.LONG], ids=["columns", "plain"])
@pytest.mark.parametrize(("events", "code", "words"), CASES.values(), ids=CASES)
def test_a_history_gets_its_exit_code_and_message(events, code, words, long, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(reader, "LONG", long)
    path = tmp_path / "history.jsonl"
    path.write_bytes(msgspec.json.Encoder().encode_lines(events))
    assert main(["check", str(path), "--html", str(tmp_path / "report.html")]) == code
    printed = capsys.readouterr()
    unwrapped = " ".join((printed.out + printed.err).split())
    assert words in unwrapped
