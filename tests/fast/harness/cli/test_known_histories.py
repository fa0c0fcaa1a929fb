"""Small histories with known verdicts, written by hand; each stands for a class of errors."""

import json

import pytest

from splitbrain.harness.cli import main
from tests.support import ROOT

NO_VALUE = object()


def format_lines(events):
    return "".join(json.dumps(event) + "\n" for event in events)


def operation(process, f, value=NO_VALUE, kind="ok", **more):
    """The invocation and the completion of an operation."""
    fields = {"process": process, "f": f, **more}
    if value is not NO_VALUE:
        fields["value"] = value
    return [{**fields, "type": "invoke"}, {**fields, "type": kind}]


def read(process, value, **more):
    fields = {"process": process, "f": "read", **more}
    return [{**fields, "type": "invoke"}, {**fields, "type": "ok", "value": value}]


MAPS = """{:process 0 :type :invoke :f :cas :value [nil {:a 2}]}
{:process 0 :type :ok :f :cas :value [nil {:a 2}] :error #object[java.lang.Object 0x1a "an object"]}
{:process 0 :type :invoke :f :read :value nil}
{:process 0 :type :ok :f :read :value {:a 2}}
"""
LATE_READ = [*read(1, None), *operation(0, "write", 1)]
# Each case has a history (as text or as events), its exit code, and a part of its report.
KNOWN = {
    "values are maps": (MAPS, 0, "✓ linearizability"),
    "null is what was there": ([*operation(0, "write", 1), *read(1, None)], 1, "add --nil-reads unknown"),
    "ours means null": (
        [{"splitbrain": 1, "model": "register"}, *operation(0, "write", 1), *read(1, None)],
        1,
        "p1 read: nothing",
    ),
    "a client may have retried an append": (
        [*operation(0, "txn", [["append", "x", 1]]), *operation(1, "txn", [["r", "x", [1, 1]]])],
        1,
        "a client's automatic retry sent it twice",
    ),
    "an element is appended twice": (
        [{"splitbrain": 1, "model": "list"}, *operation(0, "append", 1), *operation(0, "append", 1), *read(1, [1, 1])],
        0,
        "✓ append-only",
    ),
    "one of two equal elements is lost": (
        [{"splitbrain": 1, "model": "list"}, *operation(0, "append", 1), *operation(0, "append", 1), *read(1, [1])],
        1,
        "VIOLATION",
    ),
    "the index hides it": (
        [{**event, "index": index} for event, index in zip(LATE_READ, (2, 3, 0, 1), strict=True)],
        1,
        "p1 read: nothing",
    ),
    "nobody knows what was written": (
        [*operation(1, "write", kind="info"), *read(0, 5)],
        2,
        "does not record what p1 wrote",
    ),
    "it was read before that began": ([*read(0, 5), *operation(1, "write", kind="info")], 1, "p0 read 5"),
    "it was written to another key": (
        [*operation(1, "write", kind="info", key="x"), *read(0, 5, key="y")],
        1,
        "p0 read 5",
    ),
    "completions alone": (
        [{"type": "ok", "value": [["r", "x", [1]]]}, {"type": "ok", "value": [["append", "x", 1]]}],
        0,
        "✓ serializable",
    ),
    "removing what is not there": (
        [*operation(0, "remove", "a"), *operation(0, "add", "b")],
        0,
        "✓ linearizability",
    ),
    "it says that it was there": (
        [*operation(0, "remove", "a")[:1], *operation(0, "remove", True)[1:], *operation(0, "add", 1)],
        1,
        "a",
    ),
}


@pytest.mark.parametrize(("events", "code", "message"), KNOWN.values(), ids=KNOWN)
def test_a_small_history_has_its_known_outcome(events, code, message, tmp_path, capsys):
    text = events if isinstance(events, str) else format_lines(events)
    (tmp_path / "history").write_text(text)
    assert main(["check", str(tmp_path / "history")]) == code
    assert message in " ".join(capsys.readouterr().out.split())


def test_a_read_of_null_can_be_declared_unknown(tmp_path):
    path = tmp_path / "history"
    events = [*operation(0, "write", 1), *read(1, None), *read(2, 1)]
    path.write_text(format_lines(events))
    assert main(["check", str(path)]) == 1
    assert main(["check", str(path), "--nil-reads", "unknown"]) == 0


def test_conversion_keeps_an_explicit_null(tmp_path):
    """Otherwise conversion would turn it into a write of an unknown value."""
    source = tmp_path / "one.jsonl"
    target = tmp_path / "other.jsonl"
    source.write_text(format_lines([*operation(0, "write", None), *operation(0, "write")]))
    for _ in range(2):
        assert main(["check", str(source), "--convert-to", str(target)]) == 0
        values = [json.loads(line).get("value", "none") for line in target.read_text().splitlines()[1:]]
        assert values == [None, None, "none", None]
        source = target


GUARANTEES = ("sequential", "causal", "causal-convergent", "pram", "sessions", "linearizability")


@pytest.mark.parametrize("checker", GUARANTEES)
def test_a_violation_of_each_guarantee_can_be_reported(checker, tmp_path, capsys):
    """A report must cope with every certificate: that of sequential consistency once ended it with a KeyError."""
    history = ROOT / "examples/histories/read-backwards.jsonl"
    argv = ["check", str(history), "--model", "register", "--check", checker]
    argv += ["--html", str(tmp_path / "page.html")]
    assert main(argv) == 1
    assert "VIOLATION" in capsys.readouterr().out
